//! Passes the input of a plan (a topology with its input) through additional features: request deduplication, a
//! deserialization error handler, a join with a versioned global table of *rules*, or source connectors.
//!
//! The input is distorted in a way that the feature reverses. For example, requests are duplicated, and deduplication
//! removes the duplicates. The model's results therefore stay the same.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millstream::prelude::*;
use millstream::testing::{Run, Simulator};

use super::plan::{Contract, Input, OUTPUT, Op, Plan, source_topic};

const RULES: &str = "rules";
const REPLIES: &str = "replies";
const DEAD_LETTERS: &str = "unreadable";
/// A rule version takes effect this long after its timestamp.
const LEAD_MS: i64 = 1_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Ingress {
    /// Every record is a request, and some are sent twice.
    retries: bool,
    /// Some records are followed by a record that cannot be deserialized.
    unreadable: bool,
    /// Each value is XORed with the rule version that is valid at its timestamp. The join with the rules reverses that.
    pub(super) rules: bool,
    /// The input comes from source connectors, and the output goes to a sink connector.
    pub(super) adapters: bool,
}

impl Ingress {
    /// Chooses the features. One seed in five has any of `retries`, `unreadable` and `rules`. One in 20 has `adapters`.
    pub(super) fn of(seed: u64, plan: &Plan) -> Option<Self> {
        let bits = if seed % 5 == 1 { seed / 5 % 7 + 1 } else { 0 };
        let is_plain = plan.warm_start.is_none() && plan.earlier_nodes.is_none() && plan.change.is_none();
        let has_adapters = seed % 20 == 3 && plan.grows_to.is_none() && plan.exact.is_none();
        (is_plain && (bits > 0 || has_adapters)).then_some(Self {
            retries: bits & 1 != 0,
            unreadable: bits & 2 != 0,
            rules: bits & 4 != 0,
            adapters: bits == 0,
        })
    }

    pub(super) fn apply(self, plan: &Plan) -> Plan {
        let mut plan = Plan {
            ingress: self,
            ..plan.clone()
        };
        if self.retries {
            plan.repartition_misplaced_streams();
        }
        plan
    }

    pub(super) fn rules(self, builder: &StreamsBuilder) -> Option<GlobalKTable<i64, i64>> {
        let rules = Consumed::<i64, i64>::topic(RULES).on_error(LogAndContinue);
        (self.rules).then(|| builder.versioned_global_table(rules, millis(LEAD_MS.unsigned_abs())))
    }

    pub(super) fn stream(
        self,
        builder: &StreamsBuilder,
        mut topic: Consumed<i64, i64>,
        rules: Option<&GlobalKTable<i64, i64>>,
    ) -> KStream<i64, i64> {
        if self.unreadable {
            topic = topic.on_error(LogAndContinue).dead_letters(DEAD_LETTERS);
        }
        let stream = if self.retries {
            // Keep the records' own timestamps, because the model uses those. The retention is so long that no jump of
            // the clock expires a request ID.
            builder.accept(millstream::dsl::topology::Risk::CallerClock);
            let topic = topic.timestamps(TimestampExtractor::<i64, i64>::custom(|record| record.timestamp));
            let requests = builder.requests(topic, Replies::to(REPLIES).retention(days(3_650)));
            requests.reply();
            requests
        } else {
            builder.stream(topic)
        };
        match rules {
            Some(rules) => stream.left_join_global(rules, |_, _| 0_i64, |value, mask| value ^ mask.unwrap_or(&0)),
            None => stream,
        }
    }
}

/// A distorted input record, as it is written to the source topic.
struct DistortedRecord {
    value: Vec<u8>,
    request_id: Option<String>,
    /// The error of the producer's clock. If it is not zero, the record goes to the handler.
    ahead_ms: i64,
}

/// Returns the times at which rule versions take effect: every third distinct timestamp of the input. Some records are
/// therefore exactly on a version boundary.
fn version_times(plan: &Plan) -> Vec<i64> {
    let times: BTreeSet<_> = plan.input.iter().map(|record| record.time).collect();
    let times = times.into_iter().skip(1).step_by(3);
    times.filter(|_| plan.ingress.rules).collect()
}

/// Returns the records to write for the input record with this number.
fn distort(plan: &Plan, number: usize, record: &Input) -> Vec<DistortedRecord> {
    let ingress = plan.ingress;
    let mask = version_times(plan).partition_point(|time| *time <= record.time) as i64;
    let attempt = || DistortedRecord {
        value: (record.value ^ mask).to_be_bytes().to_vec(),
        request_id: ingress.retries.then(|| number.to_string()),
        ahead_ms: 0,
    };
    let unreadable = (ingress.unreadable && number % 4 == 1).then(|| DistortedRecord {
        value: (number as u32).to_be_bytes().to_vec(),
        request_id: None,
        ahead_ms: 0,
    });
    let retry = (ingress.retries && number % 3 == 1).then(attempt);
    let future = plan.future_copy_ms(record).map(|ahead_ms| DistortedRecord {
        request_id: None,
        ahead_ms,
        ..attempt()
    });
    future
        .into_iter()
        .chain([attempt()])
        .chain(unreadable)
        .chain(retry)
        .collect()
}

/// Adds the topics and the rules. Each rule version is followed by an unreadable record, which must not replace it.
pub(super) fn prepare(mut simulator: Simulator, plan: &Plan, origin: i64) -> Simulator {
    if plan.ingress == Ingress::default() {
        return simulator;
    }
    if plan.ingress.adapters {
        return simulator.through_adapters(&[OUTPUT], true);
    }
    for (mask, time) in (1_i64..).zip(version_times(plan)) {
        for value in [mask.to_be_bytes().to_vec(), vec![0]] {
            let rule = [(0_i64, value, origin + time - LEAD_MS)];
            simulator = (simulator.timed_records(RULES, I64Serde, BytesSerde, rule)).written_at(Duration::ZERO);
        }
    }
    let simulator = simulator.topic(RULES, 1).topic(REPLIES, 1).topic(DEAD_LETTERS, 1);
    simulator.restart_after(|error| error.to_string().contains("global"))
}

/// Distorts one input record of a stream, and schedules the resulting records in the simulator.
pub(super) fn feed(
    mut simulator: Simulator,
    plan: &Plan,
    (number, record): (usize, &Input),
    (origin, written_at): (i64, Duration),
) -> Simulator {
    for DistortedRecord {
        value,
        request_id,
        ahead_ms,
    } in distort(plan, number, record)
    {
        let (topic, timed) = (
            source_topic(record.source),
            [(record.key, value, origin + record.time + ahead_ms)],
        );
        simulator = (simulator.timed_records(&topic, I64Serde, BytesSerde, timed)).written_at(written_at);
        if plan.exact.is_some() {
            simulator = simulator.in_partition(plan.source_partition(record));
        }
        if let Some(id) = request_id {
            simulator = simulator.header("kafka_correlationId", id);
        }
    }
    simulator
}

/// Checks that each request and each retry has a reply, and that each unreadable record has a dead letter. Duplicates
/// are allowed only under at-least-once.
pub(super) fn check(plan: &Plan, run: &Run) -> Result<(), String> {
    let mut surplus: BTreeMap<(&str, Vec<u8>), i64> = BTreeMap::new();
    for (number, (.., record)) in super::model::stamped_input(plan).iter().enumerate() {
        let is_stream = matches!(plan.nodes[record.source].op, Op::Source { .. });
        for written in distort(plan, number, record).into_iter().filter(|_| is_stream) {
            let topic = match written.request_id {
                Some(_) => REPLIES,
                None if written.value.len() < 8 || (written.ahead_ms > 0 && plan.ingress.unreadable) => DEAD_LETTERS,
                None => continue,
            };
            *surplus.entry((topic, written.value)).or_default() -= 1;
        }
    }
    for topic in [REPLIES, DEAD_LETTERS] {
        for record in run.records(topic) {
            let expected = surplus.get_mut(&(topic, record.value.clone().unwrap_or_default()));
            *expected.ok_or_else(|| format!("offset {} of {topic} has no cause", record.offset))? += 1;
        }
    }
    let may_repeat = matches!(plan.contract, Contract::NoLoss | Contract::Convergence);
    match surplus.iter().find(|(_, n)| **n < 0 || (**n > 0 && !may_repeat)) {
        Some(((topic, value), n)) => Err(format!("{topic} has a surplus of {n} records with the value {value:?}")),
        None => Ok(()),
    }
}
