//! Examples of the assignor's behaviour.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::world::{NOW_MS, World, is_final, member, subtopology, task};
use crate::{
    assignor::{Instructions, PayloadError, Position, Subscription, plan},
    cluster::{TaskId, TopicPartition, internal::classic::JoinedMember},
};

const LONG_LOG: Option<i64> = Some(1_000_000);

fn active(assignment: &Instructions) -> Vec<TaskId> {
    assignment.active.iter().map(|(task, _)| *task).collect()
}

fn standby(assignment: &Instructions) -> Vec<TaskId> {
    assignment.standby.iter().map(|(task, _)| *task).collect()
}

fn active_task_counts(world: &World) -> Vec<usize> {
    world.threads.values().map(|thread| thread.active.len()).collect()
}

/// Settles the group with one member, and starts a second.
fn with_second_member(mut world: World) -> World {
    world.start(1, 1);
    world.settle();
    world.start(2, 1);
    world
}

#[test]
fn first_member_gets_all_tasks_immediately() {
    let mut world = World::new([subtopology(0, 3, None), subtopology(1, 3, LONG_LOG)]);
    world.start(1, 1);
    let assignment = &world.plan().instructions["001-0"];
    assert_eq!(
        active(assignment),
        [task(0, 0), task(0, 1), task(0, 2), task(1, 0), task(1, 1), task(1, 2)]
    );
    assert_eq!((assignment.join_again_ms, assignment.error), (None, Instructions::NONE));
}

#[test]
fn second_member_gets_its_half_after_revocation() {
    let mut world = with_second_member(World::new([subtopology(0, 4, None)]));
    let plan = world.plan();
    assert_eq!(active(&plan.instructions["001-0"]), [task(0, 0), task(0, 1)]);
    assert_eq!(active(&plan.instructions["002-0"]), []);
    assert_eq!(plan.instructions["001-0"].join_again_ms, Some(0));
    world.apply_plan(&plan);
    let plan = world.plan();
    assert_eq!(active(&plan.instructions["001-0"]), [task(0, 0), task(0, 1)]);
    assert_eq!(active(&plan.instructions["002-0"]), [task(0, 2), task(0, 3)]);
    assert!(is_final(&plan));
}

#[test]
fn second_member_takes_the_tasks_that_were_revoked_for_it_although_it_keeps_standbys() {
    let mut world = with_second_member(World::new([subtopology(0, 4, Some(100))]).with_standbys(1));
    let (rebalances, plan) = world.rebalance();
    assert_eq!(active(&plan.instructions["002-0"]), [task(0, 2), task(0, 3)]);
    assert_eq!(standby(&plan.instructions["002-0"]), [task(0, 0), task(0, 1)]);
    assert_eq!(rebalances, 2);
}

#[test]
fn max_warmup_replicas_limits_the_tasks_moved_per_rebalance() {
    let mut world = with_second_member(World::new([subtopology(0, 8, LONG_LOG)]));
    for moved in [0, 2, 4] {
        let (_, plan) = world.rebalance();
        assert_eq!(active_task_counts(&world), [8 - moved, moved]);
        let warming = if moved < 4 { 2 } else { 0 };
        assert_eq!(standby(&plan.instructions["002-0"]).len(), warming);
        let probes: Vec<i64> = plan
            .instructions
            .values()
            .filter_map(|assignment| assignment.join_again_ms)
            .collect();
        assert_eq!(probes, if warming > 0 { vec![NOW_MS + 600_000] } else { vec![] });
        world.catch_up();
    }
}

#[test]
fn warmups_in_progress_finish_before_new_ones_start() {
    let mut world = with_second_member(World::new([subtopology(0, 8, LONG_LOG)]));
    let (_, first) = world.rebalance();
    world
        .disks
        .get_mut(&2)
        .unwrap()
        .values_mut()
        .for_each(|position| *position = 5);
    let (_, second) = world.rebalance();
    assert_eq!(
        standby(&first.instructions["002-0"]),
        standby(&second.instructions["002-0"])
    );
}

#[test]
fn standbys_take_over_in_one_rebalance() {
    let mut world = World::new([subtopology(0, 9, LONG_LOG)]).with_standbys(1);
    (1..=3).for_each(|process| world.start(process, 1));
    world.settle();
    let standbys = world.standbys();
    let lost: BTreeSet<TaskId> = world.threads["002-0"].active.clone();
    world.stop(2);
    let (rebalances, _) = world.rebalance();
    assert_eq!(rebalances, 1);
    for (task, owner) in world.owners() {
        assert!(
            !lost.contains(&task) || standbys.contains(&(task, owner)),
            "{task:?} starts without its state"
        );
    }
}

#[test]
fn restarted_process_gets_the_tasks_of_its_local_state() {
    let mut world = World::new([subtopology(0, 6, LONG_LOG)]);
    (1..=3).for_each(|process| world.start(process, 1));
    world.settle();
    let before = world.owners();
    world.stop(2);
    world.rebalance();
    world.start(2, 1);
    world.rebalance();
    assert_eq!(world.owners(), before);
}

#[test]
fn static_member_keeps_its_tasks_with_a_new_member_id() {
    let mut world = World::new([subtopology(0, 3, None)]);
    world.start(1, 2);
    let tasks = |member_ids: [&str; 2]| {
        let mut joined = world.joined();
        for ((member, instance), id) in joined.iter_mut().zip(["one", "two"]).zip(member_ids) {
            member.instance_id = Some(instance.to_owned());
            member.member_id = id.to_owned();
        }
        let plan = plan(&joined, &world.tasks, &world.settings, NOW_MS);
        member_ids.map(|id| active(&plan.instructions[id]))
    };
    assert_eq!(tasks(["a", "b"]), tasks(["z", "b"]));
}

#[test]
fn tasks_are_spread_over_processes_before_threads() {
    let mut world = World::new([subtopology(0, 4, None)]);
    world.start(1, 4);
    world.settle();
    world.start(2, 4);
    world.settle();
    let on_first = world.owners().values().filter(|process| **process == 1).count();
    assert_eq!(on_first, 2);
}

#[test]
fn process_with_more_threads_gets_more_tasks() {
    let mut world = World::new([subtopology(0, 8, None)]);
    world.start(1, 3);
    world.start(2, 1);
    world.settle();
    assert_eq!(active_task_counts(&world), [2, 2, 2, 2]);
}

#[test]
fn each_subtopology_is_spread_over_the_members() {
    let mut world = with_second_member(World::new([subtopology(0, 4, None), subtopology(1, 4, None)]));
    world.settle();
    for thread in world.threads.values() {
        assert_eq!(
            thread.active.iter().filter(|task| task.subtopology == 0).count(),
            2,
            "{thread:?}"
        );
    }
}

#[test]
fn standbys_are_spread_over_zones() {
    let mut world = World::new([subtopology(0, 12, LONG_LOG)]).with_standbys(2);
    for (process, zone) in [(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "c")] {
        world.zones.insert(process, zone.to_owned());
        world.start(process, 1);
    }
    world.settle();
    for (task, owner) in world.owners() {
        let standbys = world
            .standbys()
            .into_iter()
            .filter(|(standby, _)| *standby == task)
            .map(|(_, process)| process);
        let zones: BTreeSet<&String> = standbys.chain([owner]).map(|process| &world.zones[&process]).collect();
        assert_eq!(zones.len(), 3, "{task:?}");
    }
}

#[test]
fn new_process_receives_active_and_standby_tasks() {
    let mut world = World::new([subtopology(0, 12, LONG_LOG)]).with_standbys(1);
    (1..=3).for_each(|process| world.start(process, 1));
    world.settle();
    world.start(4, 1);
    world.settle();
    let loads: Vec<usize> = world
        .threads
        .values()
        .map(|thread| thread.active.len() + thread.standby.len())
        .collect();
    assert_eq!(loads, [6, 6, 6, 6]);
}

#[test]
fn no_task_moves_while_a_changelog_end_offset_is_unknown() {
    let mut world = with_second_member(World::new([subtopology(0, 4, LONG_LOG)]));
    world.tasks.get_mut(&task(0, 3)).unwrap().end = None;
    let plan = world.plan();
    assert_eq!(active(&plan.instructions["001-0"]).len(), 4);
    assert_eq!(plan.instructions["002-0"], Instructions::default());
    assert_eq!(plan.instructions["001-0"].join_again_ms, Some(NOW_MS + 600_000));
}

/// Returns the active tasks of two members that claim the same task in these generations.
fn resolve_claims(generations: [i32; 2]) -> [Vec<TaskId>; 2] {
    let world = World::new([subtopology(0, 1, None), subtopology(1, 1, None)]);
    let owned = world.tasks[&task(0, 0)].inputs.clone();
    let joined = [(1, generations[0]), (2, generations[1])].map(|(process, generation)| {
        let subscription = Subscription {
            owned: owned.clone(),
            generation,
            process_id: [process; 16],
            ..Subscription::default()
        };
        member(&process.to_string(), &subscription)
    });
    let plan = plan(&joined, &world.tasks, &world.settings, NOW_MS);
    ["1", "2"].map(|id| active(&plan.instructions[id]))
}

#[test]
fn claim_of_the_newer_generation_wins() {
    assert_eq!(resolve_claims([7, 8]), [[task(1, 0)], [task(0, 0)]]);
    assert_eq!(resolve_claims([8, 7]), [[task(0, 0)], [task(1, 0)]]);
}

#[test]
fn conflicting_claims_of_one_generation_are_both_revoked() {
    assert_eq!(resolve_claims([7, 7]), [vec![], vec![task(1, 0)]]);
}

#[test]
fn partially_claimed_task_is_withheld() {
    // This happens when a topic moves to another sub-topology.
    let world = World::new([subtopology(0, 1, None)]);
    let [a, b] = [0, 1].map(|at| vec![world.tasks[&task(0, 0)].inputs[at].clone()]);
    let joined = [(1, a), (2, b)].map(|(process, owned)| {
        member(
            &process.to_string(),
            &Subscription {
                owned,
                process_id: [process; 16],
                ..Subscription::default()
            },
        )
    });
    let plan = plan(&joined, &world.tasks, &world.settings, NOW_MS);
    assert!(
        plan.instructions
            .values()
            .all(|assignment| assignment.active.is_empty())
    );
    assert!(
        plan.instructions
            .values()
            .any(|assignment| assignment.join_again_ms == Some(0))
    );
}

#[test]
fn unknown_topics_and_tasks_are_ignored() {
    let mut world = World::new([subtopology(0, 2, LONG_LOG)]);
    world.start(1, 1);
    let mut subscription = world.subscription("001-0");
    subscription.owned = vec![TopicPartition::new(Arc::from("gone"), 3)];
    subscription.positions = vec![(task(9, 9), Position::Running), (task(0, -1), Position::At(3))];
    let plan = plan(&[member("001-0", &subscription)], &world.tasks, &world.settings, NOW_MS);
    assert_eq!(plan, world.plan());
}

#[test]
fn invalid_subscription_is_reported_and_gets_no_tasks() {
    let mut world = World::new([subtopology(0, 2, None)]);
    world.start(1, 1);
    let mut joined = world.joined();
    joined.push(JoinedMember {
        member_id: "old".to_owned(),
        instance_id: None,
        subscription: vec![0, 1],
    });
    let plan = plan(&joined, &world.tasks, &world.settings, NOW_MS);
    assert_eq!(
        plan.unreadable,
        BTreeMap::from([("old".to_owned(), PayloadError::Short)])
    );
    assert_eq!(plan.instructions["old"], Instructions::default());
    assert_eq!(active(&plan.instructions["001-0"]).len(), 2);
}

#[test]
fn shutdown_request_reaches_all_members() {
    let mut world = World::new([subtopology(0, 2, None)]);
    world.start(1, 2);
    let mut joined = world.joined();
    joined[1] = member(
        "001-1",
        &Subscription {
            shutdown: true,
            ..world.subscription("001-1")
        },
    );
    let plan = plan(&joined, &world.tasks, &world.settings, NOW_MS);
    let stop = Instructions {
        error: Instructions::SHUTDOWN,
        ..Instructions::default()
    };
    assert!(plan.instructions.values().all(|assignment| *assignment == stop));
}

#[test]
fn empty_group_has_an_empty_plan() {
    let world = World::new([subtopology(0, 2, LONG_LOG)]);
    assert_eq!(world.plan(), crate::assignor::Plan::default());
}

#[test]
fn the_replicas_of_a_process_that_has_left_are_replaced_only_after_a_restart_would_have_ended() {
    let mut world = World::new([subtopology(0, 6, LONG_LOG)]).with_standbys(1);
    (1..=3).for_each(|process| world.start(process, 1));
    world.settle();
    let (disks, at_ms) = (world.disks.clone(), NOW_MS + 60_000);
    world.stop(3);
    world.settings.replace_replicas_at_ms = at_ms;
    while world.apply_plan(&world.plan()) {}
    assert_eq!((world.owners().len(), &world.disks), (6, &disks));
    assert!(
        world
            .plan()
            .instructions
            .values()
            .any(|assignment| assignment.join_again_ms == Some(at_ms))
    );
    world.settings.replace_replicas_at_ms = NOW_MS;
    world.rebalance();
    assert_eq!(world.standbys().len(), 6);
}

#[test]
fn a_large_group_fits_into_a_record_and_every_member_can_find_all_endpoints() {
    let tasks = BTreeMap::from_iter(
        [subtopology(0, 1_000, None), subtopology(1, 1_000, LONG_LOG)]
            .into_iter()
            .flatten(),
    );
    for java_members in [0, 1] {
        let members = Vec::from_iter((0..100_u8).map(|n| {
            let tag = (n >= java_members).then(|| (Subscription::DESCRIBES_TAG.to_owned(), String::new()));
            let (process_id, endpoint) = ([n; 16], Some((format!("shop-{n}.shop.example"), 8080)));
            let subscription = Subscription {
                process_id,
                endpoint,
                tags: tag.into_iter().collect(),
                generation: -1,
                ..Subscription::default()
            };
            member(&format!("{n:03}"), &subscription)
        }));
        let plan = plan(&members, &tasks, &World::new([]).settings, NOW_MS);
        let encoded = Vec::from_iter(
            plan.instructions
                .values()
                .map(|assignment| assignment.encode().unwrap()),
        );
        assert!(encoded.iter().map(Vec::len).sum::<usize>() < 256 << 10);
        let decoded = Vec::from_iter(encoded.iter().map(|bytes| Instructions::decode(bytes).unwrap()));
        let all = crate::assignor::endpoints(&decoded);
        assert_eq!(
            (all.len(), all.iter().map(|endpoint| endpoint.active.len()).sum()),
            (100, 4_000)
        );
        assert_eq!(decoded[0].endpoints == all, java_members == 1);
    }
}
