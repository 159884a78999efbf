//! Tests the response to each classic group request in each group state.
//!
//! A request returns `None` while it waits for other members. The most frequent error codes are 22 ILLEGAL_GENERATION,
//! 23 INCONSISTENT_GROUP_PROTOCOL, 25 UNKNOWN_MEMBER_ID and 27 REBALANCE_IN_PROGRESS.
mod commits;
mod kinds;
mod network;
mod peer;
mod stalls;
mod static_members;
mod timeouts;

use millstream_cluster::{Cluster, internal::classic::ClassicResponse};

use self::peer::{
    HEARTBEAT_OK, LEFT, Peer, Polled, commit, join_all, joined, offers, settle, stable_pair, synced, world,
};
use super::World;
use crate::MemoryClusterConfig;

#[test]
fn a_member_gets_an_id_then_a_generation_then_an_assignment() {
    let world = world();
    let mut peer = Peer::new(&world);
    let Some(Ok(ClassicResponse::Named(member_id))) = peer.join() else {
        panic!("the join returned no member ID");
    };
    assert!(member_id.starts_with("client-"));
    let group = joined(peer.join());
    assert_eq!(
        (group.generation, &*group.protocol, &group.leader),
        (1, "p", &member_id)
    );
    assert_eq!(group.members.len(), 1);
    assert_eq!(group.members[0].subscription, b"1");
    let assignments = vec![(member_id, b"all".to_vec())];
    assert_eq!(peer.sync_as("p", assignments), synced(b"all"));
    assert_eq!(peer.heartbeat(), HEARTBEAT_OK);
    assert_eq!(peer.leave(), LEFT);
    assert!(world.wakes() >= 6, "each response wakes the client");
}

#[test]
fn empty_group_rejects_every_member_id() {
    let world = world();
    let mut peer = Peer::new(&world);
    peer.identity.member_id = "mine".into();
    assert_eq!(peer.join(), Some(Err(25)), "there is no group yet");
    peer.identity.member_id.clear();
    settle(&mut [&mut peer]);
    peer.leave();
    for polled in [peer.join(), peer.sync(), peer.heartbeat(), peer.leave()] {
        assert_eq!(polled, Some(Err(25)));
    }
    assert_eq!(peer.commit(&world), (25, 25));
    assert_eq!(commit(&world, "", -1), (0, 0));
}

#[test]
fn preparing_rebalance_notifies_members_and_allows_commits() {
    let world = world();
    let (mut a, mut b, mut late) = (Peer::new(&world), Peer::new(&world), Peer::new(&world));
    settle(&mut [&mut a, &mut b]);
    late.obtain_member_id();
    assert_eq!(late.join(), None);
    assert_eq!(a.heartbeat(), Some(Err(27)));
    assert_eq!(a.sync(), Some(Err(27)));
    assert_eq!(a.commit(&world), (0, 0), "still the old generation");
    assert_eq!(a.join(), None);
    assert_eq!(late.poll(), None);
    assert_eq!(b.commit(&world), (0, 0));
    let generation = joined(b.join()).generation;
    assert_eq!(generation, 3);
    assert_eq!((a.expect_joined().generation, late.expect_joined().generation), (3, 3));
}

#[test]
fn followers_wait_for_the_assignment_of_the_leader() {
    let world = world();
    let (mut a, mut b, mut c) = (Peer::new(&world), Peer::new(&world), Peer::new(&world));
    join_all(&mut [&mut a, &mut b, &mut c]);
    assert_eq!(
        joined(b.join()).generation,
        2,
        "same subscription: the current generation"
    );
    assert_eq!(joined(a.join()).members.len(), 3, "the leader, too, with all members");
    assert_eq!(b.heartbeat(), HEARTBEAT_OK);
    assert_eq!(b.commit(&world), (27, 0));
    assert_eq!(b.sync(), None);
    c.protocols = offers(&["p"], b"2");
    assert_eq!(c.join(), None, "new subscription: a rebalance");
    assert_eq!(b.poll(), Some(Err(27)));
    assert_eq!(b.join(), None);
    let group = joined(a.join());
    let subscriptions: Vec<&[u8]> = group.members.iter().map(|m| &*m.subscription).collect();
    assert_eq!((group.generation, subscriptions), (3, vec![&b"1"[..], b"1", b"2"]));
    b.expect_joined();
    c.expect_joined();
    assert_eq!(b.sync(), None);
    let assignments = vec![(a.id(), b"x".to_vec()), (b.id(), b"y".to_vec())];
    assert_eq!(a.sync_as("p", assignments), synced(b"x"));
    assert_eq!(b.poll(), synced(b"y"));
}

#[test]
fn stable_group_rebalances_only_for_the_leader_or_a_new_subscription() {
    let (world, mut a, mut b) = stable_pair();
    assert_eq!(joined(b.join()).generation, 2, "same subscription: no rebalance");
    assert_eq!((a.heartbeat(), b.heartbeat()), (HEARTBEAT_OK, HEARTBEAT_OK));
    assert_eq!((b.sync(), b.sync()), (synced(b"b"), synced(b"b")), "sync is idempotent");
    assert_eq!((a.commit(&world), b.commit(&world)), ((0, 0), (0, 0)));
    assert_eq!(a.join(), None, "the leader starts a rebalance");
    assert_eq!(joined(b.join()).generation, 3);
    a.expect_joined();
    let assignments = vec![(b.id(), b"b".to_vec())];
    assert_eq!(a.sync_as("p", assignments), synced(b""));
    assert_eq!(b.sync(), synced(b"b"));
    b.protocols = offers(&["p"], b"2");
    assert_eq!(b.join(), None, "a new subscription starts a rebalance");
    assert_eq!(a.heartbeat(), Some(Err(27)));
}

#[test]
fn wrong_generation_or_protocol_is_rejected() {
    let (_world, _a, mut b) = stable_pair();
    assert_eq!(b.sync_as("q", Vec::new()), Some(Err(23)));
    for generation in [1, 3] {
        b.identity.generation = generation;
        assert_eq!((b.heartbeat(), b.sync()), (Some(Err(22)), Some(Err(22))));
    }
}

#[test]
fn preferred_common_protocol_is_selected() {
    let world = world();
    let (mut a, mut b, mut other) = (Peer::new(&world), Peer::new(&world), Peer::new(&world));
    a.protocols = offers(&["own", "stream"], b"1");
    b.protocols = offers(&["stream"], b"1");
    other.protocols = offers(&["range"], b"1");
    a.obtain_member_id();
    assert_eq!(joined(a.join()).protocol, "own");
    b.obtain_member_id();
    assert_eq!(b.join(), None);
    assert_eq!(joined(a.join()).protocol, "stream");
    b.expect_joined();
    assert_eq!(other.join(), Some(Err(23)));
    other.protocols.clear();
    assert_eq!(other.join(), Some(Err(23)));
    b.leave();
    assert_eq!(joined(a.join()).protocol, "own");
}

#[test]
fn session_timeout_must_be_within_the_broker_limits() {
    let world = world();
    let mut peer = Peer::new(&world);
    for (session_timeout_ms, allowed) in [(5_999, false), (6_000, true), (1_800_000, true), (1_800_001, false)] {
        peer.session_timeout_ms = session_timeout_ms;
        peer.identity.member_id.clear();
        let polled = peer.join();
        assert_eq!(polled == Some(Err(26)), !allowed, "{session_timeout_ms} ms: {polled:?}");
    }
    let nameless = world.cluster.classic_member("client", "", world.wakes.clone());
    assert_eq!(nameless.err().map(|e| e.code), Some(24));
}

#[test]
fn full_group_rejects_new_members() {
    let world = World::new(MemoryClusterConfig {
        max_group_size: 1,
        ..MemoryClusterConfig::default()
    });
    let (mut a, mut b) = (Peer::new(&world), Peer::new(&world));
    settle(&mut [&mut a]);
    assert_eq!(b.join(), Some(Err(81)));
    assert_eq!(joined(a.join()).generation, 2);
}
