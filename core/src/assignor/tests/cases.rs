//! Examples of the assignor's behaviour.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::world::{NOW_MS, World, subtopology, task};
use crate::{
    assignor::{Instructions, PayloadError, Position, Subscription, plan},
    cluster::{TaskId, TopicPartition, classic::JoinedMember},
};

/// A changelog that is longer than the acceptable recovery lag.
const LONG: Option<i64> = Some(1_000_000);

fn active(told: &Instructions) -> Vec<TaskId> {
    told.active.iter().map(|(task, _)| *task).collect()
}

fn standby(told: &Instructions) -> Vec<TaskId> {
    told.standby.iter().map(|(task, _)| *task).collect()
}

/// Returns the number of active tasks of each member.
fn running(world: &World) -> Vec<usize> {
    world.threads.values().map(|thread| thread.active.len()).collect()
}

fn member(id: &str, subscription: &Subscription) -> JoinedMember {
    JoinedMember {
        member_id: id.to_owned(),
        instance_id: None,
        subscription: subscription.encode().unwrap(),
    }
}

#[test]
fn the_first_member_gets_everything_at_once() {
    let mut world = World::new([subtopology(0, 3, None), subtopology(1, 3, LONG)]);
    world.start(1, 1);
    let told = &world.plan().instructions["001-0"];
    assert_eq!(
        active(told),
        [task(0, 0), task(0, 1), task(0, 2), task(1, 0), task(1, 1), task(1, 2)]
    );
    assert_eq!((told.join_again_ms, told.error), (None, Instructions::NONE));
}

#[test]
fn a_second_member_gets_its_half_once_the_first_has_given_it_back() {
    let mut world = World::new([subtopology(0, 4, None)]);
    world.start(1, 1);
    world.settle();
    world.start(2, 1);
    let plan = world.plan();
    assert_eq!(active(&plan.instructions["001-0"]), [task(0, 0), task(0, 1)]);
    assert_eq!(active(&plan.instructions["002-0"]), []);
    assert_eq!(plan.instructions["001-0"].join_again_ms, Some(0));
    world.follow(&plan);
    let plan = world.plan();
    assert_eq!(active(&plan.instructions["001-0"]), [task(0, 0), task(0, 1)]);
    assert_eq!(active(&plan.instructions["002-0"]), [task(0, 2), task(0, 3)]);
    assert!(plan.instructions.values().all(|told| told.join_again_ms.is_none()));
}

#[test]
fn state_is_copied_before_a_task_moves_to_it_and_only_so_much_at_a_time() {
    let mut world = World::new([subtopology(0, 8, LONG)]);
    world.start(1, 1);
    world.settle();
    world.start(2, 1);
    for moved in [0, 2, 4] {
        let (_, plan) = world.rebalance();
        assert_eq!(running(&world), [8 - moved, moved]);
        let warming = if moved < 4 { 2 } else { 0 };
        assert_eq!(standby(&plan.instructions["002-0"]).len(), warming);
        let looks: Vec<i64> = plan
            .instructions
            .values()
            .filter_map(|told| told.join_again_ms)
            .collect();
        assert_eq!(looks, if warming > 0 { vec![NOW_MS + 600_000] } else { vec![] });
        world.catch_up();
    }
}

#[test]
fn a_copy_that_has_not_caught_up_is_finished_before_others_are_begun() {
    let mut world = World::new([subtopology(0, 8, LONG)]);
    world.start(1, 1);
    world.settle();
    world.start(2, 1);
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
fn standbys_take_over_at_once() {
    let mut world = World::new([subtopology(0, 9, LONG)]).with_standbys(1);
    (1..=3).for_each(|process| world.start(process, 1));
    world.settle();
    let copies = world.standbys();
    let lost: BTreeSet<TaskId> = world.threads["002-0"].active.clone();
    world.stop(2);
    let (rebalances, _) = world.rebalance();
    assert_eq!(rebalances, 1);
    for (task, place) in world.places() {
        assert!(
            !lost.contains(&task) || copies.contains(&(task, place)),
            "{task:?} starts without its state"
        );
    }
}

#[test]
fn a_process_that_comes_back_gets_the_tasks_it_has_the_state_of() {
    let mut world = World::new([subtopology(0, 6, LONG)]);
    (1..=3).for_each(|process| world.start(process, 1));
    world.settle();
    let before = world.places();
    world.stop(2);
    world.rebalance();
    world.start(2, 1);
    world.rebalance();
    assert_eq!(world.places(), before);
}

#[test]
fn an_instance_keeps_its_place_under_another_member_id() {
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
fn few_tasks_are_spread_over_processes_not_over_threads_of_one() {
    let mut world = World::new([subtopology(0, 4, None)]);
    world.start(1, 4);
    world.settle();
    world.start(2, 4);
    world.settle();
    let on_first = world.places().values().filter(|process| **process == 1).count();
    assert_eq!(on_first, 2);
}

#[test]
fn larger_processes_get_more() {
    let mut world = World::new([subtopology(0, 8, None)]);
    world.start(1, 3);
    world.start(2, 1);
    world.settle();
    assert_eq!(running(&world), [2, 2, 2, 2]);
}

#[test]
fn costly_and_cheap_subtopologies_are_mixed() {
    let mut world = World::new([subtopology(0, 4, None), subtopology(1, 4, None)]);
    world.start(1, 1);
    world.settle();
    world.start(2, 1);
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
fn copies_are_in_other_zones_as_long_as_there_are_any() {
    let mut world = World::new([subtopology(0, 12, LONG)]).with_standbys(2);
    for (process, zone) in [(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "c")] {
        world.zones.insert(process, zone.to_owned());
        world.start(process, 1);
    }
    world.settle();
    for (task, place) in world.places() {
        let copies = world
            .standbys()
            .into_iter()
            .filter(|(copy, _)| *copy == task)
            .map(|(_, process)| process);
        let zones: BTreeSet<&String> = copies.chain([place]).map(|process| &world.zones[&process]).collect();
        assert_eq!(zones.len(), 3, "{task:?}");
    }
}

#[test]
fn a_new_process_takes_standbys_too() {
    let mut world = World::new([subtopology(0, 12, LONG)]).with_standbys(1);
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
fn nothing_moves_while_the_ends_of_changelogs_are_unknown() {
    let mut world = World::new([subtopology(0, 4, LONG)]);
    world.start(1, 1);
    world.settle();
    world.start(2, 1);
    world.tasks.get_mut(&task(0, 3)).unwrap().end = None;
    let plan = world.plan();
    assert_eq!(active(&plan.instructions["001-0"]).len(), 4);
    assert_eq!(plan.instructions["002-0"], Instructions::default());
    assert_eq!(plan.instructions["001-0"].join_again_ms, Some(NOW_MS + 600_000));
}

/// Returns the active tasks of two members that claim the same task in these generations.
fn two_claims(generations: [i32; 2]) -> [Vec<TaskId>; 2] {
    let world = World::new([subtopology(0, 1, None), subtopology(1, 1, None)]);
    let owned = world.tasks[&task(0, 0)].inputs.clone();
    let joined = [(1, generations[0]), (2, generations[1])].map(|(process, generation)| {
        let said = Subscription {
            owned: owned.clone(),
            generation,
            process_id: [process; 16],
            ..Subscription::default()
        };
        member(&process.to_string(), &said)
    });
    let plan = plan(&joined, &world.tasks, &world.settings, NOW_MS);
    ["1", "2"].map(|id| active(&plan.instructions[id]))
}

#[test]
fn of_two_claims_the_newer_counts() {
    assert_eq!(two_claims([7, 8]), [[task(1, 0)], [task(0, 0)]]);
    assert_eq!(two_claims([8, 7]), [[task(0, 0)], [task(1, 0)]]);
}

#[test]
fn of_two_claims_of_one_generation_both_are_given_back() {
    assert_eq!(two_claims([7, 7]), [vec![], vec![task(1, 0)]]);
}

#[test]
fn a_claim_to_a_part_of_a_task_holds_it_back() {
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
    assert!(plan.instructions.values().all(|told| told.active.is_empty()));
    assert!(plan.instructions.values().any(|told| told.join_again_ms == Some(0)));
}

#[test]
fn unknown_topics_and_tasks_are_passed_over() {
    let mut world = World::new([subtopology(0, 2, LONG)]);
    world.start(1, 1);
    let mut said = world.subscription("001-0");
    said.owned = vec![TopicPartition::new(Arc::from("gone"), 3)];
    said.positions = vec![(task(9, 9), Position::Running), (task(0, -1), Position::At(3))];
    let plan = plan(&[member("001-0", &said)], &world.tasks, &world.settings, NOW_MS);
    assert_eq!(plan, world.plan());
}

#[test]
fn a_member_that_is_not_understood_is_named_and_gets_nothing() {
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
fn when_one_member_wants_the_application_to_stop_all_are_told() {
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
    assert!(plan.instructions.values().all(|told| *told == stop));
}

#[test]
fn nobody_is_there() {
    let world = World::new([subtopology(0, 2, LONG)]);
    assert_eq!(world.plan(), crate::assignor::Plan::default());
}
