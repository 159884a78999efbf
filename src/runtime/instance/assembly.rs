//! Builds the sans-I/O state machines of an instance: its stream threads and the *services* that they share. The
//! services are group membership (`Control`), the state updater and, in a classic group, the group leader.
//!
//! [`super::spawn`] drives them on OS threads, and the simulator drives them directly.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::channel,
    },
    time::Duration,
};

use crate::{
    clock::Now,
    cluster::{
        Cluster,
        internal::{ConsumerConfig, ProducerConfig, Waker},
    },
    config::StreamsConfig,
    dsl::topology::Topology,
    error::{Error, ErrorKind, Result},
    membership::{MemberConfig, Timing},
    metrics::activity::Activity,
    runtime::{
        Next,
        control::{ClassicControl, Control, GroupLeader, StreamsControl},
        io::wake::Park,
        restore::{
            globals::{GlobalThreadFactory, Globals},
            positions::Positions,
            updater::{Command, StateUpdater, UpdaterHandle},
        },
        shared::{
            blueprint::Blueprint,
            ids::{member_prefix, transactional_id},
            link::{ControlHandle, MemberLink, MemberShared, ThreadLink, ToControl},
            state_machine::{State, ThreadState},
            stop_flags::UncaughtAction,
        },
        stream::{KeyRoutes, StreamThread, ThreadContext},
    },
    task::{Output, ProducerFactory},
};

/// The backoff before a thread is replaced, so that a recurring error cannot cause a busy loop.
const REPLACEMENT_BACKOFF: Duration = Duration::from_millis(200);

/// The interval at which a stream thread checks whether the global stores are loaded.
const GLOBALS_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The wakers of the services. The caller that drives the services (OS threads or the simulator) supplies them.
pub(crate) struct ServiceWakers {
    pub(crate) control: Arc<dyn Waker>,
    pub(crate) updater: Arc<dyn Waker>,
    pub(crate) leader: Arc<dyn Waker>,
}

pub(crate) struct Services {
    pub(crate) control: Control,
    pub(crate) updater: StateUpdater,
    /// Present if this member may have to compute the group's assignment.
    pub(crate) leader: Option<GroupLeader>,
}

/// The services that an instance's stream threads share, and the channels to them.
pub(crate) struct Assembly {
    pub(crate) blueprint: Arc<Blueprint>,
    pub(crate) client_id: String,
    control: ControlHandle,
    pub(super) updater: UpdaterHandle,
    globals: Arc<Globals>,
}

impl Assembly {
    pub(crate) fn new(blueprint: Blueprint, wakers: ServiceWakers) -> Result<(Self, Services)> {
        let blueprint = Arc::new(blueprint);
        let client_id = client_id(&blueprint);
        let positions = Arc::new(Positions::new(&blueprint.topology));
        let (sender, commands) = channel();
        let waker = wakers.control;
        let (control_machine, leader) = match blueprint.config.group.is_classic() {
            false => {
                let streams = StreamsControl::new(&blueprint, &client_id, &positions, commands, waker.clone())?;
                (Control::Streams(Box::new(streams)), None)
            }
            true => {
                let (leader, handle) = GroupLeader::new(&blueprint, &client_id, wakers.leader, waker.clone())?;
                let classic = ClassicControl::new(&blueprint, &client_id, &positions, commands, handle, waker.clone());
                (Control::Classic(Box::new(classic)), Some(leader))
            }
        };
        let globals = Globals::from_blueprint(&blueprint);
        let (updater_machine, updater) =
            StateUpdater::new(&blueprint, &client_id, wakers.updater, positions, globals.clone())?;
        let assembly = Self {
            globals,
            blueprint,
            client_id,
            control: ControlHandle { sender, waker },
            updater,
        };
        let services = Services {
            control: control_machine,
            updater: updater_machine,
            leader,
        };
        Ok((assembly, services))
    }

    /// Returns the factory for the global thread, if the topology has global stores.
    pub(crate) fn globals(&self, waker: Arc<dyn Waker>) -> Option<GlobalThreadFactory> {
        self.globals.register_waker(waker.clone()).then(|| GlobalThreadFactory {
            blueprint: self.blueprint.clone(),
            globals: self.globals.clone(),
            client_id: format!("{}-global", self.client_id),
            waker,
        })
    }

    /// Returns the factory for the stream thread with this zero-based index.
    pub(crate) fn thread(&self, index: usize, waker: Arc<dyn Park>) -> StreamThreadFactory {
        StreamThreadFactory {
            blueprint: self.blueprint.clone(),
            index,
            name: format!("{}-StreamThread-{}", self.client_id, index + 1),
            waker,
            control: self.control.clone(),
            updater: self.updater.clone(),
            globals: self.globals.clone(),
        }
    }

    /// Returns the recipient of [`ToControl::HandOver`], if the instance hands its tasks over before it closes.
    pub(crate) fn handover(&self) -> Option<ControlHandle> {
        self.blueprint
            .config
            .group
            .avoids_pauses()
            .then(|| self.control.clone())
    }

    /// Stops the services after all stream threads have stopped.
    pub(crate) fn threads_have_ended(&self) {
        // Threads can stop without a call to `close`, for example when a group-wide shutdown is requested.
        self.blueprint.state.transition_to(State::PendingShutdown);
        self.control.send(ToControl::Stop);
        self.updater.send(Command::Stop);
        self.globals.stop();
    }
}

/// Returns the number of stream threads, which is zero if the topology has only global stores.
pub(crate) fn stream_threads(topology: &Topology, config: &StreamsConfig) -> usize {
    match topology.subtopologies() {
        [] => 0,
        _ => config.stream_threads,
    }
}

fn instance_id(b: &Blueprint) -> &str {
    b.config.group.instance_name.as_deref().unwrap_or(b.engine.process_id())
}

fn client_id(b: &Blueprint) -> String {
    let configured = b.config.client_id.clone();
    configured.unwrap_or_else(|| format!("{}-{}", b.config.application_id, instance_id(b)))
}

pub(crate) struct StreamThreadFactory {
    blueprint: Arc<Blueprint>,
    index: usize,
    pub(crate) name: String,
    waker: Arc<dyn Park>,
    control: ControlHandle,
    updater: UpdaterHandle,
    globals: Arc<Globals>,
}

enum Stage {
    Starting,
    Running(Box<StreamThread>),
    /// The stream thread has failed. Its replacement starts at this monotonic time.
    AwaitingReplacement(Duration),
    Finished,
}

/// Runs a stream thread and its replacements. It is created on the OS thread that drives it, because a stream thread
/// cannot move between OS threads.
pub(crate) struct StreamRunner {
    factory: StreamThreadFactory,
    stage: Stage,
}

impl StreamRunner {
    pub(crate) fn new(factory: StreamThreadFactory) -> Self {
        Self {
            factory,
            stage: Stage::Starting,
        }
    }

    pub(crate) fn step(&mut self, now: Now) -> Next {
        self.factory
            .blueprint
            .state
            .mark_responsive(self.factory.index, now.elapsed);
        let stepped = catch_unwind(AssertUnwindSafe(|| self.try_step(now)))
            .unwrap_or_else(|_| Err(Error::new(ErrorKind::Fatal, "a stream thread has panicked")));
        match stepped {
            Ok(next) => next,
            // The thread could not be created or has panicked, so the handler has not seen the error yet.
            Err(error) => {
                let action = (self.factory.blueprint.on_error)(&error);
                self.handle_thread_end(Some((error, action)), now)
            }
        }
    }

    fn try_step(&mut self, now: Now) -> Result<Next> {
        match &mut self.stage {
            Stage::Starting if !self.factory.globals.are_ready() => {
                if self.factory.blueprint.stop.requested() {
                    return Ok(self.handle_thread_end(None, now));
                }
                Ok(Next::WaitUntil(now.elapsed + GLOBALS_POLL_INTERVAL))
            }
            Stage::Starting => {
                self.stage = Stage::Running(Box::new(self.factory.create_thread(now)?));
                Ok(Next::Again)
            }
            Stage::Running(thread) => match thread.step(now) {
                Next::Stopped => {
                    let failure = thread.take_failure();
                    Ok(self.handle_thread_end(failure, now))
                }
                next => Ok(next),
            },
            Stage::AwaitingReplacement(at) if now.elapsed < *at => Ok(Next::WaitUntil(*at)),
            Stage::AwaitingReplacement(_) => {
                self.stage = Stage::Starting;
                Ok(Next::Again)
            }
            Stage::Finished => Ok(Next::Stopped),
        }
    }

    fn handle_thread_end(&mut self, failure: Option<(Error, UncaughtAction)>, now: Now) -> Next {
        let b = &self.factory.blueprint;
        match failure {
            Some((error, UncaughtAction::ReplaceThread)) if !b.stop.requested() => {
                tracing::warn!(thread = self.factory.name, %error, "the stream thread is replaced");
                let at = now.elapsed + REPLACEMENT_BACKOFF;
                self.stage = Stage::AwaitingReplacement(at);
                return Next::WaitUntil(at);
            }
            Some((error, _)) => {
                b.state.fail(error);
                b.stop.request();
            }
            None => {}
        }
        b.state.set_thread_state(self.factory.index, ThreadState::Dead);
        self.stage = Stage::Finished;
        Next::Stopped
    }
}

impl StreamThreadFactory {
    fn create_thread(&self, now: Now) -> Result<StreamThread> {
        let b = &self.blueprint;
        let waker: Arc<dyn Waker> = self.waker.clone();
        let config = ConsumerConfig::new(format!("{}-consumer", self.name), b.config.isolation());
        let consumer = b.consumer(&config, waker.clone())?;
        let group = b.cluster.group(
            &format!("{}-offsets", self.name),
            &b.config.application_id,
            waker.clone(),
        )?;
        let output = Output::new(
            self.producer_factory(),
            b.config.exactly_once(),
            self.producer_buffer_waiter(),
            b.known_rules(&self.name),
        )?;
        let output = b.with_dead_letter_topics(output.sharing(b.counts.clone()));
        let link = self.join();
        let cx = ThreadContext {
            index: self.index,
            whole_since: b.whole_since.clone(),
            config: b.config.clone(),
            topology: b.topology.clone(),
            engine: b.engine.clone(),
            metrics: b.metrics.clone(),
            state: b.state.clone(),
            stop: b.stop.clone(),
            clock: b.clock.clone(),
            updater: self.updater.clone(),
            calls: b.calls.clone(),
            connectors: b.connectors.clone(),
            views: b.views.clone(),
            globals: self.globals.reader().cloned(),
            complete_until: self.globals.complete_until.clone(),
            waker,
            on_error: b.on_error.clone(),
            sources: b.sources.clone(),
            role: b.role.clone(),
            completeness: b.completeness.clone(),
            manifest_mark: b.manifest_mark,
            throttling: b.cluster.throttling(),
            key_routes: KeyRoutes::new(&b.topology, &b.config.application_id),
            suspected_losses: Default::default(),
        };
        Ok(StreamThread::new(cx, consumer, output, group, link, now))
    }

    fn producer_factory(&self) -> ProducerFactory {
        let b = &self.blueprint;
        // A replacement thread reuses the transactional ID, which aborts its predecessor's open transaction.
        let id = transactional_id(&b.config, instance_id(b), self.index + 1);
        let config = ProducerConfig {
            client_id: format!("{}-producer", self.name),
            transactional_id: b.config.exactly_once().then_some(id),
            transaction_timeout: b.config.transaction_timeout,
        };
        let (cluster, waker) = (b.cluster.clone(), self.waker.clone());
        Box::new(move || cluster.producer(&config, waker.clone()))
    }

    fn producer_buffer_waiter(&self) -> Box<dyn FnMut() -> bool> {
        let (waker, stop) = (self.waker.clone(), self.blueprint.stop.clone());
        let (state, clock, index) = (self.blueprint.state.clone(), self.blueprint.clock.clone(), self.index);
        let time = self.blueprint.metrics.registry.thread_time(index);
        Box::new(move || {
            let now = clock.now();
            state.mark_responsive(index, now);
            state.set_wait_reason(index, "brokers to acknowledge records");
            let interrupted = time.begin(Activity::Producer, now);
            waker.wait(Duration::from_millis(1));
            time.begin(interrupted, clock.now());
            !stop.is_kill_requested()
        })
    }

    fn join(&self) -> MemberLink {
        static MEMBERS: AtomicU64 = AtomicU64::new(1);
        let b = &self.blueprint;
        let member = MEMBERS.fetch_add(1, Relaxed);
        let (to_thread, from_control) = channel();
        let shared = Arc::new(MemberShared::default());
        let config = MemberConfig {
            group_id: b.config.application_id.clone(),
            // The member ID stays the same after a crash, so the restarted thread reclaims its tasks immediately. With
            // a new ID, it would wait for the old session to expire. The state directory lock ensures that no other
            // live process uses the ID.
            member_id: format!("{}{}", member_prefix(&b.config, b.engine.process_id()), self.index + 1),
            process_id: b.engine.process_id().to_owned(),
            topology: b.description.clone(),
            rebalance_timeout_ms: i32::try_from(b.config.rebalance_timeout.as_millis()).unwrap_or(i32::MAX),
            user_endpoint: b.config.application_server.clone(),
            client_tags: b.config.client_tags.clone(),
            timing: Timing::default(),
        };
        self.control.send(ToControl::Join(Box::new(ThreadLink {
            member,
            config,
            to_thread,
            waker: self.waker.clone(),
            shared: shared.clone(),
        })));
        MemberLink {
            member,
            events: from_control,
            control: self.control.clone(),
            shared,
        }
    }
}
