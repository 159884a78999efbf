//! The order among the inputs of a task. It processes them lane by lane, in stamp order.

mod history;
mod promises;
mod reports;
mod version;

use std::rc::Rc;

use super::{
    input::InputOrder,
    lane::{self, Lane, LaneOutlook},
    merge::Merge,
    queue::ChunkStore,
    source::OrderedSource,
};
use crate::{
    clock::millis,
    dsl::{
        engine::TopicRef,
        internal::{Stamp, TaskGraph},
        topology::Topology,
    },
    error::Result,
    task::{
        format::HistoryPhase,
        input::{Input, Inputs, TaskLogs},
        operators::Operators,
        output::TaskCollector,
    },
};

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
    /// No later record or due work is processed. Only a drain sets it.
    pub(in crate::task::input) last: Stamp,
    warm_start: Option<history::WarmStart>,
    history_phase: Option<HistoryPhase>,
    version: Option<version::TaskVersion>,
}

impl TaskOrder {
    /// Returns the stamp below which each lane has processed everything, with the lane's index in the order plan.
    pub(crate) fn lane_promises(&self) -> impl Iterator<Item = (usize, Stamp)> {
        self.lanes.iter().map(|lane| (lane.number, lane.promise))
    }

    /// Returns the stamp that the clock of a lane may advance to.
    ///
    /// `rewind_stream_time` resets a clock that a bad timestamp has moved into the future. Stamps never decrease, so
    /// they stay in the future. The clock then follows the timestamp of the next record instead of its stamp.
    #[inline(always)]
    fn clock_limit(&self, lane: &Lane, outlook: &LaneOutlook, inputs: &[Input]) -> Stamp {
        let limit = outlook.limit(self.slack_ms).min(self.last);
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
    /// Starts ordering, if the topology needs it in this task.
    pub(crate) fn order_by(
        &mut self,
        (ops, logs): (&Operators, &TaskLogs),
        topology: &Topology,
        collector: &Rc<TaskCollector>,
        store: Rc<dyn ChunkStore>,
        time @ (wall_ms, is_rewound): (i64, bool),
    ) {
        let (plan, id) = (topology.plan().order_plan(), ops.id);
        let mut lanes = Vec::new();
        for (number, lane) in plan
            .lanes
            .iter()
            .enumerate()
            .filter(|(_, lane)| lane.subtopology == id.subtopology)
        {
            let index = |topic| self.all.iter().position(|i| i.buffer.topic(&ops.graph) == Some(topic));
            let inputs: Vec<usize> = lane.topics.iter().filter_map(index).collect();
            if !inputs.is_empty() {
                lanes.push(Lane::new(number, inputs, &ops.graph));
            }
        }
        let Some(slack) = topology.event_time().ordering_slack().filter(|_| !lanes.is_empty()) else {
            return;
        };
        for input in &mut self.all {
            let (buffer, metadata, store) = (&input.buffer, input.metadata(), store.clone());
            input.order = match buffer.topic(&ops.graph) {
                Some(TopicRef::Internal(_)) => InputOrder::Merge(Box::new(Merge::open(buffer, &metadata, logs, store))),
                _ => {
                    let source = OrderedSource::open((buffer, &metadata), (topology, &ops.graph), time, store);
                    InputOrder::Source(Box::new(source))
                }
            };
        }
        self.order = Some(Box::new(TaskOrder {
            topology: topology.clone(),
            lanes,
            slack_ms: millis(slack),
            collector: collector.clone(),
            published_ms: -1,
            max_trusted_ms: is_rewound.then_some(wall_ms),
            last: Stamp::MAX,
            warm_start: None,
            history_phase: self.all.iter().filter_map(|input| input.metadata().history_phase).max(),
            version: None,
        }));
    }
}

impl TaskOrder {
    // Inlining this would slow down the processing loops of tasks without ordering.
    #[inline(never)]
    pub(crate) fn process(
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
                let outlook = lane.outlook(inputs, &ops.graph)?;
                let (graph, head) = (&ops.graph, outlook.head);
                let due = lane.due_until(|| self.clock_limit(lane, &outlook, inputs));
                let is_paused = lane.is_paused_at(head.stamp) || head.stamp > self.last;
                let may_proceed = done < max && outlook.may_proceed(self.slack_ms) && !is_paused;
                let record = may_proceed.then_some((head.stamp, lane.number));
                let has_run = graph.run_due_or_enter(due, record, &mut || should_continue(graph));
                let has_run = has_run.map_err(|e| ops.failure(*e))?;
                if !has_run && record.is_none() {
                    break;
                }
                ops.dirty = true;
                if !has_run {
                    let input = &mut inputs[lane.inputs[head.input]];
                    done += usize::from(lane::process(input, head.stamp, self.slack_ms, graph)?);
                }
                if !should_continue(&ops.graph) {
                    break 'lanes;
                }
            }
        }
        if done > 0 {
            inputs
                .iter_mut()
                .for_each(|input| input.order.update_position(&mut input.buffer));
        }
        Ok(done)
    }

    /// Writes the checkpoint of each merge that may have processed records beyond its offset. Returns whether any did.
    pub(crate) fn log_checkpoints(&self, inputs: &mut [Input], logs: &TaskLogs, has_worked: bool) -> Result<bool> {
        let mut has_written = false;
        for input in inputs {
            if let InputOrder::Merge(merge) = &mut input.order {
                has_written |= merge.log_checkpoint(&input.buffer, &self.collector, logs.opened.cluster, has_worked)?;
            }
        }
        Ok(has_written)
    }
}
