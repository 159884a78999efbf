//! Schedules *audits*: StreamsGroupDescribe requests that compare the member's assignment with the coordinator's view.
//!
//! A heartbeat can reach the broker long after its sender timed out or restarted. The response may assign or revoke
//! tasks, but the member never receives it. The broker does not send that assignment again, even if a later heartbeat
//! includes all fields. So the member can detect the missed assignment only by describing the group.
use super::Timing;

/// The audit schedule. The first audit is soon after a heartbeat may have been abandoned. The interval then doubles.
/// For example, a heartbeat that reaches the broker 30 s late is detected within about 60 s of being abandoned.
#[derive(Debug, Default)]
pub(super) struct Audit {
    /// The current interval, or 0 before the first audit is scheduled.
    interval_ms: i64,
    next_ms: i64,
    in_flight: bool,
}

impl Audit {
    /// Restarts the schedule, because an abandoned request may still be in flight.
    pub(super) fn restart(&mut self, now_ms: i64, timing: &Timing) {
        self.interval_ms = timing.first_look_ms;
        self.next_ms = now_ms.saturating_add(self.interval_ms);
    }

    /// Starts the schedule after a join, because an earlier process with the same ID may have left a request in flight.
    /// A running schedule continues, so that a rejoin caused by an audit does not make audits more frequent.
    pub(super) fn joined(&mut self, now_ms: i64, timing: &Timing) {
        if self.interval_ms == 0 {
            self.restart(now_ms, timing);
        }
    }

    pub(super) fn begin(&mut self) {
        self.in_flight = true;
    }

    /// Schedules the next audit after a response or a failure.
    pub(super) fn end(&mut self, now_ms: i64, timing: &Timing) {
        self.in_flight = false;
        self.interval_ms = self.interval_ms.saturating_mul(2).min(timing.longest_look_ms);
        self.next_ms = now_ms.saturating_add(self.interval_ms);
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.in_flight
    }

    /// Returns the time of the next audit, or `i64::MAX` before the member has joined.
    pub(super) fn next_ms(&self) -> i64 {
        if self.interval_ms == 0 { i64::MAX } else { self.next_ms }
    }
}
