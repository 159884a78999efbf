//! A chaos scenario that crashes an instance at a *failpoint*: a named step of a commit, restoration or rebalance.

use std::time::Duration;

use super::super::{ChaosResult, Execution, Scenario, TestAppOptions};
use super::restart;
use crate::kafka::Signal;

pub(super) const SCENARIOS: &[Scenario] = &[Scenario {
    id: "R02",
    fault: "the process dies at a step of the protocol (failpoints)",
    full_count: 240,
    seconds_each: 8.0,
    run: crash_points,
}];

/// How the process reaches the crash point.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    Load,
    /// The instance restores its stores after its state directory was deleted.
    Restore,
    /// Another instance joins and takes tasks over.
    Revoke,
    Stop,
}

/// Each entry is `(failpoint, n, trigger)`. The process crashes the k-th time it gets there, for a random k in `1..=n`.
const POINTS: [(&str, u64, Trigger); 12] = [
    ("process.record", 500, Trigger::Load),
    ("commit.caches_flushed", 10, Trigger::Load),
    ("commit.begun", 10, Trigger::Load),
    ("commit.in_flight", 10, Trigger::Load),
    ("commit.offsets_sent", 10, Trigger::Load),
    ("commit.answered", 10, Trigger::Load),
    ("commit.applied", 10, Trigger::Load),
    ("restore.batch", 1, Trigger::Restore),
    ("restore.done", 2, Trigger::Restore),
    ("assign.start", 1, Trigger::Load),
    ("revoke.start", 1, Trigger::Revoke),
    ("close.left", 1, Trigger::Stop),
];
const EXIT_LIMIT: Duration = Duration::from_secs(30);

fn crash_points(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        s.env.random_pause(200, 800);
        let (point, max_hits, trigger) = POINTS[round as usize % POINTS.len()];
        let fatal_hit = 1 + s.env.random(max_hits);
        if trigger == Trigger::Restore {
            app.kill(0)?;
            std::fs::remove_dir_all(app.state_dir(0))?;
        } else {
            app.kill(0)?;
        }
        app.start(0, &[("MILLSTREAM_FAILPOINT", &format!("{point}:{fatal_hit}"))])?;
        match trigger {
            Trigger::Load | Trigger::Restore => {}
            Trigger::Revoke => {
                // An instance can be running before it has a task to lose. New results without the other one show that it has all.
                if !app.take(1)?.stop(Duration::from_secs(20))? {
                    s.outcome.violation("the other instance did not stop cleanly");
                }
                app.wait_for_results(app.sent().into_iter().max().unwrap_or(0) + 1)?;
                app.start(1, &[])?;
            }
            Trigger::Stop => {
                app.wait_until_running(0)?;
                app.process(0)?.signal(Signal::Terminate)?;
            }
        }
        if !app.process(0)?.wait_until_ended(EXIT_LIMIT) {
            return Err(format!("the process did not reach {point}:{fatal_hit} (built without failpoints?)").into());
        }
        s.outcome.require_event(point, true);
        drop(app.take(0)?);
        restart(app, 0)
    })
}
