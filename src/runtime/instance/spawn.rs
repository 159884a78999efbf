//! Starts, supervises and stops the threads of an instance.

use std::{
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    thread::JoinHandle,
    time::Duration,
};

use super::assembly::{Assembly, ServiceWakers, StreamRunner, stream_threads};
use crate::{
    clock::{Clock, Now},
    cluster::internal::Waker,
    dsl::internal::repeats::Repeats,
    error::{Error, ErrorKind, Result},
    metrics::{summary::Summary, waits::WaitLog},
    runtime::{
        Next,
        connectors::ConnectorRunner,
        io::wake::{Park, ThreadWaker},
        progress::SharedHorizon,
        restore::globals::GlobalRunner,
        shared::{
            blueprint::Blueprint,
            link::{ControlHandle, ToControl},
            state_machine::{State, ThreadState},
            stop_flags::StopFlags,
        },
        versions::runner::VersionRunner,
    },
};

/// How often the supervisor checks for stalls and due logs. It is also the precision with which slow calls are timed.
const SUPERVISION_INTERVAL: Duration = Duration::from_millis(100);
/// How often it checks the stream threads while they start or stop.
const CHANGE_INTERVAL: Duration = Duration::from_millis(5);

/// Sends requests to the stream threads and wakes them.
#[derive(Clone)]
pub(crate) struct ThreadControls {
    wakers: Wakers,
    stop: Arc<StopFlags>,
    handover: Option<ControlHandle>,
    pub(crate) horizon: Arc<SharedHorizon>,
}

/// The wakers of the stream threads, by index.
type Wakers = Arc<Mutex<Vec<Arc<ThreadWaker>>>>;

impl ThreadControls {
    fn new(assembly: &Assembly) -> Self {
        Self {
            wakers: Wakers::default(),
            stop: assembly.blueprint.stop.clone(),
            handover: assembly.handover(),
            horizon: assembly.updater.horizon.clone(),
        }
    }

    fn wake(&self) {
        for waker in self.wakers.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            waker.wake();
        }
    }

    /// Stops the threads immediately, without a commit.
    pub(crate) fn kill(&self) {
        self.stop.request_kill();
        self.wake();
    }

    #[cfg(feature = "rocksdb")]
    fn kill_at_exit(&self) -> Arc<super::exit::Kill> {
        let controls = self.clone();
        super::exit::guard(move || controls.kill())
    }

    /// Requests a change in the number of stream threads.
    pub(crate) fn request_thread_count(&self, count: usize) {
        self.stop.request_thread_count(count);
        self.wake();
    }

    pub(crate) fn request_commit(&self) {
        self.stop.request_commit();
        self.wake();
    }

    /// Closes all windows of the operators in the first `stages` stages. A repartition topic starts a new stage.
    pub(crate) fn finish_stages(&self, stages: u32) {
        self.stop.finish_stages(stages);
        self.request_commit();
    }

    /// Stops the sources, except for the records up to this time that an ordered repartition topic may wait for.
    pub(crate) fn drain_until(&self, time_ms: i64) {
        self.stop.drain_until(time_ms);
        self.request_commit();
    }

    pub(crate) fn set_finishing(&self, is_finishing: bool) {
        self.stop.set_finishing(is_finishing);
    }

    pub(crate) fn pause(&self, is_paused: bool) {
        self.stop.pause(is_paused);
        self.wake();
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.stop.is_paused()
    }
}

pub(crate) struct Instance {
    supervisor: Option<JoinHandle<()>>,
    controls: ThreadControls,
}

impl Instance {
    pub(crate) fn start(blueprint: Blueprint, clock: Clock) -> Result<Self> {
        // `Repeats` collects repeated warnings, and logs each once with a count. The calling thread ends after
        // start-up, but the threads that it spawns inherit the collector.
        let warnings = Repeats::default();
        warnings.install();
        let [control_waker, updater_waker, leader_waker] = [(); 3].map(|()| Arc::new(ThreadWaker::default()));
        let wakers = ServiceWakers {
            control: control_waker.clone(),
            updater: updater_waker.clone(),
            leader: leader_waker.clone(),
        };
        let (assembly, machines) = Assembly::new(blueprint, wakers)?;
        let (mut control, mut updater, leader) = (machines.control, machines.updater, machines.leader);
        let (b, name) = (assembly.blueprint.clone(), assembly.client_id.clone());
        let connectors = ConnectorRunner::all::<ThreadWaker>(&b, &name)?;
        let controls = ThreadControls::new(&assembly);
        #[cfg(feature = "rocksdb")]
        let exit_guard = controls.kill_at_exit();
        let mut services = vec![
            spawn(&format!("{name}-control"), move || {
                drive(clock, &control_waker, |now| control.step(now));
            })?,
            spawn(&format!("{name}-StateUpdater-1"), move || {
                drive(clock, &updater_waker, |now| updater.step(now));
            })?,
        ];
        if let Some(mut leader) = leader {
            services.push(spawn(&format!("{name}-leader"), move || {
                drive(clock, &leader_waker, |now| leader.step(now));
            })?);
        }
        let global_waker = Arc::new(ThreadWaker::default());
        if let Some(factory) = assembly.globals(global_waker.clone()) {
            services.push(spawn(&format!("{name}-GlobalStreamThread"), move || {
                let mut runner = GlobalRunner::new(factory);
                drive(clock, &global_waker, |now| runner.step(now));
            })?);
        }
        for (mut runner, waker) in connectors {
            let name = runner.name().to_owned();
            services.push(spawn(&name, move || drive(clock, &waker, |now| runner.step(now)))?);
        }
        services.extend(spawn_versions(&b, &name, clock)?);
        b.state.transition_to(State::Rebalancing);
        let mut threads = StreamThreads {
            assembly,
            clock,
            threads: Vec::new(),
            controls: controls.clone(),
        };
        for index in 0..stream_threads(&b.topology, &b.config) {
            threads.spawn(index)?;
        }
        let supervisor = spawn(&format!("{name}-supervisor"), move || {
            #[cfg(feature = "rocksdb")]
            let _exit_guard = exit_guard;
            threads.supervise(&warnings);
            let StreamThreads { assembly, .. } = threads;
            assembly.threads_have_ended();
            services.into_iter().for_each(join_service);
            assembly.blueprint.metrics.disorder().log_due(Duration::MAX);
            let state = assembly.blueprint.state.clone();
            drop(assembly);
            warnings.log_due(Duration::MAX);
            state.end();
        })?;
        Ok(Self {
            supervisor: Some(supervisor),
            controls,
        })
    }

    pub(crate) fn controls(&self) -> &ThreadControls {
        &self.controls
    }

    /// Requests a stop within `timeout`, when other instances are ready for the tasks. Returns false if this instance
    /// does not wait for that.
    pub(crate) fn hand_over(&self, timeout: Duration) -> bool {
        let Some(control) = &self.controls.handover else {
            return false;
        };
        control.send(ToControl::HandOver(timeout));
        true
    }

    pub(crate) fn request_stop(&self, remains_in_group: bool) {
        if remains_in_group {
            self.controls.stop.request_remaining_in_group();
        } else {
            self.controls.stop.request();
        }
        self.controls.wake();
    }

    /// Starts a graceful shutdown of a dropped instance, with a time limit.
    ///
    /// Inside a tokio runtime, this does not block. The tokio runtime waits for the shutdown when it is dropped itself,
    /// so a program may drop an instance as its last statement.
    pub(crate) fn close_in_background(&mut self) {
        let Some(supervisor) = self.supervisor.take() else {
            return;
        };
        let instance = Self {
            supervisor: Some(supervisor),
            controls: self.controls.clone(),
        };
        let closing = Closing {
            instance,
            _count: ClosingCount::new(),
        };
        closing.instance.request_stop(false);
        if let Ok(executor) = tokio::runtime::Handle::try_current() {
            executor.spawn_blocking(move || drop(closing));
        }
    }

    /// Detaches the threads, so that nothing waits for them.
    pub(crate) fn detach(&mut self) {
        self.supervisor = None;
    }

    /// Blocks until the instance has stopped or `limit` has passed. Returns whether it stopped cleanly.
    fn join_within(&mut self, limit: Duration) -> bool {
        let Some(supervisor) = self.supervisor.take() else {
            return true;
        };
        let step = Duration::from_millis(2);
        let mut waited = Duration::ZERO;
        while !supervisor.is_finished() {
            if waited >= limit {
                self.supervisor = Some(supervisor);
                return false;
            }
            std::thread::sleep(step);
            waited += step;
        }
        supervisor.join().is_ok()
    }
}

/// A dropped instance that is shutting down. The wait for its threads is in `Drop`, so that it also happens if tokio
/// cancels the `spawn_blocking` task.
struct Closing {
    instance: Instance,
    _count: ClosingCount,
}

/// The number of dropped instances and cancelled starts in this process that are still shutting down.
static CLOSING_INSTANCES: AtomicUsize = AtomicUsize::new(0);

/// Counts in [`CLOSING_INSTANCES`] until it is dropped.
struct ClosingCount;

impl ClosingCount {
    fn new() -> Self {
        CLOSING_INSTANCES.fetch_add(1, SeqCst);
        Self
    }
}

impl Drop for ClosingCount {
    fn drop(&mut self) {
        CLOSING_INSTANCES.fetch_sub(1, SeqCst);
    }
}

/// Returns whether a dropped instance may still hold its state directory.
pub(crate) fn is_any_instance_closing() -> bool {
    CLOSING_INSTANCES.load(SeqCst) > 0
}

impl Drop for Closing {
    fn drop(&mut self) {
        if !self.instance.join_within(Duration::from_secs(10)) {
            tracing::warn!("closing takes too long; forcing the threads to stop");
            self.instance.controls.kill();
            self.instance.join_within(Duration::from_secs(2));
        }
    }
}

fn spawn_versions(b: &Arc<Blueprint>, name: &str, clock: Clock) -> Result<Option<JoinHandle<()>>> {
    let (b, Some(role)) = (b.clone(), b.role.clone()) else {
        return Ok(None);
    };
    let thread = spawn(&format!("{name}-versions"), move || {
        let waker = Arc::new(ThreadWaker::default());
        let mut runner = VersionRunner::new(b, role, waker.clone(), clock.now());
        drive(clock, &waker, |now| runner.step(now));
    });
    thread.map(Some)
}

fn join_service(thread: JoinHandle<()>) {
    if thread.join().is_err() {
        tracing::error!("a service thread has panicked");
    }
}

/// Logs a stall once a minute, or else what results wait for. Checks at most once a second.
fn log_delays(b: &Blueprint, waits: &mut WaitLog, now: Duration, (check_at, warn_at): &mut (Duration, Duration)) {
    if now < *check_at {
        return;
    }
    *check_at = now + Duration::from_secs(1);
    let commits = b.state.stall(now, b.config.effective_commit_interval());
    match crate::runtime::Stall::of_instance(commits, &b.metrics, now) {
        Some(stall) if now >= *warn_at => {
            *warn_at = now + Duration::from_secs(60);
            tracing::warn!("{stall}");
        }
        Some(_) => {}
        None => waits.step(&b.metrics, &b.config, &b.topology, now),
    }
}

/// The stream threads of an instance, as managed by the supervisor thread.
struct StreamThreads {
    assembly: Assembly,
    clock: Clock,
    /// The threads, by index. After a scale-down, the threads with the highest indexes may have ended.
    threads: Vec<JoinHandle<()>>,
    controls: ThreadControls,
}

impl StreamThreads {
    /// Starts the stream thread with this zero-based index. The index is either new, or reused from an ended thread.
    fn spawn(&mut self, index: usize) -> Result<()> {
        let (clock, waker) = (self.clock, Arc::new(ThreadWaker::default()));
        let factory = self.assembly.thread(index, waker.clone());
        let own = waker.clone();
        let thread = spawn(&factory.name.clone(), move || {
            let mut runner = StreamRunner::new(factory);
            drive(clock, &own, |now| runner.step(now));
        })?;
        let mut wakers = self.controls.wakers.lock().unwrap_or_else(PoisonError::into_inner);
        match (self.threads.get_mut(index), wakers.get_mut(index)) {
            (Some(thread_slot), Some(waker_slot)) => {
                *thread_slot = thread;
                *waker_slot = waker;
            }
            _ => {
                self.threads.push(thread);
                wakers.push(waker);
            }
        }
        Ok(())
    }

    /// Monitors the stream threads until all have ended.
    fn supervise(&mut self, warnings: &Repeats) {
        let b = self.assembly.blueprint.clone();
        let (mut times, mut waits) = (Default::default(), WaitLog::default());
        let mut summary = Summary::new(&b.metrics, self.clock.now());
        let mut count = self.threads.len();
        b.stop.notify(std::thread::current());
        // Without stream threads, the global thread runs until a stop is requested.
        while !self.threads.iter().all(JoinHandle::is_finished) || (self.threads.is_empty() && !b.stop.requested()) {
            b.clock.publish();
            let now = self.clock.now();
            log_delays(&b, &mut waits, now.elapsed, &mut times);
            summary.step(&b.metrics, b.state.state() == State::Running, now);
            warnings.log_due(now.elapsed);
            b.metrics.disorder().log_due(now.elapsed);
            #[cfg(feature = "http")]
            b.metrics.record_history(now, self.controls.is_paused());
            if b.stop.requested() {
                // A failed thread requests a stop, but the others may be parked.
                self.controls.wake();
            } else {
                count = self.adjust_thread_count(count);
            }
            let is_changing = b.stop.requested() || b.stop.requested_thread_count() > Some(count);
            std::thread::park_timeout(if is_changing {
                CHANGE_INTERVAL
            } else {
                SUPERVISION_INTERVAL
            });
        }
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                b.state
                    .fail(Error::new(ErrorKind::Fatal, "a stream thread has panicked"));
            }
        }
    }

    /// Starts one thread if more than `count` are requested. Returns the new count. Surplus threads stop themselves.
    fn adjust_thread_count(&mut self, count: usize) -> usize {
        let wanted = self.assembly.blueprint.stop.requested_thread_count().unwrap_or(count);
        let is_free = self.threads.get(count).is_none_or(JoinHandle::is_finished);
        if wanted <= count || self.threads.is_empty() || !is_free {
            return count.min(wanted);
        }
        self.assembly.blueprint.state.add_thread(count);
        if let Err(error) = self.spawn(count) {
            tracing::error!(%error, "could not add a stream thread");
            self.assembly.blueprint.state.set_thread_state(count, ThreadState::Dead);
            self.assembly.blueprint.stop.request_thread_count(count);
            return count;
        }
        count + 1
    }
}

fn spawn(name: &str, f: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>> {
    let application_id = crate::application_scope::current_application_id();
    let warnings = Repeats::current();
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || {
            warnings.iter().for_each(Repeats::install);
            crate::application_scope::within(application_id, f);
        })
        .map_err(|e| Error::new(ErrorKind::Fatal, "a thread cannot be started").caused_by(e))
}

/// Calls `step` until it returns `Next::Stopped`, and parks the thread between calls as `step` requests.
fn drive(clock: Clock, waker: &ThreadWaker, mut step: impl FnMut(Now) -> Next) {
    loop {
        let now = clock.now();
        match step(now) {
            Next::Again => {}
            Next::WaitUntil(at) => waker.wait(at.saturating_sub(clock.now().elapsed)),
            Next::Stopped => return,
        }
    }
}

/// Runs a blocking function on its own thread, so that it does not block the caller's executor.
pub(crate) async fn blocking<T: Send + 'static>(f: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let (sender, receiver) = futures::channel::oneshot::channel();
    spawn("millstream-start", move || {
        if sender.send(f()).is_err() {
            tracing::debug!("start-up was cancelled");
        }
    })?;
    receiver
        .await
        .unwrap_or_else(|_| Err(Error::new(ErrorKind::Fatal, "start-up panicked")))
}

/// Like [`blocking`], for start-up. If the future is dropped, `cancelled`
/// is set, and the thread counts as a closing instance until it has released everything.
pub(crate) async fn cancellable<T: Send + 'static>(
    cancelled: Arc<AtomicBool>,
    f: impl FnOnce(&AtomicBool) -> Result<T> + Send + 'static,
) -> Result<T> {
    struct CancelOnDrop(Arc<AtomicBool>, Arc<OnceLock<ClosingCount>>);

    impl Drop for CancelOnDrop {
        fn drop(&mut self) {
            self.1.get_or_init(ClosingCount::new);
            self.0.store(true, SeqCst);
        }
    }

    let count = Arc::default();
    let _guard = CancelOnDrop(cancelled.clone(), Arc::clone(&count));
    // If the result is not received, it is dropped before the count.
    blocking(move || Ok((f(&cancelled), count))).await?.0
}
