//! One rule of sorting, idleness or sealing in each scenario. Each must also detect the mutant that breaks its rule.

use std::time::Duration;

use super::fixture::{Driven, LIVE, MAX_DELAY, Site};
use crate::{
    dsl::internal::mutants::inject,
    task::order::{
        Awaited,
        version::{EntryKind, Step},
    },
};

/// The bound of `sort_within`. It exceeds `MAX_DELAY`, so a partition is awaited that long.
const BOUND_MS: u64 = 5_000;
const BOUND: Duration = Duration::from_millis(BOUND_MS);

/// Asserts what a scenario gives, and that it gives something else with the mutant.
fn check(mutant: &'static str, scenario: impl Fn(&mut Site, &mut Driven), expected: &[i64]) {
    let run = |mutant| {
        inject(mutant);
        let mut site = Site::new();
        let mut driven = site.open(LIVE, BOUND_MS);
        scenario(&mut site, &mut driven);
        site.output()
    };
    assert_eq!(run(None), expected);
    assert_ne!(run(Some(mutant)), expected, "{mutant} is not detected");
}

#[test]
fn a_record_exactly_at_the_bound_is_in_order() {
    let scenario = |site: &mut Site, driven: &mut Driven| {
        site.write(&[1, 5_000, 0, 20_000]);
        driven.settle();
    };
    check("SortBoundTooShort", scenario, &[2, 0, 1]);
}

#[test]
fn held_records_survive_a_restart() {
    let scenario = |site: &mut Site, driven: &mut Driven| {
        site.write(&[9_000, 4_000, 8_000]);
        driven.settle();
        driven.restart();
        site.write(&[20_000]);
        driven.settle();
    };
    check("WaitingRecordsCommitted", scenario, &[1, 2, 0]);
}

#[test]
fn the_horizon_passes_a_partition_only_once_that_is_idle() {
    let scenario = |site: &mut Site, driven: &mut Driven| {
        site.write(&[3_000]);
        driven.settle();
        driven.horizon_after(BOUND - MAX_DELAY, 60_000, 1);
        driven.settle();
        site.write(&[2_000]);
        driven.settle();
        driven.horizon_after(BOUND, 60_000, 2);
        driven.settle();
    };
    check("BehindTakenForIdle", scenario, &[1, 0]);
}

#[test]
fn a_record_exactly_at_the_bound_keeps_its_partition_active() {
    let scenario = |site: &mut Site, driven: &mut Driven| {
        site.write(&[5_000]);
        driven.settle();
        for (end, time) in [(1, 0), (2, 1_000)] {
            driven.horizon_after(BOUND - MAX_DELAY, 60_000, end);
            driven.settle();
            site.write(&[time]);
            driven.settle();
        }
        driven.horizon_after(BOUND, 60_000, 3);
        driven.settle();
    };
    check("RecordAtBoundIgnored", scenario, &[1, 2, 0]);
}

#[test]
fn a_partition_is_active_while_it_rereads_its_held_records() {
    let scenario = |site: &mut Site, driven: &mut Driven| {
        // The last released record is far behind the promise, so the partition looks like one that the clock has passed.
        site.write(&[0, 609_000]);
        driven.settle();
        // This horizon is from before the held record, and is known before the first fetch.
        driven.restart();
        driven.horizon_after(Duration::ZERO, 660_000, 1);
        driven.advance();
        driven.settle();
        site.write(&[608_000, 620_000]);
        driven.settle();
    };
    check("RereadingTakenForIdle", scenario, &[0, 2, 1]);
}

#[test]
fn a_restart_in_a_promotion_takes_no_record_after_the_seal() {
    let run = |mutant| {
        inject(mutant);
        let mut site = Site::new();
        let mut driven = site.open(LIVE, BOUND_MS);
        driven.instruct((1, None), Step::Run);
        site.write(&[0, 9_000]);
        driven.settle();
        driven.instruct((1, None), Driven::drain(2, 1_000));
        driven.settle();
        site.write(&[9_500]);
        driven.restart();
        driven.settle();
        [EntryKind::Record, EntryKind::Seal].map(|kind| site.journal(LIVE, kind))
    };
    assert_eq!(run(None), [vec![0, 1], vec![2]]);
    assert_ne!(run(Some("RecordTakenAfterSeal")), run(None));
}

#[test]
fn a_wait_names_its_cause_and_is_expected_only_for_the_bound() {
    let wait = |time, (waited, horizon, end)| {
        let mut site = Site::new();
        let mut driven = site.open(LIVE, BOUND_MS);
        site.write(&[time]);
        driven.settle();
        driven.horizon_after(waited, horizon, end);
        driven.settle();
        let blocked = driven.task().describe_blocked(Duration::ZERO).unwrap();
        (blocked.awaited, blocked.expected)
    };
    assert_eq!(wait(0, (MAX_DELAY, 0, 1)), (Awaited::Bound(BOUND), 2 * BOUND));
    assert_eq!(
        wait(0, (MAX_DELAY, 60_000, 1)),
        (Awaited::LaggingPartition, Duration::ZERO)
    );
    assert_eq!(wait(0, (BOUND, 60_000, 2)), (Awaited::End, Duration::ZERO));
    assert_eq!(wait(3_660_000, (BOUND, 0, 1)), (Awaited::WallClock, Duration::ZERO));
}
