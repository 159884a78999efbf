//! Runs the calls of one operator for all tasks of an instance, oldest record first.
//!
//! A worker takes its next call from the queue itself, so calls continue while the stream threads commit. The worker
//! also decides whether a call has returned or timed out, so each attempt has exactly one outcome. It puts that outcome
//! into the *mailbox* of the record's task, which the stream thread empties.
use std::{
    collections::BTreeMap,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::{Arc, Mutex},
    task::{Poll, Waker},
    time::Duration,
};

use super::{CallError, options::Settings};
use crate::engine::{
    BoxError, ProcessError,
    calls::{BoxFuture, CallMetrics, Notify, SharedCalls, Spawn, lock},
    mutants::is_injected,
};

/// A worker yields to other futures after this many calls, in case none of the calls had to wait.
const CALLS_PER_YIELD: usize = 32;

type Results<O> = Vec<Result<O, BoxError>>;
pub(super) type Function<I, O> = Arc<dyn Fn(Vec<I>) -> BoxFuture<Result<Results<O>, BoxError>> + Send + Sync>;
pub(super) type Response<O> = (AttemptId, Result<O, CallError>);

/// Identifies one attempt for one record. The derived order puts the oldest record first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AttemptId {
    /// When the task first saw the record.
    pub(super) arrived_at: Duration,
    /// The ID of the task's mailbox. A task gets a new one each time it is opened.
    pub(super) mailbox: u64,
    pub(super) sequence: u64,
    pub(super) attempt: u32,
}

struct Mailbox<O> {
    responses: Vec<Response<O>>,
    notify: Notify,
    /// The number of records that the task has in this operator, for metrics.
    held: usize,
}

struct State<I, O> {
    queue: BTreeMap<AttemptId, I>,
    mailboxes: BTreeMap<u64, Mailbox<O>>,
    last_mailbox: u64,
    /// The wakers of the calls in flight, by the first record of each call.
    wakers: BTreeMap<AttemptId, Waker>,
    /// Whether a timer is waiting for a partial batch to become due.
    is_lingering: bool,
    /// Whether the executor has dropped a future before it completed.
    is_shut_down: bool,
    metrics: CallMetrics,
}

pub(super) struct Pool<I, O> {
    settings: Settings,
    function: Function<I, O>,
    pub(super) executor: Arc<dyn Spawn>,
    state: Mutex<State<I, O>>,
}

impl<I: Send + 'static, O: Send + 'static> SharedCalls for Pool<I, O> {
    fn metrics(&self) -> CallMetrics {
        let state = lock(&self.state);
        CallMetrics {
            operator: self.settings.name.clone(),
            held: state.mailboxes.values().map(|mailbox| mailbox.held as u64).sum(),
            ..state.metrics.clone()
        }
    }
}

/// Connects a task to the pool while the task is open. Dropping the connection cancels the task's calls.
pub(super) struct Connection<I, O> {
    pub(super) pool: Arc<Pool<I, O>>,
    pub(super) mailbox: u64,
}

impl<I, O> Connection<I, O> {
    /// Returns the responses that have arrived, or `None` if the executor has shut down.
    pub(super) fn receive(&self, held: usize) -> Option<Vec<Response<O>>> {
        let state = &mut *lock(&self.pool.state);
        let mailbox = state.mailboxes.get_mut(&self.mailbox)?;
        mailbox.held = held;
        (!state.is_shut_down).then(|| std::mem::take(&mut mailbox.responses))
    }
}

impl<I, O> Drop for Connection<I, O> {
    fn drop(&mut self) {
        // A mutation test injects this bug, to check that the simulation detects it.
        if is_injected("StaleResultTaken") {
            return;
        }
        let mut state = lock(&self.pool.state);
        state.mailboxes.remove(&self.mailbox);
        state.queue.retain(|attempt_id, _| attempt_id.mailbox != self.mailbox);
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        wakers.into_values().for_each(Waker::wake);
    }
}

/// Notifies the tasks if the executor drops an unfinished future. They would otherwise wait for its results forever.
struct ShutdownGuard<I, O>(Option<Arc<Pool<I, O>>>);

impl<I, O> ShutdownGuard<I, O> {
    fn disarm(mut self) {
        self.0 = None;
    }
}

impl<I, O> Drop for ShutdownGuard<I, O> {
    fn drop(&mut self) {
        if let Some(pool) = &self.0 {
            let mut state = lock(&pool.state);
            state.is_shut_down = true;
            state.mailboxes.values().for_each(|mailbox| (mailbox.notify)());
        }
    }
}

impl<I: Send + 'static, O: Send + 'static> Pool<I, O> {
    pub(super) fn new(settings: Settings, function: Function<I, O>, executor: Arc<dyn Spawn>) -> Self {
        let state = Mutex::new(State {
            queue: BTreeMap::new(),
            mailboxes: BTreeMap::new(),
            last_mailbox: 0,
            wakers: BTreeMap::new(),
            is_lingering: false,
            is_shut_down: false,
            metrics: CallMetrics::default(),
        });
        Self {
            settings,
            function,
            executor,
            state,
        }
    }

    pub(super) fn connect(self: Arc<Self>, partition: i32, notify: Notify) -> Connection<I, O> {
        let mut state = lock(&self.state);
        state.last_mailbox += 1;
        let mailbox = if is_injected("StaleResultTaken") {
            partition as u64
        } else {
            state.last_mailbox
        };
        let responses = state
            .mailboxes
            .remove(&mailbox)
            .map(|old| old.responses)
            .unwrap_or_default();
        state.mailboxes.insert(
            mailbox,
            Mailbox {
                responses,
                notify,
                held: 0,
            },
        );
        drop(state);
        Connection { pool: self, mailbox }
    }

    /// Queues calls of one task.
    pub(super) fn submit(self: &Arc<Self>, calls: Vec<(AttemptId, I)>) {
        let Some((first, _)) = calls.first() else { return };
        let mut state = lock(&self.state);
        if state.mailboxes.contains_key(&first.mailbox) {
            state.queue.extend(calls);
        }
        drop(state);
        self.start_workers();
    }

    pub(super) fn submit_at(self: &Arc<Self>, at: Duration, calls: Vec<(AttemptId, I)>) {
        let pool = self.clone();
        self.spawn(async move {
            pool.executor.sleep_until(at).await;
            pool.submit(calls);
        });
    }

    fn spawn(self: &Arc<Self>, future: impl Future<Output = ()> + Send + 'static) {
        let guard = ShutdownGuard(Some(self.clone()));
        self.executor.spawn(Box::pin(async move {
            future.await;
            guard.disarm();
        }));
    }

    /// Removes the next batch from the queue and counts it as in flight. Returns `Err(Some(time))` if a partial batch
    /// must linger until `time`, and `Err(None)` if the queue is empty or the concurrency limit is reached.
    fn take_batch(&self, state: &mut State<I, O>, now: Duration) -> Result<(Vec<AttemptId>, Vec<I>), Option<Duration>> {
        let (size, linger) = self.settings.batch.unwrap_or((1, Duration::ZERO));
        let has_slot = state.metrics.in_flight < self.settings.concurrency as u64;
        let Some((oldest, _)) = state.queue.first_key_value().filter(|_| has_slot) else {
            return Err(None);
        };
        let due = oldest.arrived_at.saturating_add(linger);
        if state.queue.len() < size && now < due {
            return Err(Some(due));
        }
        state.metrics.in_flight += 1;
        Ok(std::iter::from_fn(|| state.queue.pop_first()).take(size).unzip())
    }

    fn start_workers(self: &Arc<Self>) {
        let now = self.executor.now();
        let (mut state, mut batches) = (lock(&self.state), Vec::new());
        let due = loop {
            match self.take_batch(&mut state, now) {
                Ok(batch) => batches.push(batch),
                Err(due) => break due.filter(|_| !std::mem::replace(&mut state.is_lingering, true)),
            }
        };
        drop(state);
        for batch in batches {
            self.spawn(self.clone().run_worker(batch));
        }
        if let Some(due) = due {
            let pool = self.clone();
            self.spawn(async move {
                pool.executor.sleep_until(due).await;
                lock(&pool.state).is_lingering = false;
                pool.start_workers();
            });
        }
    }

    async fn run_worker(self: Arc<Self>, mut batch: (Vec<AttemptId>, Vec<I>)) {
        for count in 1usize.. {
            let ((attempt_ids, inputs), start) = (batch, self.executor.now());
            let outcome = self.call_with_timeout(&attempt_ids, inputs, start).await;
            let next = {
                let now = self.executor.now();
                let mut state = lock(&self.state);
                state.wakers.remove(&attempt_ids[0]);
                state.metrics.in_flight -= 1;
                if let Some(outcome) = outcome {
                    state.metrics.call_time += now.saturating_sub(start);
                    self.respond(&mut state, attempt_ids, outcome);
                }
                self.take_batch(&mut state, now)
            };
            batch = match next {
                Ok(batch) => batch,
                Err(None) => return,
                Err(Some(_)) => return self.start_workers(),
            };
            if count.is_multiple_of(CALLS_PER_YIELD) {
                yield_now().await;
            }
        }
    }

    /// Runs one call with its timeout. Returns `None` if all tasks that wait for the call have closed.
    async fn call_with_timeout(
        &self,
        attempt_ids: &[AttemptId],
        inputs: Vec<I>,
        start: Duration,
    ) -> Option<Result<Results<O>, CallError>> {
        let timeout = self.settings.timeout;
        let (mut call, mut deadline) = (pin!(self.call(attempt_ids, inputs, start)), None);
        poll_fn(|cx| {
            match catch_unwind(AssertUnwindSafe(|| call.as_mut().poll(cx))) {
                Ok(Poll::Pending) => {}
                Ok(Poll::Ready(outcome)) => return Poll::Ready(Some(outcome)),
                Err(payload) => {
                    let message = ProcessError::panicked(&self.settings.name, &*payload).message;
                    return Poll::Ready(Some(Err(CallError::Panicked(message))));
                }
            }
            let deadline = deadline.get_or_insert_with(|| self.executor.sleep_until(start.saturating_add(timeout)));
            if deadline.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Some(Err(CallError::Timeout(timeout))));
            }
            let mut state = lock(&self.state);
            if !attempt_ids
                .iter()
                .any(|attempt_id| state.mailboxes.contains_key(&attempt_id.mailbox))
            {
                return Poll::Ready(None);
            }
            state.wakers.insert(attempt_ids[0], cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    async fn call(&self, attempt_ids: &[AttemptId], inputs: Vec<I>, start: Duration) -> Result<Results<O>, CallError> {
        let mut results = (self.function)(inputs).await;
        // A simulation never fails the last attempt, so that the results do not depend on the seed.
        if let Some((latency, is_lost)) = self.executor.interference() {
            self.executor
                .sleep_until(start + latency.min(self.settings.timeout))
                .await;
            if is_lost
                && attempt_ids
                    .iter()
                    .all(|attempt_id| attempt_id.attempt <= self.settings.retries)
            {
                results = Err("the simulator has dropped the response".into());
            }
        }
        match results {
            Ok(results) if results.len() == attempt_ids.len() => Ok(results),
            Ok(results) => Err(CallError::BatchLength {
                expected: attempt_ids.len(),
                found: results.len(),
            }),
            Err(error) => Err(CallError::Failed(error.into())),
        }
    }

    fn respond(&self, state: &mut State<I, O>, attempt_ids: Vec<AttemptId>, outcome: Result<Results<O>, CallError>) {
        state.metrics.calls += 1;
        state.metrics.timeouts += u64::from(matches!(outcome, Err(CallError::Timeout(_))));
        let mut deliver = |attempt_id: AttemptId, result: Result<O, CallError>| {
            let Some(mailbox) = state.mailboxes.get_mut(&attempt_id.mailbox) else {
                return;
            };
            match &result {
                Ok(_) => {}
                Err(error) if attempt_id.attempt <= self.settings.retries && !error.is_permanent() => {
                    state.metrics.retries += 1
                }
                Err(_) => state.metrics.failed += 1,
            }
            mailbox.responses.push((attempt_id, result));
            if mailbox.responses.len() == 1 {
                (mailbox.notify)();
            }
        };
        match outcome {
            Ok(results) => {
                for (attempt_id, result) in attempt_ids.into_iter().zip(results) {
                    deliver(attempt_id, result.map_err(|error| CallError::Failed(error.into())));
                }
            }
            Err(error) => attempt_ids
                .into_iter()
                .for_each(|attempt_id| deliver(attempt_id, Err(error.clone()))),
        }
    }
}

fn yield_now() -> impl Future<Output = ()> {
    let mut has_yielded = false;
    poll_fn(move |cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}
