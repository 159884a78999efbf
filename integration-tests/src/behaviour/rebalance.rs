//! Tests how the coordinator of a streams group moves tasks. A task is revoked before it is reassigned, and a member
//! whose session expires loses its tasks.
use std::time::{Duration, Instant};

use millstream::{
    cluster::{Cluster, ClusterError, ErrorClass},
    internal::cluster::TopologyDescription,
};

use super::{
    Outcome, TestNames,
    clients::{LIMIT, create_topics},
    member::{Member, assert_rejected, await_tasks, heartbeat_until, join_group, tasks, topology_reading},
};

/// A task is assigned to the second member only after the first has acknowledged its revocation.
pub fn a_second_member_gets_half_the_tasks_after_their_revocation(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 4)])?;
    let topology = topology_reading(&[names.topic("t")]);
    let mut first = join_group(cluster, names, "a", &topology, 4)?;
    let mut second = Member::new(cluster, names, "b", &topology)?;
    second.join()?;
    // The first member receives its reduced assignment but does not acknowledge it.
    let start = Instant::now();
    while first.owned.active.len() == 4 && start.elapsed() < LIMIT {
        first.beat_without_acknowledging()?;
        second.beat()?;
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(first.owned.active.len(), 2, "the first keeps half");
    for _ in 0..5 {
        first.beat_without_acknowledging()?;
        second.beat()?;
        assert!(second.owned.active.is_empty(), "nothing has been revoked yet");
    }
    let kept = first.owned.active.clone();
    await_tasks(&mut [&mut first, &mut second], &[2, 2])?;
    assert_eq!(first.owned.active, kept, "the first member's retained tasks changed");
    let mut all = [first.owned.active.clone(), second.owned.active.clone()].concat();
    all.sort_unstable();
    assert_eq!(all, tasks(0..4), "every task must have exactly one owner");
    Ok(())
}

/// After a member leaves, the others receive its tasks with their next heartbeats.
pub fn tasks_of_a_leaving_member_are_reassigned(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 4)])?;
    let topology = topology_reading(&[names.topic("t")]);
    let mut first = join_group(cluster, names, "a", &topology, 4)?;
    let mut second = Member::new(cluster, names, "b", &topology)?;
    second.join()?;
    await_tasks(&mut [&mut first, &mut second], &[2, 2])?;
    assert_eq!(first.leave()?.member_epoch, -1);
    await_tasks(&mut [&mut second], &[4])?;
    let second_leave = first.leave();
    assert_rejected(&second_leave, ErrorClass::Migrated, 25);
    Ok(())
}

/// A member stops sending heartbeats. After the session timeout, the coordinator removes it and reassigns its tasks.
pub fn session_expiry_reassigns_tasks(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 2)])?;
    let topology = topology_reading(&[names.topic("t")]);
    let mut silent = join_group(cluster, names, "a", &topology, 2)?;
    let mut other = Member::new(cluster, names, "b", &topology)?;
    other.join()?;
    await_tasks(&mut [&mut silent, &mut other], &[1, 1])?;
    let last_beat = Instant::now();
    let limit = names.session_timeout() + LIMIT;
    while other.owned.active.len() < 2 {
        other.beat()?;
        assert!(
            last_beat.elapsed() < limit,
            "the tasks of the silent member were never reassigned"
        );
        std::thread::sleep(Duration::from_millis(50));
    }
    // Allow for a small difference between the client and broker clocks.
    assert!(
        last_beat.elapsed() + Duration::from_millis(200) > names.session_timeout(),
        "removed before the timeout"
    );
    let woken = silent.beat();
    assert_rejected(&woken, ErrorClass::Migrated, 25);
    silent.join()?;
    await_tasks(&mut [&mut silent, &mut other], &[1, 1])?;
    Ok(())
}

/// A heartbeat with a wrong epoch fails with `FENCED_MEMBER_EPOCH` (110). The member rejoins and gets its tasks again.
pub fn a_wrong_epoch_is_fenced_and_a_rejoin_gets_the_tasks_again(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 2)])?;
    let topology = topology_reading(&[names.topic("t")]);
    let mut member = join_group(cluster, names, "m", &topology, 2)?;
    let epoch = member.identity.member_epoch;
    // Even the previous epoch is rejected here. The coordinator accepts it as the result of a lost response only if the
    // heartbeat lists the owned tasks, and these heartbeats do not.
    for wrong_epoch in [epoch + 1, epoch + 100, epoch - 1].into_iter().filter(|e| *e > 0) {
        member.identity.member_epoch = wrong_epoch;
        let outcome = member.beat();
        assert_rejected(&outcome, ErrorClass::Migrated, 110);
    }
    let response = member.join()?;
    assert_eq!(member.owned.active, tasks(0..2), "complete lists in the join response");
    assert_eq!(response.member_epoch, epoch, "nothing else has changed");
    await_tasks(&mut [&mut member], &[2])?;
    Ok(())
}

/// A member that does not revoke its tasks in time is removed, even if it keeps sending heartbeats.
pub fn a_revocation_that_is_not_acknowledged_removes_the_member(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 2)])?;
    let topology = topology_reading(&[names.topic("t")]);
    let mut unresponsive = Member::new(cluster, names, "a", &topology)?;
    unresponsive.rebalance_timeout_ms = 2_000;
    unresponsive.join()?;
    await_tasks(&mut [&mut unresponsive], &[2])?;
    let mut other = Member::new(cluster, names, "b", &topology)?;
    other.join()?;
    let start = Instant::now();
    let rejection = loop {
        if let Err(error) = unresponsive.beat_without_acknowledging() {
            break error;
        }
        other.beat()?;
        assert!(start.elapsed() < LIMIT, "the member was never removed");
        std::thread::sleep(Duration::from_millis(50));
    };
    assert_eq!(
        (rejection.class, rejection.code),
        (ErrorClass::Migrated, 25),
        "{rejection}"
    );
    assert!(
        start.elapsed() > Duration::from_millis(1_500),
        "removed before the timeout"
    );
    heartbeat_until(&mut [&mut other], "the tasks", |members, _| {
        members.iter().all(|m| m.owned.active.len() == 2)
    })?;
    Ok(())
}

/// The coordinator sends a new assignment only once. If it sends it in response to a delayed heartbeat on a member's
/// old connection, the member misses it. No later response repeats it, even if the heartbeat lists the owned tasks. The
/// member can learn the assignment only by describing the group or by rejoining.
pub fn a_lost_assignment_is_described_but_never_resent(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 4)])?;
    let topology = topology_reading(&[names.topic("t")]);
    let mut member = join_group(cluster, names, "a", &topology, 4)?;
    let epoch = member.identity.member_epoch;
    let describe = |member: &mut Member| -> Result<_, ClusterError> {
        let seen = member.describe_member()?.unwrap_or_default();
        Ok((seen.member_epoch, seen.assigned.active))
    };
    assert_eq!(describe(&mut member)?, (epoch, tasks(0..4)));

    // First, the member misses a revocation.
    let mut other = Member::new(cluster, names, "b", &topology)?;
    assert_eq!(other.describe_member()?, None, "not a member yet");
    other.join()?;
    let mut late = send_delayed_heartbeats(cluster, names, &topology, &member, 2, &mut || other.beat().map(|_| ()))?;
    for owned in [None, Some(member.owned.clone())] {
        assert_eq!(member.beat_with(owned)?.assigned, None);
    }
    assert_eq!(describe(&mut member)?, (epoch, late.owned.active.clone()));
    member.join()?;
    assert_eq!(
        member.owned.active, late.owned.active,
        "a join gets the whole assignment"
    );
    await_tasks(&mut [&mut member, &mut other], &[2, 2])?;

    // Then it misses an assignment of more tasks.
    other.leave()?;
    late = send_delayed_heartbeats(cluster, names, &topology, &member, 4, &mut || Ok(()))?;
    let response = member.beat_with(Some(member.owned.clone()))?;
    assert_eq!(
        (response.member_epoch, response.assigned),
        (late.identity.member_epoch, None)
    );
    assert_eq!(describe(&mut member)?, (late.identity.member_epoch, tasks(0..4)));
    member.join()?;
    await_tasks(&mut [&mut member], &[4])?;
    Ok(())
}

/// Simulates delayed heartbeats of `member`, by sending heartbeats with its identity over a second connection until a
/// response assigns `count` tasks. Calls `after_heartbeat` after each heartbeat.
fn send_delayed_heartbeats(
    cluster: &dyn Cluster,
    names: &TestNames,
    topology: &TopologyDescription,
    member: &Member,
    count: usize,
    after_heartbeat: &mut dyn FnMut() -> Result<(), ClusterError>,
) -> Result<Member, ClusterError> {
    let mut late = Member::new(cluster, names, &member.identity.member_id, topology)?;
    late.identity = member.identity.clone();
    let start = Instant::now();
    while late.owned.active.len() != count {
        late.beat_without_acknowledging()?;
        after_heartbeat()?;
        assert!(start.elapsed() < LIMIT, "the group never assigned {count} tasks");
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(late)
}
