//! Runs the calls of async operators on the thread of the test.
use std::{
    cell::Cell,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use super::{TopologyTestDriver, error::Result};
use crate::engine::{
    TaskGraph,
    calls::{CallRuntime, Notify, Stepped},
};

/// In manual mode, a future that keeps waking itself is left pending after this many polls without a result.
const MAX_MANUAL_POLLS: u32 = 10_000;

pub(super) struct Calls {
    executor: Stepped,
    runtime: Arc<CallRuntime>,
    now: Cell<Duration>,
    is_manual: bool,
}

impl Calls {
    /// Connects the async operators to a new executor. Returns `None` if the topology has none.
    pub(super) fn for_graph(graph: &TaskGraph, is_manual: bool) -> Option<Self> {
        graph.has_async().then(|| {
            let thread = thread::current();
            let notify: Notify = Arc::new(move || thread.unpark());
            let executor = Stepped::new(notify.clone());
            let runtime = CallRuntime::new(executor.spawner());
            graph.calls().connect(&runtime, &notify, false);
            Self {
                executor,
                runtime,
                now: Cell::default(),
                is_manual,
            }
        })
    }

    pub(super) fn advance(&self, by: Duration) {
        self.now.set(self.now.get().saturating_add(by));
    }

    /// Forwards results and flushes caches, which can cause more calls, until no work remains.
    pub(super) fn run_until_idle(&self, graph: &TaskGraph) -> Result<()> {
        loop {
            self.run(graph)?;
            graph.flush_caches()?;
            if !graph.wants_poll() {
                return Ok(());
            }
        }
    }

    fn run(&self, graph: &TaskGraph) -> Result<()> {
        let mut polls = 0u32;
        loop {
            let start = Instant::now();
            self.executor.run(self.now.get());
            if graph.poll(&mut || true)? || graph.wants_poll() {
                polls = 0;
                continue;
            }
            let Some(next) = self.executor.next_run().filter(|_| graph.calls().held_records() > 0) else {
                return Ok(());
            };
            let wait = next.saturating_sub(self.now.get());
            if self.is_manual {
                polls += 1;
                if !wait.is_zero() || polls > MAX_MANUAL_POLLS {
                    return Ok(());
                }
            } else if self.runtime.metrics().iter().any(|operator| operator.in_flight > 0) {
                // A call may be doing real I/O, so its timeout runs in real time.
                thread::park_timeout(wait);
                self.advance(start.elapsed());
            } else {
                self.advance(wait);
            }
        }
    }
}

impl TopologyTestDriver {
    /// Polls the async calls in flight, forwards the results that are ready, and returns the number of records that are
    /// still held. For [`manual_calls`](super::DriverBuilder::manual_calls).
    ///
    /// # Errors
    /// Returns the error that stopped the topology.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let hangs = |_| std::future::pending::<Result<(), BoxError>>();
    /// builder.stream::<String, i64>("in").for_each_async(hangs, Async::named("publish"));
    /// let driver = TopologyTestDriver::builder(&builder.build()?).manual_calls().build()?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.poll_calls()?, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn poll_calls(&self) -> Result<usize> {
        self.advance_wall_clock(Duration::ZERO)?;
        Ok(self.core.graph.calls().held_records())
    }
}
