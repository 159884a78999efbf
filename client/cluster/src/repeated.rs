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
const ONCE_IN: Duration = Duration::from_secs(10);
/// The maximum number of messages to track. Further messages are not throttled.
const REMEMBERED: usize = 256;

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
        if let Some((told, left_out)) = self.0.get_mut(&line) {
            if now.duration_since(*told) < ONCE_IN {
                *left_out += 1;
                return None;
            }
            *told = now;
            return Some(std::mem::take(left_out));
        }
        if self.0.len() >= REMEMBERED {
            self.0.retain(|_, (told, _)| now.duration_since(*told) < ONCE_IN);
        }
        if self.0.len() < REMEMBERED {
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
    fn a_line_that_repeats_is_told_once_in_a_while_with_its_number() {
        let (mut lines, start) = (Repetitions::default(), Instant::now());
        assert_eq!(lines.left_out("trying again", start), Some(0));
        for tenth in 1..100 {
            assert_eq!(lines.left_out("trying again", start + ONCE_IN / 100 * tenth), None);
        }
        assert_eq!(lines.left_out("something else", start), Some(0));
        assert_eq!(lines.left_out("trying again", start + ONCE_IN), Some(99));
        assert_eq!(lines.left_out("trying again", start + ONCE_IN * 2), Some(0));
    }

    #[test]
    fn counts_and_durations_make_no_new_line_but_addresses_do() {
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
    fn lines_that_are_all_different_are_all_told_and_not_kept() {
        let (mut lines, start) = (Repetitions::default(), Instant::now());
        for number in 0..10 * REMEMBERED {
            assert_eq!(lines.left_out(&format!("line no{number}"), start), Some(0));
        }
        assert_eq!(lines.0.len(), REMEMBERED);
        assert_eq!(lines.left_out("later", start + ONCE_IN), Some(0));
        assert_eq!(lines.0.len(), 1);
    }
}
