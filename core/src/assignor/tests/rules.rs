//! Checks the invariants of every assignment, and of every *settled* group: a group with no rebalance scheduled.
use std::collections::{BTreeMap, BTreeSet};

use super::world::{ACCEPTABLE_LAG, NOW_MS, World};
use crate::{
    assignor::{Instructions, Plan, plan},
    cluster::{TaskId, TopicPartition},
};

/// Checks the invariants that every plan must satisfy.
pub(super) fn check_plan(world: &World, plan: &Plan) {
    assert!(plan.unreadable.is_empty());
    assert_eq!(
        plan.instructions.keys().collect::<Vec<_>>(),
        world.threads.keys().collect::<Vec<_>>()
    );
    let owned: BTreeMap<TopicPartition, &String> = world
        .threads
        .iter()
        .flat_map(|(id, thread)| {
            thread
                .active
                .iter()
                .flat_map(move |task| world.tasks[task].inputs.iter().map(move |p| (p.clone(), id)))
        })
        .collect();
    let mut assigned = BTreeSet::new();
    let mut running = BTreeMap::<TaskId, u8>::new();
    let mut replicas = BTreeSet::<(TaskId, u8)>::new();
    for (id, assignment) in &plan.instructions {
        let process = world.threads[id].process;
        for (task, partitions) in &assignment.active {
            assert_eq!(*partitions, world.tasks[task].inputs);
            assert!(running.insert(*task, process).is_none(), "{task:?} has two owners");
            assert!(replicas.insert((*task, process)), "a process has {task:?} twice");
            for partition in partitions {
                assert!(assigned.insert(partition.clone()), "{partition:?} is assigned twice");
                assert!(
                    owned.get(partition).is_none_or(|owner| *owner == id),
                    "{partition:?} is still read by another"
                );
            }
        }
        for (task, partitions) in &assignment.standby {
            assert_eq!(*partitions, world.tasks[task].inputs);
            assert!(world.is_stateful(task), "a standby of the stateless task {task:?}");
            assert!(replicas.insert((*task, process)), "a process has {task:?} twice");
        }
    }
    check_replicas(world, (&running, &replicas), |input| owned.contains_key(input));
    let probes =
        |assignment: &&Instructions| assignment.join_again_ms == Some(NOW_MS + world.settings.probing_interval_ms);
    assert!(plan.instructions.values().filter(probes).count() <= 1);
}

fn check_replicas(
    world: &World,
    (running, replicas): (&BTreeMap<TaskId, u8>, &BTreeSet<(TaskId, u8)>),
    is_owned: impl Fn(&TopicPartition) -> bool,
) {
    let processes: BTreeSet<u8> = world.threads.values().map(|thread| thread.process).collect();
    let wanted = world.settings.standbys.min(processes.len() - 1);
    let mut counts = BTreeMap::<TaskId, usize>::new();
    for (task, _) in replicas {
        *counts.entry(*task).or_default() += 1;
    }
    let mut warmups = 0;
    for (task, facts) in &world.tasks {
        let Some(owner) = running.get(task) else {
            assert!(facts.inputs.iter().any(&is_owned), "no member runs {task:?}");
            continue;
        };
        if world.is_stateful(task) {
            let caught_up = |process: &u8| world.lag(*process, task) <= ACCEPTABLE_LAG;
            assert!(
                caught_up(owner) || !processes.iter().any(caught_up),
                "{task:?} runs where its state is not"
            );
            let standby_count = counts[task] - 1;
            // A process that waits for a withheld task starts no new replica, and each such task has one such process.
            let lacks_copy = |process: &&u8| !replicas.contains(&(*task, **process));
            let may_wait = processes
                .iter()
                .filter(lacks_copy)
                .count()
                .min(world.tasks.len() - running.len());
            let is_complete = standby_count + may_wait >= wanted;
            assert!(is_complete, "{task:?} has {standby_count} standbys");
            warmups += standby_count.saturating_sub(wanted);
        }
    }
    assert!(warmups <= world.settings.warmups, "{warmups} warm-ups");
}

pub(super) fn check_join_order_independence(world: &World) {
    let mut joined = world.joined();
    joined.reverse();
    let half = joined.len() / 2;
    joined.rotate_left(half);
    assert_eq!(plan(&joined, &world.tasks, &world.settings, NOW_MS), world.plan());
}

/// Checks that a settled group is balanced, has all its standby replicas, and stays unchanged in another rebalance.
pub(super) fn check_settled(world: &World) {
    let assert_even = |what: &str, counts: Vec<usize>| {
        let (least, most) = (counts.iter().min().unwrap(), counts.iter().max().unwrap());
        assert!(most - least <= 1, "{what} of threads: {counts:?}");
    };
    let threads = || world.threads.values();
    assert_even("tasks", threads().map(|t| t.active.len()).collect());
    assert_even(
        "stateful tasks",
        threads()
            .map(|t| t.active.iter().filter(|task| world.is_stateful(task)).count())
            .collect(),
    );
    let processes: BTreeSet<u8> = threads().map(|t| t.process).collect();
    for process in &processes {
        let own = threads().filter(|t| t.process == *process);
        assert_even(
            "active and standby tasks",
            own.map(|t| t.active.len() + t.standby.len()).collect(),
        );
    }
    let standbys = world.standbys();
    let owners = world.owners();
    assert_eq!(owners.len(), world.tasks.len());
    for (task, owner) in &owners {
        let standby_hosts: Vec<u8> = standbys
            .iter()
            .filter(|(standby, _)| standby == task)
            .map(|(_, process)| *process)
            .collect();
        let wanted = if world.is_stateful(task) {
            world.settings.standbys.min(processes.len() - 1)
        } else {
            0
        };
        assert_eq!(standby_hosts.len(), wanted, "standbys of {task:?}");
        let zones = |processes: &mut dyn Iterator<Item = &u8>| {
            processes.map(|p| world.zones.get(p)).collect::<BTreeSet<_>>().len()
        };
        let most = zones(&mut processes.iter()).min(wanted + 1);
        assert_eq!(
            zones(&mut standby_hosts.iter().chain([owner])),
            most,
            "zones with {task:?}"
        );
    }
    // Nothing moves when nothing has changed.
    let mut rebalanced = world.clone();
    let (rebalances, _) = rebalanced.rebalance();
    assert_eq!(rebalances, 1);
    for (id, thread) in &world.threads {
        assert_eq!(rebalanced.threads[id].active, thread.active, "tasks of {id}");
        assert_eq!(rebalanced.threads[id].standby, thread.standby, "standbys of {id}");
    }
}
