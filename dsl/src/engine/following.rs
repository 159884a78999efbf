//! What operators need to know in a *follower*, a version of a service that processes the journal of another one.
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
};

use millstream_state::{Headers, internal::StoreIndex};

use super::{
    Around, ProcessError, ProcessErrorKind, ProcessResult, RawRecord, Skipped, SourceIndex, TaskContext, TaskGraph,
    WrappedRecord, error::HandlerState,
};
use crate::serde::SerdeError;

/// In the journal entry of a retry, the Kafka timestamp of the first attempt, as eight big-endian bytes.
pub const FIRST_ATTEMPT: &str = "millstream.first-attempt";
/// In a dead letter whose source record is in a journal, `TOPIC:PARTITION:OFFSET:VERSION` of the failure. A replay keeps it.
pub const JOURNALED: &str = "millstream.journaled";
/// The *distance* of a result that waits for a clock: an unmatched or buffered record of a join, or the expiry of a row.
/// That of a match is the timestamp of its right record minus that of its left.
pub const DELAYED: i64 = i64::MAX;

pub(crate) fn first_attempt_time(headers: &Headers) -> Option<i64> {
    let bytes = headers.last(FIRST_ATTEMPT)?.value?;
    Some(i64::from_be_bytes(bytes[..].try_into().ok()?))
}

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

/// Returns the event time of a serialized record, given the time of its partition, unless the record is null or unreadable.
pub type RawExtractor = Arc<dyn Fn(&RawRecord<'_>, i64) -> Option<i64> + Send + Sync>;

/// How a forced promotion makes a call that the follower has withheld.
#[derive(Clone)]
pub enum Repeat {
    /// It adds the input to this store of an async operator.
    Hold(Arc<str>),
    Call(RawCall),
}
millstream_record::opaque_debug!(Repeat);

/// Calls the function of a `for_each` with a withheld input, and returns whether that has succeeded.
pub type RawCall = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

#[derive(Default)]
pub(crate) struct Following {
    pub(crate) is_silent: Cell<bool>,
    /// Whether the current source record comes from a journal, so that another version has admitted it.
    pub(crate) is_admitted: Cell<bool>,
    pub(crate) admission: Cell<Admission>,
    /// If the current source record is a retry, the Kafka timestamp of its first attempt.
    pub(crate) first_attempt_ms: Cell<Option<i64>>,
    pub(super) has_failed: Cell<bool>,
    /// By store, the timestamp up to which the previous live version has released its records.
    released: RefCell<BTreeMap<String, i64>>,
    has_released: Cell<bool>,
}

impl TaskContext {
    /// Tells a promotion the [distance](DELAYED) of the results of `emit`, from which it knows when another version has them.
    #[inline]
    pub(crate) fn with_distance(&self, distance: i64, emit: impl FnOnce() -> ProcessResult) -> ProcessResult {
        let is_needed = self.following.is_silent.get() || self.following.has_released.get();
        let outer = is_needed.then(|| self.collector().replace_distance(Some(distance)));
        let result = emit();
        if let Some(outer) = outer {
            self.collector().replace_distance(outer);
        }
        result
    }

    /// Whether the previous live version has released the records of a store with this timestamp. Their delayed results are
    /// withheld, so a record that arrives now must not wait among them.
    #[inline]
    pub(crate) fn is_released(&self, store: &str, timestamp: i64) -> bool {
        let Following {
            released, has_released, ..
        } = &self.following;
        has_released.get() && released.borrow().get(store).is_some_and(|until| timestamp <= *until)
    }

    pub(crate) fn withhold_call(
        &self,
        operator: &Arc<str>,
        store: Option<StoreIndex>,
        input: Option<&[u8]>,
    ) -> ProcessResult {
        let withheld = self.collector().withhold_call(operator, store, input);
        withheld.map_err(|error| {
            let mut error = ProcessError::caused(ProcessErrorKind::Production, operator, error.into_parts().0);
            // No handler may skip this, because nothing can be written.
            error.handler_state = HandlerState::Handled;
            error
        })
    }

    /// Names the current source record in its dead letter, if followers get that record from the journal.
    pub(super) fn mark_if_journaled(&self, letter: &Headers) {
        if let Some(topic) = self.topic()
            && self.effects.in_source_record.get()
            && self.following.admission.get() == Admission::Processed
        {
            self.following.has_failed.set(true);
            let place = format!(
                "{topic}:{}:{}:{}",
                self.partition(),
                self.offset(),
                self.application_id()
            );
            letter.add(JOURNALED, Some(place.as_bytes()));
        }
    }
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

/// How a source record has been processed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Admitted {
    pub admission: Admission,
    /// Whether a handler has skipped a failure meanwhile.
    pub has_failed: bool,
    /// If it is a retry, the Kafka timestamp of the first attempt.
    pub first_attempt_ms: Option<i64>,
}

/// Wraps an operator with a side effect. A request whose call is withheld has no result, so it counts as dropped.
pub(crate) struct WithholdsCalls;

impl Around for WithholdsCalls {
    fn around(
        &self,
        cx: &TaskContext,
        _: &WrappedRecord<'_>,
        process: &mut dyn FnMut() -> ProcessResult,
    ) -> ProcessResult {
        match cx.following.is_silent.get() {
            true => cx.requests.without_counting(process),
            false => process(),
        }
    }
}

impl TaskGraph {
    pub fn skip_side_effects(&self, skips: bool) {
        self.context.following.is_silent.set(skips);
    }

    /// Sets, by store, the timestamp up to which the previous live version has released its records.
    pub fn keep_released(&self, released: BTreeMap<String, i64>) {
        self.context.following.has_released.set(!released.is_empty());
        self.context.following.released.replace(released);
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

    /// If a record is a replayed dead letter of another version, returns the offset of its original in the same partition.
    pub fn replayed_from_peer(&self, (topic, partition): (&str, i32), record: &RawRecord<'_>) -> Option<i64> {
        let headers = self.headers.borrow();
        record.headers.read_into(&headers);
        let place = headers.last(JOURNALED)?.value?;
        let failure = str::from_utf8(&place)
            .ok()?
            .strip_prefix(&format!("{topic}:{partition}:"))?;
        let (offset, version) = failure.split_once(':').unwrap_or((failure, ""));
        let offset = offset.parse().ok().filter(|offset| *offset < record.offset);
        offset.filter(|_| version != self.context.application_id())
    }

    /// Like [`process`](Self::process). For a record from a journal, `earlier` is what the other version did with it.
    pub fn admit(
        &self,
        source: SourceIndex,
        record: RawRecord<'_>,
        timestamp: i64,
        earlier: Option<Admission>,
    ) -> Result<Admitted, Box<ProcessError>> {
        let cx = &*self.context;
        cx.following.is_admitted.set(earlier.is_some());
        cx.following.admission.set(Admission::Rejected);
        cx.following.first_attempt_ms.set(None);
        cx.following.has_failed.set(false);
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
        Ok(Admitted {
            admission: cx.following.admission.take(),
            has_failed: cx.following.has_failed.get(),
            first_attempt_ms: cx.following.first_attempt_ms.get(),
        })
    }
}
