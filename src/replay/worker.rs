//! Runs the tasks of one replay thread. A task stays on the thread that opened it. Input is processed in *rounds* of
//! consecutive rows. A *lane* is a set of a task's inputs, and a *stamp* is a row's position in the order of all input.
use std::{rc::Rc, sync::Arc, thread, time::Duration};

use super::{
    outbox::{Batch, ReplayCollector},
    plan::invalid,
    resources::{MemoryShare, Resources, state_failed},
};
use crate::{
    cluster::TopicPartition,
    dsl::{
        engine::{DroppedRecords, ProcessError},
        internal::{Stamp, TaskGraph, calls::Notify},
    },
    error::{Error, Result},
    runtime::{io::spill::Spill, stream::task_build_error},
    state::{
        StoreSpec,
        internal::{GlobalReader, NoChangelog, TaskOptions, TaskState},
    },
    task::{
        order::{
            ChunkStore,
            replay::{Host, ReplayInput, ReplayTask, Round},
        },
        task_name,
    },
};

/// The longest wait for an async call. A completed call wakes the thread earlier.
const CALL_WAIT: Duration = Duration::from_millis(50);

/// A request to run one lane of one task for the current round.
pub(super) struct Job {
    pub(super) task: usize,
    pub(super) lane: usize,
    pub(super) batches: Vec<Batch>,
    /// In a long round, the task borrows the whole row cache of its thread; see [`paging`](super::paging).
    pub(super) is_long: bool,
    pub(super) end_step: Option<EndStep>,
}

/// A step towards firing the timers that are pending after the last input row.
#[derive(Clone, Copy)]
pub(super) enum EndStep {
    /// Sets [`TaskStatus::pending_until`].
    FindPending { with_results: bool },
    /// Advances the operators of the first `stages` stages that do not follow the limit of a round, as without ordering.
    Advance { stages: u32, time: i64 },
}

/// The state of a task after a job.
#[derive(Clone, Copy)]
pub(super) struct TaskStatus {
    /// The task has no time-driven work, such as a timer or a closing window, before this time.
    pub(super) due: i64,
    /// The lowest stage with an open window, or `u32::MAX`. An operator's stage is the number of topics upstream of it.
    pub(super) open_stage: u32,
    /// The number of stages up to the task's last operator with a clock.
    pub(super) stages: u32,
    /// The time at which the last pending timer fires, if the job has asked for it.
    pub(super) pending_until: Option<i64>,
    pub(super) dropped: DroppedRecords,
    pub(super) left_out: u64,
    pub(super) reloaded_rows: u64,
}

pub(super) struct Failure {
    pub(super) error: Error,
    /// The stamp of the record on which an operator failed. It identifies the input row that led to the record.
    pub(super) stamp: Option<Stamp>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, stamp: None }
    }
}

/// The index of a task, and the outcome of its job.
pub(super) type JobResult = (usize, std::result::Result<(TaskStatus, Vec<Batch>), Failure>);

struct OpenTask {
    task: ReplayTask,
    collector: Rc<ReplayCollector>,
    /// For each input of the task, the index of its topic in `Plan::topics`.
    topics: Vec<usize>,
}

pub(super) struct Worker<'a> {
    resources: &'a Resources,
    globals: Option<GlobalReader>,
    held: Rc<dyn ChunkStore>,
    threads: usize,
    /// The tasks that this worker has opened, by index in the plan.
    tasks: Vec<Option<OpenTask>>,
}

fn commit(task: &ReplayTask) -> Result<()> {
    task.graph().flush_caches().map_err(|e| task.failure(*e))?;
    task.graph().state().commit(&[]).map_err(state_failed)
}

/// Returns the result of [`EndStep::FindPending`]. Output gets the stamp and the lane in `stamp`.
fn end(graph: &TaskGraph, step: EndStep, stamp: (Stamp, usize)) -> std::result::Result<Option<i64>, Box<ProcessError>> {
    let clocks = graph.clocks();
    clocks.end_timers(true);
    match step {
        EndStep::FindPending { with_results } => clocks.pending_until(with_results),
        EndStep::Advance { stages, time } => {
            graph.context().collector().set_stamp(stamp);
            let times = vec![time; graph.sources().len()];
            clocks.advance_stages(stages, &times, 0, &mut || true).map(|_| None)
        }
    }
}

impl<'a> Worker<'a> {
    pub(super) fn new(resources: &'a Resources, globals: Option<GlobalReader>, threads: usize) -> Self {
        let held_bytes = MemoryShare::Held.bytes_of(resources.memory_bytes) / threads;
        Self {
            resources,
            globals,
            held: Spill::new(resources.directory.path().into(), held_bytes),
            threads,
            tasks: resources.plan.tasks.iter().map(|_| None).collect(),
        }
    }

    /// Returns a task that this worker has opened.
    pub(super) fn task(&self, index: usize) -> Option<&ReplayTask> {
        self.tasks[index].as_ref().map(|open| &open.task)
    }

    /// Runs the jobs in order, and stops after the first one that fails.
    pub(super) fn run(&mut self, round: &Round, jobs: Vec<Job>) -> Vec<JobResult> {
        let mut done: Vec<JobResult> = Vec::with_capacity(jobs.len());
        for job in jobs {
            let (index, outcome) = (job.task, self.run_job(round, job));
            let stamp = self.tasks[index].as_ref().and_then(|open| open.task.failed_stamp);
            done.push((index, outcome.map_err(|error| Failure { error, stamp })));
            if matches!(done.last(), Some((_, Err(_)))) {
                break;
            }
        }
        done
    }

    fn run_job(&mut self, round: &Round, job: Job) -> Result<(TaskStatus, Vec<Batch>)> {
        if self.tasks[job.task].is_none() {
            self.tasks[job.task] = Some(self.open(job.task, round.times.first().copied().unwrap_or(0))?);
        }
        let Some(OpenTask {
            task,
            collector,
            topics,
        }) = &mut self.tasks[job.task]
        else {
            unreachable!("the task was just opened")
        };
        for batch in job.batches {
            let input = topics.iter().take_while(|topic| **topic != batch.topic).count();
            batch
                .rows
                .for_each(|row| task.receive(input, row.stamp(), row.writer(), row.record()))?;
        }
        let (resources, threads) = (self.resources, self.threads);
        if job.is_long {
            // A row cache also holds the uncommitted rows, so the task receives both budgets.
            let bytes = MemoryShare::RowCaches.bytes_of(resources.memory_bytes)
                + MemoryShare::Uncommitted.bytes_of(resources.memory_bytes);
            task.graph().state().lend_row_cache(bytes / threads);
        }
        let sharing = if job.is_long { threads } else { resources.databases };
        let host = Host {
            wait: &|| thread::park_timeout(CALL_WAIT),
            must_commit: &|graph| resources.must_commit(graph, sharing),
            commit: &commit,
        };
        task.run(job.lane, round, &host)?;
        let mut pending_until = None;
        if let Some(step) = job.end_step {
            let stamp = (round.limit.previous(), job.lane);
            pending_until = end(task.graph(), step, stamp).map_err(|e| task.failure(*e))?;
            task.run(job.lane, round, &host)?;
        }
        let graph = task.graph();
        if job.is_long || resources.must_commit(graph, resources.databases) {
            commit(task)?;
        }
        if job.is_long {
            graph.state().return_row_cache();
            // A flush makes operators free the decoded rows that no longer fit.
            graph.flush_caches().map_err(|e| task.failure(*e))?;
        }
        let status = TaskStatus {
            due: task.next_due_time(),
            open_stage: graph.clocks().pending_results().map_or(u32::MAX, |(_, stage)| stage),
            stages: graph.clocks().stages(),
            pending_until,
            dropped: graph.dropped_by_reason(),
            left_out: collector.left_out.get(),
            reloaded_rows: graph.state().reloaded_rows(),
        };
        Ok((status, collector.outbox.borrow_mut().take()))
    }

    fn open(&self, index: usize, wall_ms: i64) -> Result<OpenTask> {
        let (resources, plan) = (self.resources, &self.resources.plan);
        let id = plan.tasks[index];
        let (name, part): (Arc<str>, _) = (task_name(id).into(), plan.subtopology(id.subtopology));
        let stores = part.iter().flat_map(|part| &part.stores);
        let specs: Vec<StoreSpec> = stores.map(|store| store.spec.clone()).collect();
        let database = resources.engine.open_task(&name, &specs).map_err(state_failed)?;
        let options = TaskOptions {
            cache_bytes: 0,
            row_cache_bytes: resources.per_database(MemoryShare::RowCaches),
            globals: self.globals.as_ref(),
        };
        let state = TaskState::with(database, Rc::new(NoChangelog), options);
        let sinks = part.map_or(&[][..], |part| &part.sinks);
        let collector = Rc::new(ReplayCollector::new(plan.clone(), resources.spool.clone(), id, sinks));
        let environment = resources.environment((name.clone(), id.partition), collector.clone(), state, wall_ms);
        let options = resources.task_options(id.subtopology);
        let graph = plan.topology.plan().instantiate(environment, options);
        let mut graph = graph.map_err(|error| task_build_error(*error, name.clone()))?;
        plan.topology
            .plan()
            .reject_misplaced(&mut graph, |topic| plan.partitions.count_for(topic));
        self.connect_calls(&graph).map_err(|e| e.task(name.clone()))?;
        let inputs = plan.inputs_of(id);
        let topics = inputs.iter().map(|(topic, ..)| *topic).collect();
        let input = |(topic, lane, source): (usize, _, _)| ReplayInput {
            partition: TopicPartition::new(plan.topics[topic].name.clone(), id.partition),
            source,
            lane,
        };
        let inputs = inputs.into_iter().map(input).collect();
        Ok(OpenTask {
            task: ReplayTask::new(name, graph, collector.clone(), inputs, &self.held),
            collector,
            topics,
        })
    }

    fn connect_calls(&self, graph: &TaskGraph) -> Result<()> {
        match &self.resources.calls {
            Some(calls) => {
                let thread = thread::current();
                graph
                    .calls()
                    .connect(calls, &(Arc::new(move || thread.unpark()) as Notify), true);
                Ok(())
            }
            None if graph.has_async() => Err(invalid(
                "the topology has an async operator, which would make its calls for every old record".into(),
                "call allow_async_calls() if these calls are harmless",
            )),
            None => Ok(()),
        }
    }

    /// Closes the user's processors and the databases. Returns the first error.
    pub(super) fn close(&mut self) -> Result<()> {
        let close = |OpenTask { task, .. }| {
            self.resources.disorder().collect(task.graph(), Duration::ZERO);
            let closed = task.graph().close().map_err(|e| task.failure(*e));
            task.graph().state().discard();
            closed
        };
        let mut result = Ok(());
        for closed in self.tasks.drain(..).flatten().map(close) {
            result = result.and(closed);
        }
        result
    }
}

impl Drop for Worker<'_> {
    fn drop(&mut self) {
        // Only a replay that has already failed gets here with open tasks.
        let _ = self.close();
    }
}
