//! Builds a `KTable` from the Debezium change events of a database table.
use std::{
    ops::RangeInclusive,
    sync::{Arc, Once},
};

use millstream::dsl::serde::{IntoSerde, SerdeError, SharedSerde};
use millstream::prelude::*;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::Operation;
use super::payload::{Payload, PayloadReader};
use super::table_source::{DebeziumUpdate, Layout, RepartitionSerde, RowSerde, SourceSerde};
use super::types::{Type, declared};
use super::unchanged::KeepUnchanged;
use crate::registry::RegistryError;

/// How far a local time east of Greenwich is ahead of its Kafka timestamp. An exact topology accepts up to a minute.
const LOCAL_TIME_AHEAD_MS: RangeInclusive<i64> = 60_001..=14 * 3_600_000 + 60_000;

type Source<K, R> = Consumed<Option<K>, DebeziumUpdate<R>>;
type SourceChange<K, R> = Box<dyn FnOnce(Source<K, R>) -> Source<K, R> + Send + Sync>;

/// Reads database tables from Debezium's topics.
pub trait DebeziumTables {
    /// Reads the change events of a database table into a `KTable`, keyed by primary key, with database timestamps.
    ///
    /// Keys are serialized with `keys` and repartitioned, so that the table can be joined with any topic.
    /// [`DebeziumTable`] has further options. One is needed in an exact topology if the order of the rows matters, as in a
    /// join: `Consumed::sort_within` states how late they can be.
    ///
    /// ```
    /// use millstream::prelude::*;
    /// use millstream::testing::TopologyTestDriver;
    /// use millstream_schemas::DebeziumTables;
    /// use serde::{Deserialize, Serialize};
    /// #[derive(Clone, Serialize, Deserialize)]
    /// struct Person {
    ///     name: String,
    /// }
    /// let builder = StreamsBuilder::exact();
    /// let people = builder.debezium_table::<i64, Person>("pg.public.people", I64Serde);
    /// // The connector writes the changes of each row in order.
    /// builder.accept(Risk::ArrivalOrder);
    /// people.map_values(|person| person.name.clone()).to_stream().to("names");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let event = r#"{"before": null, "after": {"id": 7, "name": "Ann"}, "op": "c", "source": {"ts_ms": 5, "table": "people"}}"#;
    /// driver.input("pg.public.people", StringSerde, StringSerde)?.pipe(r#"{"id": 7}"#, event)?;
    /// assert_eq!(driver.output("names", I64Serde, StringSerde)?.read_values()?, ["Ann"]);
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
/// Some versions of Debezium write local time into `source.ts_ms`. If that time is between a minute and 14 hours ahead of the Kafka
/// timestamp, an exact topology therefore uses the Kafka timestamp, and logs a warning.
///
/// ```
/// use millstream::prelude::*;
/// use millstream_schemas::DebeziumTable;
/// let builder = StreamsBuilder::exact();
/// let _people: KTable<i64, serde_json::Value> = DebeziumTable::named("people", "pg.public.people", I64Serde)
///     .keep_unchanged_columns()
///     .consumed(|source| source.sort_within(seconds(0)))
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
    /// They are applied last, because other options decide the serdes and the timestamps.
    source_changes: Vec<SourceChange<K, R>>,
    layout: Layout,
    avro: Option<SharedSerde<Payload>>,
    repartitions: bool,
}
millstream::internal::dsl::opaque_debug!(DebeziumTable<K, R> { topic, name });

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
            source_changes: Vec::new(),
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

    /// Changes the options of the source, such as its error handler, `max_ahead` or event time. The table sets the serdes,
    /// and `Consumed::repartition` means [`repartition`](Self::repartition).
    ///
    /// ```
    /// use millstream::prelude::*;
    /// use millstream_schemas::DebeziumTable;
    /// let builder = StreamsBuilder::exact();
    /// let _people: KTable<i64, serde_json::Value> = DebeziumTable::new("pg.public.people", I64Serde)
    ///     .consumed(|source| source.timestamps(TimestampExtractor::Record).on_error(LogAndContinue).dead_letters("bad"))
    ///     .build(&builder);
    /// builder.build()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn consumed(
        mut self,
        change: impl FnOnce(Consumed<Option<K>, DebeziumUpdate<R>>) -> Consumed<Option<K>, DebeziumUpdate<R>>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        self.source_changes.push(Box::new(change));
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
        let (mut source, topic) = (builder.stream(self.source(builder.is_exact())), self.topic.clone());
        if !self.layout.keep_unchanged {
            let rows = source.try_flat_map(move |key: &Option<K>, update: &DebeziumUpdate<R>| {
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
        // Under `like_kafka_streams()`, a hold would change when the operators downstream of a deployed table emit.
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
    fn repartitioned(
        &self,
        source: &KStream<Option<K>, DebeziumUpdate<R>>,
        name: &str,
    ) -> KStream<Option<K>, DebeziumUpdate<R>> {
        let topic = self.topic.clone();
        let events = source.try_flat_map(move |key: &Option<K>, update: &DebeziumUpdate<R>| {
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

    fn source(&mut self, is_exact: bool) -> Source<K, R> {
        let place =
            "as in `DebeziumTable::new(topic, keys).consumed(|source| source.sort_within(seconds(5))).build(&builder)`";
        let mut source = Consumed::topic(&*self.topic).options_are_set(place);
        if !self.layout.flattened {
            source = source.timestamps(database_time(self.topic.clone(), is_exact));
        }
        source = self
            .source_changes
            .drain(..)
            .fold(source, |source, change| change(source));
        // The keys of the source cannot be written again, so the table repartitions by primary key instead.
        self.repartitions |= source.take_repartition();
        let (keys, values) = (self.serde(Layout::key::<K>), self.serde(Layout::update::<R>));
        match self.repartitions && self.layout.keep_unchanged {
            true => source.with(keys, RepartitionSerde(values)),
            false => source.with(keys, values),
        }
    }
}

fn database_time<K: 'static, R: 'static>(
    topic: String,
    corrects_local_time: bool,
) -> TimestampExtractor<K, DebeziumUpdate<R>> {
    let warning = Once::new();
    TimestampExtractor::<K, DebeziumUpdate<R>>::custom(move |record| {
        // A tombstone has no database time. Use the partition time for it, because its Kafka timestamp comes from the
        // connector's clock. Tombstones cannot be ignored, because compaction may have removed the delete event.
        let Some(time) = record.value.database_time else {
            return record.partition_time.max(0);
        };
        let ahead_ms = time.saturating_sub(record.timestamp);
        if !(corrects_local_time && record.timestamp > 0 && LOCAL_TIME_AHEAD_MS.contains(&ahead_ms)) {
            return time;
        }
        warning.call_once(|| {
            tracing::warn!(
                topic,
                ahead_ms,
                "database times are ahead of their Kafka timestamps, which are used instead; correct the time zone of the \
                 connector or the database's clock, or choose the event time with DebeziumTable::consumed"
            );
        });
        record.timestamp
    })
}

/// Returns the key of a change event, or `None` for a table truncation. Any other event without a key is an error.
pub(super) fn primary_key<K: Clone, R>(
    topic: &str,
    key: Option<&K>,
    update: &DebeziumUpdate<R>,
) -> Result<Option<K>, String> {
    if update.op == Some(Operation::Truncate) {
        tracing::warn!(topic, "the database table was truncated; the KTable keeps its rows");
        return Ok(None);
    }
    key.cloned().map(Some).ok_or_else(|| {
        format!("a change in `{topic}` has no key; give the table a primary key or set `message.key.columns`")
    })
}
