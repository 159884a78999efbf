//! Offset commits are fenced by generation and member ID, not by partition ownership.
//!
//! `commit` returns the error codes of a non-transactional and a transactional commit: 0 is success,
//! 22 is ILLEGAL_GENERATION, and 25 is UNKNOWN_MEMBER_ID.
use millstream_cluster::ErrorClass;

use super::{Peer, commit, joined, settle, stable_pair, world};

#[test]
fn only_the_current_generation_of_a_member_commits() {
    let (world, a, b) = stable_pair();
    let generation = a.identity.generation;
    assert_eq!(commit(&world, &a.id(), generation), (0, 0));
    assert_eq!(
        commit(&world, &b.id(), generation),
        (0, 0),
        "partition ownership is not checked"
    );
    assert_eq!(commit(&world, &a.id(), generation - 1), (22, 22));
    assert_eq!(commit(&world, &a.id(), generation + 1), (22, 22));
    assert_eq!(commit(&world, "somebody", generation), (25, 25));
    assert_eq!(commit(&world, "", -1), (25, 0), "a transaction needs no identity");
    assert_eq!(world.cluster.committed_offsets("g").len(), 1);
}

#[test]
fn commit_renews_the_member_session() {
    let world = world();
    let mut peer = Peer::new(&world);
    settle(&mut [&mut peer]);
    for _ in 0..3 {
        world.clock.advance(9_000);
        assert_eq!(peer.commit(&world).0, 0);
    }
    world.clock.advance(10_000);
    assert_eq!(peer.commit(&world), (25, 25));
}

#[test]
fn rebalance_errors_are_retriable_but_unknown_member_is_not() {
    let (_world, mut a, mut b) = stable_pair();
    assert_eq!(a.join(), None);
    let request = millstream_cluster::internal::classic::ClassicRequest::Beat(b.identity.clone());
    b.client.send(request.clone());
    let rebalancing = b.client.poll().unwrap().unwrap_err();
    assert_eq!((rebalancing.code, rebalancing.class), (27, ErrorClass::Retry));
    joined(b.join());
    b.client.send(request);
    let old = b.client.poll().unwrap().unwrap_err();
    assert_eq!((old.code, old.class), (22, ErrorClass::Retry));
    b.identity.member_id = "nobody".into();
    b.client
        .send(millstream_cluster::internal::classic::ClassicRequest::Beat(
            b.identity.clone(),
        ));
    let unknown = b.client.poll().unwrap().unwrap_err();
    assert_eq!((unknown.code, unknown.class), (25, ErrorClass::Migrated));
}
