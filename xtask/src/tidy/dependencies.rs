//! The rule that dependencies between our crates point one way.
use serde_json::Value;

use super::Finding;
use crate::run::Result;
use crate::workspace;

/// Each entry is a crate and the workspace crates that it may depend on. A crate that is not listed, such as a test or
/// benchmark crate, may depend on `LIBRARY` and `TEST_TARGETS`.
const ALLOWED: [(&str, &[&str]); 17] = [
    ("millstream-record", &[]),
    ("millstream-cluster", &["millstream-record"]),
    ("millstream-kafka", &["millstream-record", "millstream-cluster"]),
    ("millstream-memory", &["millstream-record", "millstream-cluster"]),
    ("millstream-state", &["millstream-record"]),
    ("millstream-dsl", &["millstream-record", "millstream-state"]),
    (
        "millstream-core",
        &[
            "millstream-state",
            "millstream-dsl",
            "millstream-cluster",
            "millstream-memory",
        ],
    ),
    (
        "millstream",
        &[
            "millstream-core",
            "millstream-state",
            "millstream-dsl",
            "millstream-cluster",
            "millstream-kafka",
            "millstream-memory",
        ],
    ),
    (
        "millstream-cli",
        &["millstream", "millstream-files", "millstream-schemas"],
    ),
    ("millstream-connectors", &["millstream"]),
    ("millstream-files", &["millstream"]),
    ("millstream-schemas", &["millstream"]),
    ("millstream-examples-common", &["millstream"]),
    (
        "millstream-examples-fraud",
        &["millstream", "millstream-examples-common", "millstream-files"],
    ),
    (TEST_BROKER, &[]),
    (TEST_OPTIONS, &[]),
    ("xtask", &[TEST_OPTIONS]),
];
/// The libraries, which unlisted crates may depend on.
const LIBRARY: [&str; 6] = [
    "millstream-state",
    "millstream-dsl",
    "millstream",
    "millstream-connectors",
    "millstream-files",
    "millstream-schemas",
];
/// The applications under test and the test broker, which unlisted crates may also depend on.
const TEST_TARGETS: [&str; 8] = [
    "millstream-cli",
    "millstream-examples",
    "millstream-examples-common",
    "millstream-examples-fraud",
    "millstream-integration-tests",
    "millstream-simulation",
    TEST_BROKER,
    TEST_OPTIONS,
];
const TEST_OPTIONS: &str = "millstream-test-options";
/// The test broker, which every crate may have as a dev-dependency.
const TEST_BROKER: &str = "millstream-test-broker";
/// The librdkafka crates, which the state and DSL crates must not depend on.
const CLIENTS: [&str; 2] = ["rdkafka", "rdkafka-sys"];

pub(crate) fn check() -> Result<Vec<Finding>> {
    Ok(findings(&workspace::metadata()?))
}

fn findings(metadata: &Value) -> Vec<Finding> {
    let packages: Vec<&Value> = metadata["packages"].as_array().into_iter().flatten().collect();
    let workspace_crates: Vec<&str> = packages.iter().filter_map(|p| p["name"].as_str()).collect();
    let mut findings = Vec::new();
    for package in &packages {
        let name = package["name"].as_str().unwrap_or_default();
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let other = dependency["name"].as_str().unwrap_or_default();
            let is_allowed = may_use(name, other) || (other == TEST_BROKER && dependency["kind"] == "dev");
            if workspace_crates.contains(&other) && other != name && !is_allowed {
                findings.push(format!("Cargo.toml of {name}: must not depend on {other}"));
            }
            if CLIENTS.contains(&other) && matches!(name, "millstream-state" | "millstream-dsl") {
                findings.push(format!(
                    "Cargo.toml of {name}: must not depend on a Kafka client, but depends on {other}"
                ));
            }
        }
    }
    findings
}

fn may_use(name: &str, other: &str) -> bool {
    match ALLOWED.iter().find(|(package, _)| *package == name) {
        Some((_, allowed)) => allowed.contains(&other),
        None => name == workspace::UNIFY || LIBRARY.contains(&other) || TEST_TARGETS.contains(&other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn package(name: &str, dependencies: &[&str]) -> Value {
        json!({"name": name, "dependencies": dependencies.iter().map(|d| json!({"name": d})).collect::<Vec<_>>()})
    }

    #[test]
    fn a_library_may_use_the_test_broker_only_in_its_tests() {
        let with_kind = |kind: Option<&str>| {
            let dependency = json!({"name": TEST_BROKER, "kind": kind});
            let library = json!({"name": "millstream", "dependencies": [dependency]});
            findings(&json!({"packages": [library, package(TEST_BROKER, &[])]}))
        };
        assert_eq!(with_kind(Some("dev")).len(), 0);
        assert_eq!(with_kind(None).len(), 1);
        assert_eq!(with_kind(Some("build")).len(), 1);
    }

    #[test]
    fn disallowed_crate_dependencies_are_reported() {
        let metadata = json!({"packages": [
            package("millstream-state", &["millstream-dsl"]),
            package("millstream-dsl", &["millstream-state", "rdkafka-sys"]),
            package("millstream", &["millstream-dsl", "rdkafka-sys"]),
        ]});
        let found = findings(&metadata);
        assert_eq!(found.len(), 2, "{found:?}");
    }
}
