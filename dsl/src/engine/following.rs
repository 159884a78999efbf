//! What operators need to know in a *follower*, a version of a service that processes the journal of another one.
use std::{cell::Cell, sync::Arc};

use super::{Around, ProcessError, ProcessResult, RawRecord, SourceIndex, TaskContext, TaskGraph, WrappedRecord};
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
    /// Set by a source if the current record must leave no trace, not even in the journal.
    pub(crate) is_rejected: Cell<bool>,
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

    /// Like [`process`](Self::process), and returns whether the record belongs in the journal.
    pub fn admit(
        &self,
        source: SourceIndex,
        record: RawRecord<'_>,
        timestamp: i64,
        is_from_journal: bool,
    ) -> Result<bool, Box<ProcessError>> {
        let following = &self.context.following;
        following.is_admitted.set(is_from_journal);
        following.is_rejected.set(timestamp < 0);
        self.process(source, record, timestamp)?;
        Ok(!following.is_rejected.get())
    }
}
