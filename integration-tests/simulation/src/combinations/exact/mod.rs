//! Treats a plan as a new user would: builds it with `StreamsBuilder::exact`, and follows the advice of each rejection.
//!
//! `rejections` collects them, `edits` changes the plan, and `defined` decides what can be compared afterwards.

mod defined;
mod edits;
mod mishaps;
mod omissions;
pub(super) mod producers;
mod rejections;
mod ties;
pub(super) mod timings;

use std::collections::BTreeSet;

use millstream::dsl::topology::Risk;

use super::super::scenarios::SeedRng;
use super::draw::has_cycle;
use super::model::{self, Results};
use super::plan::{Op, Plan};
use omissions::Omissions;
pub(super) use omissions::Stray;
use producers::Producers;

/// More rejections than this mean that the edits undo each other.
const MAX_REJECTIONS: usize = 30;

#[derive(Clone, Debug, Default)]
pub(super) struct Exact {
    /// One entry for each source, in the order of the nodes.
    producers: Vec<Producers>,
    timings: Vec<timings::Timing>,
    omissions: Omissions,
    /// Whether the user accepts an offered risk even if an edit would remove it.
    prefers_risks: bool,
    /// Whether the sources keep the default handler, which stops at the first rejected record.
    has_default_handler: bool,
    /// Whether the topics that `exact()` adds to direct branches stay implicit, because no model needs to know them.
    keeps_added_topics: bool,
    /// Whether results count as undefined if they may depend on the partition count.
    pub(super) exempts_ties: bool,
    pub(super) edits: Vec<&'static str>,
    pub(super) accepted: Vec<Risk>,
    /// The node that writes the output topic, if it is not the last.
    pub(super) output: Option<usize>,
}

impl Exact {
    /// Returns correct producers, for a plan that is compared without the model.
    pub(super) fn without_model() -> Self {
        Self {
            keeps_added_topics: true,
            ..Self::default()
        }
    }

    pub(super) fn draw(draw: &mut SeedRng, plan: &Plan) -> Self {
        Self {
            producers: plan.sources().map(|_| Producers::draw(draw)).collect(),
            prefers_risks: draw.next_below(8) == 0,
            ..Self::default()
        }
    }
}

impl Plan {
    /// Returns whether the plan has `exact()` and no setting. One with a change keeps those that were drawn for `like_kafka_streams()`.
    pub(super) fn is_only_exact(&self) -> bool {
        self.exact.is_some() && self.change.is_none()
    }

    fn exact_mut(&mut self) -> &mut Exact {
        self.exact.get_or_insert_default()
    }

    pub(super) fn accepts(&self, risk: Risk) -> bool {
        self.exact.iter().any(|exact| exact.accepted.contains(&risk))
    }
}

/// Edits the plan until it builds and starts. Returns the model's results for the edited plan.
pub(super) fn edit_until_accepted(plan: &mut Plan) -> Result<Results, String> {
    plan.exact_mut().output = None;
    for _ in 0..MAX_REJECTIONS {
        let rejections = rejections::of_topology(plan)?;
        if let Some(first) = rejections.first() {
            edits::follow(plan, first, &rejections)?;
            continue;
        }
        let output = plan.output_node();
        defined::restrict_comparison(plan);
        if output != plan.output_node() {
            // The new place of the sink can cause a rejection.
            continue;
        }
        match rejections::of_input(plan)? {
            Some(rejection) => edits::repartition_source(plan, &rejection)?,
            None => {
                if let Some(mishap) = plan.exact_mut().omissions.mishap.take() {
                    let correction = mishap.make_and_correct(plan)?;
                    plan.exact_mut().edits.extend(correction);
                }
                return model::run_whole(plan).ok_or_else(|| "the model has no results".to_owned());
            }
        }
    }
    Err(format!("the topology is still rejected after {MAX_REJECTIONS} edits"))
}

/// Lists the edits, the accepted risks, the faults of the producers, and the shapes that the other modes leave out.
pub(super) fn properties(plan: &Plan, results: &Results) -> BTreeSet<String> {
    let Some(exact) = &plan.exact else {
        return BTreeSet::new();
    };
    let shapes = plan.nodes.iter().filter_map(|node| match node.op {
        Op::ForeignKey { .. } => Some("foreign-key join"),
        Op::GlobalJoin { .. } => Some("global table"),
        Op::Punctuate { .. } => Some("punctuation"),
        _ => None,
    });
    let shapes = shapes.chain(has_cycle(plan).then_some("input meets its own records"));
    let shapes = shapes.chain(results.exceptions.iter().copied());
    let split = plan.source_with_split_keys(plan.output_node());
    let shapes = shapes.chain(split.map(|_| "stateless with split keys, order not compared"));
    let faults = plan.sources().flat_map(|source| plan.producers(source).faults());
    let mut all = BTreeSet::from_iter(shapes.map(|shape| format!("shape: {shape}")));
    all.extend(faults.map(|fault| format!("producer: {fault}")));
    all.extend(
        plan.sources()
            .filter(|n| plan.has_snapshot(*n))
            .map(|_| "option: snapshot_until".to_owned()),
    );
    all.extend(
        plan.sources()
            .filter_map(|n| plan.own_delay_ms(n))
            .map(|_| "option: max_delay".to_owned()),
    );
    all.extend(exact.edits.iter().map(|edit| format!("edit: {edit}")));
    all.extend(exact.accepted.iter().map(|risk| format!("risk: {risk:?}")));
    all.extend(exact.output.map(|_| "compared before the last operator".to_owned()));
    all
}

/// Returns the [`properties`] of a plan that has passed, and what it took to run it.
pub(super) fn outcomes(plan: &Plan, results: &Results) -> BTreeSet<String> {
    let summary = plan
        .exact
        .as_ref()
        .map(|exact| match (&exact.edits[..], &exact.accepted[..]) {
            ([], []) => "ran unedited",
            (_, []) => "ran after an edit",
            _ => "ran with an accepted risk",
        });
    let mut all = properties(plan, results);
    all.extend(summary.map(str::to_owned));
    all
}
