//! Mutation tests of the simulator. A *mutant* is a bug that is injected on purpose, and some seed must detect it.

use std::collections::BTreeSet;
use std::ops::Range;

use millstream::dsl::serde::{Serde, SerdeError};
use millstream::prelude::OptionSerde;
use millstream::testing::{Faults, Mutant};

use super::combinations::{Combination, Mode};
use super::mutation::search_and_print;
use super::scenarios::scenario_with;
use super::{CLASSIC_SEEDS, Scenario, Totals, history, run_seed, scenario};
use crate::applications::{self, Application, Number};
use crate::history::{Event, History, Tampering, check};

/// Returns the only faults to enable for `mutant`, if enabling all faults would hide the bug or rarely trigger it.
fn revealing_faults(mutant: Mutant) -> Option<Faults> {
    let none = Faults::none();
    Some(match mutant {
        // The bug skips the commit at shutdown, so work is repeated. Other faults repeat work too, which would hide it.
        Mutant::NoLastCommit => crate::planned::faults(),
        // Other faults abort commits too.
        Mutant::NewGenerationAborts => crate::planned::faults(),
        // This bug needs records that have been fetched but not processed.
        Mutant::LastBatchDropped => Faults {
            restarts: true,
            stalls: true,
            ..none
        },
        // This bug needs a producer that is fenced while a heartbeat is slow.
        Mutant::OutdatedHeartbeat => Faults {
            refusals: true,
            losses: true,
            ..none
        },
        _ => return None,
    })
}

fn scenario_with_bug(seed: u64, mutant: Mutant) -> Result<Scenario, String> {
    if mutant == Mutant::DecodeErrorIsNull {
        return scenario_with(seed, |application| {
            applications::topology_with(application, NullForErrors(OptionSerde::new(Number)))
        });
    }
    let mut mutated = scenario(seed)?;
    mutated.simulator = mutated.simulator.mutant(mutant);
    Ok(mutated)
}

/// Gives a scenario the faults that reveal `mutant`. Returns `None` if the scenario cannot reveal it.
fn revealing(mutant: Mutant, mut scenario: Scenario) -> Option<Scenario> {
    if mutant == Mutant::FencedIsRetried {
        // The bug only delays recovery until the commit times out, which other faults may do too.
        return scenario.with_only_fencing();
    }
    let Some(faults) = revealing_faults(mutant) else {
        return Some(scenario);
    };
    scenario.simulator = scenario.simulator.faults(faults);
    // Under at-least-once, these faults can have the same effect as the bug, or none.
    scenario.about.exactly_once.then_some(scenario)
}

/// Deserializes invalid bytes as null.
struct NullForErrors(OptionSerde<i64>);

impl Serde<Option<i64>> for NullForErrors {
    fn serialize(&self, value: &Option<i64>, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        self.0.serialize(value, out)
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<Option<i64>, SerdeError> {
        self.0.deserialize(bytes).or(Ok(None))
    }

    fn is_null(&self, value: &Option<i64>) -> bool {
        value.is_none()
    }

    fn null(&self) -> Option<Option<i64>> {
        Some(None)
    }
}

/// Returns the first seed that fails with the bug and passes without it, together with the violation.
fn detect(mutant: Mutant, seeds: &Range<u64>) -> Option<(u64, String)> {
    seeds.clone().find_map(|seed| {
        if Mutant::ORDERING.contains(&mutant) {
            let combination = Combination::of(Mode::Ordered.first_seed() + seed)?;
            let violation = combination
                .run_with(&|simulator| simulator.mutant(mutant), false)
                .err()?;
            return combination.run(false).is_ok().then_some((seed, violation));
        }
        let drawn = match mutant {
            // A streams group accepts the offsets of an earlier epoch for tasks that the member still owns.
            Mutant::NewGenerationAborts => CLASSIC_SEEDS + seed,
            _ => seed,
        };
        let run = |scenario: Result<Scenario, String>| {
            let scenario = revealing(mutant, scenario.ok()?)?;
            Some(run_seed(&scenario, drawn, &mut Totals::default()))
        };
        let violation = run(scenario_with_bug(drawn, mutant))?.err()?;
        run(scenario(drawn))?.is_ok().then_some((seed, violation))
    })
}

/// Injects each bug in turn and prints a table. Returns whether all were detected.
#[expect(clippy::print_stdout, reason = "the table is for the reader of a command's output")]
pub fn detects_all(seeds: &Range<u64>) -> bool {
    println!(
        "{:<26} {:<5} {:>6} {:>7}  found as",
        "mutant", "found", "seeds", "seconds"
    );
    let mut all = true;
    for mutant in Mutant::ALL.into_iter().chain(Mutant::ORDERING).chain(Mutant::OVERLAP) {
        all &= search_and_print(&format!("{mutant:?}"), seeds, || detect(mutant, seeds));
    }
    for mode in Mode::ALL {
        all &= mode.detects_all(seeds);
    }
    for suite in super::operators::SUITES {
        all &= suite.detects_all(seeds);
    }
    println!("{:<26} {:<5}", "corrupted history", "found");
    for tampering in Tampering::ALL {
        let found = detects_tampering(tampering, seeds);
        println!(
            "{:<26} {:<5}",
            format!("{tampering:?}"),
            if found { "yes" } else { "NO" }
        );
        all &= found;
    }
    let is_missed = deduplication_hides_a_duplicate(seeds);
    println!(
        "{:<26} {:<5}",
        "VerifierDeduplicates",
        if is_missed { "yes" } else { "NO" }
    );
    all &= is_missed;
    let verdict = if all {
        "every mutant was found"
    } else {
        "FAILED: a mutant was not found"
    };
    println!("{verdict}");
    all
}

/// Injects an error into the first suitable history (the recorded events of a run). Returns whether it is detected.
fn detects_tampering(tampering: Tampering, seeds: &Range<u64>) -> bool {
    let tampered = seeds.clone().find_map(|seed| {
        let mut history = valid_history(seed)?;
        tampering.tamper(&mut history).then_some(history)
    });
    tampered.is_some_and(|history| is_reported(tampering, &history))
}

/// Returns whether the checkers report the invariant that the tampering violates.
fn is_reported(tampering: Tampering, history: &History) -> bool {
    let report = check(history);
    report.violations().iter().any(|v| v.invariant == tampering.violates())
}

/// Shows that the checkers must not deduplicate. Returns true if they detect an injected duplicate record, but miss it
/// when the history is deduplicated first.
fn deduplication_hides_a_duplicate(seeds: &Range<u64>) -> bool {
    let Some(mut history) = seeds.clone().find_map(valid_history) else {
        return false;
    };
    let good = check(&history).violations().is_empty();
    let tampered = Tampering::Duplicate.tamper(&mut history);
    let sees = |history: &History| is_reported(Tampering::Duplicate, history);
    let mut deduplicated = history.clone();
    let mut found = BTreeSet::new();
    deduplicated.events.retain(|timed| match &timed.event {
        Event::Found(r) => found.insert((r.topic.clone(), r.partition, r.key.clone(), r.value.clone())),
        _ => true,
    });
    good && tampered && sees(&history) && !sees(&deduplicated)
}

fn valid_history(seed: u64) -> Option<History> {
    let scenario = scenario(seed).ok()?;
    // Use exactly-once runs of `Count`, because they produce every kind of event that the checkers inspect.
    if !scenario.about.exactly_once || scenario.about.application != Application::Count {
        return None;
    }
    let run = scenario.simulator.run(seed).ok()?;
    Some(history(&scenario.about, run.observed(), run.happened()))
}
