//! The initial rebalance delay, and join, sync and session timeouts.
use std::time::{Duration, Instant};

use millstream_cluster::Cluster;

use super::{HEARTBEAT_OK, Peer, join_all, joined, settle, stable_pair, synced, world};
use crate::{MemoryCluster, MemoryClusterConfig, tests::World};

fn with_initial_delay(initial_rebalance_delay_ms: i64) -> World {
    World::new(MemoryClusterConfig {
        initial_rebalance_delay_ms,
        ..MemoryClusterConfig::default()
    })
}

#[test]
fn initial_delay_is_extended_when_another_member_joins() {
    let world = with_initial_delay(3_000);
    let (mut a, mut b) = (Peer::new(&world), Peer::new(&world));
    for peer in [&mut a, &mut b] {
        peer.obtain_member_id();
    }
    assert_eq!(a.join(), None);
    world.clock.advance(2_999);
    assert_eq!((a.poll(), b.join()), (None, None));
    world.clock.advance(1);
    assert_eq!(a.poll(), None, "a second member extends the delay");
    world.clock.advance(3_000);
    let group = a.expect_joined();
    assert_eq!((group.generation, group.members.len(), group.leader), (1, 2, a.id()));
    assert_eq!(b.expect_joined().generation, 1);
}

#[test]
fn first_rebalance_ends_within_the_rebalance_timeout() {
    let world = with_initial_delay(3_000);
    let mut first = Peer::new(&world);
    first.rebalance_timeout_ms = 7_000;
    first.obtain_member_id();
    assert_eq!(first.join(), None);
    for _ in 0..6 {
        let mut other = Peer::new(&world);
        other.rebalance_timeout_ms = 7_000;
        other.obtain_member_id();
        assert_eq!((first.poll(), other.join()), (None, None));
        world.clock.advance(1_000);
    }
    let mut last = Peer::new(&world);
    last.obtain_member_id();
    assert_eq!(last.join(), None);
    world.clock.advance(1_000);
    assert_eq!(first.expect_joined().members.len(), 8);
}

#[test]
fn member_that_does_not_rejoin_is_removed_despite_heartbeats() {
    let world = world();
    let (mut a, mut b) = (Peer::new(&world), Peer::new(&world));
    b.rebalance_timeout_ms = 5_000;
    settle(&mut [&mut a, &mut b]);
    assert_eq!(a.join(), None);
    for _ in 0..12 {
        assert_eq!(b.heartbeat(), Some(Err(27)));
        assert_eq!(a.poll(), None, "the largest timeout applies");
        world.clock.advance(5_000);
    }
    assert_eq!(b.heartbeat(), Some(Err(25)));
    assert_eq!(a.expect_joined().members.len(), 1);
}

#[test]
fn member_that_does_not_sync_is_removed_despite_heartbeats() {
    let world = world();
    let (mut a, mut b) = (Peer::new(&world), Peer::new(&world));
    join_all(&mut [&mut a, &mut b]);
    assert_eq!(b.sync(), None);
    for _ in 0..12 {
        assert_eq!((a.heartbeat(), b.poll()), (HEARTBEAT_OK, None));
        world.clock.advance(5_000);
    }
    assert_eq!(a.heartbeat(), Some(Err(25)), "the leader is removed too");
    assert_eq!(b.poll(), Some(Err(27)));
    assert_eq!(joined(b.join()).leader, b.id());
    assert_eq!(b.sync(), synced(b""));
    world.clock.advance(9_999);
    assert_eq!(b.heartbeat(), HEARTBEAT_OK);
}

#[test]
fn session_expires_exactly_at_its_timeout() {
    let (world, mut a, mut b) = stable_pair();
    world.clock.advance(9_999);
    assert_eq!(a.heartbeat(), HEARTBEAT_OK);
    world.clock.advance(1);
    assert_eq!((a.heartbeat(), b.heartbeat()), (Some(Err(27)), Some(Err(25))));
    assert_eq!(world.cluster.timed_out().0, 1);
}

#[test]
fn new_member_expires_while_waiting_to_join() {
    let world = world();
    let (mut a, mut b) = (Peer::new_static(&world, "a"), Peer::new(&world));
    a.rebalance_timeout_ms = 1_000_000;
    a.session_timeout_ms = 1_000_000;
    settle(&mut [&mut a]);
    b.obtain_member_id();
    assert_eq!(b.join(), None);
    world.clock.advance(299_999);
    assert_eq!(b.poll(), None);
    world.clock.advance(1);
    assert_eq!(b.poll(), Some(Err(25)));
}

#[test]
fn real_clock_fires_timeouts_without_requests() {
    let config = MemoryClusterConfig {
        initial_rebalance_delay_ms: 50,
        ..MemoryClusterConfig::default()
    };
    let manual_world = world();
    let cluster = MemoryCluster::with(config, std::sync::Arc::new(crate::SystemClock::new()));
    let mut peer = Peer::with_cluster(&cluster as &dyn Cluster, &manual_world);
    peer.obtain_member_id();
    assert_eq!(peer.join(), None);
    let (wakes, began) = (manual_world.wakes(), Instant::now());
    while manual_world.wakes() == wakes {
        assert!(began.elapsed() < Duration::from_secs(30), "the member was not woken");
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(peer.expect_joined().generation, 1);
}
