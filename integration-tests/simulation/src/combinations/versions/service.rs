//! Two versions of a service that counts the payments of each card, for callers who retry, or between a source and a sink.
use std::collections::{BTreeMap, BTreeSet};

use millstream::prelude::*;
use millstream::testing::{Run, Simulator};
use millstream::versions::InDoubt;

use super::super::super::scenarios::{SeedRng, pick};
use super::super::compare::decode_number;

#[derive(Clone, Copy, Debug)]
enum Path {
    Direct,
    RepartitionedInput,
    RepartitionedResult,
}

#[derive(Debug)]
pub(super) struct Service {
    paths: [Path; 2],
    has_requests: bool,
    /// Whether a second source has records that are dated hours before their arrival.
    has_late_labels: bool,
    force: Option<InDoubt>,
    has_call: bool,
}

fn decision(payment: i64, count: i64, version: usize) -> i64 {
    payment * 10_000 + count * 10 + version as i64
}

impl Service {
    pub(super) fn draw(draw: &mut SeedRng) -> Self {
        let has_requests = draw.next_below(4) > 0;
        Self {
            paths: [(); 2].map(|()| {
                pick(
                    draw,
                    &[Path::Direct, Path::RepartitionedInput, Path::RepartitionedResult],
                )
            }),
            has_requests,
            has_late_labels: has_requests && draw.next_below(3) == 0,
            force: (draw.next_below(5) == 0).then_some(InDoubt::Repeat),
            has_call: draw.next_below(3) == 0,
        }
    }

    fn topology(&self, version: usize) -> Result<Topology, String> {
        let (builder, mut source) = (
            StreamsBuilder::exact(),
            Consumed::<i64, i64>::topic("payments").max_ahead(hours(1)),
        );
        if matches!(self.paths[version], Path::RepartitionedInput) {
            source = source.repartition();
        }
        let payments = if self.has_requests {
            builder.requests(source, "verdicts")
        } else {
            builder.stream(source)
        };
        let mut features = Rolling::<i64>::named("card");
        let [count] = features.count("payments", [hours(1)]);
        let mut decisions = payments.group_by_key().rolling(features, move |payment, recent| {
            decision(*payment, recent[count], version)
        });
        if matches!(self.paths[version], Path::RepartitionedResult) {
            decisions = decisions.repartition_with(Repartitioned::default().partitions(3));
        }
        if self.has_call {
            decisions = super::called(&decisions);
        }
        decisions.to("decisions");
        if self.has_requests {
            decisions.reply();
        }
        if self.has_late_labels {
            builder.stream::<i64, i64>("labels").repartition().to("labelled");
        }
        builder.build().map_err(|error| error.to_string())
    }

    pub(super) fn simulator(&self, seed: u64, draw: &mut SeedRng) -> Result<Simulator, String> {
        let mut simulator = super::simulator(super::commits_when_idle(seed), draw, self.topology(0)?)
            .topic("payments", 2)
            .topic("verdicts", 2)
            .topic("decisions", 1)
            .topic("labels", 2)
            .topic("labelled", 1);
        for n in 0..40 {
            if self.has_late_labels && n % 3 == 0 {
                let label = (
                    n as i64 % 5,
                    decision(n as i64, 0, 0),
                    super::ORIGIN + draw.next_below(1_000) as i64,
                );
                simulator = simulator.timed_records("labels", I64Serde, I64Serde, [label]);
            }
            let is_retry = self.has_requests && draw.next_below(3) == 0;
            let payment = if is_retry { draw.next_below(n + 1) } else { n } as i64;
            simulator = match self.has_requests {
                true => simulator
                    .records("payments", I64Serde, I64Serde, [(payment % 5, payment)])
                    .header("millstream.request-id", payment.to_string()),
                false => simulator.timed_records(
                    "payments",
                    I64Serde,
                    I64Serde,
                    [(payment % 5, payment, super::ORIGIN + payment)],
                ),
            };
        }
        if !self.has_requests {
            simulator = simulator.through_adapters(&["decisions"], true);
        }
        Ok(simulator.with_follower((super::FOLLOWER, self.topology(1)?), self.force, Vec::new()))
    }

    pub(super) fn check(&self, run: &Run) -> Result<u64, String> {
        let (mut counts, mut decisions, mut replies) = (BTreeMap::<i64, i64>::new(), BTreeMap::new(), Vec::new());
        for record in run.records("payments") {
            let payment = decode_number(record.value.as_deref());
            let version = run
                .switches()
                .iter()
                .filter(|switch| switch.clock < record.timestamp)
                .count()
                % 2;
            let first = *decisions.entry(payment).or_insert_with(|| {
                let count = counts.entry(payment % 5).and_modify(|count| *count += 1).or_insert(1);
                decision(payment, *count, version)
            });
            replies.extend(self.has_requests.then_some(first));
        }
        let compared = (decisions.len() + replies.len()) as u64;
        let values = |topic| Vec::from_iter(run.records(topic).iter().map(|r| decode_number(r.value.as_deref())));
        for (topic, expected) in [
            ("decisions", decisions.into_values().collect()),
            ("verdicts", replies),
            ("labelled", values("labels")),
        ] {
            let [found, expected] = [values(topic), expected].map(|values| comparable(run, values));
            if found != expected {
                return Err(format!("{topic} has {found:?} instead of {expected:?}"));
            }
        }
        let distinct = BTreeSet::from_iter(values("verdicts"));
        match distinct.iter().find(|reply| distinct.contains(&(*reply + 1))) {
            Some(reply) => Err(format!("a request has a reply from each version: {reply}")),
            None => Ok(compared),
        }
    }
}

/// Sorts the values. If results were in doubt, both versions may have written one, but with the same count.
fn comparable(run: &Run, mut values: Vec<i64>) -> Vec<i64> {
    values.sort_unstable();
    match run.switches().iter().any(|switch| switch.in_doubt_from.is_some()) {
        true => Vec::from_iter(BTreeSet::from_iter(values.into_iter().map(|value| value / 10))),
        false => values,
    }
}
