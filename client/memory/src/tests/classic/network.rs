//! Delayed responses over a simulated network.
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
};

use super::{LEFT, Peer, Polled, joined, settle, synced, world};
use crate::{
    RequestKind,
    transport::{Connection, Delivery, Message, Network, NetworkError},
};

/// Holds every message until the test releases it.
#[derive(Default)]
struct ManualNetwork(Mutex<VecDeque<(Connection, Box<dyn Message>)>>);

impl Network for ManualNetwork {
    fn send(&self, connection: Connection, message: Box<dyn Message>) {
        self.0.lock().unwrap().push_back((connection, message));
    }

    fn fate(&self, _kind: RequestKind) -> Delivery {
        Delivery::Answered
    }

    fn clients_ask_again(&self, _: RequestKind) -> bool {
        false
    }

    fn fetch_limit(&self, max_records: usize) -> usize {
        max_records
    }

    fn fetches_former_end(&self) -> bool {
        false
    }
}

impl ManualNetwork {
    fn next(&self) -> (Connection, Box<dyn Message>) {
        self.0.lock().unwrap().pop_front().expect("no message is in flight")
    }

    /// Delivers the next request and its response.
    fn deliver_next(&self) {
        let (_, mut message) = self.next();
        let _ = message.arrive();
        message.answer();
    }

    fn is_empty(&self) -> bool {
        self.0.lock().unwrap().is_empty()
    }
}

fn round_trip(network: &ManualNetwork, peer: &mut Peer, send: impl FnOnce(&mut Peer) -> Polled) -> Polled {
    assert_eq!(send(peer), None);
    network.deliver_next();
    peer.poll()
}

#[test]
fn delayed_response_is_a_separate_message() {
    let world = world();
    let network = Arc::new(ManualNetwork::default());
    let mut direct = Peer::new(&world);
    let mut remote = Peer::with_cluster(&world.cluster.through(network.clone()), &world);
    settle(&mut [&mut direct]);
    round_trip(&network, &mut remote, Peer::join);
    assert_eq!(round_trip(&network, &mut remote, Peer::join), None);
    assert!(network.is_empty(), "the join waits at the coordinator");
    let wakes = world.wakes();
    joined(direct.join());
    assert!(world.wakes() > wakes);
    assert_eq!(remote.poll(), None, "the response is in flight");
    network.deliver_next();
    assert_eq!(remote.expect_joined().generation, 2);
    direct.sync();
    assert_eq!(round_trip(&network, &mut remote, Peer::sync), synced(b""));
}

#[test]
fn lost_delayed_response_is_recovered_by_rejoining() {
    let world = world();
    let network = Arc::new(ManualNetwork::default());
    let mut direct = Peer::new(&world);
    let mut remote = Peer::with_cluster(&world.cluster.through(network.clone()), &world);
    settle(&mut [&mut direct]);
    round_trip(&network, &mut remote, Peer::join);
    round_trip(&network, &mut remote, Peer::join);
    joined(direct.join());
    assert_eq!(remote.poll(), None);
    let (before, mut response) = network.next();
    response.lose(NetworkError::Broken);
    assert_eq!(remote.poll(), Some(Err(-195)));
    assert_eq!(remote.join(), None);
    let (after, mut again) = network.next();
    assert_eq!(after.number, before.number + 1);
    again.arrive().unwrap();
    again.answer();
    assert_eq!(remote.expect_joined().generation, 2);
}

#[test]
fn leave_uses_a_new_connection() {
    let world = world();
    let network = Arc::new(ManualNetwork::default());
    let mut remote = Peer::with_cluster(&world.cluster.through(network.clone()), &world);
    round_trip(&network, &mut remote, Peer::join);
    assert_eq!(remote.join(), None);
    assert_eq!(remote.leave(), None);
    let (first, mut join) = network.next();
    let (second, mut leave) = network.next();
    assert_ne!(first, second);
    leave.arrive().unwrap();
    leave.answer();
    assert_eq!(remote.poll(), LEFT);
    assert_eq!(join.arrive().unwrap_err().code, 25, "the member has already left");
    join.answer();
    assert_eq!(remote.poll(), None);
}
