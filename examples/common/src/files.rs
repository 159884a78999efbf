//! Recognizes the columns of a user's file, and keeps an output from replacing it.
use std::path::Path;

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

/// Fails if `output` may be read as `input`. A pattern is assumed to match every existing file below its fixed part.
pub fn check_output(input: &Path, output: &Path) -> Result<(), String> {
    let is_fixed = |part: &&Path| part.exists() || !part.to_string_lossy().contains(['*', '?', '[']);
    let root = input
        .ancestors()
        .find(is_fixed)
        .and_then(|part| Path::new(".").join(part).canonicalize().ok());
    match root.zip(output.canonicalize().ok()) {
        Some((root, path)) if path.starts_with(&root) => Err(format!(
            "{} may be part of the input; give `--output` another file, or another directory",
            output.display()
        )),
        _ => Ok(()),
    }
}
