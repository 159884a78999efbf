//! Carries requests from clients to the cluster.
//!
//! Without a [`Network`], a request is applied immediately. With one, it becomes a [`Message`] that the network
//! delivers later, and `Link::poll` returns its response.
use std::sync::{Arc, Mutex, PoisonError};

use millstream_cluster::{ClusterError, Result, internal::Waker};

pub use crate::errors::NetworkError;
use crate::{
    dispatch::{MemoryCluster, Request},
    request_kind::RequestKind,
};

/// A simulated network between the clients of one process and the cluster.
pub trait Network: Send + Sync {
    /// Sends a request. The messages of one connection arrive in order.
    fn send(&self, connection: Connection, message: Box<dyn Message>);
    /// Decides the outcome of a blocking request.
    fn fate(&self, kind: RequestKind) -> Delivery;
    /// Returns whether producers automatically retry this transaction request after a lost response, as librdkafka
    /// does.
    fn clients_ask_again(&self, kind: RequestKind) -> bool;
    /// Returns how many records one fetch may return, up to `max_records`.
    fn fetch_limit(&self, max_records: usize) -> usize;
    /// Returns whether a fetch should report an outdated end of the log, although more records have been appended.
    /// librdkafka does this when it has prefetched a response before those records were written.
    fn fetches_former_end(&self) -> bool;
}

/// A client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    /// Identifies the client within its cluster.
    pub client: u64,
    /// Increases each time the client reconnects.
    pub number: u32,
}

/// The outcome of a blocking request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The response has arrived.
    Answered,
    /// The request never arrived.
    RequestLost,
    /// The request took effect, but its response was lost.
    AnswerLost,
}

/// A request in transit, and later its response.
pub trait Message: Send {
    /// Returns the type of the request.
    fn kind(&self) -> RequestKind;
    /// Describes the request without payloads.
    fn describe(&self) -> String;
    /// Applies the request to the cluster. `Err` is the cluster's error response.
    fn arrive(&mut self) -> std::result::Result<(), ClusterError>;
    /// Rejects the request without applying it, for example with NOT_COORDINATOR.
    fn refuse(&mut self, error: ClusterError);
    /// Delivers the response to the client, if it is still waiting.
    fn answer(&mut self);
    /// Fails the call at the client. The request may still arrive.
    fn lose(&mut self, cause: NetworkError);
}

/// The result of a request, as the client sees it.
pub(crate) enum Reply<A> {
    Response(Result<A>),
    Lost(NetworkError),
}

/// A request in flight.
pub(crate) enum Call<A> {
    Ready(Option<Reply<A>>),
    InFlight { slot: Slot<A>, connection: u32 },
}

type Slot<A> = Arc<Mutex<Option<Reply<A>>>>;

struct InFlight<R: Request> {
    cluster: MemoryCluster,
    request: R,
    slot: Slot<R::Response>,
    response: Option<Result<R::Response>>,
    waker: Arc<dyn Waker>,
}

impl<R: Request> InFlight<R> {
    fn complete(&mut self, reply: Reply<R::Response>) {
        self.slot
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get_or_insert(reply);
        self.waker.wake();
    }
}

impl<R> Message for InFlight<R>
where
    R: Request + Clone + Send,
    R::Response: Send,
{
    fn kind(&self) -> RequestKind {
        self.request.kind()
    }

    fn describe(&self) -> String {
        self.request.describe()
    }

    fn arrive(&mut self) -> std::result::Result<(), ClusterError> {
        let response = self.cluster.apply(self.request.clone());
        let outcome = response.as_ref().map(|_| ()).map_err(Clone::clone);
        self.response = Some(response);
        outcome
    }

    fn refuse(&mut self, error: ClusterError) {
        self.response = Some(Err(error));
    }

    fn answer(&mut self) {
        if let Some(response) = self.response.take() {
            self.complete(Reply::Response(response));
        }
    }

    fn lose(&mut self, cause: NetworkError) {
        self.complete(Reply::Lost(cause));
    }
}

/// A client's connection to the cluster.
pub(crate) struct Link {
    pub(crate) cluster: MemoryCluster,
    pub(crate) waker: Arc<dyn Waker>,
    connection: Connection,
}

impl Link {
    pub(crate) fn new(cluster: MemoryCluster, waker: Arc<dyn Waker>) -> Self {
        let client = cluster.allocate_client_id();
        Link {
            cluster,
            waker,
            connection: Connection { client, number: 0 },
        }
    }

    pub(crate) fn call<R>(&self, request: R) -> Call<R::Response>
    where
        R: Request + Clone + Send + 'static,
        R::Response: Send,
    {
        let Some(network) = self.cluster.network() else {
            return Call::Ready(Some(Reply::Response(self.cluster.apply(request))));
        };
        let slot = Slot::default();
        let message = InFlight {
            cluster: self.cluster.clone(),
            request,
            slot: slot.clone(),
            response: None,
            waker: self.waker.clone(),
        };
        network.send(self.connection, Box::new(message));
        Call::InFlight {
            slot,
            connection: self.connection.number,
        }
    }

    /// Switches to a new connection, so that requests in flight do not block the next call.
    pub(crate) fn reconnect(&mut self) {
        self.connection.number += 1;
    }

    /// Takes the reply to a call, if it has arrived.
    ///
    /// Reconnects if the call got no response, as real clients do. Requests in flight on the old connection may then
    /// arrive after later ones.
    pub(crate) fn poll<A>(&mut self, call: &mut Call<A>) -> Option<Reply<A>> {
        match call {
            Call::Ready(reply) => reply.take(),
            Call::InFlight { slot, connection } => {
                let reply = slot.lock().unwrap_or_else(PoisonError::into_inner).take()?;
                if matches!(reply, Reply::Lost(_)) && *connection == self.connection.number {
                    self.reconnect();
                }
                Some(reply)
            }
        }
    }
}
