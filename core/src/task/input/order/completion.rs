//! Finds the event time up to which a task has done all its work. Other applications follow it with `Consumed::written_by`.

use super::{
    messages::{Horizon, Horizons, Rules},
    source::Watermark,
};
use crate::{clock::Now, dsl::internal::TaskGraph, task::input::Inputs};

/// How far a task is.
#[derive(Clone, Copy, Debug)]
pub struct Completion {
    /// Its input and its due work are done up to this time.
    pub time_ms: i64,
    /// The highest timestamp of a task without ordering, or -1. Its idle peers follow it.
    pub unordered_ms: i64,
    /// Whether only newer end offsets can show that the partition of such a task is idle.
    pub needs_lookup: bool,
}

impl Inputs {
    /// Returns `None` while results are being emitted, are withheld by a follower, or may still be written by a promotion.
    pub(crate) fn completion(&mut self, graph: &TaskGraph, horizons: &Horizons, now: Now) -> Option<Completion> {
        if graph.is_emitting()
            || self
                .order()
                .is_some_and(|order| order.is_follower() || order.is_frozen())
        {
            return None;
        }
        let calls = graph.calls();
        let (promise_ms, unordered_ms, needs_lookup) = if let Some(order) = self.order() {
            let promises = order.lane_promises().map(|(_, promise)| promise);
            let promise = promises.chain(calls.held_stamp().map(|(stamp, _)| stamp)).min()?;
            (promise.time(), -1, false)
        } else {
            // Such a task has one input. It gets the rules of an ordered source afterwards, so that no record pays for them.
            let input = &self.all.first()?.buffer;
            let source = (self.observed_source)
                .get_or_insert_with(|| Box::new(Watermark::new(Rules::default(), -1, now.wall_ms)));
            source.set_wall_clock(now.wall_ms);
            // A timestamp from the future counts only once it is due, but must not hide those after it.
            let time = match input.partition_time <= now.wall_ms {
                true => input.partition_time,
                false => graph.context().current_time(),
            };
            if (0..=now.wall_ms).contains(&time) {
                source.pass(time);
            }
            let needs_lookup = source.check_idleness(&horizons.unordered_check, false, now.elapsed);
            let end_of = |horizon: &Horizon| Some((horizon.time, *horizon.ends.get(&input.partition)?));
            if let Some((horizon, position)) = horizons.by_topic.iter().find_map(end_of).zip(input.position) {
                source.apply_horizon(horizon, position, None);
            }
            (source.bound(input.position).time(), source.time(), needs_lookup)
        };
        Some(Completion {
            time_ms: promise_ms.min(calls.held_time(usize::MAX)) - 1,
            unordered_ms,
            needs_lookup,
        })
    }
}
