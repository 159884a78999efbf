//! The operator of `deduplicate` in the task of its input.
use std::sync::Arc;

use super::{
    by_id::Sender,
    ids::{SeenIds, has_passed, pass},
};
use crate::{
    engine::{Children, ProcessError, ProcessResult, Receiver, Record, TaskContext},
    operators::prefixed_keys::put_prefix,
    serde::{SharedSerde, write_key},
    table::faults,
};

type Result<T> = std::result::Result<T, Box<ProcessError>>;

pub(super) struct RecordId {
    /// The serialized ID, or `None` if it is null.
    pub(super) id: Option<Vec<u8>>,
    /// The other bytes under which an earlier release has stored an ID with `-0.0` or an unusual NaN.
    pub(super) earlier: Option<Vec<u8>>,
}

pub(super) type IdOf<K, V> = Arc<dyn Fn(&Arc<str>, &K, &V) -> Result<RecordId> + Send + Sync>;

/// The store of a stage, with the IDs of all keys of its task.
pub(super) struct LocalIds {
    pub(super) ids: SeenIds,
    /// Whether a later store decides. This one then only has the IDs that an earlier deployment has written.
    pub(super) is_retired: bool,
    /// Whether the stage precedes an ordered repartition by key. It then stores the key with the ID, and forwards a
    /// duplicate that has the key of its original, because only the second stage knows whether the original was
    /// finally forwarded. Without the ordering, the duplicate could reach that stage too late to be recognized.
    pub(super) defers_equal_keys: bool,
}

/// What becomes of a record that is not among the local IDs.
pub(super) enum Next<K, V> {
    Forward(Children<K, V>),
    /// The store has the keys `length(4) ++ record key ++ ID`.
    PerKey(SeenIds, Children<K, V>),
    ById(Sender<K, V>),
}

pub(super) struct Stage<K, V> {
    pub(super) node: Arc<str>,
    pub(super) id: IdOf<K, V>,
    /// Set if the key is stored.
    pub(super) key: Option<SharedSerde<K>>,
    pub(super) local: LocalIds,
    pub(super) next: Next<K, V>,
}

impl LocalIds {
    fn admit(&self, cx: &TaskContext, id: &[u8], key: Option<&[u8]>, time: i64) -> Result<bool> {
        let key = key.filter(|_| self.defers_equal_keys).unwrap_or_default();
        match self.ids.original(id, time)? {
            Some(original) => Ok(!key.is_empty() && *key == *original),
            None if self.is_retired => Ok(true),
            None => self.ids.insert(cx, id, key, time).map(|()| true),
        }
    }
}

impl<K, V> Stage<K, V> {
    fn admit(&self, cx: &TaskContext, id: &[u8], record: &Record<'_, K, V>) -> Result<bool> {
        let (mut bytes, write_error) = (Vec::new(), |e| faults::write("key", &self.node, e));
        let has_key = match &self.key {
            Some(serde) => cx.call(&self.node, || write_key(&**serde, record.key, &mut bytes))?,
            None => Ok(false),
        };
        let key = has_key.map_err(write_error)?.then_some(bytes.as_slice());
        let is_new = match (self.local.admit(cx, id, key, record.timestamp)?, &self.next, key) {
            (true, Next::PerKey(ids, _), Some(key)) => {
                let mut keyed_id = Vec::new();
                put_prefix(key, &mut keyed_id).map_err(write_error)?;
                keyed_id.extend_from_slice(id);
                ids.admit(cx, &keyed_id, record.timestamp)?
            }
            (is_new, ..) => is_new,
        };
        Ok(is_new || has_passed(record.headers, self.local.ids.store.name()))
    }

    fn process(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let RecordId { id, earlier } = cx.call(&self.node, || (self.id)(&self.node, record.key, record.value))??;
        if let Some(earlier) = &earlier
            && self.local.ids.original(earlier, record.timestamp)?.is_some()
            && !has_passed(record.headers, self.local.ids.store.name())
        {
            return Ok(());
        }
        if let Some(id) = &id
            && !self.admit(cx, id, &record)?
        {
            return Ok(());
        }
        match &self.next {
            Next::Forward(children) | Next::PerKey(_, children) => {
                pass(cx, self.local.ids.store.name(), || children.forward(cx, record))
            }
            Next::ById(sender) => sender.send(cx, id, record),
        }
    }
}

impl<K, V> Receiver<K, V> for Stage<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        self.process(cx, record)
            .or_else(|error| cx.operator_failed(error, record.timestamp, record.headers))
    }
}
