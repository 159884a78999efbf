//! Joins a response with its primary row, unless the row has changed since it subscribed.
use std::{cell::RefCell, rc::Rc, sync::Arc};

use crate::{
    engine::{BoxError, Children, DropReason, ProcessError, ProcessResult, Receiver, Record, TaskContext},
    operators::key_pair::KeyPair,
    serde::{SharedSerde, write, write_key},
    table::{faults, getter::ValueGetter},
};

use super::{
    hash::{Hash, hash128},
    latest::LatestSubscriptions,
    recheck::{SubscriptionSink, take_rechecked_key},
    subscribe::Extractor,
    wire::{FOREIGN_KEY_HEADER, SubscriptionResponse, UpdateNumber},
};

/// Joins a row with the foreign row, if there is one.
pub(super) type Joiner<V, VO, VR> = Arc<dyn Fn(&V, Option<&VO>) -> Result<Option<VR>, BoxError> + Send + Sync>;

pub(super) struct Resolve<K, V, KO, VO, VR> {
    pub(super) node: Arc<str>,
    pub(super) is_left_join: bool,
    pub(super) primary: Rc<dyn ValueGetter<K, V>>,
    pub(super) value: SharedSerde<V>,
    pub(super) foreign: SharedSerde<VO>,
    pub(super) key: SharedSerde<K>,
    pub(super) latest: Rc<LatestSubscriptions>,
    pub(super) extractor: Extractor<K, V, KO>,
    pub(super) foreign_key: SharedSerde<KO>,
    pub(super) joiner: Joiner<V, VO, VR>,
    pub(super) children: Children<K, Option<VR>>,
    /// The sink through which `recheck.rs` asks the foreign side whether a row still has a join result.
    pub(super) sink: Rc<SubscriptionSink<KO>>,
    pub(super) buffer: RefCell<Vec<u8>>,
}

impl<K, V, KO, VO, VR> Resolve<K, V, KO, VO, VR> {
    fn is_superseded(&self, record: &Record<'_, K, SubscriptionResponse>) -> bool {
        let mut key = self.buffer.borrow_mut();
        write_key(&*self.key, record.key, &mut key).is_ok() && self.latest.supersedes(&key, record.value.hash)
    }

    /// Returns whether a row still has the foreign key that a response names. If so, the response is valid even if its
    /// hash differs. An unchanged row can have another hash, because its bytes depend on `HashMap` order and on the
    /// schema.
    fn refers_to(
        &self,
        cx: &TaskContext,
        key: &K,
        row: &V,
        response_key: Option<&[u8]>,
    ) -> Result<bool, Box<ProcessError>> {
        // A failure of the extractor is reported when the row subscribes.
        let current = cx.try_call(&self.node, || (self.extractor)(key, row)).unwrap_or(None);
        match (current.filter(|key| !self.foreign_key.is_null(key)), response_key) {
            (Some(current), Some(response_key)) => {
                let response_key = self
                    .foreign_key
                    .deserialize(response_key)
                    .map_err(|e| faults::read(&self.node, e))?;
                let same = KeyPair::default().are_equal(&*self.foreign_key, &response_key, &current);
                same.map_err(|e| faults::write("foreign key", &self.node, e))
            }
            (current, response_key) => Ok(current.is_none() && response_key.is_none()),
        }
    }

    /// Returns the primary row and its hash. Stored JSON that has the response's hash is not serialized again.
    fn read_row(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, SubscriptionResponse>,
    ) -> Result<Option<(V, Hash)>, Box<ProcessError>> {
        let bytes = &mut *self.buffer.borrow_mut();
        let json = (self.value.is_json()).then(|| self.primary.get_json(record.key, record.key_bytes, bytes));
        let stored = match json.flatten().transpose()? {
            Some(None) => return Ok(None),
            Some(Some(_)) => self.value.deserialize(bytes).ok(),
            None => None,
        };
        let row = match stored {
            Some(row) if record.value.hash == Some(hash128(bytes)) => return Ok(Some(row).zip(record.value.hash)),
            Some(row) => row,
            // The getter also reports a row that cannot be deserialized, with the name of its store.
            None => match self.primary.get(cx, record.key, record.key_bytes)? {
                Some((row, _)) => row,
                None => return Ok(None),
            },
        };
        write(&*self.value, &row, bytes).map_err(|e| faults::write("value", &self.node, e))?;
        Ok(Some((row, hash128(bytes))))
    }

    /// Returns `Some(result)`, where a result of `None` is a tombstone. Returns `None` if the response is outdated.
    fn resolve(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, SubscriptionResponse>,
        foreign: Option<&[u8]>,
    ) -> Result<Option<Option<VR>>, Box<ProcessError>> {
        let response_key = record.headers.last(FOREIGN_KEY_HEADER);
        if response_key.is_some() {
            record.headers.remove(FOREIGN_KEY_HEADER);
        }
        let (row, hash) = self.read_row(cx, record)?.unzip();
        let subscribed_hash = record.value.hash;
        let is_valid = match (&row, response_key) {
            _ if subscribed_hash == hash => true,
            // The row has subscribed again and will get another response, so this one can be dropped. The exception is
            // an inner join without a foreign row, where the new subscription may get no response.
            (_, Some(_)) if (self.is_left_join || foreign.is_some()) && self.is_superseded(record) => false,
            (Some(row), Some(response_key)) if subscribed_hash.is_some() => {
                self.refers_to(cx, record.key, row, response_key.value.as_deref())?
            }
            _ => false,
        };
        if !is_valid {
            return Ok(None);
        }
        let foreign = foreign.map(|bytes| self.foreign.deserialize(bytes)).transpose();
        let foreign = foreign.map_err(|e| faults::read(&self.node, e))?;
        // A row whose extractor has failed counts as absent, also in a left join.
        let is_skipped =
            |row: &V| cx.may_skip() && cx.try_call(&self.node, || (self.extractor)(record.key, row)).is_err();
        match &row {
            Some(row) if foreign.is_some() || (self.is_left_join && !is_skipped(row)) => cx
                .try_call(&self.node, || (self.joiner)(row, foreign.as_ref()))
                .or_else(|error| {
                    cx.operator_failed(error, record.timestamp, record.headers)
                        .map(|()| None)
                })
                .map(Some),
            _ => Ok(Some(None)),
        }
    }
}

impl<K: 'static, V: 'static, KO: 'static, VO: 'static, VR: 'static> Receiver<K, SubscriptionResponse>
    for Resolve<K, V, KO, VO, VR>
{
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, SubscriptionResponse>) -> ProcessResult {
        if UpdateNumber::take(record.headers).is_some_and(|update| !update.has_result) {
            return Ok(());
        }
        let rechecked = take_rechecked_key(record.headers);
        let foreign = record.value.take_row(record.headers);
        let resolved = match self.resolve(cx, &record, foreign) {
            Ok(None) if !self.is_left_join && foreign.is_none() => {
                let confirmed = self.confirm_no_result(cx, &record, rechecked.as_deref());
                confirmed.map(|has_no_result| has_no_result.then_some(None))
            }
            resolved => resolved,
        };
        match resolved {
            Ok(Some(result)) => self.children.forward(cx, record.with_value(&result)),
            Ok(None) => {
                cx.count_dropped_as(DropReason::Superseded);
                Ok(())
            }
            Err(error) => cx.operator_failed(error, record.timestamp, record.headers),
        }
    }
}
