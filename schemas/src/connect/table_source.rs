//! The serdes of a Debezium table: for the keys and values of its source topic, and for its rows.
use std::sync::Arc;

use millstream::dsl::serde::{Serde, SerdeContext, SerdeError, json};
use serde::{Serialize, de::DeserializeOwned};

use super::column::Column;
use super::debezium::Event;
use super::payload::{Payload, PayloadReader};
use super::raw::{entries, find};
use super::types::Type;
use super::unchanged::has_placeholder;
use super::{Operation, read_error, write_plain};
use crate::value::Mismatch;

/// A value of the source topic of a [`DebeziumTable`](super::DebeziumTable), as the options of its `Consumed` see it.
// It is a deletion if both `row` and `columns` are `None`.
#[derive(Clone)]
pub struct DebeziumUpdate<R> {
    /// `None` for a tombstone or a flattened row.
    pub(super) op: Option<Operation>,
    pub(super) database_time: Option<i64>,
    pub(super) row: Option<R>,
    /// The row's JSON, if `keep_unchanged_columns` is set. `row` is then `None` if Debezium has omitted any column.
    pub(super) columns: Option<Columns>,
    /// The bytes of the record, if [`RepartitionSerde`] has read it and they were not null.
    bytes: Option<Arc<[u8]>>,
}
millstream::internal::dsl::opaque_debug!(DebeziumUpdate<R>);

impl<R> DebeziumUpdate<R> {
    const TOMBSTONE: Self = Self {
        op: None,
        database_time: None,
        row: None,
        columns: None,
        bytes: None,
    };

    /// Returns the new row, or `None` for a deletion or an update that omits unchanged columns.
    pub fn row(&self) -> Option<&R> {
        self.row.as_ref()
    }

    /// Returns `source.ts_ms` in milliseconds since the epoch, or `None` for a tombstone or a flattened row.
    pub fn database_time(&self) -> Option<i64> {
        self.database_time
    }
}

/// A row that is not deserialized yet.
#[derive(Clone)]
pub(super) struct Columns {
    pub(super) json: String,
    schema: Arc<Type>,
    /// Whether `schema` describes the whole change event. The row's schema is then its field `after`.
    in_event: bool,
}

impl Columns {
    pub(super) fn read<R: DeserializeOwned>(&self, json: &str) -> Result<R, Mismatch> {
        let data_type = if self.in_event {
            self.schema.field("after").unwrap_or(&Type::Plain)
        } else {
            &self.schema
        };
        R::deserialize(Column::new(data_type, json).complete())
    }
}

/// The options of a `DebeziumTable` that determine how its source records are deserialized.
#[derive(Clone)]
pub(super) struct Layout {
    pub(super) flattened: bool,
    pub(super) keep_unchanged: bool,
    pub(super) rejects_truncation: bool,
    /// The column types for records without a schema.
    pub(super) declared: Arc<Type>,
}

impl Layout {
    pub(super) fn key<K: DeserializeOwned>(&self, payload: &Payload) -> Result<Option<K>, SerdeError> {
        let key = Column::new(payload.schema.as_ref().unwrap_or(&self.declared), &payload.json);
        (!key.is_null())
            .then(|| key.read().map_err(|error| read_error(&error)))
            .transpose()
    }

    pub(super) fn update<R: DeserializeOwned>(&self, payload: &Payload) -> Result<DebeziumUpdate<R>, SerdeError> {
        let (mut update, value) = (DebeziumUpdate::TOMBSTONE, payload.column());
        let row = if value.is_null() {
            None
        } else if self.flattened {
            let columns = entries(value.json).map_err(|error| read_error(&error))?;
            (!matches!(find(&columns, "__deleted"), Some("true" | "\"true\""))).then_some(value)
        } else {
            let event = Event::parse(value)?;
            if self.rejects_truncation && event.op == Operation::Truncate {
                let message = "the database table was truncated, but the KTable would keep its rows; rebuild the state from a new snapshot";
                return Err(SerdeError::new(message));
            }
            (update.op, update.database_time) = (Some(event.op), Some(event.source.ts_ms));
            event.after
        };
        let Some(row) = row else { return Ok(update) };
        let columns = Columns {
            json: row.json.to_owned(),
            schema: payload.schema.as_ref().unwrap_or(&self.declared).clone(),
            in_event: payload.schema.is_some() && !self.flattened,
        };
        if !(self.keep_unchanged && has_placeholder(row.json)) {
            update.row = Some(columns.read(row.json).map_err(|error| read_error(&error))?);
        }
        update.columns = self.keep_unchanged.then_some(columns);
        Ok(update)
    }
}

/// Deserializes the keys or the values of the source topic.
pub(super) struct SourceSerde<T> {
    pub(super) payloads: PayloadReader,
    pub(super) layout: Layout,
    pub(super) read: fn(&Layout, &Payload) -> Result<T, SerdeError>,
}

impl<T> Serde<T> for SourceSerde<T> {
    fn serialize(&self, _: &T, _: &mut Vec<u8>) -> Result<(), SerdeError> {
        Err(SerdeError::wrong_type(
            "the source topic of a Debezium table is read-only",
        ))
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<T, SerdeError> {
        (self.read)(&self.layout, &self.payloads.read(bytes, None)?)
    }
    fn deserialize_at(
        &self,
        bytes: &[u8],
        context: &SerdeContext<'_>,
        value: &mut Option<T>,
    ) -> Result<(), SerdeError> {
        *value = Some((self.read)(&self.layout, &self.payloads.read(bytes, Some(context))?)?);
        Ok(())
    }
    fn null(&self) -> Option<T> {
        self.deserialize(b"null").ok()
    }
}

/// Writes a change event as it was read, so that it can pass through a repartition topic.
pub(super) struct RepartitionSerde<R>(pub(super) SourceSerde<DebeziumUpdate<R>>);

impl<R> Serde<DebeziumUpdate<R>> for RepartitionSerde<R> {
    fn serialize(&self, update: &DebeziumUpdate<R>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.extend_from_slice(update.bytes.as_deref().unwrap_or_default());
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<DebeziumUpdate<R>, SerdeError> {
        let mut update = self.0.deserialize(bytes)?;
        update.bytes = Some(bytes.into());
        Ok(update)
    }
    fn deserialize_at(
        &self,
        bytes: &[u8],
        context: &SerdeContext<'_>,
        value: &mut Option<DebeziumUpdate<R>>,
    ) -> Result<(), SerdeError> {
        self.0.deserialize_at(bytes, context, value)?;
        if let Some(update) = value {
            update.bytes = Some(bytes.into());
        }
        Ok(())
    }
    fn is_null(&self, update: &DebeziumUpdate<R>) -> bool {
        update.bytes.is_none()
    }
    fn null(&self) -> Option<DebeziumUpdate<R>> {
        self.0.null()
    }
}

/// The default JSON serde for stored rows. Unlike the `json` serde, it supports NaN and infinity, as strings.
pub(super) struct RowSerde;

impl<R: Serialize + DeserializeOwned> Serde<R> for RowSerde {
    fn serialize(&self, row: &R, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        write_plain(row, out)
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<R, SerdeError> {
        json().deserialize(bytes).or_else(|error| {
            let row = serde_json::from_slice::<&serde_json::value::RawValue>(bytes).ok();
            row.and_then(|row| R::deserialize(Column::new(&Type::Plain, row.get())).ok())
                .ok_or(error)
        })
    }
}
