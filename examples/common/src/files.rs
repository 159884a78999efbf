//! Recognizes the columns of a user's file, and keeps an output from replacing it.
use std::path::Path;

use millstream::replay::Input;

/// The usual names of a time column, in order of preference.
pub const TIME: &[&str] = &[
    "timestamp",
    "datetime",
    "transdatetranstime",
    "time",
    "createdat",
    "at",
    "ts",
    "unixtime",
    "date",
    "created",
    "createdutc",
    "createddateutc",
    "invoicedate",
    "transactiondt",
    "step",
];
const PREFIXES: [&str; 7] = ["", "tx", "txn", "trans", "transaction", "payment", "event"];

/// Compares a name without its case and punctuation. It may have a usual prefix, so `TX_AMOUNT` matches `amount`.
pub fn matches_candidate(name: &str, candidates: &[&str]) -> bool {
    let name = name.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "");
    let mut prefixes = candidates.iter().filter_map(|candidate| name.strip_suffix(candidate));
    prefixes.any(|prefix| PREFIXES.contains(&prefix))
}

/// Returns the name that matches the earliest candidate.
pub fn find_column(names: &[String], candidates: &[&str]) -> Option<String> {
    let find = |candidate: &&str| names.iter().find(|name| matches_candidate(name, &[candidate]));
    candidates.iter().find_map(find).cloned()
}

/// Fails if `input` reads `output`. A replay checks this too, but only for an input and an output that it gets directly.
pub fn check_output(input: &impl Input, output: &Path) -> Result<(), String> {
    match input.reads(output) {
        true => Err(format!(
            "{} belongs to the input; give `--output` another file, or another directory",
            output.display()
        )),
        false => Ok(()),
    }
}
