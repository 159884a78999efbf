//! Compares the test driver with a reference interpreter on random topologies and records. The interpreter follows the
//! semantics with plain lists and maps, and shares no code with the operators.
//!
//! `cargo test` runs 300 topologies; `cargo xtask topologies --count N` runs more. A failure is shrunk; its plan and
//! events, as printed, become a named test in `regressions.rs`.
mod build;
mod naive;
mod plan;
mod regressions;

use std::collections::BTreeMap;

use proptest::{prelude::*, test_runner::Config};

/// Key, value, timestamp, header.
type Output = (Option<String>, Option<String>, i64, Option<String>);

/// The observable results of a run.
#[derive(Debug, Default, PartialEq, Eq)]
struct Outcome {
    /// Records of each topic, in order.
    outputs: BTreeMap<String, Vec<Output>>,
    dropped: u64,
}

fn case_count() -> u32 {
    let wanted = std::env::var("MILLSTREAM_RANDOM_TOPOLOGIES");
    wanted.ok().and_then(|n| n.parse().ok()).unwrap_or(300)
}

proptest! {
    #![proptest_config(Config { cases: case_count(), failure_persistence: None, max_shrink_iters: 20_000, ..Config::default() })]

    #[test]
    fn random_topologies_match_the_reference_interpreter(plan in plan::plans(), events in plan::events()) {
        let expected = naive::run(&plan, &events);
        let actual = build::run(&plan, &events).map_err(|e| TestCaseError::fail(e.to_string()))?;
        prop_assert_eq!(expected, actual);
    }
}
