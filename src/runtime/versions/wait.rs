//! Measures a wait during a promotion, without the time for which a quota delays any instance of the two versions.
use std::time::Duration;

use super::log::Log;
use crate::clock::Now;

pub(super) struct Wait {
    since: Now,
    expires_ms: Option<i64>,
}

fn expires_ms(log: &Log<'_>) -> Option<i64> {
    log.service.switch.as_ref().map(|switch| switch.expires_ms)
}

impl Wait {
    pub(super) fn begin(log: &Log<'_>) -> Self {
        Self {
            since: log.timer.now(),
            expires_ms: expires_ms(log),
        }
    }

    /// The timer omits the delays of this instance, and `Switch::expires_ms` has the longest of any.
    pub(super) fn elapsed(&self, log: &Log<'_>) -> Duration {
        let (now, expiries) = (log.timer.now(), expires_ms(log).zip(self.expires_ms));
        let own = now.elapsed.saturating_sub(self.since.elapsed);
        match expiries.map(|(later, first)| later - first) {
            Some(delay_ms @ 1..) => {
                let ms = now.wall_ms - self.since.wall_ms - delay_ms;
                own.min(Duration::from_millis(ms.try_into().unwrap_or(0)))
            }
            _ => own,
        }
    }
}
