//! The threads of an application instance, and who ends whom.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread::JoinHandle,
    time::Duration,
};

use super::{
    Next,
    assembly::{Assembly, Blueprint, ServiceWakers, Services, StreamRunner},
    globals::GlobalRunner,
    state_machine::{State, ThreadState},
    stream::StopFlags,
    wake::{Park, ThreadWaker},
};
use crate::{
    clock::{Clock, Now},
    cluster::Waker,
    error::{Error, ErrorKind, Result},
    metrics::summary::Summary,
    repeated,
};

/// What the threads of an instance are told.
#[derive(Clone)]
pub(crate) struct Reins {
    wakers: Wakers,
    stop: Arc<StopFlags>,
}

/// Of the stream threads, by their numbers.
type Wakers = Arc<Mutex<Vec<Arc<ThreadWaker>>>>;

impl Reins {
    fn wake(&self) {
        for waker in self.wakers.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            waker.wake();
        }
    }

    /// So many stream threads are to be there soon.
    pub(crate) fn want_threads(&self, count: usize) {
        self.stop.want_threads(count);
        self.wake();
    }

    /// Commits what there is, although it is not due.
    pub(crate) fn request_commit(&self) {
        self.stop.request_commit();
        self.wake();
    }

    /// Makes the operators of the first stages close all their windows.
    pub(crate) fn finish_stages(&self, stages: u32) {
        self.stop.finish_stages(stages);
        self.request_commit();
    }

    pub(crate) fn pause(&self, yes: bool) {
        self.stop.pause(yes);
        self.wake();
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.stop.is_paused()
    }
}

/// A running instance.
pub(crate) struct Instance {
    supervisor: Option<JoinHandle<()>>,
    reins: Reins,
}

impl Instance {
    pub(crate) fn start(blueprint: Blueprint, clock: Clock) -> Result<Self> {
        let [control_waker, updater_waker, leader_waker] = [(); 3].map(|()| Arc::new(ThreadWaker::default()));
        let wakers = ServiceWakers {
            control: control_waker.clone(),
            updater: updater_waker.clone(),
            leader: leader_waker.clone(),
        };
        let (assembly, machines) = Assembly::new(blueprint, wakers)?;
        let Services {
            mut control,
            mut updater,
            leader,
        } = machines;
        let (b, name) = (assembly.b.clone(), assembly.client_id.clone());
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
        if let Some(maker) = assembly.globals(global_waker.clone()) {
            services.push(spawn(&format!("{name}-GlobalStreamThread"), move || {
                let mut runner = GlobalRunner::new(maker);
                drive(clock, &global_waker, |now| runner.step(now));
            })?);
        }
        b.state.become_(State::Rebalancing);
        let reins = Reins {
            wakers: Wakers::default(),
            stop: b.stop.clone(),
        };
        let mut crew = Crew {
            assembly,
            clock,
            threads: Vec::new(),
            reins: reins.clone(),
        };
        for index in 0..crew.assembly.stream_threads() {
            crew.hire(index)?;
        }
        let supervisor = spawn(&format!("{name}-supervisor"), move || {
            crew.supervise();
            let Crew { assembly, .. } = crew;
            assembly.threads_have_ended();
            for thread in services {
                if thread.join().is_err() {
                    tracing::error!("a service thread has panicked");
                }
            }
            let state = assembly.b.state.clone();
            drop(assembly);
            state.end();
        })?;
        Ok(Self {
            supervisor: Some(supervisor),
            reins,
        })
    }

    pub(crate) fn reins(&self) -> &Reins {
        &self.reins
    }

    pub(crate) fn request_stop(&self, stays: bool) {
        if stays {
            self.reins.stop.request_staying();
        } else {
            self.reins.stop.request();
        }
        self.reins.wake();
    }

    pub(crate) fn kill(&self) {
        self.reins.stop.request_kill();
        self.reins.wake();
    }

    /// For an instance that is dropped: it ends in order, if it can do so soon. A thread of an executor does not wait for that, the
    /// executor does when it ends itself; so the last line of a program may drop an instance.
    pub(crate) fn end_behind(&mut self) {
        let Some(supervisor) = self.supervisor.take() else {
            return;
        };
        let rest = Rest(Self {
            supervisor: Some(supervisor),
            reins: self.reins.clone(),
        });
        ENDING.fetch_add(1, SeqCst);
        rest.0.request_stop(false);
        if let Ok(executor) = tokio::runtime::Handle::try_current() {
            executor.spawn_blocking(move || drop(rest));
        }
    }

    /// Nobody waits for it any more.
    pub(crate) fn leave_behind(&mut self) {
        self.supervisor = None;
    }

    /// Waits for the end, without an executor.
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

/// An instance on its last steps. Waiting is done by its drop, so that it is also done where an executor ends before it has begun.
struct Rest(Instance);

/// How many there are in this process.
static ENDING: AtomicUsize = AtomicUsize::new(0);

/// Whether an instance that was dropped may still have its state directory.
pub(crate) fn is_one_ending() -> bool {
    ENDING.load(SeqCst) > 0
}

impl Drop for Rest {
    fn drop(&mut self) {
        if !self.0.join_within(Duration::from_secs(10)) {
            tracing::warn!("closing takes too long; forcing the threads to stop");
            self.0.kill();
            self.0.join_within(Duration::from_secs(2));
        }
        ENDING.fetch_sub(1, SeqCst);
    }
}

/// Looks once a second.
fn tell_of_standstill(b: &Blueprint, now: Duration, look_at: &mut Duration) {
    if now < *look_at {
        return;
    }
    *look_at = now + Duration::from_secs(1);
    let commits = b.state.standstill(now, b.config.effective_commit_interval());
    let still = super::Standstill::of(commits, b.metrics.unreadable());
    if let Some(still) = super::Standstill::with_holdups(still, b.metrics.holdups())
        && repeated::left_out(&still.to_string()).is_some()
    {
        tracing::warn!("{still}");
    }
}

/// The stream threads of an instance, and who looks after them.
struct Crew {
    assembly: Assembly,
    clock: Clock,
    /// By their numbers. Those at the end may have left.
    threads: Vec<JoinHandle<()>>,
    reins: Reins,
}

impl Crew {
    /// Starts the stream thread of this number (from 0), the next one or one in the place of another that has ended.
    fn hire(&mut self, index: usize) -> Result<()> {
        let (clock, waker) = (self.clock, Arc::new(ThreadWaker::default()));
        let maker = self.assembly.thread(index, waker.clone());
        let own = waker.clone();
        let thread = spawn(&maker.name.clone(), move || {
            let mut runner = StreamRunner::new(maker);
            drive(clock, &own, |now| runner.step(now));
        })?;
        let mut wakers = self.reins.wakers.lock().unwrap_or_else(PoisonError::into_inner);
        match (self.threads.get_mut(index), wakers.get_mut(index)) {
            (Some(place), Some(place_of_waker)) => {
                *place = thread;
                *place_of_waker = waker;
            }
            _ => {
                self.threads.push(thread);
                wakers.push(waker);
            }
        }
        Ok(())
    }

    /// Until all have ended.
    fn supervise(&mut self) {
        let b = self.assembly.b.clone();
        let mut look_at = Duration::ZERO;
        let mut summary = Summary::new(&b.metrics, self.clock.now());
        let mut count = self.threads.len();
        // Without stream threads there is the global one, which goes on until it is told to stop.
        while !self.threads.iter().all(JoinHandle::is_finished) || (self.threads.is_empty() && !b.stop.requested()) {
            b.pace.tick();
            let now = self.clock.now();
            tell_of_standstill(&b, now.elapsed, &mut look_at);
            summary.step(&b.metrics, now);
            #[cfg(feature = "http")]
            b.metrics.record_history(now, self.reins.is_paused());
            if b.stop.requested() {
                // A failed thread asks the others to stop; they may be asleep.
                self.reins.wake();
            } else {
                count = self.adjust(count);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                b.state
                    .fail(Error::new(ErrorKind::Fatal, "a stream thread has panicked"));
            }
        }
    }

    /// Brings in who is missing; those who are too many leave by themselves. Returns how many there are to be as far as that is done.
    fn adjust(&mut self, count: usize) -> usize {
        let wanted = self.assembly.b.stop.threads_wanted().unwrap_or(count);
        let is_free = self.threads.get(count).is_none_or(JoinHandle::is_finished);
        if wanted <= count || self.threads.is_empty() || !is_free {
            return count.min(wanted);
        }
        self.assembly.b.state.thread_comes(count);
        if let Err(error) = self.hire(count) {
            tracing::error!(%error, "could not add a stream thread");
            self.assembly.b.state.thread(count, ThreadState::Dead);
            self.assembly.b.stop.want_threads(count);
            return count;
        }
        count + 1
    }
}

fn spawn(name: &str, f: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>> {
    let application_id = crate::application_scope::current_application_id();
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(|| crate::application_scope::within(application_id, f))
        .map_err(|e| Error::new(ErrorKind::Fatal, "a thread cannot be started").caused_by(e))
}

/// Steps a machine until it stops, parking in between.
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

/// Runs something that blocks without holding up the caller's executor.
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
