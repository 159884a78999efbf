//! A pipelined connection to one broker. Responses arrive in request order.
//!
//! The owning thread polls the channel, and the context's waker wakes that thread. A broker serves one request per
//! connection at a time, so requests that must not delay each other need separate channels.
use std::{
    collections::VecDeque,
    sync::Arc,
    task::Context,
    time::{Duration, Instant},
};

use bytes::Bytes;
use kafka_protocol::{messages::ResponseHeader, protocol::Decodable};
use millstream_cluster::{
    ClusterError, Result,
    internal::codes::{LOST, MALFORMED, NOT_SENT, TIMED_OUT},
};

use super::{
    frames::FramePool,
    incoming::Incoming,
    outgoing::{Body, Outgoing},
};
use crate::connection::{
    ApiVersions, ConnectionParts, Frame, Request,
    directory::{CHECK_INTERVAL, OVERDUE},
    errors::retry,
    quota,
};

/// A connection is replaced this long before its SASL session expires. The margin is at most a quarter of the session.
const SESSION_EXPIRY_MARGIN: Duration = Duration::from_secs(30);
/// While a large response arrives, the socket is read at this interval instead of waking the thread for each packet.
const COALESCE_INTERVAL: Duration = Duration::from_millis(1);

/// A request that awaits its response.
struct InFlight<T> {
    tag: T,
    correlation: i32,
    frame: Frame,
    queued_at: Instant,
    timeout: Duration,
    /// The number of bytes that precede the request on this connection. Until more bytes than this have been written to
    /// the socket, the request cannot have taken effect.
    start_position: u64,
}

/// The result of a request. Each request has exactly one.
pub(crate) struct Response<T> {
    /// The tag of the request.
    pub(crate) tag: T,
    /// The API version of the request and the response.
    pub(crate) version: i16,
    /// The response body, as a slice of its frame. After the error `NOT_SENT`, the request has had no effect. After
    /// `LOST` or `TIMED_OUT`, the request may have taken effect.
    pub(crate) body: Result<Bytes>,
    /// The end of the delay that the response imposes because of a quota. Produce has it at the end of the body instead.
    pub(crate) throttled_until: Option<Instant>,
}

/// A connection whose requests carry a tag of type `T`, which is returned with the response.
pub(crate) struct Channel<T> {
    parts: ConnectionParts,
    correlation: i32,
    outgoing: Outgoing,
    incoming: Incoming,
    pending: VecDeque<InFlight<T>>,
    /// When the connection must be replaced, because its SASL session is about to expire.
    retire_at: Option<Instant>,
    /// The end of the broker's quota throttling.
    throttled_until: Option<Instant>,
    /// Request timeouts are measured from this time at the earliest. It moves forward while the broker throttles the
    /// client or the oldest request is being written, so that neither delay causes a timeout.
    timeouts_from: Instant,
    polled: Instant,
    /// The broker of an overdue request is not checked again before this time.
    check_at: Instant,
    /// The error that closed the connection.
    failure: Option<ClusterError>,
}

impl<T> Channel<T> {
    pub(super) fn new(parts: ConnectionParts, frames: Arc<FramePool>, now: Instant) -> Self {
        let session = parts.session_end.map(|end| end.saturating_duration_since(now));
        Self {
            retire_at: session.map(|session| now + (session - SESSION_EXPIRY_MARGIN.min(session / 4))),
            parts,
            correlation: 0,
            outgoing: Outgoing::default(),
            incoming: Incoming::new(frames),
            pending: VecDeque::new(),
            throttled_until: None,
            timeouts_from: now,
            polled: now,
            check_at: now,
            failure: None,
        }
    }

    pub(crate) fn api_versions(&self) -> &ApiVersions {
        &self.parts.api_versions
    }

    /// Returns the number of requests that await a response.
    pub(crate) fn in_flight(&self) -> usize {
        self.pending.len()
    }

    /// Returns the number of bytes not yet written to the socket.
    #[cfg(test)]
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.outgoing.unwritten_bytes()
    }

    /// Returns whether the connection is lost. [`Self::poll`] then fails the requests in flight.
    pub(super) fn is_lost(&self) -> bool {
        self.failure.is_some()
    }

    /// Returns whether the SASL session is about to expire, so that the channel must be replaced.
    pub(super) fn is_session_expiring(&self, now: Instant) -> bool {
        self.retire_at.is_some_and(|retire_at| retire_at <= now)
    }

    /// Sends nothing during the throttle time of a response to the API `key`, and returns when that ends.
    pub(crate) fn throttle(&mut self, key: i16, throttle_ms: i32, now: Instant) -> Option<Instant> {
        let until = quota::record(&self.parts.throttling, key, throttle_ms, now)?;
        self.throttled_until = self.throttled_until.max(Some(until));
        self.timeouts_from = self.timeouts_from.max(until);
        Some(until)
    }

    /// Queues a `kafka-protocol` request in the highest version in `ours` that the broker supports. It is written by
    /// the next [`Self::poll`].
    ///
    /// # Errors
    /// `Fatal` if there is no common version. A lost connection is reported in the [`Response`] instead.
    pub(crate) fn request<R: Request>(&mut self, request: &R, ours: (i16, i16), tag: T, now: Instant) -> Result<()> {
        let frame = self.frame::<R>(ours)?;
        let limit = self.parts.request_timeout;
        self.write(frame, tag, now + limit, |body| body.encode(request, frame.version))
    }

    /// Returns the framing for the highest version in `ours` that the broker supports.
    pub(crate) fn frame<R: Request>(&self, ours: (i16, i16)) -> Result<Frame> {
        let version = self.parts.api_versions.require(R::KEY, ours, &self.parts.address)?;
        Ok(Frame::new::<R>(version))
    }

    /// Queues a request whose body the caller encodes. The deadline is extended while the connection makes progress.
    pub(crate) fn write(
        &mut self,
        frame: Frame,
        tag: T,
        deadline: Instant,
        write: impl FnOnce(&mut Body) -> Result<()>,
    ) -> Result<()> {
        self.correlation = self.correlation.wrapping_add(1);
        let mut body = Body::begin(frame, self.correlation, &self.parts.client_id)?;
        write(&mut body)?;
        let queued_at = Instant::now();
        self.pending.push_back(InFlight {
            tag,
            correlation: self.correlation,
            frame,
            queued_at,
            timeout: deadline.saturating_duration_since(queued_at),
            start_position: self.outgoing.push(body)?,
        });
        Ok(())
    }

    /// Writes queued requests and returns the next response. Call it until it returns `None`.
    pub(crate) fn poll(&mut self, now: Instant, context: &mut Context<'_>) -> Option<Response<T>> {
        self.polled = now;
        if self.failure.is_none() {
            match self.exchange(now, context) {
                Ok(None) => {}
                Ok(Some(frame)) => match self.handle_response(frame) {
                    Ok(response) => return Some(response),
                    Err(error) => self.fail(error),
                },
                Err(error) => {
                    let message = format!("connection to {} lost: {error}", self.parts.address);
                    self.fail(retry(LOST, message));
                }
            }
        }
        let timed_out = self.deadline().is_some_and(|deadline| deadline <= now);
        if timed_out && self.failure.is_none() {
            let message = format!("{} did not respond in time (request.timeout.ms)", self.parts.address);
            self.fail(retry(TIMED_OUT, message));
        }
        if self.failure.is_none() && self.overdue_at().is_some_and(|at| at <= now) {
            self.check_at = now + CHECK_INTERVAL;
            if let Err(error) = self.parts.directory.check_overdue(&self.parts.broker) {
                self.fail(error);
            }
        }
        let failure = self.failure.as_ref()?;
        let request = self.pending.pop_front()?;
        let mut error = failure.clone();
        if request.start_position >= self.outgoing.written() {
            error.code = NOT_SENT;
        }
        Some(Response {
            tag: request.tag,
            version: request.frame.version,
            body: Err(error),
            throttled_until: None,
        })
    }

    /// Returns when the channel must be polled even if nothing arrives.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        let throttle_end = self.throttled_until.filter(|_| self.outgoing.unwritten_bytes() > 0);
        let next_read = self.incoming.is_coalescing().then(|| self.polled + COALESCE_INTERVAL);
        [self.deadline(), self.overdue_at(), throttle_end, next_read]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns when the connection last showed a sign of life, or the end of its throttling.
    fn silent_since(&self) -> Instant {
        let last_read_at = self.incoming.last_read_at();
        last_read_at.map_or(self.timeouts_from, |at| at.max(self.timeouts_from))
    }

    fn overdue_at(&self) -> Option<Instant> {
        let since = self.pending.front()?.queued_at.max(self.silent_since());
        Some((since + self.parts.max_wait + OVERDUE).max(self.check_at))
    }

    fn deadline(&self) -> Option<Instant> {
        let from = self.silent_since();
        self.pending
            .iter()
            .map(|request| request.queued_at.max(from) + request.timeout)
            .min()
    }

    /// Closes the connection. Requests in flight fail as if it had been lost.
    pub(super) fn close(&mut self) {
        if self.failure.is_none() {
            self.fail(retry(
                LOST,
                format!("the client closed its connection to {}", self.parts.address),
            ));
        }
    }

    fn exchange(&mut self, now: Instant, context: &mut Context<'_>) -> std::io::Result<Option<Bytes>> {
        if self.throttled_until.is_none_or(|until| until <= now) {
            self.throttled_until = None;
            let before = self.outgoing.written();
            self.outgoing.write(&mut self.parts.transport, context)?;
            // Restart the timeouts only if bytes of the oldest request were written. Writing later requests does not
            // show that the broker is alive, because the socket buffer accepts them even if it is dead.
            if self.outgoing.written() > before && self.pending.get(1).is_none_or(|next| before < next.start_position) {
                self.timeouts_from = self.timeouts_from.max(now);
            }
        }
        self.incoming.read(&mut self.parts.transport, context, now)
    }

    fn handle_response(&mut self, mut frame: Bytes) -> Result<Response<T>> {
        let unexpected = || {
            retry(
                MALFORMED,
                format!("{} sent a response that matches no request", self.parts.address),
            )
        };
        let expected = self.pending.front().ok_or_else(unexpected)?;
        let header = ResponseHeader::decode(&mut frame, expected.frame.response_header).map_err(|_| unexpected())?;
        if header.correlation_id != expected.correlation {
            return Err(unexpected());
        }
        let request = self.pending.pop_front().ok_or_else(unexpected)?;
        let key = request.frame.key;
        Ok(Response {
            throttled_until: self.throttle(key, quota::throttle_ms(key, &frame), self.polled),
            tag: request.tag,
            version: request.frame.version,
            body: Ok(frame),
        })
    }

    fn fail(&mut self, error: ClusterError) {
        // The directory warns if no new connection succeeds.
        tracing::debug!(%error, requests = self.pending.len());
        self.failure = Some(error);
    }
}
