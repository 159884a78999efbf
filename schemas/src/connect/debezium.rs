//! Debezium's change events.
use std::fmt;
use std::marker::PhantomData;

use millstream::dsl::serde::{Serde, SerdeContext, SerdeError};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::column::Column;
use super::payload::{Payload, PayloadReader};
use super::raw::{entries, find, parse};
use super::{read_error, write_plain};

/// The kind of change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Operation {
    /// The row was read during the initial snapshot.
    #[serde(rename = "r")]
    Snapshot,
    /// The row was inserted.
    #[serde(rename = "c")]
    Create,
    /// The row was updated.
    #[serde(rename = "u")]
    Update,
    /// The row was deleted.
    #[serde(rename = "d")]
    Delete,
    /// The table was truncated. The event has no key.
    #[serde(rename = "t")]
    Truncate,
}

/// The origin of a change. Debezium's database-specific fields are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangeSource {
    /// When the database made the change, milliseconds since the epoch.
    pub ts_ms: i64,
    /// The kind of database, for example `postgresql`.
    #[serde(default)]
    pub connector: String,
    /// The database.
    #[serde(default)]
    pub db: String,
    /// The schema, if the database has schemas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
    /// The table.
    #[serde(default, alias = "collection")]
    pub table: String,
}

/// A row change event.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Change<R> {
    /// The row before the change, or `None` if the event has none or it does not deserialize as `R`. Without
    /// `REPLICA IDENTITY FULL`, only the key columns are real. Debezium fills the others with nulls, zeros or `""`.
    pub before: Option<R>,
    /// The row after the change; `None` if it was deleted.
    pub after: Option<R>,
    /// The kind of change.
    pub op: Operation,
    /// The origin and time of the change.
    pub source: ChangeSource,
}

/// A serde for the change events of one table, created by [`debezium`].
pub struct DebeziumSerde<R> {
    payloads: PayloadReader,
    marker: PhantomData<fn(R) -> R>,
    table: Option<String>,
}

/// Creates a serde for Debezium change events, with or without an embedded schema. A tombstone follows each deletion,
/// so wrap the serde in `OptionSerde`. To get a table of the rows, use [`DebeziumTable`](crate::DebeziumTable).
///
/// ```
/// use millstream::dsl::serde::Serde;
/// use millstream_schemas::{Operation, debezium};
/// let event = br#"{"before": null, "after": {"name": "Ann"}, "op": "c", "source": {"ts_ms": 5, "table": "people"}}"#;
/// let change = debezium::<serde_json::Value>().deserialize(event)?;
/// assert_eq!((change.op, change.source.ts_ms), (Operation::Create, 5));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use]
pub fn debezium<R: Serialize + DeserializeOwned>() -> DebeziumSerde<R> {
    DebeziumSerde {
        payloads: PayloadReader::default(),
        marker: PhantomData,
        table: None,
    }
}

impl<R> DebeziumSerde<R> {
    /// Also reads events of Connect's `AvroConverter`. The serde still writes JSON.
    #[cfg(feature = "avro")]
    #[must_use]
    pub fn avro(mut self, registry: &crate::SchemaRegistry) -> Self {
        self.payloads.avro = Some(crate::avro::connect_payloads(registry));
        self
    }

    /// Rejects events from other tables, which a misconfigured connector may send to the same topic.
    #[must_use]
    pub fn of_table(mut self, name: &str) -> Self {
        self.table = Some(name.to_owned());
        self
    }
}

impl<R: Serialize + DeserializeOwned> Serde<Change<R>> for DebeziumSerde<R> {
    /// Writes the change as plain JSON, without a schema.
    fn serialize(&self, change: &Change<R>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        write_plain(change, out)
    }

    fn serialize_at(
        &self,
        change: &Change<R>,
        context: &SerdeContext<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), SerdeError> {
        // Remove the schema ID header inherited from the input record. It would make a reader decode this JSON as Avro.
        context.headers.remove(crate::framing::header(context.is_key));
        self.serialize(change, out)
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<Change<R>, SerdeError> {
        self.change(&self.payloads.read(bytes, None)?)
    }

    fn deserialize_at(
        &self,
        bytes: &[u8],
        context: &SerdeContext<'_>,
        value: &mut Option<Change<R>>,
    ) -> Result<(), SerdeError> {
        let payload = self.payloads.read(bytes, Some(context))?;
        *value = (!payload.column().is_null())
            .then(|| self.change(&payload))
            .transpose()?;
        Ok(())
    }

    fn to_json(&self, change: &Change<R>) -> Option<String> {
        serde_json::to_string(change).ok()
    }
}

impl<R: DeserializeOwned> DebeziumSerde<R> {
    fn change(&self, payload: &Payload) -> Result<Change<R>, SerdeError> {
        let event = Event::parse(payload.column())?;
        if let Some(table) = self.table.as_ref().filter(|table| **table != event.source.table) {
            return Err(SerdeError::new(format!(
                "a change of the table `{}`, not of `{table}`",
                event.source.table
            )));
        }
        let after = event.after.map(R::deserialize).transpose();
        Ok(Change {
            before: event.before.and_then(|row| R::deserialize(row).ok()),
            after: after.map_err(|error| read_error(&error))?,
            op: event.op,
            source: event.source,
        })
    }
}

/// A change whose rows are not deserialized yet.
pub(super) type Event<'a> = Change<Column<'a>>;

impl<'a> Event<'a> {
    pub(super) fn parse(event: Column<'a>) -> Result<Self, SerdeError> {
        let parts = entries(event.json).unwrap_or_default();
        let field = |name| Some(event.field(name, find(&parts, name)?)).filter(|field| !field.is_null());
        let (Some(op), Some(source)) = (field("op"), field("source")) else {
            return Err(SerdeError::new(
                "not a Debezium change event, which has `op` and `source`; read the rows of ExtractNewRecordState \
                 with `DebeziumTable::flattened`, or as a stream with `connect_json`",
            ));
        };
        let op = parse(op.json).map_err(|_| SerdeError::new("an operation of Debezium that is not known here"))?;
        let source =
            parse(source.json).map_err(|_| SerdeError::new("the event does not say when the change was made"))?;
        let (before, after) = (field("before"), field("after"));
        if after.is_none() && !matches!(op, Operation::Delete | Operation::Truncate) {
            return Err(SerdeError::new("the event has no row after the change"));
        }
        Ok(Self {
            before,
            after,
            op,
            source,
        })
    }
}

impl<R> fmt::Debug for DebeziumSerde<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DebeziumSerde")
            .field("table", &self.table)
            .finish_non_exhaustive()
    }
}
