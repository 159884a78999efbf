//! Combines the feed, sorting, the journal and the seal, with a restart after any step.
//!
//! A live version and its follower sort by different bounds. They drain at a time, swap their roles, and read on.

use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

use super::fixture::{Driven, FOLLOWER, LIVE, Site};
use crate::task::order::version::{EntryKind, Step};

/// No record is further behind an earlier one, and no version has a shorter bound.
const DISORDER_MS: i64 = 20;
/// The last record has this time, which releases all others.
const END_MS: i64 = 10_000;

/// Takes steps: each fetches, processes one record, advances, commits or restarts one of the versions.
fn play(versions: &mut [Driven; 2], steps: &mut impl Iterator<Item = u8>) {
    for step in steps.take(150) {
        let driven = &mut versions[usize::from(step % 2)];
        match step / 2 {
            0 => driven.restart(),
            1..=3 => driven.commit(),
            4..=7 => drop(driven.advance()),
            size @ 8..=11 => driven.fetch(usize::from(size - 7)),
            _ => drop(driven.process(1)),
        }
    }
}

fn settle(versions: &mut [Driven; 2]) {
    (0..2).for_each(|_| versions.iter_mut().for_each(Driven::settle));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn each_record_has_one_result_in_time_order_through_a_promotion(
        delays in vec(0..=DISORDER_MS, 1..30),
        bounds in [20_u64..60, 20_u64..60],
        (written_first, clock) in (0_usize..30, 0_i64..170),
        steps in vec(0_u8..32, 0..450),
    ) {
        let mut times = Vec::from_iter((0..).zip(&delays).map(|(n, delay)| DISORDER_MS + 5 * n - delay));
        let mut sorted = Vec::from_iter(0..times.len() as i64);
        sorted.sort_by_key(|offset| times[*offset as usize]);
        times.push(END_MS);
        let (first, rest) = times.split_at(written_first.min(delays.len()));
        // A promotion stops at a time that no task has passed.
        let clock = first.iter().copied().fold(clock, i64::max);

        let (mut site, steps) = (Site::new(), &mut steps.into_iter());
        let versions = &mut [site.open(LIVE, bounds[0]), site.open(FOLLOWER, bounds[1])];
        let roles = [(1, None), (1, Some((LIVE, 0)))];
        for (driven, role) in versions.iter_mut().zip(roles) {
            driven.instruct(role, Step::Run);
        }
        site.write(first);
        play(versions, steps);

        for (driven, role) in versions.iter_mut().zip(roles) {
            driven.instruct(role, Driven::drain(2, clock));
        }
        site.write(rest);
        play(versions, steps);
        settle(versions);
        let drained = sorted.iter().take_while(|offset| times[**offset as usize] <= clock).count();
        prop_assert!(versions.iter_mut().all(|driven| driven.task().is_frozen()));
        prop_assert_eq!(site.output(), &sorted[..drained]);
        prop_assert_eq!(site.withheld(FOLLOWER), &sorted[..drained]);

        versions[0].instruct((3, Some((FOLLOWER, site.journal_end(FOLLOWER)))), Step::Run);
        versions[1].instruct((3, None), Step::Run);
        play(versions, steps);
        settle(versions);
        prop_assert_eq!(site.output(), &sorted[..]);
        prop_assert_eq!(site.withheld(LIVE), &sorted[drained..]);
        for id in [LIVE, FOLLOWER] {
            prop_assert_eq!(site.journal(id, EntryKind::Record), Vec::from_iter(0..times.len() as i64));
        }
    }
}
