//! Reasons why replaying a dead letter could be unsafe.
use millstream::{
    internal::dsl::dead_letter_headers::{OMITTED, REPLAY},
    state::Headers,
};

use crate::arguments::ReplayOptions;

/// Names the sink whose target rejected the record.
const SINK_HEADER: &str = "__streams.errors.sink";

/// A reason to skip a letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hazard {
    NoSourceRecord,
    PayloadOmitted,
    RejectedBySink,
    HadEffects,
    TaskFailed,
    /// The letter was written by an earlier version or by Kafka Streams.
    Unknown,
}

impl Hazard {
    /// Returns `None` if the letter is safe to replay. `is_empty` means that it has neither key nor value.
    pub(super) fn from_headers(headers: &Headers, is_empty: bool) -> Option<Self> {
        if headers.last(OMITTED).is_some() {
            return Some(Self::PayloadOmitted);
        }
        if !is_empty && headers.last(SINK_HEADER).is_some() {
            return Some(Self::RejectedBySink);
        }
        let header = headers.last(REPLAY);
        match header.as_ref().and_then(|header| header.value.as_deref()) {
            Some(b"safe") => None,
            Some(b"had-effects") => Some(Self::HadEffects),
            Some(b"task-failed") => Some(Self::TaskFailed),
            Some(b"no-source-record") => Some(Self::NoSourceRecord),
            _ if is_empty => Some(Self::NoSourceRecord),
            _ => Some(Self::Unknown),
        }
    }

    pub(super) fn is_accepted(self, options: ReplayOptions) -> bool {
        match self {
            // Sending an empty record instead of the payload could delete a row.
            Self::NoSourceRecord | Self::PayloadOmitted => false,
            Self::HadEffects | Self::TaskFailed => options.force,
            Self::RejectedBySink | Self::Unknown => options.force || options.include_unknown,
        }
    }

    /// The name in JSON output.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::NoSourceRecord => "no_source_record",
            Self::PayloadOmitted => "payload_omitted",
            Self::RejectedBySink => "rejected_by_sink",
            Self::HadEffects => "had_effects",
            Self::TaskFailed => "task_failed",
            Self::Unknown => "effects_unknown",
        }
    }

    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::NoSourceRecord => {
                "the letter holds no source record, so there is nothing to send; publish the message of a source connector to its \
                 system again"
            }
            Self::PayloadOmitted => "the payload was omitted as too large; copy the record from its source offset",
            Self::RejectedBySink => {
                "the target of a sink rejected the record; --force appends it to its topic again, where it overwrites \
                 any newer value of its key for every sink and consumer"
            }
            Self::HadEffects => "the record already had effects on state or output; --force repeats them",
            Self::TaskFailed => "the task stopped and reads the record again on restart; --force sends it anyway",
            Self::Unknown => {
                "the letter does not say whether the record changed state or output (it is from an earlier version \
                 or from Kafka Streams); --include-unknown sends it"
            }
        }
    }
}
