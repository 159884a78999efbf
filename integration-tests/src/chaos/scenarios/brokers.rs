//! Chaos scenarios that stop or freeze a broker: a partition leader, a coordinator, or all brokers.

use std::time::{Duration, Instant};

use super::super::{ChaosEnv, ChaosResult, Execution, Scenario, TestAppOptions};
use crate::chaos::scene::TestApp;

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        id: "R11",
        fault: "the leader of a source, repartition, changelog or output partition stops for some seconds (`kill -9` \
                or clean shutdown)",
        full_count: 60,
        seconds_each: 22.0,
        run: leader_stops,
    },
    Scenario {
        id: "R13",
        fault: "the transaction coordinator stops (`kill -9` or clean shutdown)",
        full_count: 30,
        seconds_each: 22.0,
        run: transaction_coordinator_stops,
    },
    Scenario {
        id: "R12",
        fault: "the group coordinator stops (`kill -9` or clean shutdown)",
        full_count: 20,
        seconds_each: 22.0,
        run: group_coordinator_stops,
    },
    Scenario {
        id: "R14",
        fault: "a leader or coordinator is frozen (SIGSTOP) for 5, 20 or 40 s",
        full_count: 63,
        seconds_each: 30.0,
        run: broker_freezes,
    },
    Scenario {
        id: "R15",
        fault: "rolling broker restart, clean (waiting for replicas) or hard (not waiting)",
        full_count: 20,
        seconds_each: 50.0,
        run: rolling_restart,
    },
    Scenario {
        id: "R16",
        fault: "all brokers are killed and restarted 20 s later",
        full_count: 10,
        seconds_each: 55.0,
        run: all_down,
    },
];

const DOWNTIME: Duration = Duration::from_secs(5);
const TOPIC_ROLES: [&str; 4] = ["in", "-repartition", "-changelog", "out"];

/// Kills (if `hard`) or gracefully stops a broker, restarts it after `downtime`, and waits for in-sync replicas.
fn bounce(env: &mut ChaosEnv, broker: usize, hard: bool, downtime: Duration) -> ChaosResult {
    let stopped_at = Instant::now();
    if hard {
        env.kill_and_await_fencing(broker)?;
    } else {
        env.server.stop_broker(broker)?;
    }
    std::thread::sleep(downtime.saturating_sub(stopped_at.elapsed()));
    env.server.start_broker(broker)?;
    env.wait_in_sync()
}

fn run_bounce_scenario(
    s: &mut Execution<'_>,
    choose_broker: impl Fn(&mut Execution<'_>, &TestApp, u64) -> ChaosResult<usize>,
) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        s.env.random_pause(300, 1_500);
        let broker = choose_broker(s, app, round)?;
        let hard = round % 2 == 0;
        s.outcome.variant(if hard { "killed" } else { "clean" });
        bounce(s.env, broker, hard, DOWNTIME)
    })
}

fn leader_stops(s: &mut Execution<'_>) -> ChaosResult {
    run_bounce_scenario(s, |s, app, round| {
        // Each topic is used in two consecutive rounds: its leader is killed once and stopped gracefully once.
        let role = TOPIC_ROLES[(round / 2) as usize % TOPIC_ROLES.len()];
        let topic = app.topic(s.env, role)?;
        let partition = s.env.random(3) as i32;
        s.env.leader(&topic, partition)
    })
}

fn transaction_coordinator_stops(s: &mut Execution<'_>) -> ChaosResult {
    run_bounce_scenario(s, |s, app, round| {
        let id = app.transactional_id((round / 2) as usize % 2)?;
        s.env.transaction_coordinator(&id)
    })
}

fn group_coordinator_stops(s: &mut Execution<'_>) -> ChaosResult {
    run_bounce_scenario(s, |s, app, _| s.env.group_coordinator(&app.id))
}

/// Freezes each coordinator and leader in turn. Every seventh round freezes a random broker, maybe the controller.
fn broker_freezes(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        s.env.random_pause(300, 1_000);
        let broker = match round % 7 {
            0 => s.env.transaction_coordinator(&app.transactional_id(0)?)?,
            1 => s.env.group_coordinator(&app.id)?,
            2..6 => {
                let topic = app.topic(s.env, TOPIC_ROLES[(round % 7) as usize - 2])?;
                s.env.leader(&topic, 0)?
            }
            _ => s.env.random(3) as usize,
        };
        let seconds = [5, 20, 40][(round / 7) as usize % 3];
        s.env.server.pause_broker(broker)?;
        std::thread::sleep(Duration::from_secs(seconds));
        s.env.server.resume_broker(broker)?;
        s.env.wait_in_sync()
    })
}

fn rolling_restart(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, _, round| {
        s.outcome.variant(if round % 2 == 0 { "clean" } else { "hard" });
        for broker in 0..s.env.server.brokers() {
            if round % 2 == 0 {
                bounce(s.env, broker, false, Duration::from_secs(1))?;
            } else {
                s.env.kill_and_await_fencing(broker)?;
                s.env.server.start_broker(broker)?;
            }
        }
        s.env.wait_in_sync()
    })
}

fn all_down(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, _, _| {
        let all = s.env.server.brokers();
        for broker in 0..all {
            s.env.server.kill_broker(broker)?;
        }
        std::thread::sleep(Duration::from_secs(20));
        s.env.server.start_all_brokers()?;
        s.env.wait_in_sync()
    })
}
