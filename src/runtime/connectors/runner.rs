//! Starts and stops the splits of one source, or the partitions of one sink, as their tasks are assigned and revoked.
//!
//! A *part* is one split of a source or one partition of a sink, and a `Worker` runs it. If the sub-topology has `n`
//! tasks, part `i` runs on the instance where task `i mod n` is active. This rule only distributes the work. Two
//! instances may safely run the same part at once, because the workers use fencing.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, atomic::Ordering::SeqCst, mpsc},
    time::Duration,
};

use super::{event_time::WatermarkTracker, sink::SinkWorker, source::SourceWorker, writers::WriterPool};
use crate::{
    clock::Now,
    cluster::{
        self, Admin, ErrorClass, Isolation, TaskId,
        internal::{Consumer, ConsumerConfig, GroupClient, GroupRequest, GroupResponse, Producer, RequestId, Waker},
    },
    dsl::internal::IntoOrdered,
    error::{Error, ErrorKind, Result},
    log_throttle,
    runtime::{
        Next, REQUEST_TIMEOUT, State,
        shared::{
            blueprint::Blueprint,
            connectors::{Endpoint, SourcePlan},
            stop_flags::UncaughtAction,
            topology::find_subtopology,
        },
    },
};

const ASSIGNMENT_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which partition counts are looked up. Instances must agree on them soon after a change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// How long a stopping worker may take to complete its work in flight.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A split of a source, or a partition of a sink.
pub(super) trait Worker: Send {
    /// Returns `Next::Stopped` only if `args.is_stopping` is set. An error stops the instance, or pauses the worker.
    fn step(&mut self, cx: &mut Context, args: StepArgs) -> Result<Next>;

    /// Reports an error that must not stop the instance, and starts again after a backoff.
    fn pause(&mut self, _cx: &mut Context, _error: &Error, _now: Duration) {}

    /// Releases the worker's resources in the shared clients.
    fn release(&mut self, _cx: &mut Context) {}
}

/// The arguments for one step of a [`Worker`].
#[derive(Clone, Copy)]
pub(super) struct StepArgs {
    pub(super) now: Now,
    /// The task whose assignment the worker follows.
    pub(super) task: TaskId,
    /// Whether the worker must complete its work in flight and then stop.
    pub(super) is_stopping: bool,
}

/// The clients that the workers share.
pub(super) struct Context {
    pub(super) blueprint: Arc<Blueprint>,
    pub(super) client_id: String,
    pub(super) waker: Arc<dyn Waker>,
    pub(super) admin: Box<dyn Admin>,
    /// The client for the sink's consumer group or, for a source, the application's group.
    group: Box<dyn GroupClient>,
    /// The requests in flight. A response waits for its worker, whose step may fail before it looks for one.
    requests: Vec<(RequestId, mpsc::Sender<cluster::Result<GroupResponse>>)>,
    consumer: Option<Box<dyn Consumer>>,
    /// A producer that is kept for the next dead letter of a sink.
    pub(super) idle_producer: Option<Box<dyn Producer>>,
}

/// A request to the group coordinator. Dropping it discards the response.
pub(super) type PendingRequest = mpsc::Receiver<cluster::Result<GroupResponse>>;

/// Returns the response to `request` once it has arrived, and clears the request.
pub(super) fn take_response(request: &mut Option<PendingRequest>) -> Option<cluster::Result<GroupResponse>> {
    let response = request.as_ref()?.try_recv().ok()?;
    *request = None;
    Some(response)
}

impl Context {
    pub(super) fn send(&mut self, request: GroupRequest) -> PendingRequest {
        let (sender, pending) = mpsc::channel();
        self.requests.push((self.group.send(request), sender));
        pending
    }

    fn deliver_responses(&mut self) {
        while let Some((id, response)) = self.group.poll() {
            if let Some(index) = self.requests.iter().position(|(request, _)| *request == id) {
                self.requests.swap_remove(index).1.send(response).ok();
            }
        }
    }

    pub(super) fn consumer(&mut self) -> Result<&mut dyn Consumer> {
        let consumer = match self.consumer.take() {
            Some(consumer) => consumer,
            None => {
                let config = ConsumerConfig::new(self.client_id.clone(), Isolation::ReadCommitted);
                self.blueprint.consumer(&config, self.waker.clone())?
            }
        };
        Ok(self.consumer.insert(consumer).as_mut())
    }
}

enum Plan {
    Source(Arc<SourcePlan>),
    Sink(Arc<WriterPool>),
}

impl Plan {
    fn pauses_on_failure(&self) -> bool {
        matches!(self, Self::Sink(sink) if sink.plan.pauses_on_failure)
    }

    fn endpoint(&self) -> (&'static str, &Endpoint) {
        match self {
            Self::Source(source) => ("source", &source.endpoint),
            Self::Sink(sink) => ("sink", &sink.plan.endpoint),
        }
    }
}

struct Slot {
    worker: Box<dyn Worker>,
    task: TaskId,
    stop_deadline: Option<Duration>,
}

impl Slot {
    fn step(&mut self, cx: &mut Context, now: Now, pauses_on_failure: bool) -> Result<Next> {
        let args = StepArgs {
            now,
            task: self.task,
            is_stopping: self.stop_deadline.is_some(),
        };
        match catch_panic(|| self.worker.step(cx, args)) {
            Err(error) if pauses_on_failure => {
                self.worker.pause(cx, &error, now.elapsed);
                Ok(Next::WaitUntil(Duration::MAX))
            }
            stepped => stepped,
        }
    }
}

fn catch_panic(step: impl FnOnce() -> Result<Next>) -> Result<Next> {
    catch_unwind(AssertUnwindSafe(step))
        .unwrap_or_else(|_| Err(Error::new(ErrorKind::Fatal, "its thread has panicked")))
}

pub(crate) struct ConnectorRunner {
    plan: Plan,
    cx: Context,
    slots: BTreeMap<usize, Slot>,
    /// Tracks up to which event time the source is complete. Every instance does so, because all tasks wait for it.
    watermarks: Option<WatermarkTracker>,
    /// The number of parts, and the number of tasks of the sub-topology. `None` until they have been looked up.
    counts: Option<(usize, usize)>,
    refresh_at: Duration,
    assignment_check_at: Duration,
}

impl ConnectorRunner {
    /// Returns a runner for each source and sink, with its waker.
    pub(crate) fn all<W: Waker + Default + 'static>(
        b: &Arc<Blueprint>,
        client_id: &str,
    ) -> Result<Vec<(Self, Arc<W>)>> {
        let sources = b.connectors.sources.iter().cloned().map(Plan::Source);
        let plans = sources.chain(b.connectors.sinks.iter().map(WriterPool::new).map(Plan::Sink));
        let runner = |plan: Plan| {
            let (role, endpoint) = plan.endpoint();
            let (client_id, waker) = (format!("{client_id}-{role}-{}", endpoint.name), Arc::new(W::default()));
            let application_id = &b.config.application_id;
            let group = match &plan {
                Plan::Source(_) => application_id,
                Plan::Sink(sink) => &sink.plan.group,
            };
            let cx = Context {
                blueprint: b.clone(),
                waker: waker.clone(),
                admin: b.cluster.admin(&client_id)?,
                group: b.cluster.group(&client_id, group, waker.clone())?,
                client_id,
                requests: Vec::new(),
                consumer: None,
                idle_producer: None,
            };
            let watermarks = match &plan {
                Plan::Source(source) if source.limits_event_time => {
                    Some(WatermarkTracker::new(source, b.service_name()))
                }
                _ => None,
            };
            let runner = Self {
                plan,
                watermarks,
                cx,
                slots: BTreeMap::new(),
                counts: None,
                refresh_at: Duration::ZERO,
                assignment_check_at: Duration::ZERO,
            };
            Ok((runner, waker))
        };
        plans.map(runner).collect()
    }

    pub(crate) fn name(&self) -> &str {
        &self.cx.client_id
    }

    pub(crate) fn step(&mut self, now: Now) -> Next {
        catch_panic(|| self.try_step(now)).unwrap_or_else(|error| {
            self.fail(error);
            Next::Stopped
        })
    }

    fn try_step(&mut self, now: Now) -> Result<Next> {
        let b = &self.cx.blueprint;
        let is_closing = b.stop.requested() || matches!(b.state.state(), State::PendingShutdown | State::PendingError);
        if b.stop.is_kill_requested() || is_closing && self.slots.is_empty() {
            return Ok(Next::Stopped);
        }
        if is_closing || now.elapsed >= self.assignment_check_at {
            self.assignment_check_at = now.elapsed + ASSIGNMENT_CHECK_INTERVAL;
            let owned_parts = if is_closing {
                BTreeMap::new()
            } else {
                self.owned_parts(now)?
            };
            self.apply_assignment(&owned_parts, now);
            if let Plan::Sink(pool) = &self.plan {
                pool.plan.assigned_ms.store(now.wall_ms, SeqCst);
            }
        }
        let cx = &mut self.cx;
        cx.deliver_responses();
        if let Some(Err(error)) = cx.consumer.as_mut().map(|consumer| consumer.serve())
            && error.class == ErrorClass::Fatal
        {
            let error = Error::from(error);
            if !self.plan.pauses_on_failure() {
                return Err(error);
            }
            (self.slots.values_mut()).for_each(|slot| slot.worker.pause(cx, &error, now.elapsed));
            cx.consumer = None;
        }
        let (mut wake_at, mut errors) = (self.assignment_check_at, Vec::new());
        if let Some(watermarks) = &mut self.watermarks
            && watermarks.step(cx, now.elapsed)?
        {
            wake_at = now.elapsed;
        }
        self.slots.retain(|_, slot| {
            match slot.step(cx, now, self.plan.pauses_on_failure()) {
                Err(error) => errors.push(error),
                Ok(Next::Stopped) => {}
                Ok(_) if slot.stop_deadline.is_some_and(|at| now.elapsed >= at) => {
                    tracing::warn!(
                        thread = cx.client_id,
                        "stopped with a batch in flight; the next owner may repeat it"
                    );
                }
                Ok(next) => {
                    wake_at = wake_at.min(if let Next::WaitUntil(at) = next {
                        at
                    } else {
                        now.elapsed
                    });
                    return true;
                }
            }
            slot.worker.release(cx);
            wake_at = now.elapsed;
            false
        });
        // `fail` only requests a stop, so the other workers shut down cleanly.
        errors.into_iter().for_each(|error| self.fail(error));
        Ok(match wake_at <= now.elapsed {
            true => Next::Again,
            false => Next::WaitUntil(wake_at),
        })
    }

    /// Returns the parts that belong to this instance, with their tasks.
    fn owned_parts(&mut self, now: Now) -> Result<BTreeMap<usize, TaskId>> {
        let subtopology = self.plan.endpoint().1.subtopology;
        let active: BTreeSet<i32> = self
            .cx
            .blueprint
            .owners
            .assignment()
            .partitions(subtopology, false)
            .into_set();
        let has_role = self.cx.blueprint.role.as_ref().is_none_or(|role| match &self.plan {
            Plan::Source(source) => role.runs_source(&source.endpoint.name),
            Plan::Sink(_) => role.is_live(),
        });
        if active.is_empty() || !has_role {
            return Ok(BTreeMap::new());
        }
        if now.elapsed >= self.refresh_at {
            match self.look_up_counts() {
                Ok(Some(counts)) => (self.counts, self.refresh_at) = (Some(counts), now.elapsed + REFRESH_INTERVAL),
                Err(error) if error.class == ErrorClass::Fatal && !self.plan.pauses_on_failure() => {
                    return Err(error.into());
                }
                missing => {
                    self.refresh_at = now.elapsed + 5 * ASSIGNMENT_CHECK_INTERVAL;
                    let cause = missing
                        .err()
                        .map_or("a topic is missing".to_owned(), |error| error.message);
                    if log_throttle::left_out(&format!("{} {cause}", self.name())).is_some() {
                        tracing::warn!(thread = self.name(), cause, "could not look up partition counts");
                    }
                }
            }
        }
        let (parts, tasks) = self.counts.unwrap_or((0, 1));
        let task_of = |part: usize| TaskId::new(subtopology, (part % tasks) as i32);
        let all = (0..parts).map(|part| (part, task_of(part)));
        Ok(all.filter(|(_, task)| active.contains(&task.partition)).into_map())
    }

    fn look_up_counts(&mut self) -> cluster::Result<Option<(usize, usize)>> {
        let (b, endpoint) = (&self.cx.blueprint, self.plan.endpoint().1);
        let own = find_subtopology(&b.topology, endpoint.subtopology).into_iter();
        let named = own.flat_map(|s| &s.sources).filter(|topic| !topic.is_pattern());
        let inputs: BTreeSet<String> = named.map(|topic| topic.full_name(&b.config.application_id)).into_set();
        let topics: BTreeSet<String> = inputs.iter().chain([&endpoint.topic]).cloned().into_set();
        let found = self
            .cx
            .admin
            .partition_counts(&Vec::from_iter(topics), REQUEST_TIMEOUT)?;
        let count = |topic: &String| found.iter().find(|(name, _)| name == topic).map(|(_, n)| *n as usize);
        let tasks = inputs
            .iter()
            .try_fold(1, |most: usize, topic| Some(most.max(count(topic)?)));
        let parts = match &self.plan {
            Plan::Source(source) => Some(source.splits.len()),
            Plan::Sink(_) => count(&endpoint.topic),
        };
        Ok(parts.zip(tasks))
    }

    fn apply_assignment(&mut self, owned_parts: &BTreeMap<usize, TaskId>, now: Now) {
        for (part, slot) in &mut self.slots {
            match owned_parts.get(part) {
                Some(task) => (slot.task, slot.stop_deadline) = (*task, None),
                None => slot.stop_deadline = slot.stop_deadline.or(Some(now.elapsed + STOP_TIMEOUT)),
            }
        }
        for (&part, &task) in owned_parts {
            self.slots.entry(part).or_insert_with(|| Slot {
                worker: match &self.plan {
                    Plan::Source(source) => Box::new(SourceWorker::new(&self.cx, source, part, now)),
                    Plan::Sink(sink) => Box::new(SinkWorker::new(&self.cx, sink, part as i32, now)),
                },
                task,
                stop_deadline: None,
            });
        }
    }

    /// Stops the instance. A failed worker is never replaced, because the same message would be redelivered and fail
    /// again.
    fn fail(&self, error: Error) {
        let (b, (role, endpoint)) = (&self.cx.blueprint, self.plan.endpoint());
        let what = format!("the {role} {} ({}) has failed", endpoint.name, endpoint.description);
        let error = error.after(&what).that_ends();
        tracing::error!(%error, "stopping the instance");
        if (b.on_error)(&error) == UncaughtAction::ShutdownApplication {
            b.stop.request_application_shutdown();
        }
        b.state.fail(error);
        b.stop.request();
    }
}
