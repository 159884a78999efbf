//! What operators need to know in a *follower*, a version of a service that processes the journal of another one.
use std::{cell::Cell, sync::Arc};

use super::{
    Around, ProcessError, ProcessErrorKind, ProcessResult, RawRecord, Skipped, SourceIndex, TaskContext, TaskGraph,
    WrappedRecord,
};
use crate::serde::SerdeError;

/// What a follower does with a record of its input. See [`Consumed::correct`](crate::stream::Consumed::correct).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Correction<V> {
    /// Processes the record as it is.
    Keep,
    /// Leaves the record out.
    Drop,
    /// Processes the record with this value. Its key, headers and Kafka timestamp stay the same.
    Replace(V),
}

/// A correction of serialized records.
pub type RawCorrector = Arc<dyn Fn(&RawRecord<'_>) -> Result<Correction<Option<Vec<u8>>>, SerdeError> + Send + Sync>;

#[derive(Default)]
pub(crate) struct Following {
    is_silent: Cell<bool>,
    /// Whether the current source record comes from a journal, so that another version has admitted it.
    pub(crate) is_admitted: Cell<bool>,
    pub(crate) admission: Cell<Admission>,
}

/// What a source has done with a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Admission {
    /// The record leaves no trace, not even in the journal.
    #[default]
    Rejected,
    Processed,
    /// Only its request ID is kept, because the history of a warm start has counted it.
    InHistory,
}

/// Wraps an operator with a side effect.
pub(crate) struct SkipWhileSilent;

impl Around for SkipWhileSilent {
    fn around(
        &self,
        cx: &TaskContext,
        _: &WrappedRecord<'_>,
        process: &mut dyn FnMut() -> ProcessResult,
    ) -> ProcessResult {
        match cx.following.is_silent.get() {
            true => Ok(()),
            false => process(),
        }
    }
}

#[doc(hidden)]
impl TaskGraph {
    pub fn skip_side_effects(&self, skips: bool) {
        self.context.following.is_silent.set(skips);
    }

    /// Passes a record to its source's handler instead of processing it. A request gets an error reply.
    pub fn refuse(&self, source: SourceIndex, record: RawRecord<'_>, reason: String) -> ProcessResult {
        let (cx, entry, headers) = (&*self.context, &self.entries[source.0 as usize], self.headers.borrow());
        let record = RawRecord {
            topic: Some(&entry.topic),
            ..record
        };
        cx.following.is_admitted.set(false);
        cx.enter_record(&entry.topic, &record, false);
        record.headers.read_into(&headers);
        let error = ProcessError::new(ProcessErrorKind::Deserialization, &Arc::from(&*entry.topic), reason);
        let refuse = || entry.port.refuse(cx, &record, error, &headers);
        cx.effects.track(cx.collector(), refuse)
    }

    /// Like [`process`](Self::process). For a record from a journal, `earlier` is what the other version did with it.
    pub fn admit(
        &self,
        source: SourceIndex,
        record: RawRecord<'_>,
        timestamp: i64,
        earlier: Option<Admission>,
    ) -> Result<Admission, Box<ProcessError>> {
        let cx = &*self.context;
        cx.following.is_admitted.set(earlier.is_some());
        cx.following.admission.set(Admission::Rejected);
        if earlier == Some(Admission::InHistory) {
            let (entry, headers) = (&self.entries[source.0 as usize], self.headers.borrow());
            let record = RawRecord {
                topic: Some(&entry.topic),
                ..record
            };
            cx.enter_record(&entry.topic, &record, false);
            record.headers.read_into(&headers);
            entry.port.skip(
                cx,
                &record,
                Skipped {
                    timestamp,
                    cut_over: timestamp,
                    is_late: false,
                },
                &headers,
            )?;
        } else {
            if timestamp >= 0 {
                cx.following.admission.set(Admission::Processed);
            }
            self.process(source, record, timestamp)?;
        }
        Ok(cx.following.admission.get())
    }
}
