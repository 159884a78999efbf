//! The initial rebalance delay, and join, sync and session timeouts.
use std::time::{Duration, Instant};

use millstream_cluster::Cluster;

use super::{BEATEN, Peer, gather, joined, settle, synced, world};
use crate::{MemoryCluster, MemoryClusterConfig, tests::World};

fn patient(initial_rebalance_delay_ms: i64) -> World {
    World::new(MemoryClusterConfig {
        initial_rebalance_delay_ms,
        ..MemoryClusterConfig::default()
    })
}

#[test]
fn the_first_member_waits_for_others_and_again_when_one_has_come() {
    let world = patient(3_000);
    let (mut a, mut b) = (Peer::new(&world), Peer::new(&world));
    for peer in [&mut a, &mut b] {
        peer.name();
    }
    assert_eq!(a.join(), None);
    world.clock.advance(2_999);
    assert_eq!((a.hear(), b.join()), (None, None));
    world.clock.advance(1);
    assert_eq!(a.hear(), None, "somebody has come: others may");
    world.clock.advance(3_000);
    let group = a.joined();
    assert_eq!((group.generation, group.members.len(), group.leader), (1, 2, a.id()));
    assert_eq!(b.joined().generation, 1);
}

#[test]
fn the_first_rebalance_ends_within_the_rebalance_time_out() {
    let world = patient(3_000);
    let mut first = Peer::new(&world);
    first.rebalance_timeout_ms = 7_000;
    first.name();
    assert_eq!(first.join(), None);
    for _ in 0..6 {
        let mut other = Peer::new(&world);
        other.rebalance_timeout_ms = 7_000;
        other.name();
        assert_eq!((first.hear(), other.join()), (None, None));
        world.clock.advance(1_000);
    }
    let mut last = Peer::new(&world);
    last.name();
    assert_eq!(last.join(), None);
    world.clock.advance(1_000);
    assert_eq!(first.joined().members.len(), 8);
}

#[test]
fn who_does_not_join_in_time_is_thrown_out_even_if_it_beats() {
    let world = world();
    let (mut a, mut b) = (Peer::new(&world), Peer::new(&world));
    b.rebalance_timeout_ms = 5_000;
    settle(&mut [&mut a, &mut b]);
    assert_eq!(a.join(), None);
    for _ in 0..12 {
        assert_eq!(b.beat(), Some(Err(27)));
        assert_eq!(a.hear(), None, "the largest time-out counts");
        world.clock.advance(5_000);
    }
    assert_eq!(b.beat(), Some(Err(25)));
    assert_eq!(a.joined().members.len(), 1);
}

#[test]
fn who_does_not_ask_for_its_assignment_in_time_is_thrown_out_even_if_it_beats() {
    let world = world();
    let (mut a, mut b) = (Peer::new(&world), Peer::new(&world));
    gather(&mut [&mut a, &mut b]);
    assert_eq!(b.sync(), None);
    for _ in 0..12 {
        assert_eq!((a.beat(), b.hear()), (BEATEN, None));
        world.clock.advance(5_000);
    }
    assert_eq!(a.beat(), Some(Err(25)), "a leader as well");
    assert_eq!(b.hear(), Some(Err(27)));
    assert_eq!(joined(b.join()).leader, b.id());
    assert_eq!(b.sync(), synced(b""));
    world.clock.advance(9_999);
    assert_eq!(b.beat(), BEATEN);
}

#[test]
fn a_session_ends_exactly_at_its_time_out() {
    let world = world();
    let (mut a, mut b) = (Peer::new(&world), Peer::new(&world));
    settle(&mut [&mut a, &mut b]);
    world.clock.advance(9_999);
    assert_eq!(a.beat(), BEATEN);
    world.clock.advance(1);
    assert_eq!((a.beat(), b.beat()), (Some(Err(27)), Some(Err(25))));
    assert_eq!(world.cluster.timed_out().0, 1);
}

#[test]
fn somebody_new_is_not_waited_for_for_ever() {
    let world = world();
    let (mut a, mut b) = (Peer::instance(&world, "a"), Peer::new(&world));
    a.rebalance_timeout_ms = 1_000_000;
    a.session_timeout_ms = 1_000_000;
    settle(&mut [&mut a]);
    b.name();
    assert_eq!(b.join(), None);
    world.clock.advance(299_999);
    assert_eq!(b.hear(), None);
    world.clock.advance(1);
    assert_eq!(b.hear(), Some(Err(25)));
}

#[test]
fn in_real_time_a_time_out_happens_although_nobody_asks() {
    let config = MemoryClusterConfig {
        initial_rebalance_delay_ms: 50,
        ..MemoryClusterConfig::default()
    };
    let still = world();
    let cluster = MemoryCluster::with(config, std::sync::Arc::new(crate::SystemClock::new()));
    let mut peer = Peer::on(&cluster as &dyn Cluster, &still);
    peer.name();
    assert_eq!(peer.join(), None);
    let (wakes, began) = (still.wakes(), Instant::now());
    while still.wakes() == wakes {
        assert!(began.elapsed() < Duration::from_secs(30), "nobody is woken");
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(peer.joined().generation, 1);
}
