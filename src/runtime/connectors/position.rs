//! The record in which a split (an independently read part of a source) stores its progress in the positions topic.

use crate::{
    error::{Error, ErrorKind},
    runtime::io::retry::{AttemptResult, Failure},
};

const VERSION: u8 = 1;

/// The committed progress of a split. The default value means that it has never committed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// The number of commits of this split, by all instances that have owned it.
    pub(crate) sequence: u64,
    /// All messages with timestamps up to this time are in Kafka, assuming `max_disorder` holds. It never decreases.
    pub(crate) watermark_ms: Option<i64>,
    /// When the split last caught up, on its owner's wall clock. All messages that existed then are in Kafka.
    pub(crate) caught_up_ms: Option<i64>,
    /// The opaque position in the external system at which the next reader resumes.
    pub(super) resume: Option<Vec<u8>>,
}

impl Position {
    /// Encodes the version, the sequence, both times (big-endian, -1 for `None`), and a flag followed by `resume`.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        bytes.extend(self.sequence.to_be_bytes());
        for time in [self.watermark_ms, self.caught_up_ms] {
            bytes.extend(time.unwrap_or(-1).to_be_bytes());
        }
        bytes.push(self.resume.is_some().into());
        bytes.extend(self.resume.iter().flatten());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (sequence, rest) = bytes.strip_prefix(&[VERSION])?.split_first_chunk()?;
        let (watermark_ms, rest) = rest.split_first_chunk()?;
        let (caught_up_ms, rest) = rest.split_first_chunk()?;
        let (has_resume, rest) = rest.split_first()?;
        let time = |bytes: &[u8; 8]| Some(i64::from_be_bytes(*bytes)).filter(|time| *time >= 0);
        Some(Self {
            sequence: u64::from_be_bytes(*sequence),
            watermark_ms: time(watermark_ms),
            caught_up_ms: time(caught_up_ms),
            resume: (*has_resume != 0).then(|| rest.to_vec()),
        })
    }
}

pub(super) fn require_decoded<T>(decoded: Option<T>) -> AttemptResult<T> {
    decoded.ok_or_else(|| {
        let error = Error::new(
            ErrorKind::TopologyChanged,
            "its position is corrupt, or from a newer release",
        );
        Failure::Fatal(
            error.advised("upgrade Millstream, or start without a position by giving the source another name"),
        )
    })
}
