//! Ordered repartition: a task processes its inputs in stamp order and reports its progress to downstream readers.
//!
//! - A record's *stamp* is its position in the time order of all input.
//! - A *writer* is an upstream task that writes to an ordered repartition topic.
//! - A writer's *promise* is a stamp below which it will send nothing more. A *marker* record carries only a promise.
//! - A *lane* is a group of inputs that wait for each other.
//! - *Due work* is work that time triggers, such as emitting the result of a closed window.

mod blocked;
mod completion;
mod history;
mod idleness;
mod input;
mod lane;
mod merge;
mod milestone;
mod promises;
mod queue;
mod recovery;
pub mod replay;
mod reports;
mod sorting;
mod source;
#[cfg(test)]
mod tests;
pub mod version;

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

pub use blocked::BlockedTask;
pub use completion::Completion;
pub use idleness::IdleCheck;
pub(super) use input::InputOrder;
pub use promises::OrderProgress;
pub use queue::{CHUNK_BYTES, ChunkStore, StoredChunk};
pub use reports::{MarkerTargets, Promise, ReportedPromises, SendLimit};
pub use source::MAX_AHEAD_MS;
pub(super) use source::Source;

pub use crate::task::{
    format::{
        HistoryPhase,
        checkpoint::{fetched_below, has_checkpoint, processed_below, read_below, time_seen},
        stamp::{is_marker, stamp_time, unstamped},
    },
    output::Stamper,
};

use {
    lane::{Lane, LaneOutlook},
    merge::Merge,
};

use super::{Input, Inputs, TaskLogs};
use crate::{
    clock::millis,
    cluster::TopicPartition,
    dsl::{
        engine::TopicRef,
        internal::{Stamp, TaskGraph},
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
    task::{
        format::{checkpoint::Checkpoint, stamp},
        operators::Operators,
        output::TaskCollector,
    },
};

/// The time and the end offsets up to which the application's input is complete.
#[derive(Debug, Default)]
pub struct Horizon {
    /// Every source record up to this time is below the end offset of its partition. -1 if unknown.
    pub time: i64,
    pub ends: BTreeMap<TopicPartition, i64>,
    /// For each ordered topic, the number of tasks of each of its writers.
    pub writers: BTreeMap<Arc<str>, Vec<i32>>,
}

/// The ordering state of a task, excluding the state of its individual inputs.
pub(crate) struct TaskOrder {
    topology: Topology,
    lanes: Vec<Lane>,
    slack_ms: i64,
    collector: Rc<TaskCollector>,
    /// The highest time seen for which a commit has been requested.
    published_ms: i64,
    /// The wall-clock time, if `rewind_stream_time` is set. Later stamps are not used to advance the clocks.
    max_trusted_ms: Option<i64>,
    warm_start: Option<history::WarmStart>,
    history_phase: Option<HistoryPhase>,
    version: Option<version::TaskVersion>,
}

impl TaskOrder {
    /// Returns the stamp that the clock of a lane may advance to.
    ///
    /// `rewind_stream_time` resets a clock that a bad timestamp has moved into the future. Stamps never decrease, so
    /// they stay in the future. The clock then follows the timestamp of the next record instead of its stamp.
    #[inline(always)]
    fn clock_limit(&self, lane: &Lane, outlook: &LaneOutlook, inputs: &[Input]) -> Stamp {
        let limit = outlook.limit(self.slack_ms);
        let Some(wall_ms) = self.max_trusted_ms.filter(|wall_ms| limit.time() > *wall_ms) else {
            return limit;
        };
        let head = lane
            .inputs
            .get(outlook.head.input)
            .filter(|_| outlook.may_proceed(self.slack_ms));
        let timestamp = head.and_then(|n| lane::next_timestamp(&inputs[*n]));
        timestamp.map_or(Stamp::default(), |timestamp| Stamp::after(timestamp.min(wall_ms)))
    }
}

impl Inputs {
    /// Starts ordering, if the topology needs it in this task. Returns whether it does.
    pub(crate) fn order_by(
        &mut self,
        (ops, logs): (&Operators, &TaskLogs),
        topology: &Topology,
        collector: &Rc<TaskCollector>,
        store: Rc<dyn ChunkStore>,
        (wall_ms, is_rewound): (i64, bool),
    ) -> bool {
        let (plan, id, topics) = (topology.plan().order_plan(), ops.id, ops.graph.sources());
        let mut lanes = Vec::new();
        for (number, lane) in plan
            .lanes
            .iter()
            .enumerate()
            .filter(|(_, lane)| lane.subtopology == id.subtopology)
        {
            let index = |topic| {
                self.all
                    .iter()
                    .position(|i| topics.get(i.source.0 as usize) == Some(topic))
            };
            let inputs: Vec<usize> = lane.topics.iter().filter_map(index).collect();
            if !inputs.is_empty() {
                lanes.push(Lane::new(number, inputs, &ops.graph));
            }
        }
        let Some(slack) = topology.event_time().ordering_slack().filter(|_| !lanes.is_empty()) else {
            return false;
        };
        for input in &mut self.all {
            let topic = topics.get(input.source.0 as usize);
            input.order = if matches!(topic, Some(TopicRef::Internal(_))) {
                InputOrder::Merge(Box::new(recovery::open(input, logs, store.clone())))
            } else {
                InputOrder::Source(Box::new(Source::open(
                    input,
                    (topic, topology),
                    (wall_ms, is_rewound),
                    &ops.graph,
                    &store,
                )))
            };
        }
        self.order = Some(Box::new(TaskOrder {
            topology: topology.clone(),
            lanes,
            slack_ms: millis(slack),
            collector: collector.clone(),
            published_ms: -1,
            max_trusted_ms: is_rewound.then_some(wall_ms),
            warm_start: None,
            history_phase: self.all.iter().filter_map(|input| input.metadata().history_phase).max(),
            version: None,
        }));
        true
    }
}

impl TaskOrder {
    // Inlining this would slow down the processing loops of tasks without ordering.
    #[inline(never)]
    pub(super) fn process(
        &mut self,
        inputs: &mut [Input],
        ops: &mut Operators,
        max: usize,
        mut should_continue: impl FnMut(&TaskGraph) -> bool,
    ) -> Result<usize> {
        let mut done = 0;
        // Lanes take turns at going first, so that a backlog in one does not starve the others.
        self.lanes.rotate_left(1);
        'lanes: for lane in &self.lanes {
            // Due work does not count towards `max`. A thread that interleaves tasks by timestamp gives a task a
            // batch only if the task has a record. Due work must also run in a task that has no record.
            while done < max || lane.has_due_work {
                let outlook = lane.outlook(inputs, &ops.graph, &ops.name)?;
                let (graph, head) = (&ops.graph, outlook.head);
                let due = lane.due_until(|| self.clock_limit(lane, &outlook, inputs));
                let may_proceed = done < max && outlook.may_proceed(self.slack_ms) && !lane.is_paused_at(head.stamp);
                let record = may_proceed.then_some((head.stamp, lane.number));
                let has_run = graph.run_due_or_enter(due, record, &mut || should_continue(graph));
                let has_run = has_run.map_err(|e| ops.failure(*e))?;
                if !has_run && record.is_none() {
                    break;
                }
                ops.dirty = true;
                if !has_run {
                    let input = &mut inputs[lane.inputs[head.input]];
                    done += usize::from(lane::process(input, head.stamp, self.slack_ms, graph, &ops.name)?);
                }
                if !should_continue(&ops.graph) {
                    break 'lanes;
                }
            }
        }
        if done > 0 {
            inputs.iter_mut().for_each(Input::sync_position_with_merge);
        }
        Ok(done)
    }
}

#[cold]
pub(super) fn buffer_failed(error: std::io::Error, task: &Arc<str>) -> Error {
    Error::new(
        ErrorKind::State,
        format!("records of an ordered topic cannot be buffered in the state directory: {error}"),
    )
    .task(task.clone())
    .advised("make state_dir writable and give it room for the records that wait for the slowest writer")
    .caused_by(error)
}
