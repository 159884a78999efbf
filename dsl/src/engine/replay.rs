//! What a replay changes in a task: the wall clock follows the stamps, and a row can be unreadable without having bytes.
use millstream_state::Headers;

use super::{ProcessError, ProcessErrorKind, ProcessResult, RawHeaders, RawRecord, TaskContext, TaskGraph};

impl TaskContext {
    /// Returns the time that decides whether a timestamp is in the future, and how often a warning is repeated.
    pub(crate) fn real_time_ms(&self) -> i64 {
        self.replay_start_ms.get().unwrap_or(self.wall_clock_ms())
    }

    #[inline]
    pub(super) fn follow_stamp(&self, time: i64) {
        if self.replay_start_ms.get().is_some() {
            self.wall_clock_ms.update(|now| now.max(time));
        }
    }
}

#[doc(hidden)]
impl TaskGraph {
    /// Makes the wall clock follow the stamps. `now_ms` is the real time.
    pub fn start_replay(&self, now_ms: i64) {
        self.context.replay_start_ms.set(Some(now_ms));
        // The emit interval would make results depend on where a round ends.
        self.context.time.prompt.set(true);
    }

    /// Advances the wall clock of a replay, without running punctuations.
    #[inline]
    pub fn follow_stamp(&self, time: i64) {
        self.context.follow_stamp(time);
    }

    pub fn wall_clock_ms(&self) -> i64 {
        self.context.wall_clock_ms()
    }

    /// Passes a row that never became a record to the deserialization handler. `Ok` means that it is skipped.
    pub fn reject_row(&self, topic: &str, message: &str) -> ProcessResult {
        let record = RawRecord {
            topic: Some(topic),
            key: None,
            value: None,
            timestamp: -1,
            offset: -1,
            headers: RawHeaders::None,
        };
        self.context.enter_record(&topic.into(), &record, false);
        let error = ProcessError::new(ProcessErrorKind::Deserialization, &"input".into(), message);
        self.context.deserialization_failed(error, &record, &Headers::new())
    }
}
