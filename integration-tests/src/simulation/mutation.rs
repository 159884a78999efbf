//! Searches for a seed that detects an injected bug of the DSL.

use std::ops::Range;
use std::time::Instant;

use millstream::dsl::engine::mutants;

/// Runs the seed with this number, and returns its violation.
pub(super) type RunSeed<'a> = &'a dyn Fn(u64) -> Option<String>;

/// Returns the first seed that fails only with the injected bug, and the violation.
fn detect(mutant: &'static str, mut seeds: Range<u64>, run: RunSeed<'_>) -> Option<(u64, String)> {
    seeds.find_map(|n| {
        mutants::inject(Some(mutant));
        let violation = run(n);
        mutants::inject(None);
        Some((n, violation?)).filter(|_| run(n).is_none())
    })
}

/// Prints a line for each mutant. Returns whether all were detected.
#[expect(clippy::print_stdout, reason = "the table is the output of a command")]
pub(super) fn detects_all(mutants: &[&'static str], seeds: &Range<u64>, run: RunSeed<'_>) -> bool {
    let missed = mutants.iter().filter(|mutant| {
        let start = Instant::now();
        let found = detect(mutant, seeds.clone(), run);
        let (verdict, end, how) = found
            .as_ref()
            .map_or(("NO", seeds.end, ""), |(n, how)| ("yes", n + 1, how.as_str()));
        println!(
            "{mutant:<26} {verdict:<5} {:>6} {:>7.1}  {how:.110}",
            end - seeds.start,
            start.elapsed().as_secs_f64()
        );
        found.is_none()
    });
    missed.count() == 0
}
