//! Tests each state and transition of the table in `mod.rs`.
use super::*;

const WAIT: Duration = Duration::from_secs(1);
const IDLE: Awaited = Awaited::IdlePartition(None);
const NOW_MS: i64 = 1_700_000_000_000;

fn watermark(bound: Option<Duration>) -> Watermark {
    let rules = Rules {
        bound,
        is_exact: true,
        ..Rules::default()
    };
    Watermark::new(rules, -1, NOW_MS)
}

fn looked_up(looked_up_at: Duration) -> IdleCheck {
    IdleCheck {
        looked_up_at,
        max_delay: WAIT,
        awaits_unsorted: true,
        has_input_ended: false,
    }
}

/// Returns for how many of 600 checks in a minute a partition is active, whose time at check `n` is `newest(n)`.
fn active_checks(complete_ms: i64, newest: impl Fn(i64) -> i64) -> usize {
    let mut watermark = Watermark::new(Rules::default(), 0, 0);
    watermark.promise(complete_ms);
    let is_active = |n: &i64| {
        let now = Duration::from_millis(100 * n.unsigned_abs());
        watermark.pass(newest(*n));
        watermark.check_idleness(&looked_up(now), false, now);
        watermark.is_active()
    };
    (0..600).filter(is_active).count()
}

#[test]
fn partition_that_advances_is_active_at_any_pace() {
    assert_eq!(active_checks(0, |n| 1 + n / 9), 600);
    assert_eq!(active_checks(0, |_| 1), 10);
    assert_eq!(active_checks(200_000, |n| 1 + 100 * n), 600);
}

#[test]
fn partition_far_behind_the_clock_is_active_only_while_it_catches_up() {
    assert_eq!(active_checks(1 << 40, |n| 100 * n), 0);
    assert_eq!(active_checks(1 << 40, |n| 500 * (n / 5)), 0);
    assert!(active_checks(1 << 40, |n| 300 * n) > 590);
}

#[test]
fn backfill_holds_no_clock_unless_its_partition_was_live() {
    for was_live in [false, true] {
        let mut watermark = watermark(None);
        if was_live {
            watermark.pass(NOW_MS - 2 * MAX_AHEAD_MS);
        }
        watermark.check_idleness(&looked_up(Duration::ZERO), false, Duration::ZERO);
        watermark.promise(NOW_MS);
        for second in 5..9 {
            watermark.pass(NOW_MS - MAX_AHEAD_MS + 3_600_000 * i64::from(second));
            watermark.check_idleness(&looked_up(second * WAIT), false, second * WAIT);
        }
        assert_eq!(watermark.is_active(), was_live);
    }
}

#[test]
fn wait_ends_only_with_a_later_lookup_and_then_the_horizon_applies() {
    let mut watermark = watermark(None);
    watermark.pass(NOW_MS);
    assert!(!watermark.check_idleness(&looked_up(Duration::ZERO), false, WAIT));
    assert!(watermark.check_idleness(&looked_up(WAIT), false, 9 * WAIT));
    watermark.apply_horizon((NOW_MS + 500, 1), 1, None);
    assert_eq!(
        (watermark.waits_for(), watermark.complete_ms()),
        ((IDLE, Some(2 * WAIT)), NOW_MS - 1)
    );
    assert!(!watermark.check_idleness(&looked_up(2 * WAIT), false, 9 * WAIT));
    watermark.apply_horizon((NOW_MS + 500, 1), 1, None);
    assert_eq!(
        (watermark.waits_for(), watermark.complete_ms()),
        ((IDLE, None), NOW_MS + 500)
    );
}

#[test]
fn sorted_partition_is_awaited_for_its_bound_and_while_it_rereads() {
    let mut watermark = watermark(Some(5 * WAIT));
    watermark.check_idleness(&looked_up(WAIT), true, WAIT);
    assert_eq!(watermark.waits_for(), (Awaited::End, None));
    watermark.observe_held(NOW_MS);
    watermark.check_idleness(&looked_up(WAIT), false, WAIT);
    assert_eq!(watermark.waits_for(), (Awaited::Bound(5 * WAIT), Some(6 * WAIT)));
    let ended = IdleCheck {
        has_input_ended: true,
        ..looked_up(2 * WAIT)
    };
    watermark.check_idleness(&ended, false, 2 * WAIT);
    assert_eq!(watermark.waits_for(), (Awaited::Bound(5 * WAIT), None));
}

#[test]
fn quiet_partition_is_not_reported_as_behind_while_its_end_cannot_be_looked_up() {
    let mut watermark = watermark(None);
    watermark.pass(NOW_MS);
    for seconds in 1..100 {
        watermark.set_wall_clock(NOW_MS + 60_000 + 1_000 * i64::from(seconds));
        watermark.check_idleness(&looked_up(WAIT), false, seconds * WAIT);
        watermark.apply_horizon((NOW_MS + 60_000, 1), 1, None);
        assert_eq!(watermark.long_behind_at_ms(), None, "{seconds}");
    }
    assert_eq!(watermark.waits_for(), (IDLE, Some(2 * WAIT)));
}

#[test]
fn partition_is_reported_after_it_has_been_far_behind_for_long() {
    let mut watermark = watermark(None);
    let mut step = |time, wall_ms| {
        watermark.pass(time);
        watermark.set_wall_clock(wall_ms);
        watermark.check_idleness(&looked_up(WAIT), false, WAIT);
        watermark.apply_horizon((wall_ms, 1), 1, None);
        (watermark.waits_for(), watermark.long_behind_at_ms())
    };
    let (since_ms, until) = (NOW_MS + 60_000, 2 * WAIT);
    assert_eq!(step(NOW_MS, since_ms), ((Awaited::LaggingPartition, Some(until)), None));
    assert_eq!(
        step(NOW_MS + 1, since_ms + 31_000),
        ((Awaited::LaggingPartition, Some(until)), Some(NOW_MS + 1))
    );
    assert_eq!(step(since_ms + 30_000, since_ms + 32_000), ((IDLE, Some(until)), None));
}

#[test]
fn timestamps_in_seconds_hold_no_clock() {
    let mut watermark = watermark(None);
    watermark.pass(NOW_MS / 1_000);
    watermark.check_idleness(&looked_up(WAIT), false, WAIT);
    watermark.apply_horizon((NOW_MS, 1), 1, None);
    assert_eq!((watermark.waits_for(), watermark.complete_ms()), ((IDLE, None), NOW_MS));
}

#[test]
fn reports_alone_advance_a_written_topic_and_a_seal_limits_them() {
    let rules = Rules {
        has_written_by: true,
        ..Rules::default()
    };
    let mut watermark = Watermark::new(rules, -1, NOW_MS);
    watermark.observe_held(NOW_MS);
    watermark.check_idleness(&looked_up(WAIT), false, WAIT);
    watermark.apply_horizon((NOW_MS - 9, 2), 1, Some(-1));
    assert_eq!(
        (watermark.waits_for(), watermark.complete_ms()),
        ((Awaited::Application, None), -1)
    );
    watermark.set_seal(Seal::Draining(NOW_MS - 5));
    watermark.apply_horizon((NOW_MS, 2), 2, Some(-1));
    assert_eq!(watermark.complete_ms(), NOW_MS - 5);
    watermark.set_seal(Seal::Paused);
    assert_eq!(watermark.waits_for(), (Awaited::Promotion, None));
}

#[test]
fn timestamp_far_ahead_moves_no_stamp() {
    let mut watermark = watermark(None);
    assert_eq!(
        [NOW_MS, NOW_MS + MAX_AHEAD_MS + 1, NOW_MS + 1].map(|time| watermark.pass(time)),
        [NOW_MS, NOW_MS, NOW_MS + 1]
    );
}

/// Returns at which of the first 30 seconds the partition is first idle. `each` runs before each check.
fn first_idle(watermark: &mut Watermark, mut each: impl FnMut(&mut Watermark, u32)) -> Option<u32> {
    (0..30).find(|second| {
        each(watermark, *second);
        watermark.check_idleness(&looked_up(*second * WAIT), false, *second * WAIT);
        watermark.observe_caught_up();
        !watermark.is_active()
    })
}

#[test]
fn a_source_with_its_own_max_delay_is_awaited_for_that() {
    let mut watermark = watermark(None);
    watermark.rules.max_delay = Some(7 * WAIT);
    watermark.pass(NOW_MS);
    assert_eq!(first_idle(&mut watermark, |_, _| ()), Some(7));
}

#[test]
fn a_fast_first_record_makes_a_partition_active_that_the_clock_has_passed() {
    let mut watermark = watermark(Some(5 * WAIT));
    watermark.promise(NOW_MS);
    watermark.observe_fast(NOW_MS + 2_000);
    assert_eq!(first_idle(&mut watermark, |_, _| ()), Some(5));
}

#[test]
fn a_snapshot_is_awaited_while_it_arrives_and_until_its_time() {
    let idle_at = |snapshot_ms, last_row: u32| {
        let mut watermark = watermark(None);
        watermark.rules.snapshot_ms = Some(snapshot_ms);
        first_idle(&mut watermark, |watermark, second| {
            watermark.set_wall_clock(NOW_MS + 1_000 * i64::from(second));
            if second <= last_row {
                watermark.observe_timestamp_ahead(0);
                watermark.pass(0);
            }
        })
    };
    assert_eq!([idle_at(5, 20), idle_at(NOW_MS + 9_000, 2)], [Some(21), Some(10)]);
}

#[test]
fn a_restart_continues_the_wait_unless_the_partition_has_a_new_record() {
    let mut before = watermark(Some(20 * WAIT));
    before.observe_held(NOW_MS);
    for second in [0, 12] {
        before.check_idleness(&looked_up(second * WAIT), false, second * WAIT);
    }
    for (newest_ms, expected) in [(NOW_MS, 8), (NOW_MS + 1, 20)] {
        let mut after = watermark(Some(20 * WAIT));
        after.resume_wait(before.committed_wait().unwrap(), NOW_MS);
        after.observe_reread(NOW_MS, NOW_MS);
        after.observe_timestamp_ahead(newest_ms);
        assert_eq!(first_idle(&mut after, |_, _| ()), Some(expected));
    }
}

#[test]
fn a_backfill_stays_one_after_a_restart() {
    let fill = |watermark: &mut Watermark, from: u32| {
        watermark.promise(NOW_MS);
        for second in from..from + 4 {
            watermark.pass(NOW_MS - MAX_AHEAD_MS + 3_600_000 * i64::from(second));
            watermark.check_idleness(&looked_up(second * WAIT), false, second * WAIT);
        }
    };
    let mut before = watermark(None);
    fill(&mut before, 0);
    let mut after = Watermark::new(before.rules, before.time(), NOW_MS);
    after.resume_wait(before.committed_wait().unwrap(), before.max_fetched_ms());
    fill(&mut after, 4);
    assert!(!after.is_active());
}
