//! A group can change between the classic and the streams protocol only while it is empty. It keeps its offsets.
use super::{Peer, commit, joined, settle};
use crate::{
    MemoryClusterConfig,
    tests::groups::{Member, topology, world},
};

#[test]
fn a_classic_group_becomes_a_streams_group_and_back_when_it_is_empty() {
    let world = world(MemoryClusterConfig::default(), 1);
    let mut peer = Peer::new(&world);
    let mut member = Member::new(&world, "m", "p", &topology(false, &[]));
    settle(&mut [&mut peer]);
    joined(peer.join());
    assert_eq!(peer.sync(), super::synced(b""));
    assert_eq!(peer.commit(&world).0, 0);
    assert_eq!(member.try_heartbeat().unwrap_err().code, 69);
    assert_eq!(world.cluster.delete_group("g").unwrap_err().code, 68);
    peer.leave();
    member.heartbeat();
    assert_eq!(world.cluster.committed_offsets("g").len(), 1);

    peer.identity.member_id.clear();
    assert_eq!(peer.join(), Some(Err(23)));
    member.leave();
    peer.obtain_member_id();
    assert_eq!(joined(peer.join()).generation, 1, "generations restart");
    assert_eq!(world.cluster.committed_offsets("g").len(), 1);
    assert_eq!(commit(&world, "", -1).0, 25);
}

#[test]
fn empty_classic_group_without_offsets_is_deleted() {
    let world = world(MemoryClusterConfig::default(), 1);
    let mut peer = Peer::new(&world);
    peer.obtain_member_id();
    world.cluster.clean_logs();
    assert_eq!(joined(peer.join()).generation, 1, "an issued member ID stays valid");
    peer.leave();
    world.cluster.clean_logs();
    assert_eq!(world.cluster.delete_group("g").unwrap_err().code, 69);
}
