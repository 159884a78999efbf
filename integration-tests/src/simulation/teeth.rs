//! Mutation tests of the simulator: some seed must detect each injected bug.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Instant;

use millstream::dsl::serde::{Serde, SerdeError};
use millstream::prelude::OptionSerde;
use millstream::testing::{Faults, Mutant};

use super::combinations::{Combination, Mode};
use super::scenarios::scenario_with;
use super::{Scenario, Tally, history, run_seed, scenario};
use crate::applications::{self, Application, Number};
use crate::history::{Event, History, Tampering, check};

/// Returns a narrower set of faults for a bug whose trigger is rare or masked when all faults are enabled.
fn faults_that_show(mutant: Mutant) -> Option<Faults> {
    let none = Faults::none();
    Some(match mutant {
        // Any other fault masks this bug, because uncommitted work is repeated after it anyway.
        Mutant::NoLastCommit => Faults { restarts: true, ..none },
        // This bug needs records that have been fetched but not processed.
        Mutant::LastBatchDropped => Faults {
            restarts: true,
            stalls: true,
            ..none
        },
        _ => return None,
    })
}

fn with_mistake(seed: u64, mutant: Mutant) -> Result<Scenario, String> {
    if mutant == Mutant::DecodeErrorIsNull {
        return scenario_with(seed, |application| {
            applications::topology_with(application, NullForErrors(OptionSerde::new(Number)))
        });
    }
    let mut planted = scenario(seed)?;
    planted.simulator = planted.simulator.mutant(mutant);
    Ok(planted)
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

/// The result of the search for one injected bug.
pub struct Bite {
    /// The injected bug.
    pub mutant: Mutant,
    /// The first seed that detected it, and the violation.
    pub found: Option<(u64, String)>,
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The duration of the search, in seconds.
    pub seconds: f64,
}

/// Injects a bug and runs seeds until one detects it.
pub fn bite(mutant: Mutant, seeds: &Range<u64>) -> Bite {
    let start = Instant::now();
    let found = seeds.clone().find_map(|seed| {
        if Mutant::ORDERING.contains(&mutant) {
            let combination = Combination::of(Mode::Ordered.first_seed() + seed)?;
            let violation = combination
                .run_with(&|simulator| simulator.mutant(mutant), false)
                .err()?;
            return combination.run(false).is_ok().then_some((seed, violation));
        }
        let mut planted = with_mistake(seed, mutant).ok()?;
        if let Some(faults) = faults_that_show(mutant) {
            // Under at-least-once, some of these faults have the same effect as the bug.
            if !planted.about.exactly_once {
                return None;
            }
            planted.simulator = planted.simulator.faults(faults);
        }
        let violation = run_seed(&planted, seed, &mut Tally::default()).err()?;
        Some((seed, violation))
    });
    Bite {
        mutant,
        seeds: found.as_ref().map_or(seeds.end, |(seed, _)| seed + 1) - seeds.start,
        found,
        seconds: start.elapsed().as_secs_f64(),
    }
}

/// Injects each bug in turn and prints a table. Returns whether all were detected.
#[expect(clippy::print_stdout, reason = "the table is for the reader of a command's output")]
pub fn all_are_found(seeds: &Range<u64>) -> bool {
    println!(
        "{:<26} {:<5} {:>6} {:>7}  found as",
        "mutant", "found", "seeds", "seconds"
    );
    let mut all = true;
    for mutant in Mutant::ALL.into_iter().chain(Mutant::ORDERING).chain(Mutant::OVERLAP) {
        let bite = bite(mutant, seeds);
        let (found, how) = match &bite.found {
            Some((_, violation)) => ("yes", violation.as_str()),
            None => ("NO", ""),
        };
        let how: String = how.chars().take(110).collect();
        let name = format!("{mutant:?}");
        println!("{name:<26} {found:<5} {:>6} {:>7.1}  {how}", bite.seeds, bite.seconds);
        all &= bite.found.is_some();
    }
    for mode in Mode::ALL {
        all &= mode.detects_all(seeds);
    }
    for suite in super::operators::SUITES {
        all &= suite.detects_all(seeds);
    }
    println!("{:<26} {:<5}", "spoiled history", "found");
    for tampering in Tampering::ALL {
        let found = spoiled(tampering, seeds);
        println!(
            "{:<26} {:<5}",
            format!("{tampering:?}"),
            if found { "yes" } else { "NO" }
        );
        all &= found;
    }
    let blind = a_verifier_that_is_blind_for_repetitions(seeds);
    println!("{:<26} {:<5}", "VerifierDeduplicates", if blind { "yes" } else { "NO" });
    all &= blind;
    let verdict = if all {
        "every mutant was found"
    } else {
        "FAILED: a mutant was not found"
    };
    println!("{verdict}");
    all
}

/// Returns whether the checkers detect the tampering in the first history to which it applies.
fn spoiled(tampering: Tampering, seeds: &Range<u64>) -> bool {
    let spoilt = seeds.clone().find_map(|seed| {
        let mut history = good_history(seed)?;
        tampering.spoil(&mut history).then_some(history)
    });
    let violated = |history: &History| {
        let report = check(history);
        report.violations().iter().any(|v| v.invariant == tampering.violates())
    };
    spoilt.as_ref().is_some_and(violated)
}

/// Returns whether an injected duplicate is detected, and is missed if the history is deduplicated first.
fn a_verifier_that_is_blind_for_repetitions(seeds: &Range<u64>) -> bool {
    let Some(mut history) = seeds.clone().find_map(good_history) else {
        return false;
    };
    let good = check(&history).violations().is_empty();
    let spoilt = Tampering::Duplicate.spoil(&mut history);
    let sees = |history: &History| {
        let report = check(history);
        report
            .violations()
            .iter()
            .any(|v| v.invariant == Tampering::Duplicate.violates())
    };
    let mut deduplicated = history.clone();
    let mut found = BTreeSet::new();
    deduplicated.events.retain(|timed| match &timed.event {
        Event::Found(r) => found.insert((r.topic.clone(), r.partition, r.key.clone(), r.value.clone())),
        _ => true,
    });
    good && spoilt && sees(&history) && !sees(&deduplicated)
}

fn good_history(seed: u64) -> Option<History> {
    let scenario = scenario(seed).ok()?;
    // This application produces every kind of event that the checkers inspect.
    if !scenario.about.exactly_once || scenario.about.application != Application::Count {
        return None;
    }
    let run = scenario.simulator.run(seed).ok()?;
    Some(history(&scenario.about, run.observed(), run.happened()))
}
