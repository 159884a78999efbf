//! Builds a `KTable` from the Debezium change events of a database table.
use std::sync::Arc;

use millstream::dsl::serde::{IntoSerde, SerdeError, SharedSerde};
use millstream::prelude::*;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::Operation;
use super::payload::{Payload, PayloadReader};
use super::table_source::{Layout, RepartitionSerde, RowSerde, SourceSerde, Update};
use super::types::{Type, declared};
use super::unchanged::KeepUnchanged;
use crate::registry::RegistryError;

/// Reads database tables from Debezium's topics.
pub trait DebeziumTables {
    /// Reads the change events of a database table into a `KTable`, keyed by primary key, with database timestamps.
    ///
    /// Keys are serialized with `keys` and repartitioned, so that the table can be joined with any topic.
    /// [`DebeziumTable`] has further options.
    ///
    /// ```
    /// use millstream::prelude::*;
    /// use millstream::testing::TopologyTestDriver;
    /// use millstream_schemas::{DebeziumTables, SchemaRegistry};
    /// use serde::{Deserialize, Serialize};
    /// #[derive(Clone, Serialize, Deserialize)]
    /// struct Person {
    ///     name: String,
    /// }
    /// let builder = StreamsBuilder::new();
    /// let people = builder.debezium_table::<i64, Person>("pg.public.people", I64Serde);
    /// builder.stream::<i64, String>("visits").join(&people, |page, person| format!("{} saw {page}", person.name)).to("seen");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let event = r#"{"before": null, "after": {"id": 7, "name": "Ann"}, "op": "c", "source": {"ts_ms": 5, "table": "people"}}"#;
    /// driver.input("pg.public.people", StringSerde, StringSerde)?.pipe(r#"{"id": 7}"#, event)?;
    /// driver.input("visits", I64Serde, StringSerde)?.pipe(7, "prices")?;
    /// assert_eq!(driver.output("seen", I64Serde, StringSerde)?.read_values()?, ["Ann saw prices"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn debezium_table<K, R>(&self, topic: &str, keys: impl IntoSerde<K>) -> KTable<K, R>
    where
        K: Clone + Serialize + DeserializeOwned + 'static,
        R: Clone + Serialize + DeserializeOwned + 'static;
}

impl DebeziumTables for StreamsBuilder {
    #[track_caller]
    fn debezium_table<K, R>(&self, topic: &str, keys: impl IntoSerde<K>) -> KTable<K, R>
    where
        K: Clone + Serialize + DeserializeOwned + 'static,
        R: Clone + Serialize + DeserializeOwned + 'static,
    {
        DebeziumTable::new(topic, keys).build(self)
    }
}

/// [`debezium_table`](DebeziumTables::debezium_table) with options.
///
/// A change without a key is an error. The table keeps its rows after a `TRUNCATE`. An exact topology passes that event
/// to the deserialization handler, and any other logs a warning.
///
/// ```
/// use millstream::prelude::*;
/// use millstream_schemas::DebeziumTable;
/// let builder = StreamsBuilder::new();
/// let _people: KTable<i64, serde_json::Value> = DebeziumTable::named("people", "pg.public.people", I64Serde)
///     .keep_unchanged_columns()
///     .materialized(|store| store.caching(false))
///     .build(&builder);
/// assert_eq!(builder.build()?.subtopologies().len(), 2);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use]
pub struct DebeziumTable<K, R> {
    topic: String,
    name: Option<String>,
    keys: SharedSerde<K>,
    materialized: Materialized<K, R>,
    layout: Layout,
    avro: Option<SharedSerde<Payload>>,
    repartitions: bool,
}

impl<K, R> DebeziumTable<K, R>
where
    K: Clone + DeserializeOwned + 'static,
    R: Clone + Serialize + DeserializeOwned + 'static,
{
    /// Describes a table whose store and internal topics have generated names.
    pub fn new(topic: &str, keys: impl IntoSerde<K>) -> Self {
        let keys = keys.into_serde();
        Self {
            topic: topic.to_owned(),
            name: None,
            materialized: Materialized::new().with(keys.clone(), RowSerde),
            keys,
            layout: Layout {
                flattened: false,
                keep_unchanged: false,
                rejects_truncation: false,
                declared: Arc::new(Type::Plain),
            },
            avro: None,
            repartitions: false,
        }
    }

    /// Describes a table with a queryable store of this name. Its internal topics are named after it.
    pub fn named(name: &str, topic: &str, keys: impl IntoSerde<K>) -> Self {
        let mut table = Self::new(topic, keys);
        table.materialized = Materialized::named(name)
            .operator(name)
            .with(table.keys.clone(), RowSerde);
        table.name = Some(name.to_owned());
        table
    }

    /// Changes the options of the store, for example its value serde, which is JSON by default.
    pub fn materialized(mut self, change: impl FnOnce(Materialized<K, R>) -> Materialized<K, R>) -> Self {
        self.materialized = change(self.materialized);
        self
    }

    /// Reads plain rows, as Debezium's `ExtractNewRecordState` writes them. Rows then keep their Kafka timestamps.
    pub fn flattened(mut self) -> Self {
        self.layout.flattened = true;
        self
    }

    /// Also reads keys and values of Connect's `AvroConverter`.
    #[cfg(feature = "avro")]
    pub fn avro(mut self, registry: &crate::SchemaRegistry) -> Self {
        self.avro = Some(crate::avro::connect_payloads(registry));
        self
    }

    /// Keeps the previous value of a large (TOAST) column that PostgreSQL leaves out of an update. Without this
    /// option, such an update is an error if the row type has the column.
    ///
    /// This adds the store `NAME-columns` (`TOPIC-columns` for an unnamed table). It holds a copy of each row, and the
    /// keys of deleted rows.
    ///
    /// Use it from the connector's snapshot onwards. It recognizes only Debezium's default placeholder, which the serde
    /// `debezium` passes on unchanged. Use `REPLICA IDENTITY FULL` instead if primary keys or column types change, or
    /// for large `float8[]` columns, for which Debezium 3.7.1 sends null.
    pub fn keep_unchanged_columns(mut self) -> Self {
        self.layout.keep_unchanged = true;
        self
    }

    /// Also repartitions the change events before the store of [`keep_unchanged_columns`](Self::keep_unchanged_columns).
    /// Use this from the start for a topic that has gained partitions, or whose connector has another partitioner.
    /// The table itself is always repartitioned.
    pub fn repartition(mut self) -> Self {
        self.repartitions = true;
        self
    }

    /// Declares column types for records without a schema (`schemas.enable=false`), with the type names of
    /// [`ConnectJson::with_schema`](crate::ConnectJson::with_schema).
    ///
    /// # Errors
    /// Fails if a type is unknown.
    pub fn column_types(mut self, types: &[(&str, &str)]) -> Result<Self, RegistryError> {
        let columns =
            types.iter().map(
                |(column, name)| match declared(name).map(|schema| Type::parse(&schema, &Value::Null)) {
                    Ok(Type::Plain | Type::Literal { .. }) => Err(format!("field `{column}`: unknown type `{name}`")),
                    Ok(data_type) => Ok(((*column).to_owned(), data_type)),
                    Err(error) => Err(error.within(column).to_string()),
                },
            );
        let columns = columns.collect::<Result<_, _>>().map_err(RegistryError::Schema)?;
        self.layout.declared = Arc::new(Type::Struct(columns));
        Ok(self)
    }

    /// Adds the table to a topology.
    #[track_caller]
    pub fn build(mut self, builder: &StreamsBuilder) -> KTable<K, R> {
        self.layout.rejects_truncation = builder.is_exact();
        let (mut source, topic) = (builder.stream(self.consumed()), self.topic.clone());
        if !self.layout.keep_unchanged {
            let rows = source.try_flat_map(move |key: &Option<K>, update: &Update<R>| {
                primary_key(&topic, key.as_ref(), update).map(|key| key.map(|key| (key, update.row.clone())))
            });
            return rows.to_table_opt_with(self.materialized);
        }
        let store: Arc<str> = format!("{}-columns", self.name.as_ref().unwrap_or(&topic)).into();
        if self.repartitions {
            source = self.repartitioned(&source, &store);
        }
        let columns = Store::<K, String>::key_value(store.clone()).with(self.keys, StringSerde);
        let mut processing = Processing::new().with_store(columns);
        // Under `new()`, a hold would change when the operators downstream of a deployed table emit.
        if builder.is_exact() {
            processing = processing.hold(millis(0));
        }
        let processor = move || KeepUnchanged {
            store: store.clone(),
            topic: topic.clone(),
        };
        source
            .process_with(processor, processing)
            .to_table_opt_with(self.materialized)
    }

    #[track_caller]
    fn repartitioned(&self, source: &KStream<Option<K>, Update<R>>, name: &str) -> KStream<Option<K>, Update<R>> {
        let topic = self.topic.clone();
        let events = source.try_flat_map(move |key: &Option<K>, update: &Update<R>| {
            primary_key(&topic, key.as_ref(), update).map(|key| key.map(|key| (Some(key), update.clone())))
        });
        let (keys, values) = (
            OptionSerde::<K>::new(self.keys.clone()),
            RepartitionSerde(self.serde(Layout::update::<R>)),
        );
        events.repartition_with(Repartitioned::named(name).with(keys, values))
    }

    fn serde<T>(&self, read: fn(&Layout, &Payload) -> Result<T, SerdeError>) -> SourceSerde<T> {
        SourceSerde {
            payloads: PayloadReader {
                avro: self.avro.clone(),
                ..PayloadReader::default()
            },
            layout: self.layout.clone(),
            read,
        }
    }

    fn consumed(&self) -> Consumed<Option<K>, Update<R>> {
        let (keys, values) = (self.serde(Layout::key::<K>), self.serde(Layout::update::<R>));
        let consumed = match self.repartitions && self.layout.keep_unchanged {
            true => Consumed::topic(&*self.topic).with(keys, RepartitionSerde(values)),
            false => Consumed::topic(&*self.topic).with(keys, values),
        };
        if self.layout.flattened {
            return consumed;
        }
        // A tombstone has no database time. Use the partition time for it, because its Kafka timestamp comes from the
        // connector's clock. Tombstones cannot be ignored, because compaction may have removed the delete event.
        consumed.timestamps(TimestampExtractor::<_, Update<R>>::custom(|record| {
            record.value.database_time.unwrap_or(record.partition_time.max(0))
        }))
    }
}

/// Returns the key of a change event, or `None` for a table truncation. Any other event without a key is an error.
pub(super) fn primary_key<K: Clone, R>(topic: &str, key: Option<&K>, update: &Update<R>) -> Result<Option<K>, String> {
    if update.op == Some(Operation::Truncate) {
        tracing::warn!(topic, "the database table was truncated; the KTable keeps its rows");
        return Ok(None);
    }
    key.cloned().map(Some).ok_or_else(|| {
        format!("a change in `{topic}` has no key; give the table a primary key or set `message.key.columns`")
    })
}
