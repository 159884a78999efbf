//! The format of a timer store. The row key is the record key, a zero byte and the timer name. The row value is the due
//! time as 8 bytes. Its top bit is set for a wall-clock timer.
//!
//! The due time cannot be stored as the changelog record's timestamp, because brokers reject timestamps in the future.
use std::sync::Arc;

use super::Store;
use crate::{
    serde::{Serde, SerdeError, SharedSerde},
    topology::{
        Builder, KeyRoute, StoreBuilder,
        keys::KeyCodec,
        manifest::{Kind, Settings},
    },
};

/// When a timer fires, in milliseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum At {
    /// When event time reaches this time, just before the first record with this timestamp or a later one.
    StreamTime(i64),
    /// When the wall clock reaches this time.
    WallClock(i64),
}

impl At {
    pub(crate) fn to_stored(self) -> i64 {
        match self {
            Self::StreamTime(ms) => ms,
            Self::WallClock(ms) => ms | i64::MIN,
        }
    }

    pub(crate) fn from_stored(stored: i64) -> Self {
        if stored < 0 {
            Self::WallClock(stored & i64::MAX)
        } else {
            Self::StreamTime(stored)
        }
    }
}

struct DueTimeSerde;

impl Serde<At> for DueTimeSerde {
    fn serialize(&self, due: &At, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.extend_from_slice(&due.to_stored().to_be_bytes());
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<At, SerdeError> {
        let stored = <[u8; 8]>::try_from(bytes).ok().map(i64::from_be_bytes);
        stored
            .map(At::from_stored)
            .ok_or_else(|| SerdeError::new("the due time of a timer must have 8 bytes"))
    }
    fn to_json(&self, due: &At) -> Option<String> {
        Some(match due {
            At::StreamTime(ms) => format!(r#"{{"stream_time":{ms}}}"#),
            At::WallClock(ms) => format!(r#"{{"wall_clock":{ms}}}"#),
        })
    }
}

/// Extends a serialized record key to the row key of its timer.
pub(crate) fn append_name(name: &str, key: &mut Vec<u8>) {
    key.push(0);
    key.extend_from_slice(name.as_bytes());
}

/// Splits the row key of a timer into the record key and the timer name.
pub(crate) fn split(row_key: &[u8]) -> Result<(&[u8], &str), SerdeError> {
    let end = row_key.iter().rposition(|byte| *byte == 0);
    let parts = end.and_then(|end| Some((&row_key[..end], std::str::from_utf8(&row_key[end + 1..]).ok()?)));
    parts.ok_or_else(|| SerdeError::new("the key is not that of a timer"))
}

struct TimerKeySerde<K>(SharedSerde<K>);

impl<K> Serde<(K, String)> for TimerKeySerde<K> {
    fn serialize(&self, (key, name): &(K, String), out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.0.serialize_key(key, out)?;
        append_name(name, out);
        Ok(())
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<(K, String), SerdeError> {
        let (key, name) = split(bytes)?;
        Ok((self.0.deserialize(key)?, name.to_owned()))
    }
    fn partition_bytes<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let (key, _) = split(bytes).ok()?;
        self.0.partition_bytes(key).or(Some(key))
    }
    fn parse_text(&self, text: &str) -> Result<(K, String), SerdeError> {
        let (key, name) = text
            .rsplit_once('@')
            .ok_or_else(|| SerdeError::new("give a timer as KEY@NAME"))?;
        Ok((self.0.parse_text(key)?, name.to_owned()))
    }
    fn to_json(&self, (key, name): &(K, String)) -> Option<String> {
        let mut bytes = Vec::new();
        self.0.serialize_key(key, &mut bytes).ok()?;
        let (key, name) = (
            crate::serde::json_of(&*self.0, &bytes),
            serde_json::Value::from(name.as_str()),
        );
        Some(format!(r#"{{"key":{key},"name":{name}}}"#))
    }
}

impl<K: 'static> KeyCodec for TimerKeySerde<K> {
    fn is_unique(&self) -> bool {
        self.0.is_unique()
    }
    fn canonical(&self, stored: &[u8]) -> Result<Vec<u8>, SerdeError> {
        let (key, name) = split(stored)?;
        let mut bytes = self.0.canonical(key)?;
        append_name(name, &mut bytes);
        Ok(bytes)
    }
    fn partition_key(&self, stored: &[u8], route: Option<&KeyRoute>) -> Result<Option<Vec<u8>>, SerdeError> {
        self.0.partition_key(split(stored)?.0, route)
    }
}

/// Defines the timer store of an operator whose input has this key serde.
#[track_caller]
pub(crate) fn timer_store<K: 'static>(
    builder: &mut Builder,
    name: &Arc<str>,
    key: Option<&SharedSerde<K>>,
) -> StoreBuilder {
    let key = builder.resolve_serde(name, key, None);
    let store = Store::<(K, String), At>::key_value(name.clone());
    let mut store = store.with(TimerKeySerde(key.clone()), DueTimeSerde).resolve(builder);
    if let Some(keys) = &mut store.keys {
        keys.codec = Arc::new(TimerKeySerde(key.clone()));
    }
    store.settings = Settings::of(Kind::Timers);
    store.timer_keys = Some(Arc::new(key));
    store.default_backend = true;
    store
}
