//! Cases that stall real applications: shared connections, unused member IDs and dead members.
use millstream_cluster::internal::classic::{ClassicRequest, ClassicResponse, JoinGroup};

use super::{HEARTBEAT_OK, LEFT, Peer, join_all, joined, settle, stable_pair, synced, world};

#[test]
fn two_members_on_one_connection_block_each_other() {
    let world = world();
    let mut shared = Peer::new(&world);
    let join = |member_id: &str| {
        let mut join = JoinGroup {
            session_timeout_ms: 100_000,
            rebalance_timeout_ms: 60_000,
            protocols: super::offers(&["p"], b"1"),
            ..JoinGroup::default()
        };
        join.identity.member_id = member_id.into();
        ClassicRequest::Join(join)
    };
    let mut named = || match shared.call(join("")) {
        Some(Ok(ClassicResponse::Named(member_id))) => member_id,
        other => panic!("{other:?}"),
    };
    let (first, second) = (named(), named());
    // The first join of an empty group completes immediately. The second member's join then waits for the first member
    // to rejoin, but that request is queued behind it on the same connection.
    joined(shared.call(join(&first)));
    shared.client.send(join(&second));
    shared.client.send(join(&first));
    assert_eq!(shared.poll(), None);
    world.clock.advance(59_999);
    assert_eq!(shared.poll(), None);
    world.clock.advance(1);
    let group = joined(shared.poll());
    assert_eq!((group.member_id, group.members.len()), (second, 1));
    assert_eq!(shared.poll(), Some(Err(25)), "the blocked member was removed");
}

#[test]
fn unused_member_id_blocks_the_rebalance_until_it_expires() {
    let world = world();
    let (mut a, mut never_joins) = (Peer::new(&world), Peer::new(&world));
    settle(&mut [&mut a]);
    never_joins.obtain_member_id();
    assert_eq!(a.join(), None);
    world.clock.advance(9_999);
    assert_eq!(a.poll(), None);
    assert_eq!(world.cluster.next_timer_ms(), 1_010_000);
    world.clock.advance(1);
    let wakes = world.wakes();
    world.cluster.run_timers();
    assert_eq!(world.wakes(), wakes + 1, "the timer wakes the waiting member");
    assert_eq!(a.expect_joined().members.len(), 1);
    assert_eq!(never_joins.join(), Some(Err(25)));
}

#[test]
fn leave_releases_an_unused_member_id() {
    let world = world();
    let (mut a, mut leaver) = (Peer::new(&world), Peer::new(&world));
    settle(&mut [&mut a]);
    leaver.obtain_member_id();
    assert_eq!(a.join(), None);
    assert_eq!(leaver.leave(), LEFT);
    assert_eq!(a.expect_joined().members.len(), 1);
}

#[test]
fn member_that_disconnects_while_joining_stays_in_the_generation() {
    let world = world();
    let (mut a, mut b) = (Peer::new(&world), Peer::new(&world));
    settle(&mut [&mut a]);
    b.obtain_member_id();
    assert_eq!(b.join(), None);
    b.client = Peer::new(&world).client;
    assert_eq!(joined(a.join()).members.len(), 2);
    assert_eq!(joined(b.join()).generation, 2, "an unchanged rejoin succeeds");
}

#[test]
fn join_on_a_new_connection_replaces_the_pending_one() {
    let (world, mut a, mut b) = stable_pair();
    assert_eq!(a.join(), None);
    let forgotten = std::mem::replace(&mut a.client, Peer::new(&world).client);
    assert_eq!(a.join(), None);
    let mut forgotten = Peer {
        client: forgotten,
        ..Peer::new(&world)
    };
    assert_eq!(forgotten.poll(), Some(Err(-185)), "the first request times out");
    joined(b.join());
    a.expect_joined();
}

#[test]
fn dead_member_blocks_the_rebalance_until_its_session_expires() {
    let (world, mut a, closed) = stable_pair();
    drop(closed);
    assert_eq!(a.join(), None);
    world.clock.advance(9_999);
    assert_eq!(a.poll(), None);
    world.clock.advance(1);
    assert_eq!(a.expect_joined().members.len(), 1);
}

#[test]
fn member_omitted_by_the_leader_gets_an_empty_assignment() {
    let world = world();
    let (mut a, mut b) = (Peer::new(&world), Peer::new(&world));
    join_all(&mut [&mut a, &mut b]);
    assert_eq!(b.sync(), None);
    let assignments = vec![(a.id(), b"all".to_vec())];
    assert_eq!(a.sync_as("p", assignments), synced(b"all"));
    assert_eq!(b.poll(), synced(b""));
    assert_eq!(b.heartbeat(), HEARTBEAT_OK);
}

#[test]
fn leave_cancels_a_pending_join() {
    let (_world, mut a, mut b) = stable_pair();
    assert_eq!(b.join(), Some(joined_again(2, &b)), "nothing has changed");
    b.protocols = super::offers(&["p"], b"2");
    assert_eq!(b.join(), None);
    assert_eq!(b.leave(), LEFT);
    assert_eq!(b.poll(), None, "the join was cancelled");
    assert_eq!(joined(a.join()).members.len(), 1);
}

fn joined_again(generation: i32, peer: &Peer) -> Result<ClassicResponse, i32> {
    Ok(ClassicResponse::Joined(
        millstream_cluster::internal::classic::JoinedGroup {
            generation,
            protocol: "p".into(),
            leader: "client-00000001".into(),
            member_id: peer.id(),
            ..Default::default()
        },
    ))
}
