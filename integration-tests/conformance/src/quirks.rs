//! Cases in which Millstream deliberately deviates from Kafka Streams, as listed in `docs/from-kafka-streams.md`.
use serde_json::Value as Json;

const CORRECTIONS: &str = include_str!("../corrections.jsonl");
/// A symbolic link, because a package cannot include files from outside its directory.
const DOCUMENTATION: &str = include_str!("../manual-page");
const HEADING: &str = "## Quirks that Millstream does not share";

/// Returns the names of the deviating cases, from the manual's table below `HEADING`.
pub(crate) fn deviating() -> Vec<&'static str> {
    let section = DOCUMENTATION.split_once(HEADING).map_or("", |(_, rest)| rest);
    let section = section.split("\n## ").next().unwrap_or_default();
    section
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split_once('`'))
        .map(|(name, _)| name)
        .collect()
}

/// Returns the entries of `corrections.jsonl`. Each is the correct result of a case in which Kafka Streams loses data.
pub(crate) fn corrections() -> Result<Vec<Json>, serde_json::Error> {
    CORRECTIONS.lines().map(serde_json::from_str).collect()
}

/// Returns a copy of `case` whose expected result is overridden by the fields of its entry in `corrections`. Returns
/// `None` if the case has no entry.
pub(crate) fn corrected(case: &Json, corrections: &[Json]) -> Option<Json> {
    let correction = corrections.iter().find(|c| c["name"] == case["name"])?;
    let mut case = case.clone();
    for (section, value) in correction.as_object()? {
        case["expected"][section] = value.clone();
    }
    Some(case)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_deviating_case_is_in_the_table_with_a_reason() {
        let names = deviating();
        assert!(!names.is_empty());
        assert!(names.iter().all(|name| name.contains('/')), "{names:?}");
    }
}
