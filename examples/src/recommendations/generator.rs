//! Generates deterministic clicks. A "taste" is a category of items, and each user mostly clicks items of two tastes.
use super::model::Click;
use crate::random::Random;

/// The default time of the first visit: 2025-01-01T00:00:00Z, in milliseconds.
const START_MS: i64 = 1_735_689_600_000;
/// The interval between the starts of two visits.
const VISIT_INTERVAL_MS: i64 = 2_000;
/// The interval between two clicks of a visit.
pub(super) const CLICK_INTERVAL_MS: i64 = 120_000;
const TASTES: u64 = 25;
const ITEMS_PER_TASTE: u64 = 40;
/// The percentage of clicks that are random.
const RANDOM_CLICK_PERCENT: u64 = 20;

/// Generates clicks.
pub struct Generator {
    random: Random,
    people: u64,
    visits: u64,
    start_ms: i64,
}

impl Generator {
    /// Creates a generator for this number of users and visits.
    pub fn new(seed: u64, people: u64, visits: u64) -> Self {
        Self {
            random: Random::new(seed),
            people: people.max(1),
            visits,
            start_ms: START_MS,
        }
    }

    /// Shifts all clicks so that the last visit starts at about `now_ms`. A real broker would delete very old records.
    #[must_use]
    pub fn ending_at(mut self, now_ms: i64) -> Self {
        self.start_ms = now_ms
            - i64::try_from(self.visits)
                .unwrap_or(0)
                .saturating_mul(VISIT_INTERVAL_MS);
        self
    }

    /// Returns all clicks in time order, as `(user, click, timestamp in epoch milliseconds)`.
    pub fn clicks(mut self) -> Vec<(String, Click, i64)> {
        let mut clicks = Vec::new();
        let mut start = self.start_ms;
        for _ in 0..self.visits {
            let person = self.random.below(self.people);
            // Each user has two fixed tastes. Pick one of the two for this visit.
            let taste = Random::new(person * 2 + self.random.below(2)).below(TASTES);
            for n in (0..).take(usize::try_from(3 + self.random.below(6)).unwrap_or(3)) {
                let item = self.item(taste);
                clicks.push((
                    format!("person-{person:05}"),
                    Click { item },
                    start + n * CLICK_INTERVAL_MS,
                ));
            }
            start += VISIT_INTERVAL_MS;
        }
        clicks.sort_by_key(|(_, _, at_ms)| *at_ms);
        clicks
    }

    /// Picks an item, usually of the given taste. Within a taste, items with low numbers are picked most often.
    fn item(&mut self, taste: u64) -> String {
        let taste = if self.random.below(100) < RANDOM_CLICK_PERCENT {
            self.random.below(TASTES)
        } else {
            taste
        };
        let rank = (0..3).map(|_| self.random.below(ITEMS_PER_TASTE)).min().unwrap_or(0);
        format!("item-{taste:02}-{rank:02}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clicks_are_sorted_by_time_and_depend_only_on_the_seed() {
        let clicks = Generator::new(1, 50, 400).ending_at(2_000_000_000_000).clicks();
        assert_eq!(clicks, Generator::new(1, 50, 400).ending_at(2_000_000_000_000).clicks());
        assert!(clicks.len() > 400 * 3 && clicks.is_sorted_by_key(|(_, _, at_ms)| *at_ms));
        assert!(
            clicks
                .iter()
                .all(|(_, _, at_ms)| *at_ms < 2_000_000_000_000 + 9 * CLICK_INTERVAL_MS)
        );
    }
}
