//! Passes an input record to the operators. No other code of a task does.

use super::buffer::Buffer;
use crate::{
    dsl::{
        engine::RawRecord,
        internal::{
            TaskGraph,
            following::{Admission, Admitted},
        },
    },
    error::Result,
    failpoint::fail_point,
    task::failure::process_error,
};

/// What the operators do with a record.
pub(super) enum Handling {
    /// They extract its timestamp, and process it.
    Extract,
    /// They process it with this timestamp.
    Process(i64),
    /// The same, and they say how it was admitted. The second field says that for the journal that it was read from.
    Admit(i64, Option<Admission>),
    /// Nothing, because it has counted before. With a reason, the handler of its source gets it.
    Skip(Option<String>),
    /// The handler of its source gets it, with this reason.
    Refuse(String),
}

/// A record that the operators have taken.
#[must_use = "advance past the record, then call `finish`"]
pub(super) struct Delivered {
    pub(super) offset: i64,
    /// -1 unless it was processed.
    pub(super) timestamp: i64,
    pub(super) admitted: Admitted,
}

/// Delivers a record of the partition of `buffer`. Returns `None` if it is deferred: timers must fire first, or a versioned
/// global table has not been loaded up to its timestamp.
#[inline(always)]
pub(super) fn deliver<'a>(
    graph: &'a TaskGraph,
    buffer: &Buffer,
    mut record: RawRecord<'a>,
    handling: Handling,
) -> Result<Option<Delivered>> {
    let (source, offset, mut admitted) = (buffer.source, record.offset, Admitted::default());
    let timestamp = match handling {
        Handling::Extract => graph.process_next(source, &mut record, buffer.partition_time),
        Handling::Process(timestamp) => graph.process(source, record, timestamp).map(|()| timestamp),
        Handling::Admit(timestamp, earlier) => graph.admit(source, record, timestamp, earlier).map(|how| {
            admitted = how;
            timestamp
        }),
        Handling::Skip(reason) => {
            admitted.admission = Admission::Processed;
            (reason.map_or(Ok(()), |reason| graph.refuse(source, record, reason))).map(|()| -1)
        }
        Handling::Refuse(reason) => graph.refuse(source, record, reason).map(|()| -1),
    };
    match timestamp {
        Ok(timestamp) => Ok(Some(Delivered {
            offset,
            timestamp,
            admitted,
        })),
        Err(e) if e.is_deferral() => Ok(None),
        Err(e) => Err(buffer.failure(*e, offset)),
    }
}

impl Delivered {
    /// Runs the punctuations that the record has made due. Returns true, for "a record was processed".
    #[inline(always)]
    pub(super) fn finish(self, graph: &TaskGraph, buffer: &Buffer) -> Result<bool> {
        fail_point("process.record");
        match graph.punctuate_stream_time() {
            Ok(_) => Ok(true),
            Err(e) => Err(process_error(*e).task(buffer.task.clone())),
        }
    }
}

/// Processes the head of a buffer. Returns false if there is none, or it is deferred.
#[inline]
pub(super) fn process_head(buffer: &mut Buffer, graph: &TaskGraph) -> Result<bool> {
    buffer.prefetch(graph);
    let Some(record) = buffer.head() else { return Ok(false) };
    let handling = buffer.head_timestamp().map_or(Handling::Extract, Handling::Process);
    let Some(delivered) = deliver(graph, buffer, record, handling)? else {
        return Ok(false);
    };
    buffer.advance(delivered.offset, delivered.timestamp);
    delivered.finish(graph, buffer)
}
