//! Keeps an inner join from losing the deletion of a result.
//!
//! A response is dropped if its primary row has changed since it subscribed. The dropped response may have reported
//! that the foreign row is missing, which should delete the join result. The row's newer subscription may not repair
//! this: it usually has the instruction `SubscribeAndRespondIfFound`, so a missing foreign row causes no response. The
//! primary side therefore *rechecks* the row's current foreign key. The foreign side responds only if the row has no
//! join result.
//!
//! A recheck is a subscription with a special header. The foreign side never stores it, because it may be for a version
//! of the row that is still in the record cache. No later update would cancel such a subscription.
use std::{cell::OnceCell, rc::Rc};

use millstream_state::Headers;

use crate::{
    engine::{Children, ProcessError, ProcessErrorKind, Record, TaskContext},
    operators::key_pair::KeyPair,
    serde::{write, write_key},
    table::faults,
};

use super::{
    hash::hash128,
    resolve::Resolve,
    wire::{Instruction, Subscription, SubscriptionResponse},
};

/// The header that marks a recheck. It holds the foreign key, and is copied to the response.
const HEADER: &str = "__millstream.fk.recheck";

/// The task's sink for subscriptions. `Resolve` shares it without being its parent, so `describe()` shows no new edge.
pub(super) type SubscriptionSink<KO> = OnceCell<Children<Option<KO>, Subscription>>;

pub(super) fn is_recheck(headers: &Headers) -> bool {
    !headers.is_empty() && headers.last(HEADER).is_some()
}

/// Removes the header from a response, and returns the foreign key that was rechecked.
pub(super) fn take_rechecked_key(headers: &Headers) -> Option<Rc<[u8]>> {
    let header = headers.last(HEADER)?;
    headers.remove(HEADER);
    header.value
}

impl<K: 'static, V: 'static, KO: 'static, VO, VR> Resolve<K, V, KO, VO, VR> {
    /// Handles an outdated response that reports a missing foreign row. Returns true if the current primary row is
    /// known to have no join result either. Otherwise sends a recheck and returns false.
    pub(super) fn confirm_no_result(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, SubscriptionResponse>,
        rechecked: Option<&[u8]>,
    ) -> Result<bool, Box<ProcessError>> {
        let Some((row, _)) = self.primary.get(cx, record.key, record.key_bytes)? else {
            return Ok(true);
        };
        // A failure of the extractor is reported when the row subscribes.
        let extracted = cx.try_call(&self.node, || (self.extractor)(record.key, &row));
        let Some(foreign_key) = extracted.ok().flatten().filter(|key| !self.foreign_key.is_null(key)) else {
            return Ok(true);
        };
        let write_error = |e| faults::write("subscription", &self.node, e);
        if let Some(rechecked) = rechecked {
            let rechecked = self
                .foreign_key
                .deserialize(rechecked)
                .map_err(|e| faults::read(&self.node, e))?;
            if KeyPair::default()
                .are_equal(&*self.foreign_key, &rechecked, &foreign_key)
                .map_err(write_error)?
            {
                return Ok(true);
            }
        }

        let (headers, mut bytes) = (record.headers.clone(), Vec::new());
        write_key(&*self.foreign_key, &foreign_key, &mut bytes).map_err(write_error)?;
        headers.add(HEADER, Some(&bytes));
        write(&*self.value, &row, &mut bytes).map_err(write_error)?;
        let mut subscription = Subscription {
            hash: Some(hash128(&bytes)),
            instruction: Instruction::SubscribeAndRespond,
            primary_key: record.key_bytes.unwrap_or_default().to_vec(),
            partition: Some(cx.task_partition()),
        };
        if record.key_bytes.is_none() {
            write_key(&*self.key, record.key, &mut subscription.primary_key).map_err(write_error)?;
        }
        let no_sink = || ProcessError::new(ProcessErrorKind::Other, &self.node, "the task has no subscription sink");
        let sink = self.sink.get().ok_or_else(no_sink)?;
        sink.forward(
            cx,
            Record::new(&Some(foreign_key), &subscription, record.timestamp, &headers),
        )?;
        Ok(false)
    }
}
