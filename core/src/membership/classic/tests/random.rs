//! Checks under random faults that no task has two owners, and that each has one soon after the faults end.
use super::world::{Faults, REBALANCE_MS, SESSION_MS, World};

/// Allows for a few rebalances, each of which ends within its timeout, and for a slow driver.
const SETTLE_TIMEOUT_MS: i64 = 3 * (REBALANCE_MS as i64 + SESSION_MS as i64) + 20_000;

const QUIET_PERIOD_MS: i64 = REBALANCE_MS as i64 + SESSION_MS as i64;

fn inject_fault(world: &mut World, round: i32, stopped: &mut Vec<(i64, String)>) {
    let running = world.running();
    if running.len() < 2 {
        world.start(&format!("new-{round}"));
        return;
    }
    let victim = running[world.random.next_below(running.len() as i64) as usize];
    match world.random.next_below(8) {
        0 | 1 => {
            let instance_id = world.kill(victim);
            let back_ms = world.now_ms + world.random.next_below(2 * i64::from(SESSION_MS));
            stopped.push((back_ms, instance_id));
        }
        2 => world.processes.get_mut(&victim).unwrap().machine.leave(),
        3 => {
            let for_ms = world.random.next_below(2 * i64::from(SESSION_MS));
            world.freeze(victim, for_ms);
        }
        4 => {
            let for_ms = world.random.next_below(3_000);
            world.coordinator.fail_over(world.now_ms, for_ms);
        }
        5 => world.processes.get_mut(&victim).unwrap().machine.join_again(),
        _ => {
            world.start(&format!("new-{round}"));
        }
    }
}

fn run_seed(seed: u64) {
    let mut world = World::new(seed, 7);
    world.coordinator.skips_assignment = seed.is_multiple_of(2);
    world.faults = Faults {
        loss_percent: [0, 3, 15][seed as usize % 3],
        driver_ms: [1, 100, 3_000][seed as usize / 3 % 3],
        plan_ms: [1, 1_000][seed as usize / 9 % 2],
        plan_failure_percent: [0, 30][seed as usize / 18 % 2],
    };
    for id in ["a", "b", "c"] {
        world.start(id);
        let wait_ms = world.random.next_below(1_000);
        world.run(wait_ms);
    }
    let mut stopped = Vec::new();
    for round in 0..12 {
        inject_fault(&mut world, round, &mut stopped);
        let wait_ms = world.random.next_below([50, 1_000, 10_000][seed as usize % 3]);
        world.run(wait_ms);
        let now_ms = world.now_ms;
        for (_, id) in stopped.extract_if(.., |(back_ms, _)| *back_ms <= now_ms) {
            world.start(&id);
        }
    }
    world.faults = Faults::default();
    world.start("last");
    assert!(
        world.run_until(SETTLE_TIMEOUT_MS, World::is_settled),
        "does not settle: {}",
        world.logs()
    );
    // By then every dead or frozen member has been detected.
    world.run(QUIET_PERIOD_MS);
    assert!(
        world.run_until(SETTLE_TIMEOUT_MS, World::is_settled),
        "does not settle again: {}",
        world.logs()
    );
    let generation = world.coordinator.generation();
    world.run(QUIET_PERIOD_MS);
    assert!(
        world.is_settled() && world.coordinator.generation() == generation,
        "never settles: {}",
        world.logs()
    );
    for process in world.processes.values() {
        assert!(
            !matches!(&process.exit, Some(Err(_))),
            "{:?}: {}",
            process.exit,
            world.logs()
        );
    }
}

/// 36 seeds cover all combinations of faults. For more, set `CLASSIC_SEEDS=0..10000` in an optimised build.
#[test]
fn tasks_never_have_two_owners_and_are_eventually_assigned() {
    let seeds = std::env::var("CLASSIC_SEEDS").ok();
    let (from, to) = seeds.as_deref().and_then(|s| s.split_once("..")).unwrap_or(("0", "36"));
    for seed in from.parse().unwrap()..to.parse().unwrap() {
        run_seed(seed);
    }
}
