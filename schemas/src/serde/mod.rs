//! The format-independent part of a serde: schema lookup, subjects and the placement of the schema ID.
//!
//! *State* here means the bytes in state stores and their changelogs. They are serialized without a topic name, so
//! their subject cannot be derived from a topic. `resolve_state` chooses the subject.
mod event_types;
mod format;
mod rules;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, RwLock};

use millstream::dsl::serde::{Serde, SerdeContext, SerdeError};

use crate::framing::{SchemaId, header};
use crate::registry::{Operation, Reference, Registered, RegistryError, Schema, SchemaRegistry, get, put};
use crate::subject::{SubjectName, context_of, in_context_of, subject_of_content};
pub use format::Format;
pub(crate) use format::Variant;

/// Protobuf files that are built into Confluent's registry, so Java clients register no subject for them. Other
/// registries may lack these files. They are therefore still referenced if they are registered or can be registered.
pub(crate) const CONFLUENT_IMPORTS: [&str; 2] = ["confluent/meta.proto", "confluent/type/decimal.proto"];

/// How the serde obtains the schema ID: it registers its schema, looks its schema up, or uses the latest version.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IdSource {
    Registered,
    LookedUp,
    Latest,
}

/// A serde that tags each record with its schema ID. Created by [`SchemaRegistry`].
///
/// State stores and changelogs use the same format. [`state_subject`](Self::state_subject) describes their subject.
///
/// A record goes to the deserialization handler if its schema ID is missing or unknown, or if it does not fit the type.
/// An incompatible schema, a [rule](Self::ignore_rule), a missing reference or wrong credentials stop the task without
/// calling a handler. A registry that is unreachable or returns 5xx is retried for `retry_timeout` first.
pub struct SchemaSerde<F: Format> {
    registry: SchemaRegistry,
    pub(crate) format: F,
    /// The subject name strategy. If this or `source` is `None`, the setting of the `SchemaRegistry` applies.
    subject: Option<SubjectName>,
    state_subject: Option<String>,
    source: Option<IdSource>,
    in_header: bool,
    ignores_other_types: bool,
    /// Set for tools that display records as they are stored.
    pub(crate) ignores_all_rules: bool,
    /// The cached schema ID and writer of each topic. Entry 0 is for values, and entry 1 for keys.
    topics: [Targets<F::Writer>; 2],
    /// Like `topics`, for the values of each of `Format::variants`.
    variant_topics: Vec<Targets<F::Writer>>,
    state: OnceLock<Arc<Target<F::Writer>>>,
    /// The cached readers. The origin is part of the key, because it decides the checks, and because a topic and the
    /// state may use different schema contexts, in which the same ID means different schemas.
    readers: Readers<F::Reader>,
    /// The subject of the first topic that the serde read.
    input_subject: OnceLock<String>,
}
millstream::internal::dsl::opaque_debug!(SchemaSerde<F: Format>);

type Readers<R> = RwLock<HashMap<(SchemaId, Origin), Arc<Written<R>>>>;

/// Where bytes are read from.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Origin {
    State,
    InternalTopic,
    SourceKey,
    SourceValue,
}

impl Origin {
    fn of(context: Option<&SerdeContext<'_>>) -> Self {
        match context {
            None => Self::State,
            Some(context) if is_internal(context) => Self::InternalTopic,
            Some(context) if context.is_key => Self::SourceKey,
            Some(_) => Self::SourceValue,
        }
    }
}

/// Everything that is needed to deserialize the records of one schema ID.
struct Written<R> {
    reader: R,
    /// The subjects of the schema, if they decide whether its records are of another type.
    subjects: Vec<String>,
    /// The error message, if a rule applies to reading.
    rule_error: Option<String>,
}

/// The parts of a serialized key or value that follow its schema ID.
struct Frame<'a> {
    choice: &'a [u8],
    payload: &'a [u8],
}

/// A variant and its index in the union, or `None` for the whole schema.
type Branch<'a> = Option<(usize, &'a Variant)>;

type Targets<W> = RwLock<HashMap<String, Arc<Target<W>>>>;

/// Everything that is needed to serialize for one topic, or for state: the registered schema's IDs and the writer.
struct Target<W> {
    schema_id: SchemaId,
    guid: Option<SchemaId>,
    in_header: bool,
    writer: W,
}

impl<F: Format> SchemaSerde<F> {
    pub(crate) fn new(registry: &SchemaRegistry, format: F) -> Self {
        Self {
            registry: registry.clone(),
            variant_topics: format.variants().iter().map(|_| RwLock::default()).collect(),
            format,
            subject: None,
            state_subject: None,
            source: None,
            in_header: false,
            ignores_other_types: false,
            ignores_all_rules: false,
            topics: Default::default(),
            state: OnceLock::new(),
            readers: RwLock::default(),
            input_subject: OnceLock::new(),
        }
    }

    /// Sets the subject name strategy. Default: `TOPIC-value` or `TOPIC-key`.
    ///
    /// With [`SubjectName::Record`] or [`SubjectName::TopicRecord`], a source value of a type with another name is a
    /// deserialization error, and each variant of an Avro union is written under the subject of its own type.
    #[must_use]
    pub fn subject(mut self, subject: SubjectName) -> Self {
        self.subject = Some(subject);
        self
    }

    /// Names the subject for state stores and changelogs.
    ///
    /// By default, the serde first looks for its schema under the type's name, and under the subject of the topic that
    /// it reads. If the schema is not registered there, a running application uses `APPLICATION-TYPE-state`.
    ///
    /// So does a client with an `application_id`. Elsewhere, as in a test driver, a serde that has read from a topic
    /// uses `millstream-HASH-TYPE-state`, one per schema. Any other uses the type's full name, which other applications
    /// and producers may also use.
    #[must_use]
    pub fn state_subject(mut self, subject: &str) -> Self {
        self.state_subject = Some(subject.to_owned());
        self
    }

    /// Requires the schema to be registered already. Confluent: `auto.register.schemas=false`.
    #[must_use]
    pub fn never_register(mut self) -> Self {
        self.source = Some(IdSource::LookedUp);
        self
    }

    /// Serializes with the subject's latest schema, which the type must match, and registers nothing. Confluent:
    /// `use.latest.version=true`.
    #[must_use]
    pub fn use_latest(mut self) -> Self {
        self.source = Some(IdSource::Latest);
        self
    }

    /// Writes the schema's GUID to a record header instead of prefixing the payload with its ID. The payload is then
    /// readable without a registry. The registry must support GUIDs. Deserialization always accepts both forms.
    #[must_use]
    pub fn id_in_header(mut self) -> Self {
        self.in_header = true;
        self
    }

    fn target(&self, value: &F::Value, context: &SerdeContext<'_>) -> Result<Arc<Target<F::Writer>>, SerdeError> {
        let variant = self.variant_to_write(value, context)?;
        let topics = variant.map_or(&self.topics[usize::from(context.is_key)], |(index, _)| {
            &self.variant_topics[index]
        });
        if let Some(known) = get(topics, context.topic) {
            return Ok(known);
        }
        let found = match is_internal(context) {
            true => self.resolve_own(&self.subject_at(context), self.state_source())?,
            false => self.resolve_output(context, variant)?,
        };
        Ok(put(topics, context.topic.to_owned(), Arc::new(found)))
    }

    fn resolve_output(&self, context: &SerdeContext<'_>, variant: Branch<'_>) -> Result<Target<F::Writer>, SerdeError> {
        let (settings, source) = (self.registry.settings(), self.topic_source());
        let variant = self.unless_only_union_is_registered(variant, context)?;
        let subject = self.subject_of(variant, context);
        if source != IdSource::Latest {
            self.check_latest_rules(&subject)?;
        }
        let (registered, writer) = self.resolve(&subject, variant, source, settings.normalize)?;
        self.check_write_rules(&registered, &subject)?;
        let mut target = self.target_of(&registered, writer);
        target.in_header |= settings.id_in_header[usize::from(context.is_key)];
        Ok(target)
    }

    fn strategy_at(&self, context: &SerdeContext<'_>) -> &SubjectName {
        // Internal topics ignore the registry-wide strategy. A different subject could give a different schema ID. That
        // ID is part of each stored key, so the stores would no longer find their rows.
        let default = if is_internal(context) {
            &SubjectName::Topic
        } else {
            &self.registry.settings().subject[usize::from(context.is_key)]
        };
        self.subject.as_ref().unwrap_or(default)
    }

    fn subject_at(&self, context: &SerdeContext<'_>) -> String {
        self.subject_of(None, context)
    }

    fn subject_of(&self, variant: Branch<'_>, context: &SerdeContext<'_>) -> String {
        let name = variant.map_or(self.format.name(), |(_, variant)| &variant.name);
        self.strategy_at(context).subject_for(context, name)
    }

    /// Returns the schema source for topics that are not internal.
    fn topic_source(&self) -> IdSource {
        let settings = self.registry.settings();
        // As in Confluent's serializers, `auto.register.schemas=true` takes precedence over `use.latest.version`.
        let latest = (settings.use_latest && settings.auto_register != Some(true)).then_some(IdSource::Latest);
        self.source.or(latest).unwrap_or(self.state_source())
    }

    /// Returns the schema source for bytes that end up in state. The registry-wide `use.latest.version` does not apply:
    /// stored keys contain the schema ID, so they would change with each new version of the subject.
    fn state_source(&self) -> IdSource {
        let settings = self.registry.settings();
        let registers = settings.auto_register.unwrap_or(true);
        self.source.unwrap_or(if registers {
            IdSource::Registered
        } else {
            IdSource::LookedUp
        })
    }

    fn state_target(&self) -> Result<&Arc<Target<F::Writer>>, SerdeError> {
        if let Some(known) = self.state.get() {
            return Ok(known);
        }
        let found = self.resolve_state()?;
        Ok(self.state.get_or_init(|| Arc::new(found)))
    }

    /// Fails if the input topic uses a schema context (a namespace of schema IDs) and the state does not use the same.
    /// Input bytes can be copied into stores, where their schema IDs must still identify the same schemas.
    fn check_state_context(&self) -> Result<(), SerdeError> {
        match self.input_subject.get().and_then(|subject| context_of(subject)) {
            Some(context) if Some(context) != self.state_subject.as_deref().and_then(context_of) => {
                Err(SerdeError::unavailable(format!(
                    "the serde reads from the schema context `{context}`; give it a `state_subject` in that context"
                )))
            }
            _ => Ok(()),
        }
    }

    fn resolve_state(&self) -> Result<Target<F::Writer>, SerdeError> {
        self.check_state_context()?;
        let (name, source, input) = (self.format.name(), self.state_source(), self.input_subject.get());
        let application = self.registry.settings().application_id.clone();
        let default_subject = match (
            &self.state_subject,
            application.or_else(millstream::internal::current_application_id),
        ) {
            (Some(subject), _) => return self.resolve_own(subject, source),
            (_, Some(application)) => format!("{application}-{name}-state"),
            _ if input.is_some() => subject_of_content(name, &self.format.schema().text),
            _ => return self.resolve_own(name, source),
        };
        let writer = self.format.writer(None)?;
        if source == IdSource::Latest && none_if_not_found(self.registry.latest(name))?.is_some() {
            return self.resolve_own(name, source);
        }
        // Earlier releases used the type's name as the subject. Try it first, so that stored keys keep their schema ID.
        for subject in [name, &default_subject].into_iter().chain(input.map(String::as_str)) {
            if let Some(registered) =
                none_if_not_found(self.register_or_find(subject, None, IdSource::LookedUp, false))?
            {
                return self.own_target(subject, &registered, writer);
            }
        }
        if source == IdSource::Registered {
            return self.resolve_own(&default_subject, source);
        }
        Err(SerdeError::unavailable(format!(
            "a state store needs the schema of `{name}`, which this serde may not register; \
             register it under the subject `{default_subject}`, or name its subject with `state_subject`"
        )))
    }

    /// Resolves the schema for state or an internal topic.
    fn resolve_own(&self, subject: &str, source: IdSource) -> Result<Target<F::Writer>, SerdeError> {
        let (registered, writer) = self.resolve(subject, None, source, false)?;
        self.own_target(subject, &registered, writer)
    }

    /// Only the application reads these bytes, so the rules that matter are those that would stop it from doing so.
    fn own_target(
        &self,
        subject: &str,
        registered: &Registered,
        writer: F::Writer,
    ) -> Result<Target<F::Writer>, SerdeError> {
        self.check_rules(&registered.rules, Operation::Read, subject)?;
        Ok(self.target_of(registered, writer))
    }

    /// Registers or looks up the schema. A registry failure is an `unavailable` error, so no handler skips the record.
    fn resolve(
        &self,
        subject: &str,
        variant: Branch<'_>,
        source: IdSource,
        normalize: bool,
    ) -> Result<(Registered, F::Writer), SerdeError> {
        let writer = |other: Option<(&Schema, &[(String, Schema)])>| match variant {
            Some((index, _)) => self.format.variant_writer(index, other),
            None => self.format.writer(other),
        };
        if source != IdSource::Latest {
            let writer = writer(None)?;
            let registered = self.register_or_find(subject, variant, source, normalize);
            return Ok((registered.map_err(unavailable)?, writer));
        }
        let latest = self.registry.latest(subject).map_err(unavailable)?;
        let schema = latest.schema.clone().unwrap_or_default();
        let references = self.registry.references(&schema, subject).map_err(unavailable)?;
        Ok((latest, writer(Some((&schema, &references))).map_err(unavailable)?))
    }

    fn target_of(&self, registered: &Registered, writer: F::Writer) -> Target<F::Writer> {
        Target {
            schema_id: SchemaId::Number(registered.id),
            guid: registered.guid.map(SchemaId::Guid),
            in_header: self.in_header,
            writer,
        }
    }

    /// Registers or looks up the schemas that the type references, and then the type's own schema.
    fn register_or_find(
        &self,
        subject: &str,
        variant: Branch<'_>,
        source: IdSource,
        normalize: bool,
    ) -> Result<Registered, RegistryError> {
        let (own, needed) = match variant {
            Some((_, variant)) => (&variant.schema, &variant.needed[..]),
            None => (self.format.schema(), self.format.needed()),
        };
        let mut references_so_far: Vec<Reference> = Vec::new();
        let with_versions = |schema: &Schema, references_so_far: &[Reference]| {
            let mut schema = schema.clone();
            let names = schema.references.iter().map(|reference| &reference.name);
            let found = names.filter_map(|name| references_so_far.iter().find(|known| known.name == *name).cloned());
            schema.references = found.collect();
            schema
        };
        let resolve = |subject: &str, schema: &Schema| match source {
            IdSource::Registered => self.registry.register_schema(subject, schema, normalize),
            _ => self.registry.find_schema(subject, schema, normalize),
        };
        for (name, schema) in needed {
            let schema = with_versions(schema, &references_so_far);
            let qualified = in_context_of(subject, name);
            match resolve(&qualified, &schema) {
                Err(RegistryError::Missing { .. }) if CONFLUENT_IMPORTS.contains(&name.as_str()) => continue,
                result => result?,
            };
            // The response to a registration has no version, so look the schema up.
            let version = self
                .registry
                .find_schema(&qualified, &schema, normalize)?
                .version
                .unwrap_or(1);
            references_so_far.push(Reference {
                name: name.clone(),
                subject: name.clone(),
                version,
            });
        }
        resolve(subject, &with_versions(own, &references_so_far))
    }

    /// Finds the schema ID in the record's header, or else before its payload, and passes the parts to `read`.
    fn with_frame<T>(
        &self,
        bytes: &[u8],
        context: Option<&SerdeContext<'_>>,
        read: impl FnOnce(&Written<F::Reader>, Frame<'_>, Origin) -> Result<T, SerdeError>,
    ) -> Result<T, SerdeError> {
        let with_headers = context.filter(|context| !context.headers.is_empty());
        let header_value = with_headers.and_then(|context| context.headers.last(header(context.is_key))?.value);
        let (id, rest) = SchemaId::split(header_value.as_deref().unwrap_or(bytes))?;
        let (choice, payload) = match &header_value {
            Some(_) => (self.format.split_header(rest)?, bytes),
            None => self.format.split_choice(rest)?,
        };
        let origin = Origin::of(context);
        let written = match get(&self.readers, &(id, origin)) {
            Some(known) => known,
            None => put(
                &self.readers,
                (id, origin),
                Arc::new(self.prepare_to_read(id, context)?),
            ),
        };
        read(&written, Frame { choice, payload }, origin)
    }

    fn prepare_to_read(
        &self,
        id: SchemaId,
        context: Option<&SerdeContext<'_>>,
    ) -> Result<Written<F::Reader>, SerdeError> {
        let input = context.map(|context| self.subject_at(context));
        if let Some(input) = &input {
            self.input_subject.get_or_init(|| input.clone());
        } else {
            self.check_state_context()?;
        }
        let subject = input.as_deref().or(self.state_subject.as_deref()).unwrap_or_default();
        let (schema, rules) = self.registry.by_id(id, subject)?;
        // The schema exists, so a missing reference is a fault of the registry, not of the record.
        let references = self.registry.references(&schema, subject).map_err(unavailable)?;
        let reader = self.format.reader(&schema, &references).map_err(|error| {
            let name = self.format.name();
            SerdeError::new(format!("records with schema {id} cannot be read as `{name}`: {error}"))
        })?;
        let mut rule_error = self.rule_error(&rules, Operation::Read, format_args!("schema {id}"));
        if rule_error.is_none() && matches!(Origin::of(context), Origin::SourceKey | Origin::SourceValue) {
            rule_error = self.migration_error(id, &schema, subject)?;
        }
        Ok(Written {
            subjects: self.deciding_subjects(id, &reader, context)?,
            reader,
            rule_error,
        })
    }

    fn decode(&self, written: &Written<F::Reader>, frame: &Frame<'_>, origin: Origin) -> Result<F::Value, SerdeError> {
        if let Some(message) = &written.rule_error {
            return Err(SerdeError::unavailable(message));
        }
        match origin {
            Origin::State | Origin::InternalTopic => {
                self.format.read_state(&written.reader, frame.choice, frame.payload)
            }
            Origin::SourceKey | Origin::SourceValue => self.format.read(&written.reader, frame.choice, frame.payload),
        }
    }
}

/// Returns whether this is a repartition or foreign-key join topic. The key bytes of such topics are used in stores.
pub(crate) fn is_internal(context: &SerdeContext<'_>) -> bool {
    let endings = [
        "-repartition",
        "-subscription-registration-topic",
        "-subscription-response-topic",
    ];
    endings.iter().any(|ending| context.topic.ends_with(ending)) || context.topic.contains("-KTABLE-FK-JOIN-")
}

fn unavailable(error: impl std::error::Error) -> SerdeError {
    SerdeError::unavailable(error.to_string())
}

/// Maps "not found" and "forbidden" to `None`. The application may lack permission for subjects that it does not own.
fn none_if_not_found(lookup: Result<Registered, RegistryError>) -> Result<Option<Registered>, SerdeError> {
    match lookup {
        Err(RegistryError::Missing { .. } | RegistryError::Refused { status: 403 | 404, .. }) => Ok(None),
        lookup => lookup.map(Some).map_err(unavailable),
    }
}

/// Maps every lasting rejection to `None`, for a lookup that a registry may not support or permit.
fn none_if_refused<T>(lookup: Result<T, RegistryError>) -> Result<Option<T>, SerdeError> {
    match lookup {
        Err(error) if error.is_temporary() => Err(unavailable(error)),
        lookup => Ok(lookup.ok()),
    }
}

impl<F: Format> Serde<F::Value> for SchemaSerde<F> {
    fn serialize(&self, value: &F::Value, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        let target = self.state_target()?;
        target.schema_id.put(out);
        out.extend_from_slice(self.format.choice());
        self.format.write_state(&target.writer, value, out)
    }

    fn serialize_key(&self, key: &F::Value, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        let target = self.state_target()?;
        target.schema_id.put(out);
        out.extend_from_slice(self.format.choice());
        let written = self.format.write_key(key, out);
        written.unwrap_or_else(|| self.format.write_state(&target.writer, key, out))
    }

    fn reads_keys_of(&self, topic: &str) {
        self.input_subject
            .get_or_init(|| self.subject_at(&SerdeContext::key(topic, &Default::default())));
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<F::Value, SerdeError> {
        if self.ignores_other_types {
            let message = "a store has a record of another type; use `ignore_other_types` only for streams";
            return self.read_own_type(bytes, None)?.ok_or_else(|| SerdeError::new(message));
        }
        self.with_frame(bytes, None, |written, frame, origin| {
            self.decode(written, &frame, origin)
        })
    }

    fn serialize_at(&self, value: &F::Value, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        let target = self.target(value, context)?;
        // Remove any schema ID header inherited from the input record. Readers would prefer it to the payload's prefix.
        context.headers.remove(header(context.is_key));
        if target.in_header {
            let id = target.guid.ok_or_else(|| {
                SerdeError::unavailable(
                    "the schema registry returns no schema GUID for a header: remove `id_in_header`",
                )
            })?;
            let mut bytes = Vec::with_capacity(20);
            id.put(&mut bytes);
            bytes.extend_from_slice(self.format.choice());
            context.headers.add(header(context.is_key), Some(&bytes));
        } else {
            target.schema_id.put(out);
            out.extend_from_slice(self.format.choice());
        }
        if context.is_key
            && let Some(written) = self.format.write_key(value, out)
        {
            return written;
        }
        if is_internal(context) {
            return self.format.write_state(&target.writer, value, out);
        }
        self.format.write(&target.writer, value, out)
    }

    fn deserialize_at(
        &self,
        bytes: &[u8],
        context: &SerdeContext<'_>,
        value: &mut Option<F::Value>,
    ) -> Result<(), SerdeError> {
        *value = match self.ignores_other_types {
            true => self.read_own_type(bytes, Some(context))?,
            false => Some(self.with_frame(bytes, Some(context), |written, frame, origin| {
                if origin == Origin::SourceValue {
                    self.check_type(written, context)?;
                }
                self.decode(written, &frame, origin)
            })?),
        };
        Ok(())
    }

    fn parse_text(&self, text: &str) -> Result<F::Value, SerdeError> {
        self.format.typed(text)
    }

    fn to_json(&self, value: &F::Value) -> Option<String> {
        self.format.json(value)
    }
}
