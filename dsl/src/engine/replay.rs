//! Task support for replays: drives the wall clock from the records' stamps, and reports unreadable input rows.
//!
//! A *replay* runs a topology over finite input, without a broker. A *stamp* is a record's position in the time order
//! of the input; see `docs/ordered-repartition.md`.
use millstream_state::Headers;

use super::{ProcessError, ProcessErrorKind, ProcessResult, RawHeaders, RawRecord, TaskContext};

impl TaskContext {
    /// Returns the wall-clock time, or the real start time of a replay. It is used to detect future timestamps and to
    /// throttle warnings.
    pub(crate) fn real_time_ms(&self) -> i64 {
        self.replay_start_ms.get().unwrap_or(self.wall_clock_ms())
    }

    /// Advances the wall clock of a replay, without running punctuations.
    #[inline]
    pub fn follow_stamp(&self, time: i64) {
        if self.replay_start_ms.get().is_some() {
            self.wall_clock_ms.update(|now| now.max(time));
        }
    }

    /// Passes an unreadable input row to the deserialization handler. Returns `Ok` if the handler skips it.
    pub fn reject_row(&self, topic: &str, message: &str) -> ProcessResult {
        let record = RawRecord {
            topic: Some(topic),
            key: None,
            value: None,
            timestamp: -1,
            offset: -1,
            headers: RawHeaders::None,
        };
        self.enter_record(&topic.into(), &record, false);
        let error = ProcessError::new(ProcessErrorKind::Deserialization, &"input".into(), message);
        self.deserialization_failed(error, &record, &Headers::new())
    }
}
