//! Searches for a seed that detects a *mutant*, which is a bug that has been injected on purpose.

use std::ops::Range;
use std::time::Instant;

use millstream::internal::dsl::mutants;

/// A function that simulates the given seed. It returns a description of the violation, or `None` if the run passed.
pub(super) type RunSeed<'a> = &'a dyn Fn(u64) -> Option<String>;

/// Returns the first seed that fails with the injected bug and passes without it, together with the violation.
fn detect(mutant: &'static str, mut seeds: Range<u64>, run: RunSeed<'_>) -> Option<(u64, String)> {
    seeds.find_map(|n| {
        mutants::inject(Some(mutant));
        let violation = run(n);
        mutants::inject(None);
        violation.filter(|_| run(n).is_none()).map(|violation| (n, violation))
    })
}

/// Searches `seeds` for each mutant, and prints one line for each. Returns whether all mutants were detected.
pub(super) fn detects_all(mutants: &[&'static str], seeds: &Range<u64>, run: RunSeed<'_>) -> bool {
    let mut all = true;
    for &mutant in mutants {
        all &= search_and_print(mutant, seeds, || detect(mutant, seeds.clone(), run));
    }
    all
}

/// Runs `search`, which returns the first seed that detects `mutant` and the violation. Prints a table row with the
/// number of seeds tried and the time taken. Returns whether a seed was found.
#[expect(clippy::print_stdout, reason = "the table is the output of a command")]
pub(super) fn search_and_print(
    mutant: &str,
    seeds: &Range<u64>,
    search: impl FnOnce() -> Option<(u64, String)>,
) -> bool {
    let start = Instant::now();
    let found = search();
    let (verdict, end, how) = found
        .as_ref()
        .map_or(("NO", seeds.end, ""), |(n, how)| ("yes", n + 1, how.as_str()));
    println!(
        "{mutant:<26} {verdict:<5} {:>6} {:>7.1}  {how:.110}",
        end - seeds.start,
        start.elapsed().as_secs_f64()
    );
    found.is_some()
}
