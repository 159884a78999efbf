//! Relays one client connection to its broker and injects faults. Each direction has a task. Both end together.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Notify, watch};
use tokio_rustls::TlsAcceptor;

use super::Shared;
use super::frame::{self, Frame, RequestHead};
use super::rewrite::rewrite;
use super::rules::{Action, ActiveRule, Side};

/// How long to wait for the broker's response after a request that `Action::Hold` kept back is finally delivered.
const LATE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

struct Link {
    broker: usize,
    shared: Arc<Shared>,
    /// In-flight requests, by correlation ID.
    pending: Mutex<HashMap<i32, RequestHead>>,
    /// Signals both directions to stop.
    closed: watch::Sender<bool>,
    responses_ended: Notify,
}

/// Relays between a client and its broker until either disconnects. Terminates the client's TLS if `tls` is set.
pub(super) async fn serve(
    client: TcpStream,
    tls: Option<TlsAcceptor>,
    upstream: SocketAddr,
    broker: usize,
    shared: Arc<Shared>,
) {
    // If the broker is down, close the client's connection.
    let Ok(upstream) = TcpStream::connect(upstream).await else {
        return;
    };
    if client.set_nodelay(true).is_err() || upstream.set_nodelay(true).is_err() {
        return;
    }
    let link = Arc::new(Link {
        broker,
        shared,
        pending: Mutex::default(),
        closed: watch::Sender::new(false),
        responses_ended: Notify::new(),
    });
    match tls {
        None => link.connect(client.into_split(), upstream).await,
        Some(tls) => {
            if let Ok(client) = tls.accept(client).await {
                link.connect(tokio::io::split(client), upstream).await;
            }
        }
    }
}

async fn delay(rule: Option<Arc<ActiveRule>>, bytes: usize) {
    if let Some(rule) = rule {
        tokio::time::sleep(rule.delay(bytes)).await;
    }
}

/// A request that `Action::Hold` keeps back until the test releases it, with the broker connection to deliver it on.
struct HeldRequest {
    rule: Arc<ActiveRule>,
    request: Frame,
    to_broker: OwnedWriteHalf,
}

impl HeldRequest {
    async fn deliver_late(mut self, from_broker: &tokio::sync::Mutex<OwnedReadHalf>) {
        self.rule.released.notified().await;
        if frame::write(&mut self.to_broker, &self.request, None).await.is_err() {
            return;
        }
        let mut from_broker = from_broker.lock().await;
        let response = tokio::time::timeout(LATE_RESPONSE_TIMEOUT, frame::read(&mut *from_broker)).await;
        if let Ok(Ok(response)) = response {
            self.rule.set_late_response(response);
        }
    }
}

impl Link {
    async fn connect<R, W>(self: Arc<Self>, (from_client, to_client): (R, W), upstream: TcpStream)
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin + Send + 'static,
    {
        let (from_broker, to_broker) = upstream.into_split();
        // The response task shares the reader. After that task has ended, a held request's response is read from it.
        let from_broker = Arc::new(tokio::sync::Mutex::new(from_broker));
        tokio::spawn({
            let (link, from_broker) = (Arc::clone(&self), Arc::clone(&from_broker));
            async move {
                let mut from_broker = from_broker.lock().await;
                link.until_closed(link.relay_responses(&mut from_broker, to_client))
                    .await;
                drop(from_broker);
                link.end();
                link.responses_ended.notify_one();
            }
        });
        let held = self
            .until_closed(self.relay_requests(from_client, to_broker))
            .await
            .flatten();
        self.end();
        if let Some(held) = held {
            self.responses_ended.notified().await;
            held.deliver_late(&from_broker).await;
        }
    }

    fn end(&self) {
        self.closed.send_replace(true);
    }

    async fn until_closed<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut closed = self.closed.subscribe();
        tokio::select! {
            biased;
            done = work => Some(done),
            _ = closed.wait_for(|closed| *closed) => None,
        }
    }

    fn pending(&self) -> std::sync::MutexGuard<'_, HashMap<i32, RequestHead>> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn matching_rule(&self, side: Side, head: &RequestHead) -> Option<(Action, Arc<ActiveRule>)> {
        let rules = self.shared.rules.lock().unwrap_or_else(PoisonError::into_inner);
        rules.iter().find_map(|rule| {
            let action = rule.action_on(side, self.broker, head)?;
            tracing::debug!(?side, ?action, ?head, broker = self.broker, "disturbed");
            Some((action, Arc::clone(rule)))
        })
    }

    /// Waits while a network partition blocks this client in this direction.
    async fn wait_while_blocked(&self, side: Side, client_id: &str) {
        let mut partitions = self.shared.partitions.subscribe();
        let mut counted = Vec::new();
        loop {
            let blocking_partitions: Vec<u64> = partitions
                .borrow_and_update()
                .iter()
                .filter(|(_, partition)| partition.blocks(side, self.broker, client_id))
                .map(|(id, _)| *id)
                .collect();
            if blocking_partitions.is_empty() {
                return;
            }
            let new = blocking_partitions.iter().copied().filter(|id| !counted.contains(id));
            self.shared.stats(|stats| stats.count_blocked_frame(new));
            counted = blocking_partitions;
            if partitions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Forwards requests until the client disconnects, a rule cuts the connection, or a request is held.
    async fn relay_requests(&self, mut from: impl AsyncRead + Unpin, mut to: OwnedWriteHalf) -> Option<HeldRequest> {
        loop {
            let request = frame::read(&mut from).await.ok()?;
            let head = RequestHead::parse(&request)?;
            self.wait_while_blocked(Side::Request, &head.client_id).await;
            self.shared.stats(|stats| stats.record_request(&head, request.len()));
            let (action, rule) = self.matching_rule(Side::Request, &head).unzip();
            match action {
                Some(Action::Drop) => continue,
                Some(Action::Cut) => return None,
                Some(Action::Hold) => {
                    return rule.map(|rule| HeldRequest {
                        rule,
                        request,
                        to_broker: to,
                    });
                }
                Some(Action::CutAfter(bytes)) => {
                    // The connection is being cut, so it does not matter if the broker closes it first.
                    let _ = frame::write(&mut to, &request, Some(bytes)).await;
                    return None;
                }
                Some(Action::Delay(_) | Action::Slow(_)) => delay(rule, request.len()).await,
                Some(Action::Rewrite(_)) | None => {}
            }
            self.pending().insert(head.correlation, head);
            frame::write(&mut to, &request, None).await.ok()?;
        }
    }

    async fn relay_responses(&self, from: &mut OwnedReadHalf, mut to: impl AsyncWrite + Unpin) -> Option<()> {
        loop {
            let mut response = frame::read(from).await.ok()?;
            let head = frame::correlation_at(&response, 0).and_then(|c| self.pending().remove(&c));
            if let Some(head) = head {
                self.wait_while_blocked(Side::Response, &head.client_id).await;
                let (action, rule) = self.matching_rule(Side::Response, &head).unzip();
                match action {
                    Some(Action::Drop) => continue,
                    Some(Action::Cut | Action::Hold) => return None,
                    Some(Action::CutAfter(bytes)) => {
                        let _ = frame::write(&mut to, &response, Some(bytes)).await;
                        return None;
                    }
                    Some(Action::Delay(_) | Action::Slow(_)) => delay(rule, response.len()).await,
                    Some(Action::Rewrite(code)) => match rewrite(head.api_key, head.version, &response, code) {
                        Ok(rewritten) => response = rewritten,
                        Err(error) => {
                            tracing::error!(%error, api = head.api_key, version = head.version, "a response could not be rewritten");
                            rule.iter().for_each(|rule| rule.undo_match());
                            return None;
                        }
                    },
                    None => {}
                }
                self.shared.stats(|stats| stats.record_response(&head));
            }
            frame::write(&mut to, &response, None).await.ok()?;
        }
    }
}
