//! Throttles log messages that repeat while a failure lasts, such as one for each attempt to reach a broker.
//!
//! A message is logged immediately the first time, and then periodically with the number of suppressed repetitions.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{LazyLock, Mutex, PoisonError},
    time::{Duration, Instant},
};

/// The minimum time between two occurrences of a message in the log.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of messages to track. Further messages are not throttled.
const MAX_TRACKED: usize = 256;

/// Returns `None` if the message must be suppressed, or else the number of suppressions since it was last logged.
///
/// Messages that differ only in counts and durations are considered equal.
pub fn left_out(line: &str) -> Option<u64> {
    static REPETITIONS: LazyLock<Mutex<Repetitions>> = LazyLock::new(Mutex::default);
    REPETITIONS
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .left_out(line, Instant::now())
}

/// The time at which each message was last logged, and its suppressions since then. Messages are keyed by their hash;
/// collisions are negligible.
#[derive(Default)]
struct Repetitions(HashMap<u64, (Instant, u64)>);

impl Repetitions {
    fn left_out(&mut self, line: &str, now: Instant) -> Option<u64> {
        let mut hasher = DefaultHasher::new();
        words(line).for_each(|word| word.hash(&mut hasher));
        let line = hasher.finish();
        if let Some((logged_at, left_out)) = self.0.get_mut(&line) {
            if now.duration_since(*logged_at) < LOG_INTERVAL {
                *left_out += 1;
                return None;
            }
            *logged_at = now;
            return Some(std::mem::take(left_out));
        }
        if self.0.len() >= MAX_TRACKED {
            self.0
                .retain(|_, (logged_at, _)| now.duration_since(*logged_at) < LOG_INTERVAL);
        }
        if self.0.len() < MAX_TRACKED {
            self.0.insert(line, (now, 0));
        }
        Some(0)
    }
}

/// Splits a message into words, omitting counts and durations as in "after 12ms", "30 identical errors" or "1/3
/// brokers".
fn words(line: &str) -> impl Iterator<Item = &str> {
    let is_number = |word: &str| {
        let word = word.trim_matches(|c: char| c.is_ascii_punctuation());
        let digits = word.trim_end_matches("ms").trim_end_matches('s');
        !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'.' | b'/'))
    };
    line.split_whitespace().filter(move |word| !is_number(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_message_is_logged_once_per_interval_with_its_count() {
        let (mut lines, start) = (Repetitions::default(), Instant::now());
        assert_eq!(lines.left_out("trying again", start), Some(0));
        for tenth in 1..100 {
            assert_eq!(lines.left_out("trying again", start + LOG_INTERVAL / 100 * tenth), None);
        }
        assert_eq!(lines.left_out("something else", start), Some(0));
        assert_eq!(lines.left_out("trying again", start + LOG_INTERVAL), Some(99));
        assert_eq!(lines.left_out("trying again", start + LOG_INTERVAL * 2), Some(0));
    }

    #[test]
    fn messages_differ_by_address_but_not_by_count_or_duration() {
        let (mut lines, now) = (Repetitions::default(), Instant::now());
        let refused = |address: &str, ms: u32, times: u32| {
            format!(
                "{address}: Connection refused (after {ms}ms in state CONNECT, {times} identical error(s) suppressed)"
            )
        };
        assert_eq!(lines.left_out(&refused("10.0.0.1:9092", 0, 1), now), Some(0));
        assert_eq!(lines.left_out(&refused("10.0.0.1:9092", 12, 30), now), None);
        assert_eq!(lines.left_out(&refused("10.0.0.2:9092", 12, 30), now), Some(0));
    }

    #[test]
    fn distinct_messages_are_all_logged_with_bounded_memory() {
        let (mut lines, start) = (Repetitions::default(), Instant::now());
        for number in 0..10 * MAX_TRACKED {
            assert_eq!(lines.left_out(&format!("line no{number}"), start), Some(0));
        }
        assert_eq!(lines.0.len(), MAX_TRACKED);
        assert_eq!(lines.left_out("later", start + LOG_INTERVAL), Some(0));
        assert_eq!(lines.0.len(), 1);
    }
}
