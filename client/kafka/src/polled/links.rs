//! A *link* is a broker connection that opens on demand, and reopens after a failure and a backoff. While it is open,
//! it holds a `Channel`, which sends the requests. A client has one link per broker and purpose, such as producing.
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Instant,
};

use millstream_cluster::{ClusterError, Result};
use tokio::sync::oneshot;

use super::{
    channel::{Channel, Response},
    frames::FramePool,
};
pub(super) use crate::connection::Address;
use crate::connection::{Connection, ConnectionParts, Directory, Shared, backoff::Backoff};

enum State<T> {
    Closed { until: Option<Instant> },
    Opening(oneshot::Receiver<Result<ConnectionParts>>),
    Open(Box<Channel<T>>),
}

/// The connection to one address for one purpose.
pub(super) struct Link<T> {
    state: State<T>,
    /// Where the link last connected to.
    address: Option<Address>,
    /// A channel whose SASL session is expiring, kept until its requests have completed.
    expiring: Option<Box<Channel<T>>>,
    backoff: Backoff,
    frames: Arc<FramePool>,
}

/// The result of polling a link.
pub(super) enum LinkEvent<T> {
    Response(Response<T>),
    /// The connection attempt failed.
    Failed(ClusterError),
}

impl<T> Link<T> {
    /// Creates a closed link. `frames` supplies the response buffers of its channels.
    pub(super) fn new(frames: Arc<FramePool>) -> Self {
        Self {
            state: State::Closed { until: None },
            address: None,
            expiring: None,
            backoff: Backoff::BROKER,
            frames,
        }
    }

    /// Starts connecting if there is no channel and the backoff has elapsed, or if the channel's SASL session is
    /// expiring. Returns whether it did, in which case [`Self::poll`] must be called.
    pub(super) fn connect_if_due(
        &mut self,
        shared: &Arc<Shared>,
        client_id: &str,
        address: &Address,
        now: Instant,
    ) -> bool {
        if let State::Open(channel) = &self.state
            && channel.is_session_expiring(now)
            && self.expiring.is_none()
            && let State::Open(channel) = std::mem::replace(&mut self.state, State::Closed { until: None })
        {
            self.expiring = Some(channel);
        }
        let should_connect = matches!(self.state, State::Closed { until } if until.is_none_or(|until| until <= now));
        if should_connect {
            self.state = State::Opening(open(shared, client_id, address));
            self.address = Some(address.clone());
        }
        should_connect
    }

    pub(super) fn channel(&mut self) -> Option<&mut Channel<T>> {
        match &mut self.state {
            State::Open(channel) if !channel.is_lost() => Some(channel),
            _ => None,
        }
    }

    /// Returns the next event. Call it until it returns `None`.
    pub(super) fn poll(&mut self, now: Instant, context: &mut Context<'_>) -> Option<LinkEvent<T>> {
        if let Some(channel) = &mut self.expiring {
            if let Some(response) = channel.poll(now, context) {
                return Some(LinkEvent::Response(response));
            }
            if channel.in_flight() == 0 {
                self.expiring = None;
            }
        }
        if let State::Opening(receiver) = &mut self.state {
            match Pin::new(receiver).poll(context) {
                Poll::Pending => return None,
                Poll::Ready(Ok(Ok(parts))) => {
                    self.state = State::Open(Box::new(Channel::new(parts, self.frames.clone(), now)))
                }
                // The receiver itself fails only if the I/O thread has stopped.
                Poll::Ready(failed) => {
                    let until = Some(now + self.backoff.record_failure());
                    self.state = State::Closed { until };
                    return failed.ok().and_then(Result::err).map(LinkEvent::Failed);
                }
            }
        }
        if let State::Closed { until: Some(until) } = self.state
            && until <= now
        {
            self.state = State::Closed { until: None };
        }
        let State::Open(channel) = &mut self.state else {
            return None;
        };
        if let Some(response) = channel.poll(now, context) {
            if response.body.is_ok() {
                self.backoff.reset();
            }
            return Some(LinkEvent::Response(response));
        }
        if channel.is_lost() {
            let until = Some(now + self.backoff.record_failure());
            self.state = State::Closed { until };
        }
        None
    }

    /// Closes the link's connections. [`Self::poll`] returns the failures of the requests in flight.
    pub(super) fn close(&mut self) {
        if let Some(channel) = &mut self.expiring {
            channel.close();
        }
        match &mut self.state {
            State::Open(channel) => channel.close(),
            State::Opening(_) => self.state = State::Closed { until: None },
            State::Closed { .. } => {}
        }
    }

    /// Closes an idle link whose broker has left the cluster. One that shuts down in order still answers requests in flight.
    pub(super) fn leave_if_departed(&mut self, directory: &Directory) {
        let is_idle = self.channel().is_none_or(|channel| channel.in_flight() == 0);
        if is_idle
            && self
                .address
                .as_ref()
                .is_some_and(|address| directory.has_departed(address))
        {
            self.close();
        }
    }

    /// Returns when the link must be polled even if nothing arrives.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        let expiring = self.expiring.as_ref().and_then(|channel| channel.wake_at());
        let current = match &self.state {
            State::Closed { until } => *until,
            State::Opening(_) => None,
            State::Open(channel) => channel.wake_at(),
        };
        [expiring, current].into_iter().flatten().min()
    }
}

fn open(shared: &Arc<Shared>, client_id: &str, (host, port): &Address) -> oneshot::Receiver<Result<ConnectionParts>> {
    let (sender, receiver) = oneshot::channel();
    let (settings, client_id, host, port) = (shared.settings.clone(), client_id.to_owned(), host.clone(), *port);
    shared.spawn(async move {
        let opened = Connection::open(&settings, &client_id, &host, port).await;
        // The link may have been closed or dropped.
        let _ = sender.send(opened.map(Connection::into_parts));
    });
    receiver
}
