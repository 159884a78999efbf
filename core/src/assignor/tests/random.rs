//! Property tests with groups whose processes start, stop and lose their disks.
use std::collections::BTreeSet;

use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

use super::{
    rules,
    world::{ACCEPTABLE_LAG, World, member, subtopology, task},
};
use crate::{
    assignor::{Position, Subscription, plan},
    cluster::internal::classic::JoinedMember,
};

#[derive(Clone, Debug)]
enum Change {
    Start(u8, usize),
    Stop(u8),
    LoseDisk(u8),
    KillThread(prop::sample::Index),
    /// Each changelog grows by this many records, which no replica reads.
    Write(i64),
    Read(i64),
    MissRebalance(prop::sample::Index),
}

fn changes() -> impl Strategy<Value = Change> {
    prop_oneof![
        3 => (0..6_u8, 1..4_usize).prop_map(|(process, threads)| Change::Start(process, threads)),
        1 => (0..6_u8).prop_map(Change::Stop),
        1 => (0..6_u8).prop_map(Change::LoseDisk),
        1 => any::<prop::sample::Index>().prop_map(Change::KillThread),
        1 => (0..20_000_i64).prop_map(Change::Write),
        1 => (0..200_000_i64).prop_map(Change::Read),
        1 => any::<prop::sample::Index>().prop_map(Change::MissRebalance),
    ]
}

prop_compose! {
    fn worlds()(
        subtopologies in vec((1..9_i32, prop::option::of(prop_oneof![0..20_000_i64, 100_000..200_000_i64])), 1..4),
        standbys in 0..3_usize,
        warmups in 1..4_usize,
        zones in vec(prop::option::of("[ab]"), 6),
    ) -> World {
        let numbered = (0..).zip(subtopologies);
        let mut world = World::new(numbered.map(|(number, (tasks, end))| subtopology(number, tasks, end))).with_standbys(standbys);
        world.settings.warmups = warmups;
        world.zones = (0..).zip(zones).filter_map(|(process, zone)| Some((process, zone?))).collect();
        world.start(0, 1);
        world
    }
}

fn apply(world: &mut World, change: Change) {
    match change {
        Change::Start(process, threads) => {
            world.stop(process);
            world.start(process, threads);
        }
        Change::Stop(process) => world.stop(process),
        Change::LoseDisk(process) => {
            world.stop(process);
            world.disks.remove(&process);
        }
        Change::KillThread(thread) if !world.threads.is_empty() => {
            let id = world
                .threads
                .keys()
                .nth(thread.index(world.threads.len()))
                .unwrap()
                .clone();
            world.threads.remove(&id);
        }
        Change::Write(records) => {
            for facts in world.tasks.values_mut() {
                facts.end = facts.end.map(|end| end + records);
            }
        }
        Change::Read(records) => world.advance_replicas(records),
        Change::MissRebalance(thread) if !world.threads.is_empty() => {
            let (id, before) = world.threads.iter().nth(thread.index(world.threads.len())).unwrap();
            let (id, before) = (id.clone(), before.clone());
            let plan = world.plan();
            rules::check_plan(world, &plan);
            world.apply_plan(&plan);
            world.threads.insert(id, before);
        }
        Change::KillThread(_) | Change::MissRebalance(_) => {}
    }
    if world.threads.is_empty() {
        world.start(7, 1);
    }
}

/// Generates arbitrary, possibly conflicting subscriptions.
fn claims() -> impl Strategy<Value = Vec<Claims>> {
    let claims = (
        0..4_u8,
        0..3_i32,
        vec((0..3_u32, 0..5_i32), 0..6),
        vec((0..3_u32, 0..5_i32, -3..30_000_i64), 0..6),
    );
    vec(claims, 1..8)
}

/// A member's subscription: its process number, its generation, its owned tasks as (sub-topology, partition), and its
/// local state as (sub-topology, partition, sum of changelog offsets).
type Claims = (u8, i32, Vec<(u32, i32)>, Vec<(u32, i32, i64)>);

fn joined((at, (process, generation, owned, positions)): (usize, &Claims), world: &World) -> JoinedMember {
    let owned = owned
        .iter()
        .filter_map(|(subtopology, partition)| world.tasks.get(&task(*subtopology, *partition)));
    let position = |sum| match sum {
        -3 | -1 => Position::Unknown,
        -2 => Position::Running,
        sum => Position::At(sum),
    };
    let subscription = Subscription {
        owned: owned.flat_map(|facts| facts.inputs.clone()).collect(),
        generation: *generation,
        process_id: [*process; 16],
        positions: positions
            .iter()
            .map(|(s, p, sum)| (task(*s, *p), position(*sum)))
            .collect(),
        tags: world.closing_tag(*process).into_iter().collect(),
        ..Subscription::default()
    };
    member(&at.to_string(), &subscription)
}

fn fixed_seed_config() -> ProptestConfig {
    ProptestConfig {
        cases: 60,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(7),
        ..ProptestConfig::default()
    }
}

proptest! {
#![proptest_config(fixed_seed_config())]

    #[test]
    fn random_changes_keep_the_invariants_and_the_group_settles(mut world in worlds(), changes in vec((changes(), any::<bool>()), 1..8)) {
        for (change, settle) in changes {
            apply(&mut world, change);
            rules::check_join_order_independence(&world);
            world.rebalance();
            if settle {
                world.catch_up();
                let before = (world.owners(), world.standbys());
                let rounds = world.settle();
                rules::check_settled(&world);
                let moved = world.owners().iter().filter(|(task, owner)| before.0.get(task) != Some(owner)).count();
                let new_standbys = world.standbys().difference(&before.1).copied().collect::<BTreeSet<_>>().len();
                prop_assert!(rounds <= (moved + new_standbys).div_ceil(world.settings.warmups) + 2, "{rounds} rounds for {moved} + {new_standbys}");
            }
        }
    }

    #[test]
    fn closing_processes_run_their_tasks_until_the_next_owners_have_caught_up(
        mut world in worlds(),
        threads in vec(1..4_usize, 1..5),
        closing in prop::collection::btree_set(0..5_u8, 1..4),
        speed in 20_000..200_000_i64,
    ) {
        for (process, threads) in (1..).zip(threads) {
            world.start(process, threads);
        }
        world.settle();
        world.catch_up();
        let before = world.owners();
        world.closing = closing;
        let has_successor = world.threads.values().any(|thread| !world.closing.contains(&thread.process));
        for round in 0.. {
            prop_assert!(round <= if has_successor { 200_000 / speed + 8 } else { 1 }, "a process waits too long");
            rules::check_join_order_independence(&world);
            world.apply_plan(&world.plan());
            let owners = world.owners();
            for (task, process) in &owners {
                prop_assert!(world.lag(*process, task) <= ACCEPTABLE_LAG, "{task:?} needs a restoration");
                prop_assert!(!world.closing.contains(process) || before[task] == *process);
            }
            for process in world.closing.clone() {
                if !owners.values().any(|owner| *owner == process) {
                    world.stop(process);
                }
            }
            if owners.len() == before.len() && owners.values().all(|owner| !world.closing.contains(owner)) || world.threads.is_empty() {
                break;
            }
            // Released tasks are assigned in the next rebalance, which follows immediately.
            if owners.len() == before.len() {
                world.advance_replicas(speed);
            }
        }
    }

    #[test]
    fn claimed_tasks_are_never_assigned_to_another_member(claims in claims(), ends in vec(prop::option::of(0..30_000_i64), 2), standbys in 0..3_usize, closing in prop::option::of(0..4_u8)) {
        let mut world = World::new([subtopology(0, 4, Some(1)), subtopology(1, 4, Some(1)), subtopology(2, 4, None)]).with_standbys(standbys);
        world.closing.extend(closing);
        for (id, facts) in &mut world.tasks {
            facts.end = ends.get(id.subtopology as usize).copied().flatten();
        }
        let members: Vec<JoinedMember> = claims.iter().enumerate().map(|claim| joined(claim, &world)).collect();
        let plan = plan(&members, &world.tasks, &world.settings, 0);
        let mut assigned = BTreeSet::new();
        for (at, (process, ..)) in claims.iter().enumerate() {
            let assignment = &plan.instructions[&at.to_string()];
            for (id, _) in &assignment.active {
                prop_assert!(assigned.insert(*id), "{id:?} has two owners");
                let claim = |(_, generation, owned, _): &Claims| owned.contains(&(id.subtopology, id.partition)).then_some(*generation);
                let newest = claims.iter().filter_map(claim).max();
                let others = claims.iter().enumerate().filter(|(other, _)| *other != at);
                prop_assert!(newest.is_none() || others.filter_map(|(_, subscription)| claim(subscription)).max() < newest, "{id:?} is not free");
            }
            for (id, _) in &assignment.standby {
                let of_process = claims.iter().enumerate().filter(|(_, subscription)| subscription.0 == *process);
                let runs = |(other, _): (usize, &Claims)| plan.instructions[&other.to_string()].active.iter().any(|(task, _)| task == id);
                prop_assert!(!of_process.into_iter().any(runs), "two replicas of {id:?} in a process");
            }
        }
    }
}
