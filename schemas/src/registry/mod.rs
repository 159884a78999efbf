//! The schema registry client. Caches schemas and retries while the registry is unavailable.
mod authorization;
mod builder;
mod error;
mod memory;
mod rest;
mod rule;
mod schema;
mod serializer;

use std::borrow::Borrow;
use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::sync::{Arc, PoisonError, RwLock};
use std::thread;
use std::time::{Duration, Instant};

pub use builder::RegistryBuilder;
pub use error::RegistryError;
pub(crate) use rule::{Operation, Rule};
pub(crate) use schema::Registered;
pub use schema::{Reference, Schema, SchemaKind};

use crate::framing::SchemaId;
use crate::subject::{context_of, in_context_of};
use serializer::SerializerSettings;

pub(crate) type Result<T> = std::result::Result<T, RegistryError>;

/// How long the client remembers that a schema ID is unknown. Without this cache, every record that happens to start
/// with the magic byte would cause a registry request.
const MISSING_ID_TTL: Duration = Duration::from_secs(10);
const MAX_MISSING_IDS: usize = 10_000;
const RETRY_BACKOFF: std::ops::Range<Duration> = Duration::from_millis(100)..Duration::from_secs(5);

/// The operations of a remote or in-memory registry. Each call makes one attempt; `with_retries` repeats it.
trait Backend: Send + Sync {
    fn address(&self) -> String;
    fn by_id(&self, id: SchemaId, subject: &str) -> Result<(Schema, Vec<Rule>)>;
    /// Returns each subject and version that has this schema, also deleted ones.
    fn versions_of(&self, id: SchemaId, subject: &str) -> Result<Vec<(String, u32)>>;
    /// Registers a schema. Identical schemas get the same ID.
    fn register(&self, subject: &str, schema: &Schema, normalize: bool) -> Result<Registered>;
    fn find(&self, subject: &str, schema: &Schema, normalize: bool) -> Result<Registered>;
    /// Returns a version of a subject, or the latest for `None`.
    fn version(&self, subject: &str, version: Option<u32>) -> Result<Registered>;
}

/// A caching schema registry client. Cheap to clone; its serdes share the cache.
#[derive(Clone)]
pub struct SchemaRegistry {
    shared: Arc<Inner>,
    ignored_rules: Vec<String>,
}

type SchemaAndRules = (Arc<Schema>, Arc<[Rule]>);

struct Inner {
    backend: Box<dyn Backend>,
    retry_timeout: Duration,
    settings: SerializerSettings,
    /// The cached schemas, by ID and schema context.
    schemas: RwLock<HashMap<(SchemaId, String), SchemaAndRules>>,
    /// The IDs that the registry does not know, each with the time of its last lookup.
    missing: RwLock<HashMap<(SchemaId, String), Instant>>,
}

impl SchemaRegistry {
    /// Creates a client for a URL such as `http://localhost:8081`. Several comma-separated URLs are tried in turn. The
    /// client connects on first use. Use [`builder`](Self::builder) for credentials, certificates and timeouts.
    ///
    /// # Errors
    /// Fails if a URL is invalid.
    pub fn connect(addresses: &str) -> Result<Self> {
        Self::builder(addresses).build()
    }

    /// Returns a builder for further client settings.
    #[must_use]
    pub fn builder(addresses: &str) -> RegistryBuilder {
        RegistryBuilder::new(addresses)
    }

    /// Creates a client from Confluent serializer properties, such as `schema.registry.url` and `basic.auth.user.info`.
    /// Properties such as `auto.register.schemas` become the defaults of its serdes. Properties with other prefixes are
    /// ignored, so an application's whole configuration can be passed.
    ///
    /// ```
    /// use millstream_schemas::SchemaRegistry;
    /// let settings = [("schema.registry.url", "http://localhost:8081"), ("bootstrap.servers", "localhost:9092")];
    /// assert!(SchemaRegistry::from_properties(settings).is_ok());
    /// let wrong = SchemaRegistry::from_properties([("schema.registry.url", "localhost:8081")]).unwrap_err();
    /// assert_eq!(wrong.to_string(), "schema.registry.url: `localhost:8081` does not begin with http:// or https://");
    /// ```
    ///
    /// # Properties
    ///
    /// A method on a serde overrides the property.
    ///
    /// | Property | Method of the builder or the serde |
    /// |---|---|
    /// | `basic.auth.user.info`, `bearer.auth.token` | `basic_auth`, `bearer_token` |
    /// | `bearer.auth.credentials.source=OAUTHBEARER` | `bearer_token_provider` |
    /// | `auto.register.schemas=false` | `never_register` |
    /// | `use.latest.version=true` | `use_latest` |
    /// | `key.subject.name.strategy`, `value.subject.name.strategy` | `subject` |
    /// | `key.schema.id.serializer`, `value.schema.id.serializer` | `id_in_header` |
    /// | `normalize.schemas`, `bearer.auth.logical.cluster`, `bearer.auth.identity.pool.id` | none |
    ///
    /// OAuth takes `bearer.auth.issuer.endpoint.url`, `bearer.auth.client.id`, `bearer.auth.client.secret` and
    /// `bearer.auth.scope`. A rejected token is renewed.
    ///
    /// The settings for subjects, the latest version, normalization and headers do not apply to state and internal
    /// topics. `auto.register.schemas=true` overrides `use.latest.version`. Unsupported settings that would change a
    /// record, such as `use.schema.id` and `rule.executors`, are rejected. Others, such as `json.fail.invalid.schema`,
    /// cause a warning.
    ///
    /// To work in a schema context, end the URL with `/contexts/.eu`. Alternatively, give a serde a subject such as
    /// `:.eu:orders-value`, and a `state_subject` in the same context.
    ///
    /// # Errors
    /// Fails if the URL is missing or a property is unsupported.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(settings: impl IntoIterator<Item = (K, V)>) -> Result<Self> {
        RegistryBuilder::from_properties(settings)?.build()
    }

    /// Creates a client from the registry properties that `config` has loaded from files and environment variables. See
    /// [`from_properties`](Self::from_properties) for the properties.
    ///
    /// # Errors
    /// Fails if `schema.registry.url` is missing, or a setting is invalid or unsupported.
    pub fn from_config(config: &millstream::StreamsConfig) -> Result<Self> {
        Self::from_properties(config.schema_registry_properties())
    }

    /// Creates an in-process registry for tests, which accepts every schema.
    ///
    /// ```
    /// use millstream_schemas::{Schema, SchemaRegistry};
    /// let registry = SchemaRegistry::in_memory();
    /// let text = Schema { text: r#""string""#.into(), ..Schema::default() };
    /// assert_eq!(registry.register("names-value", &text)?, 1);
    /// assert_eq!(registry.schema(1)?.text, text.text);
    /// # Ok::<(), millstream_schemas::RegistryError>(())
    /// ```
    #[must_use]
    pub fn in_memory() -> Self {
        Self::new(
            Box::new(memory::Memory::default()),
            Duration::ZERO,
            SerializerSettings::default(),
        )
    }

    fn new(backend: Box<dyn Backend>, retry_timeout: Duration, settings: SerializerSettings) -> Self {
        let shared = Arc::new(Inner {
            backend,
            retry_timeout,
            settings,
            schemas: RwLock::default(),
            missing: RwLock::default(),
        });
        let ignored_rules = Vec::new();
        Self { shared, ignored_rules }
    }

    /// Returns a client with the same cache, all of whose serdes [ignore](crate::SchemaSerde::ignore_rule) this rule.
    #[must_use]
    pub fn ignore_rule(&self, name: &str) -> Self {
        let mut registry = self.clone();
        registry.ignored_rules.push(name.to_owned());
        registry
    }

    pub(crate) fn ignores_rule(&self, name: &str) -> bool {
        self.ignored_rules.iter().any(|ignored| ignored == name)
    }

    /// Registers a schema under a subject and returns its schema ID, which is the same for all subjects.
    ///
    /// # Errors
    /// Fails if the registry is unreachable or rejects the schema, for example as incompatible with earlier versions.
    pub fn register(&self, subject: &str, schema: &Schema) -> Result<u32> {
        self.register_schema(subject, schema, self.shared.settings.normalize)
            .map(|registered| registered.id)
    }

    /// Returns the schema with this ID.
    ///
    /// # Errors
    /// Fails if the ID is unknown or the registry is unreachable.
    pub fn schema(&self, number: u32) -> Result<Arc<Schema>> {
        self.by_id(SchemaId::Number(number), "").map(|(schema, _)| schema)
    }

    /// Returns the latest version of a subject.
    ///
    /// # Errors
    /// Fails if there is no such subject, or the registry does not respond.
    pub fn latest_version(&self, subject: &str) -> Result<Schema> {
        self.latest(subject).map(|latest| latest.schema.unwrap_or_default())
    }

    pub(crate) fn register_schema(&self, subject: &str, schema: &Schema, normalize: bool) -> Result<Registered> {
        self.with_retries(|backend| backend.register(subject, schema, normalize))
    }

    pub(crate) fn find_schema(&self, subject: &str, schema: &Schema, normalize: bool) -> Result<Registered> {
        self.with_retries(|backend| backend.find(subject, schema, normalize))
    }

    pub(crate) fn latest(&self, subject: &str) -> Result<Registered> {
        self.with_retries(|backend| backend.version(subject, None))
    }

    pub(crate) fn version(&self, subject: &str, version: u32) -> Result<Registered> {
        self.with_retries(|backend| backend.version(subject, Some(version)))
    }

    pub(crate) fn versions_of(&self, id: SchemaId, subject: &str) -> Result<Vec<(String, u32)>> {
        self.with_retries(|backend| backend.versions_of(id, subject))
    }

    /// Returns the rules of a version. The response to a registration may lack those that the registry has added.
    pub(crate) fn rules_of(&self, registered: &Registered, subject: &str) -> Result<Vec<Rule>> {
        if registered.schema.is_some() {
            return Ok(registered.rules.clone());
        }
        // A replica may not have the new ID yet. `by_id` would remember that, and then fail records that have the ID.
        match self.with_retries(|backend| backend.by_id(SchemaId::Number(registered.id), subject)) {
            Err(RegistryError::Missing { .. }) => Ok(registered.rules.clone()),
            found => Ok(found?.1),
        }
    }

    pub(crate) fn settings(&self) -> &SerializerSettings {
        &self.shared.settings
    }

    /// Returns the schema with this ID. IDs are unique only within a schema context, so `subject` selects the context.
    pub(crate) fn by_id(&self, id: SchemaId, subject: &str) -> Result<SchemaAndRules> {
        let key = (id, context_of(subject).unwrap_or_default().to_owned());
        if let Some(known) = get(&self.shared.schemas, &key) {
            return Ok(known);
        }
        let missing = || RegistryError::Missing {
            what: format!("a schema with the number {id}"),
        };
        if get(&self.shared.missing, &key).is_some_and(|since| since.elapsed() < MISSING_ID_TTL) {
            return Err(missing());
        }
        match self.with_retries(|backend| backend.by_id(id, subject)) {
            Ok((schema, rules)) => Ok(put(&self.shared.schemas, key, (Arc::new(schema), rules.into()))),
            Err(RegistryError::Missing { .. }) => {
                let mut known = self.shared.missing.write().unwrap_or_else(PoisonError::into_inner);
                if known.len() >= MAX_MISSING_IDS {
                    known.clear();
                }
                known.insert(key, Instant::now());
                Err(missing())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the direct and indirect references of a schema as (reference name, schema), dependencies first.
    pub(crate) fn references(&self, schema: &Schema, subject: &str) -> Result<Vec<(String, Schema)>> {
        let mut found = Vec::new();
        self.add_references(schema, subject, &mut found)?;
        Ok(found)
    }

    fn add_references(&self, schema: &Schema, subject: &str, found: &mut Vec<(String, Schema)>) -> Result<()> {
        for reference in &schema.references {
            if found.iter().any(|(name, _)| *name == reference.name) {
                continue;
            }
            let subject = in_context_of(subject, &reference.subject);
            let referenced_schema = self.version(&subject, reference.version)?.schema.unwrap_or_default();
            self.add_references(&referenced_schema, &subject, found)?;
            found.push((reference.name.clone(), referenced_schema));
        }
        Ok(())
    }

    /// Retries transient errors until `retry_timeout` has passed. This blocks the calling thread, which could not read
    /// or write the record without its schema anyway.
    fn with_retries<T>(&self, request: impl Fn(&dyn Backend) -> Result<T>) -> Result<T> {
        let (start, mut backoff) = (Instant::now(), RETRY_BACKOFF.start);
        loop {
            match request(&*self.shared.backend) {
                Err(error) if error.is_temporary() && start.elapsed() + backoff < self.shared.retry_timeout => {
                    tracing::warn!(%error, retry_timeout = ?self.shared.retry_timeout, "retrying a request to the schema registry");
                    thread::sleep(backoff);
                    backoff = (backoff * 2).min(RETRY_BACKOFF.end);
                }
                other => return other,
            }
        }
    }
}

/// Shows only the URL, which contains no credentials.
impl fmt::Debug for SchemaRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SchemaRegistry")
            .field(&self.shared.backend.address())
            .finish()
    }
}

pub(crate) fn get<K, Q, V>(map: &RwLock<HashMap<K, V>>, key: &Q) -> Option<V>
where
    K: Borrow<Q> + Hash + Eq,
    Q: Hash + Eq + ?Sized,
    V: Clone,
{
    map.read().unwrap_or_else(PoisonError::into_inner).get(key).cloned()
}

/// Caches `value` unless the key has a value, and returns the cached value. If two threads race, the first one wins.
pub(crate) fn put<K: Hash + Eq, V: Clone>(map: &RwLock<HashMap<K, V>>, key: K, value: V) -> V {
    let mut map = map.write().unwrap_or_else(PoisonError::into_inner);
    map.entry(key).or_insert(value).clone()
}
