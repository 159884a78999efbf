//! Invariants of the output that must hold for a `read_committed` consumer at all times.

use std::collections::{BTreeMap, BTreeSet};

use millstream::testing::{SeenRecord, Simulator};

use crate::applications::{Application, OUTPUT};

/// Adds the checks that run on the output during the faults.
pub(super) fn with_output_checks(simulator: Simulator, application: Application, exactly_once: bool) -> Simulator {
    if !exactly_once {
        return simulator;
    }
    match application {
        Application::Count | Application::RekeyedCount | Application::WindowedCount => {
            simulator.watch(OUTPUT, || counts_increase(|by| by == 1))
        }
        Application::CachedCount => simulator.watch(OUTPUT, || counts_increase(|by| by >= 1)),
        // These applications may repeat an output value. A table row can return to an earlier value, every merged
        // session is emitted with the count 0, and every null input becomes the text `null`.
        Application::TableJoin | Application::SessionCount | Application::Numbers => simulator,
        Application::VersionedJoin => simulator.watch(OUTPUT, no_duplicates).watch(OUTPUT, || no_future_row),
        _ => simulator.watch(OUTPUT, no_duplicates),
    }
}

/// Checks that each key's count increases by one, or by at least one with a record cache.
fn counts_increase(is_valid_step: fn(i64) -> bool) -> impl FnMut(&SeenRecord) -> Result<(), String> {
    let mut last: BTreeMap<Vec<u8>, i64> = BTreeMap::new();
    move |record| {
        let value = record.value.as_deref().unwrap_or_default();
        let count = value.try_into().map(i64::from_be_bytes).map_err(|_| "not a count")?;
        let before = last.entry(record.key.clone().unwrap_or_default()).or_default();
        if !is_valid_step(count - *before) {
            let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default()).into_owned();
            return Err(format!("the count of {key} goes from {before} to {count}"));
        }
        *before = count;
        Ok(())
    }
}

/// Checks that no key has the same value twice.
fn no_duplicates() -> impl FnMut(&SeenRecord) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    move |record| match seen.insert((record.key.clone(), record.value.clone())) {
        true => Ok(()),
        false => Err("is there twice".into()),
    }
}

/// Checks that no record is joined with a table row from its future. The number in each value grows with its timestamp.
fn no_future_row(record: &SeenRecord) -> Result<(), String> {
    let joined = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
    let number = |text: &str| {
        text.trim_start_matches(|c: char| !c.is_ascii_digit())
            .parse::<u64>()
            .ok()
    };
    let (of_record, of_row) = joined.split_once('|').unwrap_or((&joined, ""));
    match number(of_record).zip(number(of_row)) {
        Some((record, row)) if row > record => Err(format!("{joined} is joined with a row of the future")),
        _ => Ok(()),
    }
}
