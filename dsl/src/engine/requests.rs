//! Follows a request through the operators of a task, to find out whether it can still get a reply.
//!
//! An *exit* is a node after which a request needs nothing more from the current call: `reply`, a repartition sink, an
//! async operator, or an operator that may keep the request. Operators can make several *copies* of a request.
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

use millstream_state::Headers;

use super::{Around, ProcessError, ProcessErrorKind, ProcessResult, TaskContext, WrappedRecord, marks::Mark};

/// Carries the reply address and reply store key from the source to `reply`. Null if no caller expects a reply.
pub(crate) const TICKET: &str = "millstream.request";

pub(crate) const REQUEST_ID: &str = "millstream.request-id";
pub(crate) const CORRELATION_ID: &str = "kafka_correlationId";

/// Returns the ID of a request, or `None` for an ordinary record, which expects no reply.
pub(crate) fn request_id(headers: &Headers) -> Option<Rc<[u8]>> {
    [REQUEST_ID, CORRELATION_ID]
        .iter()
        .find_map(|name| headers.last(name)?.value)
}

pub(crate) fn ticket_of(headers: &Headers) -> Option<Rc<[u8]>> {
    headers.last(TICKET)?.value
}

/// Returns a copy of the headers with another ticket. Without one, the record does not become a reply.
pub(crate) fn with_ticket(headers: &Headers, ticket: Option<&[u8]>) -> Headers {
    let headers = headers.clone();
    headers.remove(TICKET);
    headers.add(TICKET, ticket);
    headers
}

/// The nodes that treat requests specially, by name.
#[derive(Clone, Default)]
pub(crate) struct RequestPlan {
    /// The nodes from `requests` to `reply`.
    pub(crate) path: BTreeSet<Arc<str>>,
    pub(crate) exits: BTreeMap<Arc<str>, RequestExit>,
    /// The nodes that send and store replies.
    pub(crate) reply_nodes: BTreeSet<Arc<str>>,
    /// The headers that each sink of `to` removes.
    pub(crate) private_headers: BTreeMap<Arc<str>, Vec<&'static str>>,
    /// The request topics that need `LogAppendTime`.
    pub(crate) broker_time_topics: Vec<Arc<str>>,
}

/// What the operators have done with a request.
#[derive(Default)]
pub(crate) struct Progress {
    ticket: Option<Rc<[u8]>>,
    /// How many copies have reached an exit.
    pub(crate) copies: u64,
    /// The operator of the last failure that a handler has skipped.
    pub(crate) failure: Option<(Arc<str>, ProcessErrorKind)>,
}

#[derive(Default)]
pub(crate) struct Requests {
    pub(crate) plan: Arc<RequestPlan>,
    current: RefCell<Progress>,
    /// Whether the task admits requests, and no earlier run has committed since when it does.
    pub(crate) is_first_run: Cell<bool>,
}

impl Requests {
    /// Runs the operators for the request with this ticket.
    pub(crate) fn track(
        &self,
        ticket: Option<Rc<[u8]>>,
        process: impl FnOnce() -> ProcessResult,
    ) -> Result<Progress, Box<ProcessError>> {
        let outer = self.current.replace(Progress {
            ticket,
            ..Progress::default()
        });
        let (result, progress) = (process(), self.current.replace(outer));
        result.map(|()| progress)
    }

    pub(super) fn without_counting(&self, process: impl FnOnce() -> ProcessResult) -> ProcessResult {
        let copies = self.current.borrow().copies;
        process().map(|()| self.current.borrow_mut().copies = copies)
    }

    pub(super) fn note_failure(&self, error: &ProcessError) {
        self.current.borrow_mut().failure = Some((error.node.clone(), error.kind));
    }

    /// Whether a failed record derives from a topic of requests.
    pub(super) fn is_request(&self, node: &str, headers: &Headers) -> bool {
        headers.last(TICKET).is_some() || self.plan.reply_nodes.contains(node)
    }
}

impl TaskContext {
    /// Whether the task must commit its offset metadata even without input.
    pub fn starts_serving_requests(&self) -> bool {
        self.requests.is_first_run.get()
    }

    /// Notes that the requests before the task's first run have been served before.
    pub fn note_reset(&self) {
        self.marks.set(Mark::Reset, "", 1);
    }
}

/// Counts the copies of the current request that a node has accepted.
#[derive(Clone)]
pub(crate) struct RequestExit {
    pub(crate) name: Arc<str>,
    /// Whether the node calls other operators, whose dropped records are not its own.
    pub(crate) forwards: bool,
    /// Whether an operator on the path may forward a request after the call in which it received it.
    pub(crate) accepts_kept_requests: bool,
}

impl Around for RequestExit {
    fn around(
        &self,
        cx: &TaskContext,
        record: &WrappedRecord<'_>,
        process: &mut dyn FnMut() -> ProcessResult,
    ) -> ProcessResult {
        let ticket = ticket_of(record.headers);
        if ticket.is_none() || ticket != cx.requests.current.borrow().ticket {
            // That request has counted as dropped, so a result would contradict its error reply.
            if ticket.is_some() && !self.accepts_kept_requests {
                record.headers.remove(TICKET);
            }
            return process();
        }
        let has_dropped = cx.drops_records(process)?;
        let mut current = cx.requests.current.borrow_mut();
        let is_own_drop = !self.forwards || current.failure.as_ref().is_some_and(|(node, _)| *node == self.name);
        current.copies += u64::from(!(has_dropped && is_own_drop));
        Ok(())
    }
}
