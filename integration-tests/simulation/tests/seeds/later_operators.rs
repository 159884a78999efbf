//! Random topologies with the operators that the first seeds of a mode do not have.
use millstream_simulation::combinations::{Combination, Mode};

/// Runs the first of the mode's topologies that have the operator, and returns the failures.
fn failures(operator: &str, mode: Mode, count: usize) -> Vec<String> {
    let seeds = (350..5_000).map(|n| mode.first_seed() + n);
    let all = seeds.filter_map(|seed| Some((seed, Combination::with_operator(seed, operator)?)));
    let chosen = Vec::from_iter(all.take(count));
    let results = chosen[..count].iter().map(|(seed, case)| (seed, case.run(false)));
    results
        .filter_map(|(seed, result)| Some(format!("seed {seed}: {}", result.err()?)))
        .collect()
}

#[test]
fn calendar_windows_equal_the_model() {
    assert_eq!(failures("calendar", Mode::Ordered, 8), [""; 0]);
}

#[test]
fn top_values_equal_the_model() {
    assert_eq!(failures("top_values with expiry", Mode::Ordered, 8), [""; 0]);
}

#[test]
fn join_many_and_own_updates_equal_the_model() {
    assert_eq!(failures("join_many", Mode::Ordered, 6), [""; 0]);
    assert_eq!(failures("join before update", Mode::Ordered, 3), [""; 0]);
}

#[test]
fn observed_foreign_key_joins_equal_the_model() {
    assert_eq!(failures("foreign-key join", Mode::Exact, 4), [""; 0]);
    assert_eq!(failures("foreign-key join,split", Mode::Exact, 1), [""; 0]);
}

#[test]
fn deduplicate_finds_an_id_under_any_key() {
    assert_eq!(failures("deduplicate across keys", Mode::Exact, 3), [""; 0]);
}

#[test]
fn planned_restarts_cost_an_exact_topology_no_abort_and_no_restoration() {
    for seed in (350..390)
        .map(|n| Mode::Exact.first_seed() + n)
        .filter(|seed| seed % 10 == 8)
    {
        assert_eq!(Combination::of(seed).unwrap().run(false).err(), None, "seed {seed}");
    }
}

mod extended {
    use super::*;

    #[test]
    fn top_values_equal_the_model_in_every_mode() {
        let modes = Mode::ALL.into_iter().filter(|mode| *mode != Mode::Backfill);
        assert_eq!(
            Vec::from_iter(modes.flat_map(|mode| {
                [
                    failures("top_values", mode, 6),
                    failures("top_values with expiry", mode, 12),
                ]
                .concat()
            })),
            [""; 0]
        );
    }

    #[test]
    fn calendar_windows_equal_the_model_in_the_other_modes() {
        let modes = Mode::ALL
            .into_iter()
            .filter(|mode| ![Mode::Ordered, Mode::Backfill].contains(mode));
        assert_eq!(
            Vec::from_iter(modes.flat_map(|mode| failures("calendar", mode, 5))),
            [""; 0]
        );
    }
}
