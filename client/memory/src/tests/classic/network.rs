//! Delayed responses over a simulated network.
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
};

use super::{Heard, LEFT, Peer, joined, settle, synced, world};
use crate::{
    RequestKind,
    transport::{Connection, Delivery, Message, Network, NetworkError},
};

/// Holds every message until the test releases it.
#[derive(Default)]
struct Held(Mutex<VecDeque<(Connection, Box<dyn Message>)>>);

impl Network for Held {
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

impl Held {
    fn next(&self) -> (Connection, Box<dyn Message>) {
        self.0.lock().unwrap().pop_front().expect("nothing is under way")
    }

    /// Delivers the next request and its response.
    fn pass(&self) {
        let (_, mut message) = self.next();
        let _ = message.arrive();
        message.answer();
    }

    fn is_empty(&self) -> bool {
        self.0.lock().unwrap().is_empty()
    }
}

/// Sends a request, and delivers it and its response.
fn through(network: &Held, peer: &mut Peer, ask: impl FnOnce(&mut Peer) -> Heard) -> Heard {
    assert_eq!(ask(peer), None);
    network.pass();
    peer.hear()
}

#[test]
fn an_answer_that_comes_late_travels_by_itself() {
    let world = world();
    let network = Arc::new(Held::default());
    let mut near = Peer::new(&world);
    let mut far = Peer::on(&world.cluster.through(network.clone()), &world);
    settle(&mut [&mut near]);
    through(&network, &mut far, Peer::join);
    assert_eq!(through(&network, &mut far, Peer::join), None);
    assert!(network.is_empty(), "it waits in the cluster, not on the way");
    let wakes = world.wakes();
    joined(near.join());
    assert!(world.wakes() > wakes);
    assert_eq!(far.hear(), None, "the answer sets out");
    network.pass();
    assert_eq!(far.joined().generation, 2);
    near.sync();
    assert_eq!(through(&network, &mut far, Peer::sync), synced(b""));
}

#[test]
fn a_late_answer_can_be_lost_and_is_asked_for_again() {
    let world = world();
    let network = Arc::new(Held::default());
    let mut near = Peer::new(&world);
    let mut far = Peer::on(&world.cluster.through(network.clone()), &world);
    settle(&mut [&mut near]);
    through(&network, &mut far, Peer::join);
    through(&network, &mut far, Peer::join);
    joined(near.join());
    assert_eq!(far.hear(), None);
    let (before, mut answer) = network.next();
    answer.lose(NetworkError::Broken);
    assert_eq!(far.hear(), Some(Err(-195)));
    assert_eq!(far.join(), None);
    let (after, mut again) = network.next();
    assert_eq!(after.number, before.number + 1);
    again.arrive().unwrap();
    again.answer();
    assert_eq!(far.joined().generation, 2);
}

#[test]
fn a_leave_goes_over_a_connection_of_its_own() {
    let world = world();
    let network = Arc::new(Held::default());
    let mut far = Peer::on(&world.cluster.through(network.clone()), &world);
    through(&network, &mut far, Peer::join);
    assert_eq!(far.join(), None);
    assert_eq!(far.leave(), None);
    let (first, mut join) = network.next();
    let (second, mut leave) = network.next();
    assert_ne!(first, second);
    leave.arrive().unwrap();
    leave.answer();
    assert_eq!(far.hear(), LEFT);
    assert_eq!(join.arrive().unwrap_err().code, 25, "too late");
    join.answer();
    assert_eq!(far.hear(), None);
}
