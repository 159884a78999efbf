//! Assigns each call its idempotency key (`CallId`): the topic, partition and offset of the source record, and a
//! number.
use std::rc::Rc;
use std::sync::Arc;

use millstream_state::internal::{RecordContext, SourceRecord};

use super::{
    CallId,
    row::{HeldRecord, hash},
};
use crate::engine::{TaskContext, marks::Mark, poll::ForwardCause};

pub(super) struct CallIds {
    /// The first part of every ID: `application/operator`.
    operator: String,
    partition: i32,
    /// The topic of the last ID, and the part of that ID before the offset.
    prefix: Option<(Rc<str>, Arc<str>)>,
    /// The topic, the offset and an optional ID of the last record. The ID identifies the upstream async call that
    /// produced the record. Without such a call, it identifies the current log of a topic whose offsets were reset.
    last_origin: Option<(Rc<str>, i64, Option<u64>)>,
    /// The number of records before the last one that had the same origin.
    count: u64,
}

impl CallIds {
    pub(super) fn new(cx: &TaskContext, operator: &str) -> Self {
        let operator = format!("{}/{operator}", cx.application_id());
        Self {
            operator,
            partition: cx.task_partition(),
            prefix: None,
            last_origin: None,
            count: 0,
        }
    }

    /// Returns the number that distinguishes the current record from the others derived from the same source record.
    ///
    /// Records that derive directly from one source record arrive consecutively, so they are counted: 0, 1, 2. Records
    /// from a cache, a buffer or a timer do not. Counting could give two of them the same ID, and the called service
    /// would skip the second call as a duplicate. Their number is therefore a hash. If a topic's offsets were reset,
    /// the number also depends on the ID of its current log, because the same offsets occur again.
    pub(super) fn next_number(
        &mut self,
        cx: &TaskContext,
        context: &RecordContext,
        input: &SourceRecord,
        sequence: u64,
    ) -> u64 {
        let upstream = match cx.poll.cause.get() {
            ForwardCause::Source if context.offset >= 0 => None,
            ForwardCause::Call => Some(cx.poll.call.get()),
            ForwardCause::Source | ForwardCause::Deferred => {
                let [key, value] = [&input.key, &input.value].map(|bytes| bytes.as_deref().unwrap_or_default());
                return hash(&[&cx.wall_clock_ms().to_be_bytes(), &sequence.to_be_bytes(), key, value]);
            }
        };
        let upstream = upstream.or_else(|| cx.marks.get(Mark::Log, &context.topic).map(i64::unsigned_abs));
        let origin = Some((context.topic.clone(), context.offset, upstream));
        self.count = if origin == self.last_origin { self.count + 1 } else { 0 };
        self.last_origin = origin;
        upstream.map_or(self.count, |call| {
            hash(&[&call.to_be_bytes(), &self.count.to_be_bytes()])
        })
    }

    pub(super) fn id(&mut self, held: &HeldRecord) -> CallId {
        let topic = &held.context.topic;
        self.prefix.take_if(|(last, _)| *last != *topic);
        let create = || {
            (
                topic.clone(),
                format!("{}/{topic}/{}", self.operator, self.partition).into(),
            )
        };
        let (_, prefix) = self.prefix.get_or_insert_with(create);
        CallId {
            prefix: prefix.clone(),
            offset: held.context.offset,
            number: held.number,
        }
    }
}
