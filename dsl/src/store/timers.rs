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
///
/// # Event-time timers
///
/// - A record of any key can make the timer fire. Without input, it fires only with `close_when_idle`.
/// - A timer in the past fires after the current record.
/// - If an event-time timer sets it, it must be later than that timer, or the call fails with `InvalidArgument`.
/// - Its output has the due time as its timestamp.
///
/// With `EventTime::ordered()`, timers follow the clock of the whole input, also in a quiet partition. Without it,
/// event time is the highest timestamp that the operator's sources have delivered to the task:
///
/// - After a repartition, a fast partition times out the records of a slow one.
/// - An update that is still in a record cache upstream has not set its timer yet. Use `caching(false)` if every update
///   counts.
/// - Downstream of `suppress`, a window with final results or a join that holds records, time follows the records that
///   it releases. Downstream of an async call it follows the results, and the sources while no call is pending.
///
/// Without `EventTime::ordered()`, the timers that one record makes due downstream of `suppress`, final window results
/// or a join that holds records fire within one transaction. Put `repartition()` before the operator if they can be
/// millions.
///
/// # Wall-clock timers
///
/// - The timer also fires without input, and does not wait for a backlog upstream of a repartition topic.
/// - After a restart, it fires after the input that was waiting in the task's partitions.
/// - A timer in the past fires after the current batch.
/// - If a timer sets it, it fires at least 1 ms from now, so missed runs collapse.
/// - Its output has the event time reached so far as its timestamp.
/// - In the test driver, `advance_wall_clock` fires it. The simulator does not wait for it.
///
/// # Order and guarantees
///
/// A task's timers fire in the order of due time, key bytes and name. Pending timers are on disk, and any number can be
/// due at once: commits continue. The task's input waits for event-time timers, and takes turns with wall-clock timers.
/// Under exactly-once, each timer that is not cancelled fires once.
///
/// Under at-least-once, a crash can repeat a timer, possibly with the state that its first run left, but does not lose
/// its output.
///
/// `finish` does not fire pending timers: a later run continues with them. To fire them after the input has ended, use
/// `finish_with_timers` of the test driver, or `fire_timers` of a replay.
///
/// # Storage
///
/// Query a timer store with `topology.queryable::<(K, String), At>(..)`, or over HTTP as `KEY@NAME`. The local store
/// `<timer store>.timer-index` orders the timers by due time. It has no changelog: restoration and standby replicas
/// maintain it. A small one stays in memory, like the index of a TTL.
///
/// `millstream_fired_timers_total` counts fired timers, and the row count of the timer store roughly estimates the
/// pending ones.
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
