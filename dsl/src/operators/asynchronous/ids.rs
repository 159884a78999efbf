//! Assigns the idempotency key (`CallId`) of each call. It consists of the position of the source record and a number.
use std::rc::Rc;
use std::sync::Arc;

use millstream_state::{RecordContext, SourceRecord};

use super::{
    CallId,
    row::{HeldRecord, hash},
};
use crate::engine::{TaskContext, marks::Mark, poll::ForwardCause};

pub(super) struct CallIds {
    /// `application/operator`.
    operator: String,
    partition: i32,
    /// The topic of the last ID, and the part of that ID before the offset.
    prefix: Option<(Rc<str>, Arc<str>)>,
    /// The origin of the last record: its topic, its offset, and an optional ID. That ID identifies the upstream async
    /// call that produced the record, or else the incarnation of a topic whose offsets have started over.
    last: Option<(Rc<str>, i64, Option<u64>)>,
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
            last: None,
            count: 0,
        }
    }

    /// Returns the number that distinguishes the current record from the others derived from the same source record.
    ///
    /// Records that arrive in one uninterrupted run are simply counted. That does not work for a record from a cache, a
    /// buffer or a timer: two could get the same number, and a service would skip the second call as a repetition. Such
    /// records get a hash instead. If a topic's offsets have started over, the number also depends on the incarnation
    /// of its log.
    pub(super) fn number(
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
        self.count = if origin == self.last { self.count + 1 } else { 0 };
        self.last = origin;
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
