//! A test client for members of classic groups.
use millstream_cluster::{
    Cluster, OffsetToCommit,
    internal::{
        ClassicMember, GroupIdentity, GroupRequest,
        classic::{ClassicIdentity, ClassicRequest, ClassicResponse, JoinGroup, JoinedGroup, SyncGroup},
    },
};

use crate::{
    producer_requests::AddOffsets,
    tests::{World, partition},
};

/// A response, Kafka's error code, or `None` while the request is waiting.
pub(super) type Polled = Option<Result<ClassicResponse, i32>>;

/// A member and its client.
pub(super) struct Peer {
    pub(super) client: Box<dyn ClassicMember>,
    pub(super) identity: ClassicIdentity,
    pub(super) protocols: Vec<(String, Vec<u8>)>,
    pub(super) session_timeout_ms: i32,
    pub(super) rebalance_timeout_ms: i32,
}

impl Peer {
    pub(super) fn new(world: &World) -> Self {
        Self::with_cluster(&world.cluster, world)
    }

    pub(super) fn with_cluster(cluster: &dyn Cluster, world: &World) -> Self {
        Peer {
            client: cluster.classic_member("client", "g", world.wakes.clone()).unwrap(),
            identity: ClassicIdentity {
                generation: -1,
                ..ClassicIdentity::default()
            },
            protocols: offers(&["p"], b"1"),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 60_000,
        }
    }

    pub(super) fn new_static(world: &World, instance_id: &str) -> Self {
        let mut peer = Self::new(world);
        peer.identity.instance_id = Some(instance_id.into());
        peer
    }

    pub(super) fn call(&mut self, request: ClassicRequest) -> Polled {
        self.client.send(request);
        self.poll()
    }

    /// Polls for a response, and adopts the member ID and generation in it.
    pub(super) fn poll(&mut self) -> Polled {
        let response = self.client.poll()?.map_err(|e| e.code);
        match &response {
            Ok(ClassicResponse::Named(member_id)) => self.identity.member_id.clone_from(member_id),
            Ok(ClassicResponse::Joined(joined)) => {
                self.identity.member_id.clone_from(&joined.member_id);
                self.identity.generation = joined.generation;
            }
            _ => {}
        }
        Some(response)
    }

    pub(super) fn join(&mut self) -> Polled {
        self.call(ClassicRequest::Join(JoinGroup {
            identity: self.identity.clone(),
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            protocols: self.protocols.clone(),
        }))
    }

    /// Obtains a member ID, unless the member is static or has one.
    pub(super) fn obtain_member_id(&mut self) {
        if self.identity.instance_id.is_none() && self.identity.member_id.is_empty() {
            assert!(matches!(self.join(), Some(Ok(ClassicResponse::Named(_)))));
        }
    }

    pub(super) fn expect_joined(&mut self) -> JoinedGroup {
        joined(self.poll())
    }

    /// Syncs as a follower, or as a leader that assigns nothing.
    pub(super) fn sync(&mut self) -> Polled {
        self.sync_as("p", Vec::new())
    }

    pub(super) fn sync_as(&mut self, protocol: &str, assignments: Vec<(String, Vec<u8>)>) -> Polled {
        self.call(ClassicRequest::Sync(SyncGroup {
            identity: self.identity.clone(),
            protocol: protocol.into(),
            assignments,
        }))
    }

    pub(super) fn heartbeat(&mut self) -> Polled {
        self.call(ClassicRequest::Beat(self.identity.clone()))
    }

    pub(super) fn leave(&mut self) -> Polled {
        self.call(ClassicRequest::Leave(self.identity.clone()))
    }

    pub(super) fn id(&self) -> String {
        self.identity.member_id.clone()
    }

    /// Returns the error codes of a non-transactional and a transactional commit; 0 means accepted.
    pub(super) fn commit(&self, world: &World) -> (i32, i32) {
        commit(world, &self.identity.member_id, self.identity.generation)
    }
}

pub(super) fn offers(names: &[&str], subscription: &[u8]) -> Vec<(String, Vec<u8>)> {
    names.iter().map(|n| ((*n).to_owned(), subscription.to_vec())).collect()
}

#[track_caller]
pub(super) fn joined(polled: Polled) -> JoinedGroup {
    match polled {
        Some(Ok(ClassicResponse::Joined(joined))) => joined,
        other => panic!("{other:?}"),
    }
}

pub(super) fn synced(bytes: &[u8]) -> Polled {
    Some(Ok(ClassicResponse::Synced(bytes.to_vec())))
}

pub(super) const HEARTBEAT_OK: Polled = Some(Ok(ClassicResponse::Beaten));
pub(super) const LEFT: Polled = Some(Ok(ClassicResponse::Left));

pub(super) fn commit(world: &World, member_id: &str, generation: i32) -> (i32, i32) {
    let identity = GroupIdentity::new("g", member_id, generation);
    let offsets = vec![OffsetToCommit::new(partition(0), 5, "")];
    let inside = AddOffsets {
        transactional_id: "id".into(),
        producer: world.init_producer(),
        group: identity.clone(),
        offsets: offsets.clone().into(),
    };
    let mut group = world.cluster.group("test", "g", world.wakes.clone()).unwrap();
    group.send(GroupRequest::CommitOffsets { identity, offsets });
    let code = |failed: Option<millstream_cluster::ClusterError>| failed.map_or(0, |e| e.code);
    (
        code(group.poll().unwrap().1.err()),
        code(world.cluster.apply(inside).err()),
    )
}

pub(super) fn world() -> World {
    World::with_topic(1, &[])
}

/// Joins all peers to one generation without syncing. The first is the leader.
pub(super) fn join_all(peers: &mut [&mut Peer]) {
    let (first, rest) = peers.split_first_mut().unwrap();
    first.obtain_member_id();
    assert_eq!(joined(first.join()).members.len(), 1);
    for peer in &mut *rest {
        peer.obtain_member_id();
    }
    for peer in &mut *rest {
        assert_eq!(peer.join(), None);
    }
    if !rest.is_empty() {
        let group = joined(first.join());
        assert_eq!((group.leader, group.members.len()), (first.id(), rest.len() + 1));
    }
    for peer in rest {
        assert_eq!(peer.expect_joined().members, []);
    }
}

/// Joins and syncs all peers, with the assignments `a`, `b` and so on.
pub(super) fn settle(peers: &mut [&mut Peer]) {
    join_all(peers);
    let assignments = peers.iter().zip(b'a'..).map(|(peer, byte)| (peer.id(), vec![byte]));
    let assignments: Vec<_> = assignments.collect();
    for (peer, (_, bytes)) in peers.iter_mut().zip(&assignments) {
        assert_eq!(peer.sync_as("p", assignments.clone()), synced(bytes));
    }
}

/// Returns a stable group of two members, of which the first leads.
pub(super) fn stable_pair() -> (World, Peer, Peer) {
    let world = world();
    let (mut a, mut b) = (Peer::new(&world), Peer::new(&world));
    settle(&mut [&mut a, &mut b]);
    (world, a, b)
}
