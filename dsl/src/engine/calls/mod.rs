//! The executor of an instance's async calls, and the state that its tasks share. Not a stable interface.
mod operators;
mod stepped;

use std::{
    any::Any,
    collections::BTreeMap,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

pub use operators::AsyncOperators;
pub use stepped::Stepped;

pub type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;
/// Wakes a thread.
pub type Notify = Arc<dyn Fn() + Send + Sync>;

/// An executor that runs futures independently of the stream threads and provides a monotonic clock.
pub trait Spawn: Send + Sync {
    fn spawn(&self, future: BoxFuture<()>);
    fn now(&self) -> Duration;
    fn sleep_until(&self, deadline: Duration) -> BoxFuture<()>;
    /// In a simulation, returns the latency of the next call and whether its response is lost.
    fn interference(&self) -> Option<(Duration, bool)> {
        None
    }
}

/// The metrics of an async operator, over all tasks of an instance and since its start.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CallMetrics {
    /// The name of the operator.
    pub operator: Arc<str>,
    /// Records that wait for a call, a retry or an earlier result.
    pub held: u64,
    /// Calls in flight. A batch is one call.
    pub in_flight: u64,
    /// Calls that have ended, successfully or not.
    pub calls: u64,
    /// The total duration of those calls.
    pub call_time: Duration,
    /// Calls that timed out.
    pub timeouts: u64,
    /// Retries, counted per record.
    pub retries: u64,
    /// Records whose last attempt failed. They went to the fallback or the processing handler.
    pub failed: u64,
}

/// The part of an operator that the tasks of an instance share.
pub(crate) trait SharedCalls: Any + Send + Sync {
    fn metrics(&self) -> CallMetrics;
}

/// The executor and shared state of async operators. There is one per instance, so that concurrency limits apply across
/// its threads and tasks.
pub struct CallRuntime {
    spawn: Arc<dyn Spawn>,
    operators: Mutex<BTreeMap<Arc<str>, Arc<dyn SharedCalls>>>,
    /// When a future was spawned to see whether the executor runs, until it has run.
    probe: Arc<Mutex<Option<Duration>>>,
}

impl CallRuntime {
    pub fn new(spawn: Arc<dyn Spawn>) -> Arc<Self> {
        Arc::new(Self {
            spawn,
            operators: Mutex::default(),
            probe: Arc::default(),
        })
    }

    pub fn metrics(&self) -> Vec<CallMetrics> {
        lock(&self.operators)
            .values()
            .map(|operator| operator.metrics())
            .collect()
    }

    /// Returns how long the executor has not run while records wait for calls. Call it periodically. The timeouts of the
    /// calls cannot detect this, because they need the executor too.
    #[doc(hidden)]
    pub fn unresponsive_for(&self) -> Duration {
        if self.metrics().iter().all(|operator| operator.held == 0) {
            return Duration::ZERO;
        }
        let (now, mut probe) = (self.spawn.now(), lock(&self.probe));
        if let Some(since) = *probe {
            return now.saturating_sub(since);
        }
        *probe = Some(now);
        drop(probe);
        let probe = self.probe.clone();
        self.spawn.spawn(Box::pin(async move { *lock(&probe) = None }));
        Duration::ZERO
    }

    /// Returns the shared state of the operator `name`, and creates it on first use. Returns `None` if it is not a `T`.
    pub(crate) fn shared<T: SharedCalls>(
        &self,
        name: &Arc<str>,
        create: impl FnOnce(Arc<dyn Spawn>) -> T,
    ) -> Option<Arc<T>> {
        let mut operators = lock(&self.operators);
        let shared = operators
            .entry(name.clone())
            .or_insert_with(|| Arc::new(create(self.spawn.clone())))
            .clone();
        (shared as Arc<dyn Any + Send + Sync>).downcast().ok()
    }
}

impl std::fmt::Debug for CallRuntime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CallRuntime").finish_non_exhaustive()
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
