//! The async operators of a task, and the records that they hold. `poll.rs` forwards their results.
use std::rc::Rc;

use super::{CallRuntime, Notify};
use crate::engine::{
    ProcessError, Stamp, TaskContext,
    marks::Mark,
    poll::{AsyncOperator, AsyncOperatorNode},
};

#[derive(Clone)]
pub struct AsyncOperators {
    context: Rc<TaskContext>,
    /// The operators in topology order.
    nodes: Rc<[AsyncOperatorNode]>,
}
millstream_record::opaque_debug!(AsyncOperators);

impl AsyncOperators {
    pub(crate) fn new(context: Rc<TaskContext>, nodes: Rc<[AsyncOperatorNode]>) -> Self {
        Self { context, nodes }
    }

    pub(crate) fn nodes(&self) -> &[AsyncOperatorNode] {
        &self.nodes
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rc<dyn AsyncOperator>> {
        self.nodes.iter().map(|node| &node.operator)
    }

    /// Connects the async operators to their executor. `notify` is called when a result arrives. Set `is_bounded` if
    /// the caller respects [`is_full`](Self::is_full).
    pub fn connect(&self, runtime: &CallRuntime, notify: &Notify, is_bounded: bool) {
        self.iter()
            .for_each(|operator| operator.connect(&self.context, runtime, notify.clone(), is_bounded));
    }

    /// Whether the task must take no input until results have been forwarded.
    pub fn is_full(&self) -> bool {
        self.is_full_after(0)
    }

    pub fn held_records(&self) -> usize {
        self.iter().map(|operator| operator.held()).sum()
    }

    /// Returns the lowest stamp of a held record. Its result will carry that stamp, so the task must not tell
    /// downstream tasks that only higher stamps will follow.
    pub fn held_stamp(&self) -> Option<(Stamp, usize)> {
        self.iter().filter_map(|op| op.oldest_stamp()).min()
    }

    /// Returns the lowest timestamp held by the async operators that precede the timed operator `timed`, or `i64::MAX`.
    pub fn held_time(&self, timed: usize) -> i64 {
        let before = self.nodes.iter().filter(|node| node.timed_before <= timed);
        before
            .filter_map(|node| node.operator.lowest_timestamp())
            .min()
            .unwrap_or(i64::MAX)
    }

    /// Whether an async operator that comes after the first `timed` timed operators is full.
    pub(crate) fn is_full_after(&self, timed: usize) -> bool {
        self.nodes
            .iter()
            .any(|node| node.timed_before >= timed && node.operator.is_full())
    }

    /// Runs the stream-time punctuations of the operators downstream of async operators. Their stream time is that of
    /// the last released record, so that a punctuation does not overtake the held records.
    pub(crate) fn punctuate_delayed(&self) -> Result<bool, Box<ProcessError>> {
        let cx = &*self.context;
        let now = self
            .iter()
            .filter_map(|operator| operator.stream_time())
            .fold(cx.stream_time(), i64::min);
        cx.at_stream_time(now, || cx.poll.punctuations.run(cx, now, &mut || true))
    }

    /// Records that the log of `topic` has restarted and reuses earlier offsets. The ID of an async call depends on
    /// the record's offset and this mark, so the IDs stay unique. Repeating the same `Some(identity)` has no effect.
    pub fn restart_log(&self, topic: &str, identity: Option<u32>) {
        let marks = &self.context.marks;
        let previous_mark = marks.get(Mark::Log, topic);
        if !self.nodes.is_empty() && (identity.is_none() || previous_mark.map(|mark| mark as u32) != identity) {
            let restarts = previous_mark.map_or(0, |mark| mark >> 32) + 1;
            marks.set(Mark::Log, topic, (restarts << 32) | i64::from(identity.unwrap_or(0)));
        }
    }
}
