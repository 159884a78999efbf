//! Gives the sources of an exact plan their own `max_delay`, and begins joined tables with a snapshot in a compacted topic.
//!
//! The model needs neither. As the manual says, no `max_delay` changes a result, and a snapshot precedes all input.

use millstream::prelude::*;

use super::super::super::scenarios::{SeedRng, pick};
use super::super::plan::{Input, Op, Plan};

/// The Kafka timestamp of all rows of a snapshot, and their time in the model. It is old enough for compaction.
const SNAPSHOT_MS: i64 = -2 * 86_400_000;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Timing {
    max_delay_ms: Option<i64>,
    has_snapshot: bool,
}

impl Input {
    pub(in super::super) fn is_snapshot(&self) -> bool {
        self.time == SNAPSHOT_MS
    }
}

/// Draws the same options for plans with the same input. `allows_snapshots` is false if something else needs the times.
pub(in super::super) fn draw(plans: &mut [&mut Plan], draw: &mut SeedRng, allows_snapshots: bool) {
    let has_delays = draw.next_below(3) == 0;
    for source in Vec::from_iter(plans[0].sources()) {
        let timing = Timing {
            max_delay_ms: pick(draw, &[None, Some(50), Some(200), Some(1_500)]).filter(|_| has_delays),
            has_snapshot: draw.next_below(4) > 0
                && allows_snapshots
                && plans.iter().all(|plan| plan.is_only_looked_up(source)),
        };
        let until_ms = pick(draw, &Vec::from_iter(plans[0].input.iter().map(|record| record.time)));
        for plan in &mut *plans {
            plan.exact_mut().timings.push(timing);
            let is_row =
                |record: &&mut Input| timing.has_snapshot && record.source == source && record.time <= until_ms;
            plan.input
                .iter_mut()
                .filter(is_row)
                .for_each(|record| record.time = SNAPSHOT_MS);
            plan.input.sort_by_key(|record| !record.is_snapshot());
        }
    }
}

impl Plan {
    /// Whether no result has the timestamp of a row of this source, or depends on a row that another has replaced.
    fn is_only_looked_up(&self, source: usize) -> bool {
        let mut users = self.nodes.iter().filter(|node| node.inputs.contains(&source));
        self.nodes[source].op == Op::SourceTable { ttl: None }
            && !self.has_time_in_seconds(source)
            && users.clone().next().is_some()
            && users.all(|node| matches!(node.op, Op::Lookup { .. } | Op::ManyRows { .. }))
    }

    fn timing(&self, source: usize) -> Timing {
        let of_source = |exact: &super::Exact| exact.timings.get(self.sources().position(|n| n == source)?).copied();
        self.exact.as_ref().and_then(of_source).unwrap_or_default()
    }

    pub(in super::super) fn own_delay_ms(&self, source: usize) -> Option<i64> {
        self.timing(source).max_delay_ms
    }

    pub(in super::super) fn has_snapshot(&self, source: usize) -> bool {
        self.timing(source).has_snapshot
    }

    pub(in super::super) fn with_timing(
        &self,
        source: usize,
        mut topic: Consumed<i64, i64>,
        origin: i64,
    ) -> Consumed<i64, i64> {
        if let Some(ms) = self.own_delay_ms(source) {
            topic = topic.max_delay(millis(ms.unsigned_abs()));
        }
        match self.has_snapshot(source) {
            true => topic.snapshot_until(origin + SNAPSHOT_MS),
            false => topic,
        }
    }
}
