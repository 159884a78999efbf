//! Gives a plan (a topology with its input) a warm start: input before a random *cut-over* time is loaded as history,
//! and only the rest is read from the topics. The model ignores this, and runs all input without interruption.

use millstream::prelude::*;

use super::super::scenarios::SeedRng;
use super::draw;
use super::model::Results;
use super::plan::{Contract, Defined, Input, OUTPUT, Plan, source_topic};

#[derive(Clone, Debug)]
pub(super) struct WarmStart {
    cut_over: i64,
    /// The sources that have history.
    sources: Vec<usize>,
    /// Whether the output topic also receives the results of the history. Topics for late records never do.
    writes_history: bool,
}

/// Returns a plan with a warm start, and the results that it must write.
pub(super) fn plan(draw: &mut SeedRng) -> (Plan, Results) {
    loop {
        let (mut plan, _) = draw::plan(draw, Contract::Ordered);
        let time = plan.input[draw.next_below(plan.input.len() as u64) as usize].time;
        let outputs = plan.outputs();
        // If only the last value of each key is compared, the output must include the results of the history.
        let writes_history = draw.next_below(3) == 0 || outputs.iter().any(|(.., defined)| *defined > Defined::Records);
        let mut sources: Vec<usize> = plan.sources().collect();
        if writes_history && outputs.len() == 1 && sources.len() > 1 {
            sources.remove(draw.next_below(sources.len() as u64) as usize);
        }
        let warm_start = WarmStart {
            cut_over: time - draw.next_below(2) as i64 * draw.next_below(20) as i64,
            sources,
            writes_history,
        };
        // The application processes the history of a partition before its live records, whatever their offsets are.
        plan.input.sort_by_key(|input| !warm_start.is_history(input));
        plan.warm_start = Some(warm_start);
        if let Some(results) = draw::results(&plan) {
            return (plan, results);
        }
    }
}

impl WarmStart {
    pub(super) fn of_all_sources(plan: &Plan, cut_over: i64) -> Self {
        Self {
            cut_over,
            sources: plan.sources().collect(),
            writes_history: cut_over % 3 == 0 || plan.outputs().iter().any(|(.., defined)| *defined > Defined::Records),
        }
    }

    fn is_history(&self, input: &Input) -> bool {
        input.time < self.cut_over && self.sources.contains(&input.source)
    }

    /// Returns the time at which a record is written to its topic, or `None` if it is scheduled as ordinary live input.
    /// `stamp` is the highest timestamp of the record's partition so far. A history record is also written to the
    /// topic, at a random time, so this duplicate may arrive after any live record.
    pub(super) fn written_ms(
        &self,
        (stamp, input): (i64, &Input),
        draw: &mut SeedRng,
        faults_end_ms: u64,
    ) -> Option<u64> {
        match self.is_history(input) {
            true => Some(draw.next_below(2) * draw.next_below(faults_end_ms)),
            false => (stamp <= self.cut_over).then_some(0),
        }
    }
}

impl Plan {
    /// Returns whether a record that is emitted at time `clock` is written to its topic. `is_output` is true for the
    /// output topic, and false for a topic of late records.
    pub(super) fn writes(&self, clock: i64, is_output: bool) -> bool {
        (self.warm_start.as_ref()).is_none_or(|start| clock >= start.cut_over || (is_output && start.writes_history))
    }

    pub(super) fn consumed(&self, source: usize, origin: i64) -> Consumed<i64, i64> {
        let consumed = self.with_exact_options(source, Consumed::from(source_topic(source)));
        let consumed = self.with_timing(source, self.with_sorting_options(source, consumed), origin);
        match self.warm_start.as_ref().filter(|start| start.sources.contains(&source)) {
            Some(start) => consumed.history_before(origin + start.cut_over),
            None => consumed,
        }
    }

    pub(super) fn produced<V: 'static>(&self) -> Produced<i64, V> {
        match self.writes(i64::MIN, true) {
            true => Produced::topic(OUTPUT).with_history(),
            false => Produced::topic(OUTPUT),
        }
    }
}
