//! Tests task balance across members and processes, and standby placement.
use super::{
    World,
    groups::{Member, topology, world},
};
use crate::MemoryClusterConfig;

fn with_standbys(partitions: i32) -> World {
    let config = MemoryClusterConfig {
        num_standby_replicas: 1,
        ..MemoryClusterConfig::default()
    };
    let world = world(config, partitions);
    world.cluster.create_topic("s", partitions, &[]).unwrap();
    world
}

fn settle(members: &mut [&mut Member]) {
    for _ in 0..6 {
        for member in members.iter_mut() {
            member.heartbeat();
        }
    }
}

#[test]
fn tasks_are_balanced_over_members_of_all_processes() {
    let world = world(MemoryClusterConfig::default(), 4);
    let plain = topology(false, &[]);
    let mut a = Member::new(&world, "a", "p", &plain);
    let mut b = Member::new(&world, "b", "p", &plain);
    let mut c = Member::new(&world, "c", "q", &plain);
    settle(&mut [&mut a, &mut b, &mut c]);
    let mut counts = [&a, &b, &c].map(|m| m.owned.active.len());
    assert_eq!(counts.iter().sum::<usize>(), 4);
    counts.sort_unstable();
    assert_eq!(counts, [1, 1, 2]);
}

#[test]
fn extra_member_stays_idle_and_no_task_moves() {
    let world = world(MemoryClusterConfig::default(), 2);
    let plain = topology(false, &[]);
    let mut a = Member::new(&world, "a", "p", &plain);
    let mut b = Member::new(&world, "b", "q", &plain);
    settle(&mut [&mut a, &mut b]);
    let before = (a.partitions(), b.partitions());
    let mut aa = Member::new(&world, "aa", "r", &plain);
    settle(&mut [&mut aa, &mut a, &mut b]);
    assert_eq!((a.partitions(), b.partitions()), before);
    assert!(aa.owned.active.is_empty());
    assert!(aa.status.is_empty());
}

#[test]
fn standbys_are_assigned_only_while_a_second_process_exists() {
    let world = with_standbys(4);
    let stateful = topology(true, &[]);
    let mut a = Member::new(&world, "a", "p", &stateful);
    a.heartbeat();
    assert_eq!(a.partitions(), (vec![0, 1, 2, 3], vec![]), "no second process");
    let mut b = Member::new(&world, "b", "q", &stateful);
    settle(&mut [&mut a, &mut b]);
    assert_eq!(a.partitions(), (vec![0, 1], vec![2, 3]));
    assert_eq!(b.partitions(), (vec![2, 3], vec![0, 1]));
    let mut twin = Member::new(&world, "c", "q", &stateful);
    settle(&mut [&mut a, &mut b, &mut twin]);
    let of_q: Vec<i32> = [b.partitions().1, twin.partitions().1].concat();
    let of_p = a.partitions().0;
    assert!(
        of_q.iter().all(|t| of_p.contains(t)),
        "a standby is never in the process of its active task"
    );
    b.leave();
    twin.leave();
    settle(&mut [&mut a]);
    assert_eq!(a.partitions(), (vec![0, 1, 2, 3], vec![]));
}

#[test]
fn a_standby_becomes_active_in_two_steps() {
    let world = with_standbys(2);
    let stateful = topology(true, &[]);
    let mut a = Member::new(&world, "a", "p", &stateful);
    let mut b = Member::new(&world, "b", "q", &stateful);
    settle(&mut [&mut a, &mut b]);
    assert_eq!(b.partitions(), (vec![1], vec![0]));
    a.leave();
    b.heartbeat();
    assert_eq!(b.partitions(), (vec![1], vec![]), "the standby is revoked first");
    b.heartbeat();
    assert_eq!(b.partitions(), (vec![0, 1], vec![]));
}

#[test]
fn unowned_task_is_assigned_to_its_standby() {
    let world = with_standbys(3);
    let stateful = topology(true, &[]);
    let mut a = Member::new(&world, "a", "p", &stateful);
    let mut b = Member::new(&world, "b", "q", &stateful);
    let mut c = Member::new(&world, "c", "r", &stateful);
    settle(&mut [&mut a, &mut b, &mut c]);
    for member in [&a, &b, &c] {
        assert_eq!((member.owned.active.len(), member.owned.standby.len()), (1, 1));
    }
    let orphan = a.owned.active[0];
    let successor_is_b = b.owned.standby.contains(&orphan);
    a.leave();
    settle(&mut [&mut b, &mut c]);
    let successor = if successor_is_b { &b } else { &c };
    assert!(
        successor.owned.active.contains(&orphan),
        "{:?} {:?}",
        b.partitions(),
        c.partitions()
    );
}
