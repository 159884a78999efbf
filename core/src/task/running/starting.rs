//! Prepares a task that was just opened.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use super::Task;
use crate::{
    cluster::TopicPartition,
    dsl::{
        internal::{
            calls::{CallRuntime, Notify},
            repeats,
        },
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
    task::{
        committed::{ManifestMark, Witnesses},
        format::metadata::HeldCount,
        input::{
            Input, SourceLog, TaskLogs,
            order::{ChunkStore, version::Instruction},
        },
        output::{TaskCollector, TaskOutput},
        time::held_count,
    },
};

/// What a task needs to run.
pub struct TaskStart<'a> {
    pub topology: &'a Topology,
    pub collector: &'a Rc<TaskCollector>,
    /// The state of its logs, and of each input's in their order.
    pub logs: (TaskLogs, Vec<SourceLog>),
    /// The high watermarks of the source and history partitions of a warm start.
    pub history_ends: &'a BTreeMap<TopicPartition, i64>,
    /// What it commits to detect that retention has deleted the manifest or changelog records.
    pub evidence: (Option<ManifestMark>, Vec<Witnesses>),
    pub calls: (&'a CallRuntime, Notify),
    pub exactly_once: bool,
    /// The value of `rewind_stream_time`.
    pub rewind_to: Option<i64>,
    pub store: Rc<dyn ChunkStore>,
    pub instruction: Option<Arc<Instruction>>,
    pub wall_ms: i64,
}

impl Task {
    pub fn start(&mut self, start: TaskStart<'_>) -> Result<()> {
        let (topology, (manifest, witnesses)) = (start.topology, start.evidence);
        self.adopt(start.logs);
        self.ops.dirty |= manifest.is_some_and(|mark| mark.apply(self.ops.graph.marks()));
        self.committed.set_witnesses(witnesses, &self.ops);
        self.start_calls(start.calls, start.exactly_once);
        let is_written = |topic: &_| topology.subtopologies().iter().any(|part| part.sinks.contains(topic));
        (self.time).start(
            &self.inputs,
            &mut self.ops,
            topology.event_time().idle_delay(),
            is_written,
        );
        if let Some(to) = start.rewind_to {
            (self.time).rewind(&mut self.inputs, &mut self.ops, &mut self.logs, to, start.wall_ms)?;
        }
        self.ops.graph.deadlines().pace_timers();
        self.output = TaskOutput::new(start.collector);
        self.compact_offsets = topology.event_time().ordering_slack().is_some();
        let (task, time) = ((&self.ops, &self.logs), (start.wall_ms, self.time.is_rewound()));
        self.inputs.order_by(task, topology, start.collector, start.store, time);
        self.check_sorting()?;
        if let Some((order, inputs)) = self.inputs.ordered() {
            self.time.use_lane_idle_time();
            order.start_history(inputs, &mut self.ops, &mut self.logs, start.history_ends);
        }
        (start.instruction).map_or(Ok(()), |instruction| self.instruct(&instruction, false).map(drop))
    }

    fn adopt(&mut self, (logs, sources): (TaskLogs, Vec<SourceLog>)) {
        self.logs = logs;
        if self.ops.graph.context().starts_serving_requests() {
            (self.ops.dirty, self.logs.wants_commit) = (true, true);
            if self.inputs.iter().any(Input::has_been_reset) {
                self.ops.graph.context().note_reset();
            }
        }
        (self.inputs.iter_mut().zip(sources)).for_each(|(input, log)| input.adopt(log));
    }

    fn start_calls(&mut self, (runtime, notify): (&CallRuntime, Notify), exactly_once: bool) {
        self.ops.graph.defer_deletions(!exactly_once);
        self.ops.graph.calls().connect(runtime, &notify, true);
        let committed_count = self.inputs.iter().filter_map(|input| input.metadata().work.held).max();
        if let Some(HeldCount { records, .. }) = committed_count.filter(|_| !self.ops.graph.has_async()) {
            let task = &*self.ops.name;
            repeats::warn(
                "an async operator was removed from this task while it held records; they are not processed here",
                format!("task {task}, {records} records"),
            );
        }
        // `until_caught_up` reads the committed number of held records. If that number has changed, request a commit
        // now, because there may be no further input record to trigger a commit.
        self.ops.dirty |= committed_count != held_count(&self.ops);
    }

    /// Fails if the task would repeat records that it has sorted.
    fn check_sorting(&self) -> Result<()> {
        let Some(input) = self.inputs.iter().find(|input| input.has_abandoned_records()) else {
            return Ok(());
        };
        let message = "sort_within was removed while records wait to be sorted";
        Err(
            (Error::new(ErrorKind::TopologyChanged, message).task(self.ops.name.clone()))
                .at(input.partition().topic.clone(), input.partition().partition)
                .advised("deploy sort_within(Duration::ZERO) first, and remove it after that version has run"),
        )
    }
}
