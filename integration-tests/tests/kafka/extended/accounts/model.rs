//! Computes the results of `accounts-app` from its input, without knowing when the versions have switched.
use std::{collections::BTreeMap, fmt::Debug, time::Instant};

use millstream_integration_tests::kafka::ObservedRecord;
use serde_json::Value;

use super::Site;
use crate::support::{TIMEOUT, until};

const WINDOW_MS: i64 = 1_000;
const HORIZON_MS: i64 = 2_000;

/// Returns the ID and the cents.
fn amount(text: &str) -> Option<(i64, i64)> {
    let amount = serde_json::from_str::<Value>(text).ok()?;
    amount["id"].as_i64().zip(amount["cents"].as_i64())
}

fn cents(record: &ObservedRecord) -> i64 {
    amount(record.value_text()).unwrap().1
}

/// Unlike `until`, it shows the difference if it times out.
#[track_caller]
fn assert_becomes<T: PartialEq + Debug>(what: &str, expected: &T, mut actual: impl FnMut() -> T) {
    let start = Instant::now();
    until(what, || {
        let actual = actual();
        if start.elapsed() > TIMEOUT / 2 {
            assert_eq!(actual, *expected, "{what}");
        }
        actual == *expected
    });
}

impl Site {
    fn redis_rows(&self, prefix: &str) -> BTreeMap<String, i64> {
        let keys = self.redis.cli(&format!("KEYS {prefix}*")).unwrap();
        let keys = Vec::from_iter(keys.split_whitespace());
        let values = self.redis.cli(&format!("MGET {} none", keys.join(" "))).unwrap();
        let row = |(key, value): (&&str, &str)| Some((key[prefix.len()..].to_owned(), amount(value)?.1));
        keys.iter().zip(values.lines()).filter_map(row).collect()
    }

    /// Waits until both sinks have the limits of the live version. In Redis, the odd accounts can have another factor.
    pub(super) fn check_limits(&self, odd_factor: Option<i64>) {
        let live = &self.versions[&self.live()];
        let expected = |odd_factor: Option<i64>| {
            let factor = |account: i64| odd_factor.filter(|_| account % 2 == 1).unwrap_or(live.program.factor);
            let kept = self.limits.iter().filter(|(account, _)| !live.erased.contains(account));
            BTreeMap::from_iter(kept.map(|(account, cents)| (account.to_string(), cents * factor(*account))))
        };
        assert_becomes("the limits in Redis", &expected(odd_factor), || {
            self.redis_rows("limit:")
        });
        assert_becomes("the limits in PostgreSQL", &expected(None), || {
            let rows = self.postgres.sql("SELECT account, cents FROM limits").unwrap();
            let rows = rows.lines().filter_map(|row| row.split_once('|'));
            BTreeMap::from_iter(rows.map(|(account, cents)| (account.to_owned(), cents.parse().unwrap())))
        });
    }

    fn read(&self, suffix: &str) -> Vec<ObservedRecord> {
        self.observer.read_committed(&self.named(suffix)).unwrap()
    }

    /// Returns the start, the card and the count of each final result, sorted.
    fn windows(&self) -> Vec<(i64, String, i64)> {
        let mut windows = Vec::from_iter(self.read("counts").iter().map(|record| {
            let (start, count) = record.value_text().split_once(' ').unwrap();
            (
                start.parse().unwrap(),
                record.key_text().to_owned(),
                count.parse().unwrap(),
            )
        }));
        windows.sort();
        windows
    }

    /// Ends the traffic, and checks all results of the payments.
    pub(super) fn check_payments(&mut self) {
        let closed = self.read("payments").iter().map(|payment| payment.timestamp_ms).max();
        let closed = closed.unwrap() / WINDOW_MS * WINDOW_MS;
        let last_times = || BTreeMap::from_iter(self.read("counts").iter().map(|r| (r.partition, r.timestamp_ms)));
        until("the windows close", || {
            last_times().values().all(|time| *time >= closed)
        });
        self.traffic = None;

        let (mut cards, mut counts) = (BTreeMap::<&str, Vec<&ObservedRecord>>::new(), BTreeMap::new());
        let (payments, mut totals, mut last_totals) = (self.read("payments"), BTreeMap::new(), BTreeMap::new());
        for payment in &payments {
            let (card, time) = (payment.key_text(), payment.timestamp_ms);
            let so_far = cards.entry(card).or_default();
            so_far.push(payment);
            let recent = so_far.iter().filter(|other| other.timestamp_ms >= time - HORIZON_MS);
            let total = recent.map(|other| cents(other)).sum::<i64>();
            totals.insert(amount(payment.value_text()).unwrap().0, (time, total));
            last_totals.insert(card.to_owned(), total);
            *counts.entry((time / WINDOW_MS * WINDOW_MS, card)).or_insert(0) += 1;
        }
        let counts = counts.into_iter().filter(|((start, _), _)| *start < closed);
        let counts = Vec::from_iter(counts.map(|((start, card), count)| (start, card.to_owned(), count)));
        assert_becomes("each window has one result", &counts, || {
            Vec::from_iter(self.windows().into_iter().filter(|(start, ..)| *start < closed))
        });
        assert_becomes("the last total of each card", &last_totals, || {
            self.redis_rows("total:")
        });
        self.check_decisions(&totals);
        println!("{} payments and {} windows equal the model", totals.len(), counts.len());
    }

    /// `totals` has the time and the total of each payment, by ID.
    fn check_decisions(&self, totals: &BTreeMap<i64, (i64, i64)>) {
        let decisions = || {
            let mut all = Vec::from_iter(self.read("decisions").iter().map(|r| amount(r.value_text()).unwrap()));
            all.sort_by_key(|(id, _)| (totals[id].0, *id));
            all
        };
        let mut ids = Vec::from_iter(totals.keys().copied());
        ids.sort_by_key(|id| totals[id].0);
        assert_becomes("each payment has one decision", &ids, || {
            Vec::from_iter(decisions().into_iter().map(|(id, _)| id))
        });
        let mut reigns = self.reigns.iter().peekable();
        for (id, cents) in decisions() {
            while reigns.next_if(|(_, factor)| cents != factor * totals[&id].1).is_some() {}
            assert!(
                reigns.peek().is_some(),
                "{cents} for {id} is from no version, or out of turn"
            );
        }
        assert!(reigns.all(|(_, factor)| *factor == self.reigns.last().unwrap().1));
    }
}
