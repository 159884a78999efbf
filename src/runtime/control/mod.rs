//! The control thread, which maintains the group membership. Each stream thread is a separate member of the group.
//!
//! The streams protocol (KIP-1071) and the classic protocol accept the same commands and send the same events, so the
//! stream threads do not need to know which protocol is in use.

mod arrangements;
mod classic;
mod compatibility;
mod join_errors;
mod leader;
pub(super) mod status;
mod streams;
pub(crate) mod takeover;

use std::time::Duration;

pub(crate) use classic::ClassicControl;
pub(crate) use leader::GroupLeader;
pub(crate) use streams::StreamsControl;

use super::Next;
use crate::clock::Now;

pub(crate) enum Control {
    /// The coordinator assigns the tasks.
    Streams(Box<StreamsControl>),
    /// The group leader assigns the tasks.
    Classic(Box<ClassicControl>),
}

impl Control {
    pub(crate) fn step(&mut self, now: Now) -> Next {
        match self {
            Self::Streams(control) => control.step(now),
            Self::Classic(control) => control.step(now),
        }
    }
}

/// Converts a duration to milliseconds, the time unit of the membership state machines.
fn millis(d: Duration) -> i64 {
    i64::try_from(d.as_millis()).unwrap_or(i64::MAX)
}

/// Waits for the next deadline of a member, or for a response. Wakes at least once a second to check status timeouts.
fn wait_until(wake_ms: i64, now: Now) -> Next {
    let wake_at = u64::try_from(wake_ms.max(0)).map_or(Duration::ZERO, Duration::from_millis);
    Next::WaitUntil(wake_at.min(now.elapsed + Duration::from_secs(1)))
}
