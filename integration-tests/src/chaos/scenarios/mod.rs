//! The chaos scenarios, grouped by the component that fails.
//!
//! Each scenario starts a `TestApp`, which is the application under test with its input and its output checker. It then
//! injects one fault per *round*, and the number of the round selects the variant of the fault.

mod app;
mod brokers;
mod changelog;
mod codes;
mod crash_points;
mod disk;
mod failing_disk;
mod formats;
mod memory;
mod network;
mod operation;
mod user_code;

use std::path::Path;
use std::time::Duration;

use super::{ApplicationFailure, scene::TestApp};
use super::{ChaosResult, Execution, Scenario, TestAppOptions};
use crate::proxy::{Action, Rule, RuleGuard, Side, api};

pub(super) fn all() -> Vec<Scenario> {
    let mut all = [
        app::SCENARIOS,
        crash_points::SCENARIOS,
        user_code::SCENARIOS,
        brokers::SCENARIOS,
        network::SCENARIOS,
        codes::SCENARIOS,
        disk::SCENARIOS,
        changelog::SCENARIOS,
        failing_disk::SCENARIOS,
        formats::SCENARIOS,
        memory::SCENARIOS,
        operation::SCENARIOS,
    ]
    .concat();
    all.sort_by_key(|scenario| scenario.id);
    all
}

const MATCH_LIMIT: Duration = Duration::from_secs(20);
/// The time allowed for an instance to exit after a fatal error.
const END_LIMIT: Duration = Duration::from_secs(30);
const NO_OFFSETS_MESSAGE: &str = "no offsets were sent into a transaction";
/// The time allowed for tasks to roll back to their committed state.
const ROLLBACK_TIME: Duration = Duration::from_millis(300);

/// Waits until a proxy rule has matched a request or response. Fails with the message `otherwise` on timeout.
fn await_match(armed: &RuleGuard, otherwise: &str) -> ChaosResult {
    if armed.wait_matched(1, MATCH_LIMIT) {
        Ok(())
    } else {
        Err(otherwise.into())
    }
}

/// Uses a long commit interval, so that faults hit an open transaction that contains records.
fn long_commit_interval() -> TestAppOptions {
    TestAppOptions {
        arguments: vec!["--commit-interval-ms".to_owned(), "1000".to_owned()],
        ..TestAppOptions::default()
    }
}

/// Turns a response into the error `UNKNOWN_MEMBER_ID`.
const UNKNOWN_MEMBER: Action = Action::Rewrite(25);

/// Makes an instance abort its transaction, by failing its offset commit. Returns once it has a new producer.
fn abort_once(s: &mut Execution<'_>, app: &TestApp, index: usize) -> ChaosResult {
    let client = app.client(index);
    let renewed = Rule::new(api::INIT_PRODUCER_ID, Side::Response, Action::Delay(Duration::ZERO)).client(&client);
    let renewed = s.env.proxy.arm(renewed);
    let rejected = Rule::new(api::TXN_OFFSET_COMMIT, Side::Response, UNKNOWN_MEMBER).client(&client);
    let rejected = s.env.proxy.arm(rejected);
    await_match(&rejected, NO_OFFSETS_MESSAGE)?;
    await_match(&renewed, "nothing was aborted")?;
    std::thread::sleep(ROLLBACK_TIME);
    Ok(())
}

/// Waits until both instances have failed, and returns their errors. One may fail only after it takes over a task.
fn await_both_failures(s: &mut Execution<'_>, app: &mut TestApp) -> ChaosResult<Vec<String>> {
    let mut errors = Vec::new();
    for index in 0..2 {
        let mut process = app.take(index)?;
        if !process.wait_until_ended(END_LIMIT) {
            return Err(ApplicationFailure(format!("instance {index} keeps running although it must stop")).into());
        }
        let error = process.error().unwrap_or_default();
        if error.is_empty() {
            s.outcome.violation(format!("instance {index} ended without an error"));
        }
        errors.push(error);
    }
    Ok(errors)
}

/// Returns the `apis` that the proxy has seen in use. With `transaction.version` 2, clients do not need all of them.
fn used_apis(s: &Execution<'_>, apis: &[i16]) -> ChaosResult<Vec<i16>> {
    let seen = apis.iter().copied().filter(|api| s.env.proxy.seen(*api) > 0);
    let seen: Vec<i16> = seen.collect();
    match seen.is_empty() {
        true => Err(format!("no request of the APIs {apis:?} was seen").into()),
        false => Ok(seen),
    }
}

/// Restarts an instance on its previous state and waits until it is running.
fn restart(app: &mut TestApp, index: usize) -> ChaosResult {
    app.start(index, &[])?;
    app.wait_until_running(index)?;
    Ok(())
}

/// Kills an instance, restarts it on its state, and waits until it is running.
fn kill_and_restart(app: &mut TestApp, index: usize) -> ChaosResult {
    app.kill(index)?;
    restart(app, index)
}

/// Shuts an instance down gracefully with SIGTERM.
fn stop(app: &mut TestApp, index: usize) -> ChaosResult {
    if app.take(index)?.stop(Duration::from_secs(10))? {
        Ok(())
    } else {
        Err(ApplicationFailure(format!("instance {index} did not stop cleanly within 10 s")).into())
    }
}

/// Like `stop`, but allows the instance `END_LIMIT` to exit.
fn stop_with_long_timeout(app: &mut TestApp, index: usize) -> ChaosResult {
    if app.take(index)?.stop(END_LIMIT)? {
        Ok(())
    } else {
        Err(ApplicationFailure(format!("instance {index} did not stop cleanly")).into())
    }
}

/// Counts the log lines that contain `words`.
fn count_lines(log: &Path, words: &str) -> usize {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    text.lines().filter(|line| line.contains(words)).count()
}
