//! The typed edges of a task's graph. Types are erased once, when the task is built, and each hop is one virtual call.
use std::{cell::Cell, ops::Deref, rc::Rc};

use millstream_state::Headers;

use super::{Change, ProcessError, ProcessResult, Record, TaskContext, Upcoming, error::HandlerState};

/// Receives the records of a stream.
pub trait Receiver<K, V> {
    /// Processes one record, depth first.
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult;
    /// Announces likely upcoming records. Returns `false` if neither this node nor a descendant uses the hint.
    fn expect(&self, _next: &[Upcoming<'_>]) -> bool {
        false
    }
}
/// Receives the updates of a table.
pub trait TableReceiver<K, V> {
    /// Processes one update, depth first.
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult;
    /// Receives a tombstone that an upstream operator has omitted, because it knows of no row to delete.
    ///
    /// Under at-least-once, the upstream operator may have forwarded a row for this key before a crash, and may not
    /// forward it again when the input is reprocessed. A downstream store can still have that row. Without this call,
    /// the row would never be deleted.
    fn receive_omitted(&self, _cx: &TaskContext, _tombstone: Change<'_, K, V>) -> ProcessResult {
        Ok(())
    }
}

/// A parent's pointer to one child, with the number of records that it has delivered there.
pub struct Edge<R: ?Sized> {
    pub(super) child: Rc<R>,
    pub(super) records: Rc<Cell<u64>>,
}

impl<R: ?Sized> std::fmt::Debug for Edge<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Edge").finish_non_exhaustive()
    }
}

impl<R: ?Sized> Clone for Edge<R> {
    fn clone(&self) -> Self {
        let (child, records) = (self.child.clone(), self.records.clone());
        Self { child, records }
    }
}

impl<R: ?Sized> Edge<R> {
    #[inline]
    fn count(&self) {
        self.records.set(self.records.get().wrapping_add(1));
    }
}

impl<R: ?Sized> Deref for Edge<R> {
    type Target = R;

    #[inline]
    fn deref(&self) -> &R {
        &self.child
    }
}

/// An edge of a stream.
pub type StreamPort<K, V> = Edge<dyn Receiver<K, V>>;
/// An edge of a table.
pub type TablePort<K, V> = Edge<dyn TableReceiver<K, V>>;

/// The downstream operators, in the order in which they were added.
pub enum Children<K, V> {
    /// No children.
    None,
    /// One child, which is the common case.
    One(StreamPort<K, V>),
    /// Several children, which all receive the same references.
    Many(Box<[StreamPort<K, V>]>),
}
millstream_record::opaque_debug!(Children<K, V>);

impl<K, V> Children<K, V> {
    /// Chooses the cheapest representation for the number of ports.
    pub fn new(mut ports: Vec<StreamPort<K, V>>) -> Self {
        match ports.len() {
            0 => Self::None,
            1 => ports.pop().map_or(Self::None, Self::One),
            _ => Self::Many(ports.into()),
        }
    }
    /// Creates a single child that is no node of the topology, so its edge is not reported.
    pub(crate) fn hidden(child: Rc<dyn Receiver<K, V>>) -> Self {
        let records = Rc::default();
        Self::One(Edge { child, records })
    }
    /// Announces upcoming records to every child.
    pub fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        match self {
            Self::None => false,
            Self::One(port) => port.expect(next),
            Self::Many(ports) => ports.iter().filter(|port| port.expect(next)).count() > 0,
        }
    }
    /// Forwards the record to every child.
    #[inline]
    pub fn forward(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        match self {
            Self::None => Ok(()),
            Self::One(port) => deliver(cx, port, record),
            Self::Many(ports) => forward_to_all(cx, record, ports.iter()),
        }
    }
}

/// Delivers a record to an operator and handles errors of its sinks.
///
/// After a sink error, the operator abandons the record and the processing handler decides whether to continue. An
/// error of a sink directly after a source stops the task. Both match Kafka Streams, where sinks are not processors.
#[inline]
pub(crate) fn deliver<K, V>(cx: &TaskContext, port: &StreamPort<K, V>, record: Record<'_, K, V>) -> ProcessResult {
    port.count();
    let result = port.receive(cx, record);
    result.or_else(|error| handle_downstream_error(cx, error, record.timestamp, record.headers))
}

/// Propagates the error of a child. If a sink directly after that child raised it, calls the processing handler.
#[cold]
pub(crate) fn handle_downstream_error(
    cx: &TaskContext,
    mut error: Box<ProcessError>,
    timestamp: i64,
    headers: &Headers,
) -> ProcessResult {
    cx.attach_input(&mut error);
    match error.handler_state {
        HandlerState::Unhandled | HandlerState::Handled => {
            error.handler_state = HandlerState::Handled;
            Err(error)
        }
        HandlerState::Deferred => Err(error),
        HandlerState::InSink => {
            error.handler_state = HandlerState::UpstreamOfSink;
            Err(error)
        }
        HandlerState::UpstreamOfSink => cx.processing_failed(error, timestamp, headers),
    }
}

/// Delivers a record to several operators. Each operator sees the header changes that the earlier operators made.
pub(crate) fn forward_to_all<'p, K: 'p, V: 'p>(
    cx: &TaskContext,
    record: Record<'_, K, V>,
    mut ports: impl Iterator<Item = &'p StreamPort<K, V>>,
) -> ProcessResult {
    if record.is_copy && cx.headers_may_change() {
        let headers = record.headers.clone();
        return ports.try_for_each(|port| deliver(cx, port, record.with_own_headers(&headers)));
    }
    ports.try_for_each(|port| deliver(cx, port, record))
}

/// The downstream operators, in the order in which they were added.
pub enum TableChildren<K, V> {
    /// No children.
    None,
    /// One child, which is the common case.
    One(TablePort<K, V>),
    /// Several children, which all receive the same references.
    Many(Box<[TablePort<K, V>]>),
}
millstream_record::opaque_debug!(TableChildren<K, V>);

impl<K, V> TableChildren<K, V> {
    /// Chooses the cheapest representation for the number of ports.
    pub fn new(mut ports: Vec<TablePort<K, V>>) -> Self {
        match ports.len() {
            0 => Self::None,
            1 => ports.pop().map_or(Self::None, Self::One),
            _ => Self::Many(ports.into()),
        }
    }
    /// Forwards the update to every child.
    #[inline]
    pub fn forward(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        match self {
            Self::None => Ok(()),
            Self::One(port) => deliver_change(cx, port, change),
            Self::Many(ports) => ports.iter().try_for_each(|port| deliver_change(cx, port, change)),
        }
    }
    /// Tells every child that the tombstone for the key of `change` is [omitted](TableReceiver::receive_omitted).
    pub(crate) fn omit<U>(&self, cx: &TaskContext, change: Change<'_, K, U>) -> ProcessResult {
        if cx.defers_deletions() {
            self.report_omission(cx, change)
        } else {
            Ok(())
        }
    }
    /// Like [`omit`](Self::omit), under any processing guarantee.
    pub(crate) fn report_omission<U>(&self, cx: &TaskContext, change: Change<'_, K, U>) -> ProcessResult {
        let ports = match self {
            Self::One(port) => std::slice::from_ref(port),
            Self::Many(ports) => ports,
            Self::None => return Ok(()),
        };
        let tombstone = change.with_values(None, None);
        ports.iter().try_for_each(|port| port.receive_omitted(cx, tombstone))
    }
}

/// Like [`deliver`], for a table update.
#[inline]
fn deliver_change<K, V>(cx: &TaskContext, port: &TablePort<K, V>, change: Change<'_, K, V>) -> ProcessResult {
    port.count();
    let result = port.receive_change(cx, change);
    result.or_else(|error| handle_downstream_error(cx, error, change.timestamp, change.headers))
}
