//! Scenarios with several members and one event each.
use super::{
    coordinator::State,
    world::{HEARTBEAT_MS, REBALANCE_MS, SESSION_MS, World},
};

const SETTLE_MS: i64 = 3 * HEARTBEAT_MS;

/// Returns a settled group with eight tasks.
fn group(ids: &[&str]) -> (World, Vec<usize>) {
    let mut world = World::new(1, 8);
    let mut numbers = Vec::new();
    for id in ids {
        numbers.push(world.start(id));
        world.run(SETTLE_MS);
        assert!(world.is_settled(), "{}", world.logs());
    }
    (world, numbers)
}

fn assert_settles(world: &mut World, within_ms: i64) {
    assert!(world.run_until(within_ms, World::is_settled), "{}", world.logs());
}

/// Runs until the coordinator enters this state.
fn run_until_state(world: &mut World, state: State) {
    let is_reached = world.run_until(SETTLE_MS, |world| world.coordinator.state() == state);
    assert!(is_reached, "not {state:?}: {}", world.logs());
}

#[test]
fn join_takes_two_rebalances_and_leave_takes_one() {
    let (mut world, members) = group(&["a"]);
    assert_eq!((world.owns(members[0]).len(), world.coordinator.generation()), (8, 1));
    let b = world.start("b");
    world.run(SETTLE_MS);
    assert_eq!((world.owns(members[0]).len(), world.owns(b).len()), (4, 4));
    assert_eq!(world.coordinator.generation(), 3);
    world.processes.get_mut(&b).unwrap().machine.leave();
    world.run(SETTLE_MS);
    assert!(matches!(world.processes[&b].exit, Some(Ok(()))));
    assert_eq!((world.owns(members[0]).len(), world.coordinator.generation()), (8, 4));
}

#[test]
fn tasks_of_a_killed_member_are_reassigned_after_the_session_timeout() {
    let (mut world, members) = group(&["a", "b", "c"]);
    let generation = world.coordinator.generation();
    world.kill(members[0]);
    assert_settles(&mut world, i64::from(SESSION_MS) + SETTLE_MS);
    assert_eq!(world.coordinator.generation(), generation + 1);
}

#[test]
fn group_survives_leader_failure_in_every_state() {
    for dies_in in [State::Preparing, State::Completing, State::Stable] {
        let (mut world, members) = group(&["a", "b", "c"]);
        world.faults.plan_ms = 200;
        world.start("d");
        run_until_state(&mut world, State::Preparing);
        run_until_state(&mut world, dies_in);
        world.kill(members[0]);
        assert_settles(&mut world, i64::from(REBALANCE_MS + SESSION_MS) + SETTLE_MS);
    }
}

#[test]
fn static_member_restart_causes_no_rebalance() {
    for skips_assignment in [true, false] {
        let (mut world, members) = group(&["a", "b"]);
        world.coordinator.skips_assignment = skips_assignment;
        let generation = world.coordinator.generation();
        let before = world.owns(members[1]);
        world.kill(members[1]);
        let b = world.start("b");
        world.run(SETTLE_MS);
        assert_eq!((world.owns(b), world.coordinator.generation()), (before, generation));
    }
}

/// Older brokers name a restarted leader's old member ID as the leader.
#[test]
fn restarted_leader_regains_leadership() {
    for (skips_assignment, rebalances) in [(true, 0), (false, 1)] {
        let (mut world, members) = group(&["a", "b"]);
        world.coordinator.skips_assignment = skips_assignment;
        let generation = world.coordinator.generation();
        assert!(world.processes[&members[0]].machine.is_leader());
        let before = world.owns(members[0]);
        world.kill(members[0]);
        let a = world.start("a");
        world.run(SETTLE_MS);
        assert!(world.processes[&a].machine.is_leader(), "{}", world.logs());
        assert_eq!(
            (world.owns(a), world.coordinator.generation()),
            (before, generation + rebalances)
        );
    }
}

/// A static member restarts while it revokes tasks. It inherits an assignment without those tasks, so it has nothing to
/// revoke. It must still rejoin, because no other member would request the rebalance that reassigns the tasks.
#[test]
fn restart_during_revocation_completes_the_handover() {
    let (mut world, members) = group(&["a"]);
    world.start("b");
    world.faults.driver_ms = 1_000;
    assert!(world.run_until(SETTLE_MS, |world| world.has_logged(members[0], "REVOKE")));
    world.kill(members[0]);
    world.start("a");
    assert_settles(&mut world, 2 * SETTLE_MS);
}

#[test]
fn duplicate_instance_id_stops_the_older_process_with_an_error() {
    let (mut world, members) = group(&["a", "b"]);
    let younger = world.start("b");
    world.run(SETTLE_MS);
    let Some(Err(error)) = &world.processes[&members[1]].exit else {
        panic!("{}", world.logs());
    };
    assert!(
        error.message.contains("two processes run on one state directory"),
        "{error}"
    );
    assert_eq!(world.owns(members[1]), Vec::<u8>::new());
    assert_eq!(world.owns(younger).len(), 4);
}

#[test]
fn coordinator_failover_keeps_the_tasks_in_every_state() {
    for moves_in in [State::Preparing, State::Completing, State::Stable] {
        let (mut world, members) = group(&["a", "b"]);
        world.faults.plan_ms = 200;
        world.start("c");
        run_until_state(&mut world, State::Preparing);
        run_until_state(&mut world, moves_in);
        world.coordinator.fail_over(world.now_ms, 1_000);
        assert_settles(&mut world, i64::from(SESSION_MS) + SETTLE_MS);
        for member in members {
            assert!(!world.has_logged(member, "LOST"), "processing stalls: {}", world.logs());
        }
    }
}

#[test]
fn leader_stays_in_the_group_if_assignment_outlasts_the_session_timeout() {
    let (mut world, members) = group(&["a"]);
    world.faults.plan_ms = 9_900;
    for id in ["b", "c", "d"] {
        world.start(id);
        assert_settles(&mut world, 60_000);
    }
    assert!(world.processes[&members[0]].machine.is_leader(), "{}", world.logs());
    assert!(!world.has_logged(members[0], "LOST"), "{}", world.logs());
}

/// The rebalance completes without the slow member's tasks, which are reassigned only once they are closed.
#[test]
fn revocation_may_outlast_the_rebalance_timeout() {
    let (mut world, members) = group(&["a", "b"]);
    world.faults.driver_ms = 3 * i64::from(REBALANCE_MS);
    world.processes.get_mut(&members[1]).unwrap().machine.leave();
    world.run(1);
    world.faults.driver_ms = 0;
    world.start("c");
    assert_settles(&mut world, 4 * i64::from(REBALANCE_MS));
    assert!(world.processes[&members[1]].exit.is_some(), "{}", world.logs());
}
