//! One connection to one broker: requests leave one behind the other without waiting, answers come in their order.
//!
//! The thread that owns it polls it; the waker of the context wakes that thread when there is something to do. A broker
//! works on one request of a connection at a time, so whoever must not wait for somebody else has a channel of his own.
use std::{
    collections::VecDeque,
    sync::Arc,
    task::Context,
    time::{Duration, Instant},
};

use bytes::Bytes;
use kafka_protocol::{
    messages::ResponseHeader,
    protocol::{Decodable, HeaderVersion},
};
use millstream_cluster::{
    ClusterError, Result,
    codes::{LOST, MALFORMED, NOT_SENT, TIMED_OUT},
};

use super::{
    frames::Frames,
    incoming::Incoming,
    outgoing::{Body, Outgoing},
};
use crate::connection::{ApiVersions, Frame, Parts, Request, errors::retry};

/// How long before the end of its session a connection takes no new requests; a quarter of short sessions.
const BEFORE_THE_END: Duration = Duration::from_secs(30);
/// After which time a frame is looked at again of which much is on its way.
const MOMENT: Duration = Duration::from_millis(1);

/// A request without its answer.
struct InFlight<T> {
    tag: T,
    correlation: i32,
    frame: Frame,
    queued: Instant,
    timeout: Duration,
    /// Where in the stream it begins: before that has been written, it cannot have been carried out.
    begins: u64,
}

/// What came of a request. Each has exactly one.
pub(crate) struct Response<T> {
    /// As given with the request.
    pub(crate) tag: T,
    /// In which the request was written, and the answer is.
    pub(crate) version: i16,
    /// The answer behind its header; a slice of the frame it came in. The code of an error tells whether the request can have
    /// been carried out: `NOT_SENT`, or `LOST` and `TIMED_OUT`.
    pub(crate) body: Result<Bytes>,
}

/// Requests carry tags, so that answers are recognised.
pub(crate) struct Channel<T> {
    parts: Parts,
    correlation: i32,
    outgoing: Outgoing,
    incoming: Incoming,
    unanswered: VecDeque<InFlight<T>>,
    /// When another connection should take over.
    ends: Option<Instant>,
    /// A broker has asked for silence until then (quotas).
    silent_until: Option<Instant>,
    /// Timeouts run from here at the earliest: neither throttling nor a frame in transit counts towards them.
    timeouts_from: Instant,
    polled: Instant,
    /// Why there is no connection any more.
    failure: Option<ClusterError>,
}

impl<T> Channel<T> {
    pub(super) fn new(parts: Parts, frames: Arc<Frames>, now: Instant) -> Self {
        let session = parts.session_end.map(|end| end.saturating_duration_since(now));
        Self {
            ends: session.map(|session| now + (session - BEFORE_THE_END.min(session / 4))),
            parts,
            correlation: 0,
            outgoing: Outgoing::default(),
            incoming: Incoming::new(frames),
            unanswered: VecDeque::new(),
            silent_until: None,
            timeouts_from: now,
            polled: now,
            failure: None,
        }
    }

    pub(crate) fn api_versions(&self) -> &ApiVersions {
        &self.parts.api_versions
    }

    /// Requests without an answer.
    pub(crate) fn in_flight(&self) -> usize {
        self.unanswered.len()
    }

    /// Bytes the socket has not taken yet.
    #[cfg(test)]
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.outgoing.waiting()
    }

    /// The connection is lost; what was in flight is answered by [`Self::poll`].
    pub(super) fn is_lost(&self) -> bool {
        self.failure.is_some()
    }

    /// Its session ends soon: a new channel should take over.
    pub(super) fn is_ending(&self, now: Instant) -> bool {
        self.ends.is_some_and(|ends| ends <= now)
    }

    /// The broker is asked nothing before then.
    pub(crate) fn throttle_until(&mut self, until: Instant) {
        self.silent_until = self.silent_until.max(Some(until));
        self.timeouts_from = self.timeouts_from.max(until);
    }

    /// Queues a request of the `kafka-protocol` crate in the highest version of `ours` that the broker speaks. Nothing is
    /// written before the next [`Self::poll`].
    ///
    /// # Errors
    /// `Fatal`: there is no common version. A lost connection is no error here, but an answer.
    pub(crate) fn request<R: Request>(&mut self, request: &R, ours: (i16, i16), tag: T, now: Instant) -> Result<()> {
        let frame = self.frame::<R>(ours)?;
        let limit = self.parts.request_timeout;
        self.write(frame, tag, now + limit, |body| body.encode(request, frame.version))
    }

    /// How a request is framed in the highest version of `ours` that the broker speaks.
    pub(crate) fn frame<R: Request>(&self, ours: (i16, i16)) -> Result<Frame> {
        let version = self.parts.api_versions.require(R::KEY, ours, &self.parts.address)?;
        Ok(Frame {
            key: R::KEY,
            version,
            request_header: R::header_version(version),
            response_header: <R::Response as HeaderVersion>::header_version(version),
        })
    }

    /// Queues a request whose body is written by hand. The deadline moves while the connection makes progress.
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
        let queued = Instant::now();
        self.unanswered.push_back(InFlight {
            tag,
            correlation: self.correlation,
            frame,
            queued,
            timeout: deadline.saturating_duration_since(queued),
            begins: self.outgoing.push(body)?,
        });
        Ok(())
    }

    /// Writes what is queued, and gives the next answer that is there. Call until it gives none.
    pub(crate) fn poll(&mut self, now: Instant, context: &mut Context<'_>) -> Option<Response<T>> {
        self.polled = now;
        if self.failure.is_none() {
            match self.exchange(now, context) {
                Ok(None) => {}
                Ok(Some(frame)) => match self.answered(frame) {
                    Ok(answer) => return Some(answer),
                    Err(error) => self.fail(error),
                },
                Err(error) => {
                    let message = format!("connection to {} lost: {error}", self.parts.address);
                    self.fail(retry(LOST, message));
                }
            }
        }
        let late = self.deadline().is_some_and(|deadline| deadline <= now);
        if late && self.failure.is_none() {
            let message = format!("{} did not answer in time (request.timeout.ms)", self.parts.address);
            self.fail(retry(TIMED_OUT, message));
        }
        let failure = self.failure.as_ref()?;
        let request = self.unanswered.pop_front()?;
        let mut error = failure.clone();
        if request.begins >= self.outgoing.written() {
            error.code = NOT_SENT;
        }
        Some(Response {
            tag: request.tag,
            version: request.frame.version,
            body: Err(error),
        })
    }

    /// When something is to be done even though nothing arrives.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        let resumes = self.silent_until.filter(|_| self.outgoing.waiting() > 0);
        let moment = self.incoming.is_quiet().then(|| self.polled + MOMENT);
        [self.deadline(), resumes, moment].into_iter().flatten().min()
    }

    fn deadline(&self) -> Option<Instant> {
        let from = self
            .incoming
            .moved()
            .map_or(self.timeouts_from, |moved| moved.max(self.timeouts_from));
        self.unanswered
            .iter()
            .map(|request| request.queued.max(from) + request.timeout)
            .min()
    }

    /// Gives the connection up. Requests in flight fail as if it had been lost.
    pub(super) fn close(&mut self) {
        if self.failure.is_none() {
            self.fail(retry(
                LOST,
                format!("the client closed its connection to {}", self.parts.address),
            ));
        }
    }

    fn exchange(&mut self, now: Instant, context: &mut Context<'_>) -> std::io::Result<Option<Bytes>> {
        if self.silent_until.is_none_or(|until| until <= now) {
            self.silent_until = None;
            let before = self.outgoing.written();
            self.outgoing.write(&mut self.parts.transport, context)?;
            // Only the oldest request counts: the socket takes later ones even if the broker is gone.
            if self.outgoing.written() > before && self.unanswered.get(1).is_none_or(|next| before < next.begins) {
                self.timeouts_from = self.timeouts_from.max(now);
            }
        }
        self.incoming.read(&mut self.parts.transport, context, now)
    }

    fn answered(&mut self, mut frame: Bytes) -> Result<Response<T>> {
        let unexpected = || {
            retry(
                MALFORMED,
                format!("{} sent a response that matches no request", self.parts.address),
            )
        };
        let expected = self.unanswered.front().ok_or_else(unexpected)?;
        let header = ResponseHeader::decode(&mut frame, expected.frame.response_header).map_err(|_| unexpected())?;
        if header.correlation_id != expected.correlation {
            return Err(unexpected());
        }
        let request = self.unanswered.pop_front().ok_or_else(unexpected)?;
        Ok(Response {
            tag: request.tag,
            version: request.frame.version,
            body: Ok(frame),
        })
    }

    fn fail(&mut self, error: ClusterError) {
        if self.unanswered.is_empty() {
            // Brokers hang up on who has been silent for long.
            tracing::debug!(%error);
        } else {
            tracing::warn!(%error, requests = self.unanswered.len());
        }
        self.failure = Some(error);
    }
}
