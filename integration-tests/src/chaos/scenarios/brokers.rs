//! Chaos scenarios that stop or freeze a broker: a partition leader, a coordinator, or all brokers.

use std::time::{Duration, Instant};

use super::super::{Attempt, Execution, Scenario, SceneOptions, World};
use crate::chaos::scene::Scene;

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

/// Kills (if `hard`) or gracefully stops a broker, restarts it after `away`, and waits until all replicas are in sync.
fn bounce(world: &mut World, broker: usize, hard: bool, away: Duration) -> Attempt {
    let stopped_at = Instant::now();
    if hard {
        world.kill_until_noticed(broker)?;
    } else {
        world.server.stop_broker(broker)?;
    }
    std::thread::sleep(away.saturating_sub(stopped_at.elapsed()));
    world.server.start_broker(broker)?;
    world.wait_in_sync()
}

fn run_bounce_scenario(
    s: &mut Execution<'_>,
    choose_broker: impl Fn(&mut Execution<'_>, &Scene, u64) -> Attempt<usize>,
) -> Attempt {
    s.run_standard(SceneOptions::default(), |s, scene, round| {
        s.world.random_pause(300, 1_500);
        let broker = choose_broker(s, scene, round)?;
        let hard = round % 2 == 0;
        s.outcome.variant(if hard { "killed" } else { "clean" });
        bounce(s.world, broker, hard, DOWNTIME)
    })
}

fn leader_stops(s: &mut Execution<'_>) -> Attempt {
    run_bounce_scenario(s, |s, scene, round| {
        // Each topic is used in two consecutive rounds: its leader is killed once and stopped gracefully once.
        let role = TOPIC_ROLES[(round / 2) as usize % TOPIC_ROLES.len()];
        let topic = scene.topic(s.world, role)?;
        let partition = s.world.random(3) as i32;
        s.world.leader(&topic, partition)
    })
}

fn transaction_coordinator_stops(s: &mut Execution<'_>) -> Attempt {
    run_bounce_scenario(s, |s, scene, round| {
        let id = scene.transactional_id((round / 2) as usize % 2)?;
        s.world.transaction_coordinator(&id)
    })
}

fn group_coordinator_stops(s: &mut Execution<'_>) -> Attempt {
    run_bounce_scenario(s, |s, scene, _| s.world.group_coordinator(&scene.id))
}

/// Freezes each coordinator and leader in turn. Every seventh round freezes a random broker, maybe the controller.
fn broker_freezes(s: &mut Execution<'_>) -> Attempt {
    s.run_standard(SceneOptions::default(), |s, scene, round| {
        s.world.random_pause(300, 1_000);
        let broker = match round % 7 {
            0 => s.world.transaction_coordinator(&scene.transactional_id(0)?)?,
            1 => s.world.group_coordinator(&scene.id)?,
            2..6 => {
                let topic = scene.topic(s.world, TOPIC_ROLES[(round % 7) as usize - 2])?;
                s.world.leader(&topic, 0)?
            }
            _ => s.world.random(3) as usize,
        };
        let seconds = [5, 20, 40][(round / 7) as usize % 3];
        s.world.server.pause_broker(broker)?;
        std::thread::sleep(Duration::from_secs(seconds));
        s.world.server.resume_broker(broker)?;
        s.world.wait_in_sync()
    })
}

fn rolling_restart(s: &mut Execution<'_>) -> Attempt {
    s.run_standard(SceneOptions::default(), |s, _, round| {
        s.outcome.variant(if round % 2 == 0 { "clean" } else { "hard" });
        for broker in 0..s.world.server.brokers() {
            if round % 2 == 0 {
                bounce(s.world, broker, false, Duration::from_secs(1))?;
            } else {
                s.world.kill_until_noticed(broker)?;
                s.world.server.start_broker(broker)?;
            }
        }
        s.world.wait_in_sync()
    })
}

fn all_down(s: &mut Execution<'_>) -> Attempt {
    s.run_standard(SceneOptions::default(), |s, _, _| {
        let all = s.world.server.brokers();
        for broker in 0..all {
            s.world.server.kill_broker(broker)?;
        }
        std::thread::sleep(Duration::from_secs(20));
        s.world.server.start_all_brokers()?;
        s.world.wait_in_sync()
    })
}
