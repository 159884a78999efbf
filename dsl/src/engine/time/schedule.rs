//! Decides when timers fire and windows emit their final results in a topology with ordered repartition.
//!
//! A *lane* is a group of inputs whose records a task processes in the order of their [`Stamp`]. *Due work* is anything
//! that time triggers, such as a timer. It is treated as one more input of a lane. Its stamp depends only on the
//! operator and its rows, so it is the same after a restart.
use std::cell::Cell;

use super::{Clocks, HasTime, TimedNode};
use crate::engine::{ProcessError, ProcessResult, Stamp, TaskContext, TaskGraph, mutants::is_injected};

/// The scheduling state of an operator with due work.
pub(crate) struct Scheduled {
    /// An index into the lanes of the order plan.
    lane: usize,
    tie_breaker: u64,
    /// The indices of the async operators upstream. Due work waits for the records that they hold.
    upstream_async_operators: Vec<usize>,
    /// The async operator that feeds this operator, unless a repartition topic separates them.
    released_by: Option<usize>,
    /// The stamp of the operator's last input. If that input created work whose due time has already passed, the work
    /// gets this stamp.
    pub(super) current_stamp: Cell<Stamp>,
}

impl Scheduled {
    /// `rank` is the operator's position in topology order, over all sub-topologies.
    pub(crate) fn new(
        lane: usize,
        (rank, partition): (usize, i32),
        upstream_async_operators: Vec<usize>,
        released_by: Option<usize>,
    ) -> Self {
        Self {
            lane,
            tie_breaker: Stamp::origin_of_due_work(rank, partition),
            upstream_async_operators,
            released_by,
            current_stamp: Cell::default(),
        }
    }
}

impl TimedNode {
    /// Returns a lower bound for the lane's time at which the operator's next work is due, or `i64::MAX`.
    fn due_time(&self) -> i64 {
        self.operator.next_due().saturating_add(self.lag_ms)
    }

    fn due_stamp(&self, scheduled: &Scheduled) -> Stamp {
        match self.due_time() {
            i64::MAX => Stamp::MAX,
            time => Stamp::new(time, scheduled.tie_breaker, 0).max(scheduled.current_stamp.get()),
        }
    }

    /// Returns the time that the operator's clock shows once all due work up to `stamp` has run. If the tie-breaker of
    /// `stamp` is lower than the operator's, the operator's work of that millisecond has not run yet.
    fn time_at(&self, scheduled: &Scheduled, stamp: Stamp) -> i64 {
        let precedes_operator = stamp.to_parts().1 < scheduled.tie_breaker;
        (stamp.time() - i64::from(precedes_operator)).saturating_sub(self.lag_ms)
    }

    fn enter(&self, scheduled: &Scheduled, stamp: Stamp) {
        scheduled.current_stamp.set(stamp);
        self.operator.clock().ordered_input_time.set(stamp.time());
    }
}

/// Selects the due work that may run.
#[derive(Clone, Copy)]
pub struct DueUntil {
    /// `None` selects all lanes.
    pub lane: Option<usize>,
    /// No future record may have a lower stamp.
    pub limit: Stamp,
}
millstream_record::opaque_debug!(DueUntil);

/// Selects operators by the source of their input.
#[derive(Clone, Copy)]
pub(crate) enum InputOrigin {
    /// The operators of one lane, or of all lanes in the test driver.
    Lane(Option<usize>),
    /// The operators fed by the async operator with this index.
    Results(usize),
}

impl Clocks {
    fn scheduled(&self, origin: InputOrigin) -> impl Iterator<Item = (&TimedNode, &Scheduled)> {
        let all = self
            .timed
            .iter()
            .filter_map(|node| Some((node, node.scheduled.as_ref()?)));
        all.filter(move |(_, scheduled)| match origin {
            InputOrigin::Lane(lane) => lane.is_none_or(|lane| lane == scheduled.lane),
            InputOrigin::Results(index) => scheduled.released_by == Some(index),
        })
    }

    /// Finds the earliest due work up to the stamp `limit`, and returns its stamp and its operator.
    ///
    /// Also advances the clocks of operators without due work, but not past the earliest work found so far. Operators
    /// are visited in topology order, so a clock never passes upstream work whose output may still reach its operator.
    fn first_due(
        &self,
        origin: InputOrigin,
        limit: Stamp,
    ) -> Result<Option<(Stamp, &TimedNode, &Scheduled)>, Box<ProcessError>> {
        let mut first: Option<(Stamp, _, _)> = None;
        for (node, scheduled) in self.scheduled(origin) {
            let held = scheduled
                .upstream_async_operators
                .iter()
                .filter_map(|n| self.calls.nodes()[*n].operator.oldest_stamp());
            let held = held.filter(|_| !is_injected("DueWorkOvertakesCalls"));
            let until = held
                .fold(limit, |until, (stamp, _)| until.min(stamp))
                .max(scheduled.current_stamp.get());
            let until = first.map_or(until, |(stamp, ..)| until.min(stamp));
            let time = node.time_at(scheduled, until);
            node.operator.assume_no_input_before(&self.context, time)?;
            let stamp = node.due_stamp(scheduled);
            if stamp > until {
                node.operator.clock().advance(time);
            } else if first.is_none_or(|(earliest, ..)| stamp < earliest) {
                first = Some((stamp, node, scheduled));
            }
        }
        Ok(first)
    }

    /// Runs the earliest due work whose stamp is at most `limit`. Returns `false` if there is no such work.
    pub(crate) fn run_earliest_due_work(
        &self,
        origin: InputOrigin,
        limit: Stamp,
        has_time: HasTime<'_>,
    ) -> Result<bool, Box<ProcessError>> {
        let Some((stamp, node, scheduled)) = self.first_due(origin, limit)? else {
            return Ok(false);
        };
        let same_lane = self.scheduled(InputOrigin::Lane(Some(scheduled.lane)));
        for (peer, peer_schedule) in same_lane.filter(|(_, peer)| peer.released_by == scheduled.released_by) {
            peer.enter(peer_schedule, stamp.max(peer_schedule.current_stamp.get()));
        }
        let cx = &*self.context;
        node.operator.clock().advance(node.time_at(scheduled, stamp));
        cx.end_global_update();
        // The end of the input is no time that the task has reached.
        if limit.time() < Stamp::MAX.time() {
            cx.time.reached.update(|reached| reached.max(limit.time()));
        }
        cx.follow_stamp(stamp.time());
        if !is_injected("DueWorkKeepsLastStamp") {
            cx.collector().set_stamp((stamp, scheduled.lane));
        }
        let emit = || cx.in_punctuation(|| node.operator.emit_next(cx, has_time));
        let result = cx.poll.with_own_stamp(|| cx.at_stream_time(stamp.time(), emit));
        result.map(|()| true)
    }

    /// Returns a lower bound for the stamps of future due work.
    pub(crate) fn next_due_stamp(&self, origin: InputOrigin) -> Stamp {
        let stamps = self
            .scheduled(origin)
            .map(|(node, scheduled)| node.due_stamp(scheduled));
        stamps.min().unwrap_or(Stamp::MAX)
    }

    /// Announces that the next record has this stamp. The due work that precedes it must have run.
    pub(crate) fn announce_next_stamp(&self, origin: InputOrigin, stamp: Stamp) {
        let is_direct =
            |scheduled: &Scheduled| matches!(origin, InputOrigin::Results(_)) || scheduled.released_by.is_none();
        for (node, scheduled) in self.scheduled(origin).filter(|(_, scheduled)| is_direct(scheduled)) {
            node.enter(scheduled, stamp);
        }
    }

    /// Whether any operator of the lane is scheduled by stamp.
    pub fn has_schedule(&self, lane: usize) -> bool {
        self.scheduled(InputOrigin::Lane(Some(lane))).next().is_some()
    }

    /// Returns whether work is due up to `limit`, and a lower bound for the stamps of the lane's work.
    pub fn due_outlook(&self, lane: usize, limit: Stamp) -> Result<(bool, Stamp), Box<ProcessError>> {
        let origin = InputOrigin::Lane(Some(lane));
        let is_due = self.first_due(origin, limit)?.is_some();
        Ok((is_due, self.next_due_stamp(origin)))
    }

    /// Returns a lower bound for the time of the task's next due work, or `None` if it has none.
    pub fn next_due_time(&self) -> Option<i64> {
        let times = self.scheduled(InputOrigin::Lane(None)).map(|(node, _)| node.due_time());
        times.min().filter(|time| *time < i64::MAX)
    }
}

impl TaskContext {
    /// Runs the work that was already due when it was scheduled, as happens between two input records with one stamp.
    pub(crate) fn run_overdue_work(&self) -> ProcessResult {
        let Some(clocks) = self.time.clocks.borrow().upgrade() else {
            return Ok(());
        };
        let (stamp, lane) = self.collector().stamp(false);
        while clocks.run_earliest_due_work(InputOrigin::Lane(Some(lane)), Stamp::default(), &mut || true)? {}
        self.collector().set_stamp((stamp, lane));
        Ok(())
    }
}

impl TaskGraph {
    /// Takes one step in stamp order: due work, then a record.
    ///
    /// If work is due, runs the earliest while `has_time` returns true, and returns true. The caller must then choose
    /// its next record again. Otherwise enters the stamp and the lane of `record`, which the caller must process next.
    /// `due` may be `None` for a lane without a schedule.
    #[inline(always)]
    pub fn run_due_or_enter(
        &self,
        due: Option<DueUntil>,
        record: Option<(Stamp, usize)>,
        has_time: HasTime<'_>,
    ) -> Result<bool, Box<ProcessError>> {
        if let Some(DueUntil { lane, limit }) = due {
            if self
                .clocks
                .run_earliest_due_work(InputOrigin::Lane(lane), limit, has_time)?
            {
                return Ok(true);
            }
            if let Some((_, lane)) = record {
                self.clocks.announce_next_stamp(InputOrigin::Lane(Some(lane)), limit);
            }
        }
        if let Some((stamp, lane)) = record {
            self.context.follow_stamp(stamp.time());
            self.context.collector().set_stamp((stamp, lane));
        }
        Ok(false)
    }
}
