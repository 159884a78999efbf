//! The rule that dashboards and alerts use only documented metrics.
use std::collections::BTreeSet;

use super::Finding;
use super::files::File;

/// The table of all metrics.
const TABLE: &str = "docs/metrics.md";
const PREFIX: &str = "millstream_";
/// The suffixes of a histogram's series.
const HISTOGRAM_SUFFIXES: [&str; 3] = ["_bucket", "_sum", "_count"];

pub(crate) fn check(files: &[File]) -> Vec<Finding> {
    let table = files.iter().find(|file| file.path == TABLE);
    let known: BTreeSet<&str> = table.into_iter().flat_map(|file| names(&file.text)).collect();
    let deployed = files.iter().filter(|file| file.path.starts_with("deploy/"));
    let is_known = |name: &str| {
        let base_name = HISTOGRAM_SUFFIXES.iter().find_map(|part| name.strip_suffix(part));
        known.contains(name) || base_name.is_some_and(|base_name| known.contains(base_name))
    };
    let unknown = |file: &File| -> Vec<Finding> {
        let unknown = names(&file.text).filter(|name| !is_known(name));
        unknown
            .map(|name| format!("{}:1: {TABLE} does not have `{name}`", file.path))
            .collect()
    };
    deployed.flat_map(unknown).collect()
}

fn names(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with(PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undocumented_metric_is_reported() {
        let file = |path: &str, text: &str| File {
            path: path.to_owned(),
            text: text.to_owned(),
        };
        let files = [
            file(TABLE, "| `millstream_lag_seconds` |"),
            file(
                "deploy/a.yaml",
                "rate(millstream_lag_seconds_bucket[1m]) > millstream_lag",
            ),
        ];
        assert_eq!(check(&files).len(), 1);
    }
}
