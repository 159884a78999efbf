//! Tests an exact service without a handler against careless callers: wrong clocks, amounts on which a function fails,
//! tombstones, changed retries, expired IDs and deadlines. No instance may stop, and each attempt needs the model's reply.
use std::collections::BTreeMap;

use millstream::{client::ReceivedRecord, cluster::StartOffset, prelude::*, testing::Simulator};

use super::{Case, INPUT, OUTPUT, START_MS, Setup, Suite};

pub(super) const SUITE: Suite = Suite {
    name: "service",
    case,
    mutants: &["RetryProcessedAgain", "RequestCopiesNotCounted"],
};

const HOUR_MS: i64 = 3_600_000;
const CLOCK_START_MS: i64 = START_MS + HOUR_MS;
/// The clock of an instance is wrong by less than this.
const MAX_SKEW_MS: i64 = 30_000;
const ID: &str = "millstream.request-id";
const CORRELATION: &str = "kafka_correlationId";
const DEADLINE: &str = "millstream.deadline";
const LABELS: &str = "labels";

/// An operator before the sum. A number is the divisor of the amounts that it drops or fails on.
#[derive(Clone, Copy, Debug)]
enum Stage {
    Filter(i64),
    Fail(i64),
    Call(i64),
    /// Repartitions by the amount modulo 3, to this many partitions.
    Rekey(i32),
    /// Adds a negative copy, which takes its own way and is dropped at the latest before the sum.
    Split,
}

fn decoy(amount: i64) -> i64 {
    -amount.abs() - 1
}

fn checked(amount: i64, divisor: i64) -> Result<i64, BoxError> {
    Ok(Some(amount).filter(|amount| amount % divisor != 0).ok_or("no score")?)
}

fn define(builder: &StreamsBuilder, stages: &[Stage], retention_ms: u64, has_labels: bool) {
    let mut amounts = builder.requests::<i64, i64>(INPUT, Replies::to(OUTPUT).retention(millis(retention_ms)));
    if has_labels {
        amounts = amounts.merge(&builder.stream(LABELS));
    }
    for (number, stage) in stages.iter().enumerate() {
        let name = format!("stage-{number}");
        amounts = match *stage {
            Stage::Filter(divisor) => amounts.filter(move |_, amount| amount % divisor != 0),
            Stage::Fail(divisor) => amounts.try_map_values(move |amount| checked(*amount, divisor)),
            Stage::Call(divisor) => {
                let score = move |call: Call<i64, i64>| async move { checked(call.value, divisor) };
                amounts.map_values_async(score, Async::named(name))
            }
            Stage::Rekey(count) => amounts
                .select_key(|_, amount| amount % 3)
                .repartition_with(Repartitioned::named(name).partitions(count)),
            Stage::Split => amounts.flat_map_values(|amount| [decoy(*amount), *amount]),
        };
    }
    let cards = amounts.filter(|_, amount| *amount > 0).group_by_key();
    cards.reduce(|sum, amount| sum + amount).to_stream().reply();
}

/// Adds the attempts of 16 requests, within five seconds.
fn feed(setup: &mut Setup, mut simulator: Simulator) -> Simulator {
    for request in 0..16_i64 {
        let (amount, mut at_ms) = (1 + setup.next_below(1_000) as i64, setup.next_below(3_000) as i64);
        for attempt in 0..setup.pick(&[1, 2, 2, 3]) {
            let value = match setup.next_below(10) {
                0 => None,
                1 => Some(amount + 1),
                _ => Some(amount),
            };
            let now = CLOCK_START_MS + at_ms;
            let record = [(
                request % 5,
                value,
                now + setup.pick(&[0, 45_000, -HOUR_MS, 9 * HOUR_MS]),
            )];
            simulator = simulator.timed_records(INPUT, I64Serde, OptionSerde::new(I64Serde), record);
            simulator = simulator.written_at(millis(at_ms.unsigned_abs()));
            at_ms += setup.pick(&[0, 3, 200, 999, 1_000]);
            if setup.next_below(12) == 0 {
                continue;
            }
            simulator = simulator
                .header(ID, (request / 2).to_string())
                .header(CORRELATION, (request * 10 + attempt).to_string());
            if let Some(ms) = setup.pick(&[None, None, None, Some(-1), Some(300), Some(HOUR_MS)]) {
                simulator = simulator.header(DEADLINE, (now + ms).to_string());
            }
        }
    }
    simulator
}

fn case(setup: &mut Setup) -> Result<Case, String> {
    let stages = Vec::from_iter((0..setup.next_below(5)).map(|_| {
        let (divisor, count) = (setup.pick(&[4, 5, 7]), setup.pick(&[1, 2, 3]));
        setup.pick(&[
            Stage::Filter(divisor),
            Stage::Fail(divisor),
            Stage::Call(divisor),
            Stage::Rekey(count),
            Stage::Split,
        ])
    }));
    let (builder, retention_ms) = (StreamsBuilder::exact(), setup.pick(&[1_000, HOUR_MS]));
    define(&builder, &stages, retention_ms.unsigned_abs(), setup.next_below(4) == 0);
    setup.exactly_once = true;
    let simulator = setup
        .simulator(&builder)?
        .topic(LABELS, setup.partitions)
        .lasting(seconds(5));
    let simulator = feed(setup, simulator).check_cluster(move |cluster| {
        check(cluster, &stages, retention_ms).map_err(|difference| format!("{difference}, with {stages:?}"))
    });
    Ok(Case::new(simulator, |run| Ok(run.records(OUTPUT).len() as u64)))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Sum(i64),
    NoResult,
    Rejected,
}

type Received = ReceivedRecord<Option<i64>, Option<i64>>;

/// Returns the records of a topic in the order of arrival.
fn read(cluster: &MemoryCluster, topic: &str) -> Result<Vec<Received>, BoxError> {
    let (mut records, serde) = (Vec::<Received>::new(), || OptionSerde::new(I64Serde));
    cluster
        .reader(topic, serde(), serde(), StartOffset::Earliest)?
        .read_to_end(|record| records.push(record))?;
    records.sort_by_key(|record| (record.timestamp_ms, record.partition, record.offset));
    Ok(records)
}

fn number(record: &Received, header: &str) -> Option<i64> {
    let (_, value) = record.headers.iter().find(|(name, _)| name == header)?;
    String::from_utf8_lossy(value.as_deref()?).parse().ok()
}

fn replies(cluster: &MemoryCluster) -> Result<BTreeMap<Option<i64>, Vec<Outcome>>, BoxError> {
    let mut replies = BTreeMap::<_, Vec<_>>::new();
    for reply in read(cluster, OUTPUT)? {
        replies
            .entry(number(&reply, CORRELATION))
            .or_default()
            .push(match reply.value {
                Some(sum) => Outcome::Sum(sum),
                None if reply.headers.iter().any(|(name, _)| name == "millstream.no-result") => Outcome::NoResult,
                None => Outcome::Rejected,
            });
    }
    Ok(replies)
}

fn decide(sums: &mut BTreeMap<i64, i64>, stages: &[Stage], mut key: i64, amount: i64) -> Outcome {
    for stage in stages {
        match stage {
            Stage::Filter(n) | Stage::Fail(n) | Stage::Call(n) if amount % n == 0 => return Outcome::NoResult,
            Stage::Rekey(_) => key = amount % 3,
            _ => {}
        }
    }
    Outcome::Sum(*sums.entry(key).and_modify(|sum| *sum += amount).or_insert(amount))
}

fn check(cluster: &MemoryCluster, stages: &[Stage], retention_ms: i64) -> Result<(), BoxError> {
    let (mut replies, mut sums) = (replies(cluster)?, BTreeMap::new());
    let mut firsts = BTreeMap::<(i64, i64), (i64, i64, Outcome)>::new();
    for attempt in read(cluster, INPUT)? {
        let (key, arrival) = (attempt.key.ok_or("a key is missing")?, attempt.timestamp_ms);
        let Some(id) = number(&attempt, ID) else {
            if let Some(amount) = attempt.value {
                decide(&mut sums, stages, key, amount);
            }
            continue;
        };
        let found = replies.remove(&number(&attempt, CORRELATION)).unwrap_or_default();
        // Faults decide whether a near deadline is met. The sums show that only an accepted request has counted.
        let is_missed =
            |deadline: i64| deadline < arrival || (deadline < arrival + MAX_SKEW_MS && found == [Outcome::Rejected]);
        let first = firsts
            .get(&(key, id))
            .copied()
            .filter(|(time, ..)| arrival < time + retention_ms);
        let expected = match (attempt.value, first) {
            (Some(amount), Some((_, original, outcome))) if amount == original => outcome,
            (Some(amount), None) if !number(&attempt, DEADLINE).is_some_and(is_missed) => {
                let outcome = decide(&mut sums, stages, key, amount);
                firsts.insert((key, id), (arrival, amount, outcome));
                outcome
            }
            _ => Outcome::Rejected,
        };
        if found != [expected] {
            let (partition, offset) = (attempt.partition, attempt.offset);
            return Err(
                format!("offset {offset} of partition {partition} got {found:?} instead of {expected:?}").into(),
            );
        }
    }
    match replies.is_empty() {
        true => Ok(()),
        false => Err(format!("these replies have no attempt: {replies:?}").into()),
    }
}
