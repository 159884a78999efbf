//! Generates random input with skew, out-of-order records, equal timestamps, and partitions that pause, end or stay
//! empty.

use super::super::super::scenarios::{SeedRng, pick};
use super::super::plan::{CLOSING_KEY, Contract, Input, Plan, partition};

/// The first timestamp. It leaves room for out-of-order records and for windows that start before the first record.
const START: i64 = 500;
/// The time between two closing records (see `closing_records`). No topology delays a result for this long.
const CLOSING_INTERVAL: i64 = 10_000;

pub(super) fn records(draw: &mut SeedRng, plan: &Plan) -> Vec<Input> {
    let sources: Vec<usize> = plan.sources().collect();
    // With `NoLoss`, each record's value is one bit that identifies the record. At most 50 bits are used.
    let count = pick(
        draw,
        &[20, 30, 40, if plan.contract == Contract::NoLoss { 50 } else { 80 }],
    );
    let (keys, is_skewed) = (pick(draw, &[2, 4, 4, 8]), draw.next_below(2) == 0);
    let is_disordered = plan.contract == Contract::Ordered && draw.next_below(2) == 0;
    let gaps = pick(draw, &[&[0, 0, 10][..], &[0, 10, 10, 20], &[0, 0, 10, 10, 20, 50, 150]]);
    // Each pause is `(source, partition, record numbers)`. The partition receives none of these records.
    let mut pauses = Vec::new();
    for _ in 0..draw.next_below(3) {
        let (source, from) = (pick(draw, &sources), draw.next_below(2) * draw.next_below(count));
        let until = pick(draw, &[from + count / 3, count]);
        pauses.push((
            source,
            draw.next_below(plan.partitions_of(source) as u64) as i32,
            from..until,
        ));
    }
    let (mut now, mut input) = (START, Vec::<Input>::new());
    for n in 0..count {
        now += pick(draw, gaps);
        let source = pick(draw, &sources);
        let key = if is_skewed && draw.next_below(3) > 0 {
            0
        } else {
            draw.next_below(keys) as i64
        };
        let place = (source, partition(key, plan.partitions_of(source)));
        if pauses
            .iter()
            .any(|pause| (pause.0, pause.1) == place && pause.2.contains(&n))
        {
            continue;
        }
        let mut time = now + pick(draw, &[-1, 0, 0, 0, 1]);
        if is_disordered {
            time -= pick(draw, &[0, 0, 0, 0, 10, 20, 50, 150]);
        } else if let Some(last) = input.last() {
            time = time.max(last.time);
        }
        let value = if plan.contract == Contract::NoLoss {
            1 << n
        } else {
            1 + draw.next_below(1_000) as i64
        };
        input.push(Input {
            source,
            key,
            value,
            time,
        });
    }
    if matches!(plan.contract, Contract::Unordered | Contract::NoLoss) {
        input.extend(closing_records(plan, now));
    }
    input
}

/// Returns the *closing records*, whose timestamps are late enough to close every window of the input up to `now`.
pub(in super::super) fn closing_records(plan: &Plan, now: i64) -> Vec<Input> {
    let mut input = Vec::new();
    // An operator that delays its results never forwards the last closing record that it receives. So one more closing
    // record is needed for each such operator. The keys differ, so that no record cache merges the records.
    let holders = plan.nodes.iter().filter(|node| node.op.span() > 0).count() as i64;
    for n in 1..=2 + holders {
        let (value, time) = (
            if plan.contract == Contract::NoLoss { 0 } else { n },
            now + n * CLOSING_INTERVAL,
        );
        input.extend(plan.sources().map(|source| Input {
            source,
            key: CLOSING_KEY + n,
            value,
            time,
        }));
    }
    input
}
