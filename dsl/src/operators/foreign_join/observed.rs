//! Gives each update its result, if an operator of an exact topology observes the updates of the join.
//!
//! Each update of the primary table gets a number and exactly one response. Responses are resolved in the order of
//! those numbers, with the primary table [as it was](super::delayed) at that update. So none is outdated.
//!
//! The foreign side is right if its task merges the subscriptions with the foreign table's input by time. It cannot
//! if the subscriptions derive from that input, as in a self-join. The updates of the foreign table then pass through
//! a topic too, as `number(8) ++ key`, and subscriptions read the table as it was at the last of these.
use std::{rc::Rc, sync::Arc};

use millstream_state::Headers;

use super::{
    delayed::DelayedTable,
    wire::{SubscriptionResponse, SubscriptionResponseSerde, UpdateNumber},
};
use crate::{
    engine::{
        Change, Children, DropReason, ProcessError, ProcessResult, Receiver, Record, TableChildren, TableReceiver,
        TaskContext,
    },
    operators::join_many::WaitingRecord,
    serde::{
        Serde, SerdeError, SharedSerde,
        framing::{Malformed, Reader},
        read, write_key,
    },
    table::{faults, getter::ValueGetter},
};

/// Passes responses to the resolver in the order of their updates.
pub(super) struct InOrder<K, V> {
    pub(super) node: Arc<str>,
    pub(super) primary: Rc<DelayedTable<K, V>>,
    pub(super) resolve: Rc<dyn Receiver<K, SubscriptionResponse>>,
}

impl<K, V> InOrder<K, V> {
    /// Returns the update for whose turn a response must wait.
    fn turn(&self, key: &K, headers: &Headers) -> Result<Option<u64>, Box<ProcessError>> {
        let rows = &self.primary.rows;
        match UpdateNumber::of(headers) {
            Some(update) => Ok(rows.sequence.is_early(update.number)?.then_some(update.number)),
            // The response to a foreign update stays behind the responses to its row that have arrived before it.
            None => rows.last_held(|| self.primary.prefix(key)),
        }
    }

    fn process(&self, cx: &TaskContext, record: Record<'_, K, SubscriptionResponse>) -> ProcessResult {
        if let Some(update) = UpdateNumber::of(record.headers) {
            (self.primary.rows).apply(cx, &self.primary.prefix(record.key)?, update.number)?;
        }
        self.resolve.receive(cx, record)
    }
}

impl<K, V> Receiver<K, SubscriptionResponse> for InOrder<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, SubscriptionResponse>) -> ProcessResult {
        let (sequence, key) = (&self.primary.rows.sequence, &self.primary.plan.key);
        match self.turn(record.key, record.headers)? {
            None => self.process(cx, record)?,
            Some(number) => {
                let response: SharedSerde<_> = Arc::new(SubscriptionResponseSerde);
                let early = WaitingRecord::write(&record, key, &response);
                sequence.hold(cx, number, &early.map_err(|e| faults::write("key", &self.node, e))?)?;
            }
        }
        while let Some(held) = sequence.release(cx)? {
            let decode = || -> Result<_, SerdeError> {
                let held = WaitingRecord::read(&held)?;
                let response = SubscriptionResponseSerde.deserialize(held.value.ok_or(Malformed)?)?;
                Ok((read(&**key, held.key)?, response, held))
            };
            let (key, response, held) = decode().map_err(|e| faults::row::<K>(&self.node, sequence.store.name(), e))?;
            self.process(cx, Record::new(&key, &response, held.timestamp, &held.headers))?;
        }
        Ok(())
    }
}

/// Sends the updates of the foreign table to its own task.
pub(super) struct DeferUpdates<KO, VO> {
    pub(super) node: Arc<str>,
    pub(super) versioned: bool,
    /// `None` in a back-fill, whose rows have no subscribers yet.
    pub(super) foreign: Option<Rc<DelayedTable<KO, VO>>>,
    pub(super) sink: Children<i32, Vec<u8>>,
}

impl<KO, VO> TableReceiver<KO, VO> for DeferUpdates<KO, VO> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, KO, VO>) -> ProcessResult {
        if self.versioned && !change.is_latest {
            cx.count_dropped_as(DropReason::Superseded);
            return Ok(());
        }
        let Some(foreign) = &self.foreign else { return Ok(()) };
        let mut key = Vec::new();
        let written = write_key(&*foreign.plan.key, change.key, &mut key);
        let written = written.map_err(|e| faults::write("key", &self.node, e));
        match written.and_then(|_| foreign.defer(cx, &change)) {
            Ok(number) => {
                let (task, value) = (cx.task_partition(), [&number.to_be_bytes()[..], &key].concat());
                (self.sink).forward(cx, Record::new(&task, &value, change.timestamp, change.headers))
            }
            Err(error) => cx.operator_failed(error, change.timestamp, change.headers),
        }
    }
}

/// Forwards the updates of the foreign table when they have returned. They have one writer, so they are in order.
pub(super) struct ResumeUpdates<KO, VO> {
    pub(super) node: Arc<str>,
    pub(super) foreign: Rc<DelayedTable<KO, VO>>,
    pub(super) children: TableChildren<KO, VO>,
}

impl<KO, VO> ResumeUpdates<KO, VO> {
    fn resume(&self, cx: &TaskContext, record: &Record<'_, i32, Vec<u8>>) -> ProcessResult {
        let (rows, mut reader) = (&self.foreign.rows, Reader(record.value));
        let number = rows.sequence.read_number(&mut reader)?;
        let key = read(&*self.foreign.plan.key, Some(reader.0)).map_err(|e| faults::read(&self.node, e))?;
        rows.sequence.skip_to(number)?;
        rows.apply(cx, &self.foreign.prefix(&key)?, number)?;
        let row = self.foreign.get(cx, &key, None)?;
        let change = Change {
            key: &key,
            new: row.as_ref().map(|(row, _)| row),
            old: None,
            is_latest: true,
            timestamp: record.timestamp,
            headers: record.headers,
            key_bytes: None,
        };
        self.children.forward(cx, change)
    }
}

impl<KO, VO> Receiver<i32, Vec<u8>> for ResumeUpdates<KO, VO> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, i32, Vec<u8>>) -> ProcessResult {
        self.resume(cx, &record)
            .or_else(|error| cx.operator_failed(error, record.timestamp, record.headers))
    }
}
