//! The choices with which the operators of a topology are instantiated.
use std::sync::{Arc, atomic::AtomicU64};

use super::{CompleteUntil, ProcessResult, TaskGraph, TopicRef, mutants::is_injected};

/// The operators that a graph contains.
#[derive(Clone, Copy)]
pub enum GraphPart<'a> {
    /// A task of the sub-topology with this ID.
    Task(u32),
    /// A task that only sends existing table rows to newly added operators.
    BackfillingTask(u32),
    /// A task that takes no input. Its processors are neither initialized nor closed.
    DormantTask(u32),
    /// The operators that fill the global stores.
    Global,
    /// All sub-topologies. Sources, sinks and stores are concatenated in sub-topology order, global ones last.
    All,
    /// The source and the processor that restore `store` from its source topic. `committed_time` is the latest
    /// timestamp that processing accepted, or negative if that is unknown.
    SourceTable { store: &'a str, committed_time: i64 },
    /// The source of a topic without any operator, to extract timestamps. It needs no stores.
    Source(&'a TopicRef),
}
millstream_record::opaque_debug!(GraphPart<'a>);

/// How a graph runs. There is no default, so that the runtime, a replay and the test driver each decide a new option.
pub struct GraphOptions<'a> {
    pub part: GraphPart<'a>,
    /// Adds a header to each dead letter that says whether it can be replayed.
    pub tracks_effects: bool,
    /// Lets aggregations and rolling features delay encoding their state. The caller must then call `flush_caches` before
    /// it reads a store, and must close the graph when it discards the uncommitted writes of the stores.
    pub keeps_decoded: bool,
    /// Lets `top_n` send only the last list of a group. The caller must then call `before_promise` before it promises a stamp.
    pub merges_updates: bool,
    /// Disables the emit interval if held results go to a repartition topic or to another timed operator. Otherwise
    /// newer records would overtake the held results during the interval, and the held results would arrive late.
    pub prevents_late_results: bool,
    /// Makes `process` defer records that are later than this time, if the task joins a versioned global table.
    pub complete_until: Option<&'a CompleteUntil>,
    /// A counter of milliseconds that times the calls of user functions.
    pub call_clock_ms: Option<&'a Arc<AtomicU64>>,
    /// Interrupts the due work that one record triggers after this many rows. The caller must then continue it with `advance_time`.
    pub inline_rows: Option<u64>,
    /// The real time at the start of a replay. If set, the wall clock follows the stamps.
    pub replay_start_ms: Option<i64>,
}
millstream_record::opaque_debug!(GraphOptions<'a>);

impl<'a> GraphOptions<'a> {
    /// Returns the options of a graph that runs outside a stream thread, a replay and the test driver.
    pub fn standalone(part: GraphPart<'a>) -> Self {
        Self {
            part,
            tracks_effects: false,
            keeps_decoded: false,
            merges_updates: false,
            prevents_late_results: false,
            complete_until: None,
            call_clock_ms: None,
            inline_rows: None,
            replay_start_ms: None,
        }
    }

    /// Initializes the processors of a new graph, and applies the options.
    pub(crate) fn start(self, graph: &mut TaskGraph) -> ProcessResult {
        let cx = &*graph.context;
        match self.part {
            GraphPart::DormantTask(_) => graph.hooks.close.clear(),
            _ => graph.hooks.init.drain(..).try_for_each(|init| init(cx))?,
        }
        if let GraphPart::SourceTable { committed_time, .. } = self.part {
            // Do not expire rows during restoration. The running task expires them, because it can forward the deletions.
            cx.deadlines.clear();
            let latest = if committed_time < 0 { i64::MAX } else { committed_time };
            cx.restore_time_limit.set(Some(latest));
        }
        cx.effects
            .enabled
            .set(self.tracks_effects && cx.errors.has_dead_letters());
        cx.keeps_decoded.set(self.keeps_decoded);
        cx.merges_updates.set(self.merges_updates);
        cx.time.inline_rows.set(self.inline_rows);
        cx.replay_start_ms.set(self.replay_start_ms);
        let could_be_late = graph.clocks.feeds_timed_operator() && !is_injected("HeldResultsThrottled");
        // A replay processes its input in batches. With an emit interval, results would depend on where a batch ends.
        if self.replay_start_ms.is_some() || (self.prevents_late_results && could_be_late) {
            cx.time.emits_promptly.set(true);
        }
        if let Some(clock_ms) = self.call_clock_ms {
            cx.timer.clock_ms.get_or_init(|| clock_ms.clone());
        }
        if let Some(complete) = self.complete_until {
            cx.versions.wait_for(complete, &mut graph.entries);
        }
        Ok(())
    }
}
