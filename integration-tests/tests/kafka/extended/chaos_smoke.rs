//! A short run of the most effective chaos scenarios: killed processes, leader and coordinator failures, and lost
//! commit responses. `cargo xtask chaos` runs them all.

use millstream_integration_tests::chaos::{ChaosEnv, Scenario};

use crate::support::counting_app;

/// The ID of each scenario, and how many times its fault is injected.
const SMOKE: [(&str, u64); 4] = [("R01", 5), ("R11", 2), ("R13", 2), ("R21", 5)];

#[test]
fn kills_bounces_and_lost_responses_cause_no_loss_or_duplicates() {
    let mut env = ChaosEnv::start(&counting_app(), 1).unwrap();
    let mut violations = Vec::new();
    for (id, count) in SMOKE {
        let row = Scenario::all()
            .into_iter()
            .find(|row| row.id == id)
            .expect("a row of the table");
        let outcome = row.run(&mut env, count);
        println!("{}", outcome.summary_line());
        violations.extend(outcome.failures().map(|v| format!("{id}: {v}")));
    }
    if !violations.is_empty() {
        let kept = env.keep_logs();
        panic!("{} violations, logs in {kept:?}: {violations:#?}", violations.len());
    }
}
