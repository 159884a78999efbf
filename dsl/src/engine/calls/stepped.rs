//! A deterministic executor with a manual clock, for the test driver and the simulator.
use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use super::{BoxFuture, Notify, Spawn, lock};

/// An executor that polls futures only in [`run`](Self::run), and drops them when it is dropped.
pub struct Stepped(Handle);
millstream_record::opaque_debug!(Stepped);

#[derive(Clone)]
struct Handle {
    state: Arc<Mutex<State>>,
    notify: Notify,
}

#[derive(Default)]
struct State {
    now: Duration,
    last_id: u64,
    futures: BTreeMap<u64, BoxFuture<()>>,
    ready: BTreeSet<u64>,
    /// The wakers of sleeping futures. The key is the deadline and a unique ID, which separates equal deadlines.
    timers: BTreeMap<(Duration, u64), Waker>,
}

impl Stepped {
    /// Creates an executor. `notify` is called when a future needs to be polled.
    pub fn new(notify: Notify) -> Self {
        Self(Handle {
            state: Arc::default(),
            notify,
        })
    }

    pub fn spawner(&self) -> Arc<dyn Spawn> {
        Arc::new(self.0.clone())
    }

    /// Sets the clock, and polls each future that is ready once.
    pub fn run(&self, now: Duration) {
        let state = &*self.0.state;
        let due = {
            let mut state = lock(state);
            state.now = now;
            let later = state.timers.split_off(&(now, u64::MAX));
            std::mem::replace(&mut state.timers, later)
        };
        due.into_values().for_each(Waker::wake);
        let ready = std::mem::take(&mut lock(state).ready);
        for id in ready {
            let Some(mut future) = lock(state).futures.remove(&id) else {
                continue;
            };
            let waker = Waker::from(Arc::new(FutureWaker(self.0.clone(), id)));
            if future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
                lock(state).futures.insert(id, future);
            }
        }
    }

    /// Returns the time at which `run` has work next, unless a future is woken earlier.
    pub fn next_run(&self) -> Option<Duration> {
        let state = lock(&self.0.state);
        match state.ready.is_empty() {
            true => state.timers.keys().next().map(|(at, _)| *at),
            false => Some(state.now),
        }
    }
}

impl Drop for Stepped {
    fn drop(&mut self) {
        // The futures and the state form a reference cycle. Dropping a future can lock the state, so unlock it first.
        let futures = std::mem::take(&mut lock(&self.0.state).futures);
        drop(futures);
    }
}

impl Handle {
    fn next_id(&self) -> u64 {
        let mut state = lock(&self.state);
        state.last_id += 1;
        state.last_id
    }

    fn wake(&self, id: u64) {
        lock(&self.state).ready.insert(id);
        (self.notify)();
    }
}

impl Spawn for Handle {
    fn spawn(&self, future: BoxFuture<()>) {
        let id = self.next_id();
        lock(&self.state).futures.insert(id, future);
        self.wake(id);
    }

    fn now(&self) -> Duration {
        lock(&self.state).now
    }

    fn sleep_until(&self, deadline: Duration) -> BoxFuture<()> {
        Box::pin(Sleep {
            state: self.state.clone(),
            timer: (deadline, self.next_id()),
        })
    }
}

struct FutureWaker(Handle, u64);

impl Wake for FutureWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake(self.1);
    }
}

struct Sleep {
    state: Arc<Mutex<State>>,
    timer: (Duration, u64),
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = lock(&self.state);
        if state.now >= self.timer.0 {
            return Poll::Ready(());
        }
        state.timers.insert(self.timer, cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        lock(&self.state).timers.remove(&self.timer);
    }
}
