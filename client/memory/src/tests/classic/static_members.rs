//! Static membership: a restarted instance replaces its previous incarnation.
use super::{HEARTBEAT_OK, LEFT, Peer, World, commit, joined, offers, settle, synced, world};

/// Returns a stable group of the instances `a`, which leads, and `b`.
fn static_pair() -> (World, Peer, Peer) {
    let world = world();
    let (mut a, mut b) = (Peer::new_static(&world, "a"), Peer::new_static(&world, "b"));
    settle(&mut [&mut a, &mut b]);
    (world, a, b)
}

#[test]
fn static_member_restart_causes_no_rebalance() {
    let (world, mut a, b) = static_pair();
    let mut next = Peer::new_static(&world, "b");
    next.protocols = offers(&["p"], b"another topology");
    let group = joined(next.join());
    assert_eq!((group.generation, group.skip_assignment), (2, false));
    assert_ne!(next.id(), b.id());
    assert_eq!(next.sync(), synced(b"b"), "the restarted member keeps its assignment");
    assert_eq!((a.heartbeat(), next.heartbeat()), (HEARTBEAT_OK, HEARTBEAT_OK));
}

#[test]
fn previous_incarnation_is_fenced() {
    let world = world();
    let mut old = Peer::new_static(&world, "a");
    settle(&mut [&mut old]);
    let mut next = Peer::new_static(&world, "a");
    joined(next.join());
    assert_eq!(
        (old.heartbeat(), old.join(), old.sync()),
        (Some(Err(82)), Some(Err(82)), Some(Err(82)))
    );
    assert_eq!(old.leave(), Some(Err(82)));
    assert_eq!(old.commit(&world), (25, 25), "a commit does not name the instance");
    old.identity.instance_id = None;
    assert_eq!(old.heartbeat(), Some(Err(25)));
}

#[test]
fn pending_join_of_the_previous_incarnation_is_fenced() {
    let (world, mut a, mut b) = static_pair();
    b.protocols = offers(&["p"], b"2");
    assert_eq!(b.join(), None);
    let mut next = Peer::new_static(&world, "b");
    assert_eq!(next.join(), None);
    assert_eq!(b.poll(), Some(Err(82)));
    assert_eq!(joined(a.join()).members.len(), 2);
    next.expect_joined();
}

#[test]
fn restarted_leader_skips_the_assignment() {
    let (world, _a, mut b) = static_pair();
    let mut next = Peer::new_static(&world, "a");
    let group = joined(next.join());
    assert_eq!((group.generation, &group.leader), (2, &next.id()));
    assert!(group.skip_assignment);
    assert_eq!(group.members.len(), 2);
    assert_eq!(next.sync(), synced(b"a"));
    assert_eq!(next.join(), None, "its next join starts a rebalance");
    assert_eq!(b.heartbeat(), Some(Err(27)));
}

#[test]
fn a_restart_that_changes_the_protocol_starts_a_rebalance() {
    let world = world();
    let (mut a, mut b) = (Peer::new_static(&world, "a"), Peer::new_static(&world, "b"));
    a.protocols = offers(&["p", "q"], b"1");
    b.protocols = offers(&["p", "q"], b"1");
    settle(&mut [&mut a, &mut b]);
    let mut next = Peer::new_static(&world, "b");
    next.protocols = offers(&["q"], b"1");
    assert_eq!(next.join(), None);
    assert_eq!(joined(a.join()).protocol, "q");
    next.expect_joined();
}

#[test]
fn late_static_member_stays_until_its_session_expires() {
    let world = world();
    let (mut a, mut b) = (Peer::new_static(&world, "a"), Peer::new_static(&world, "b"));
    for peer in [&mut a, &mut b] {
        peer.rebalance_timeout_ms = 8_000;
        peer.session_timeout_ms = 9_000;
    }
    a.rebalance_timeout_ms = 20_000;
    b.session_timeout_ms = 30_000;
    settle(&mut [&mut a, &mut b]);
    assert_eq!(a.join(), None);
    world.clock.advance(19_999);
    assert_eq!((b.heartbeat(), a.poll()), (Some(Err(27)), None));
    world.clock.advance(1);
    let group = a.expect_joined();
    assert_eq!(
        (group.generation, group.members.len()),
        (3, 2),
        "the late static member stays in the generation"
    );
    assert_eq!(b.heartbeat(), Some(Err(22)));
    assert_eq!(joined(b.join()).generation, 3, "rejoining causes no rebalance");
    assert_eq!(a.sync(), synced(b""));
    assert_eq!(b.sync(), synced(b""));
}

#[test]
fn an_instance_leaves_by_its_instance_id_alone() {
    let (world, mut a, mut b) = static_pair();
    let mut operator = Peer::new_static(&world, "b");
    assert_eq!(operator.leave(), LEFT);
    assert_eq!(operator.leave(), Some(Err(25)), "the member has already left");
    assert_eq!((a.heartbeat(), b.heartbeat()), (Some(Err(27)), Some(Err(25))));
    assert_eq!(joined(a.join()).members.len(), 1);
    assert_eq!(commit(&world, "", -1), (25, 0));
}
