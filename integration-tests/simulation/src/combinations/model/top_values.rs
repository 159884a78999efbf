//! The model of `top_values`. `logs[0]` has the records that still count, and each list is computed from all of them.
//! The field `old` of such a record is its item.

use std::collections::BTreeMap;

use super::super::plan::{Key, Weights};
use super::{DueWork, Model, Record, WorkKind};

/// The length of the lists, and the kind of their weights.
type Settings = (usize, Weights);

/// The `DueWork::rank` of the expiry of one weight. Whole items expire first.
const ONE_WEIGHT: (i64, bool) = (1, false);

impl Model<'_> {
    pub(super) fn add_weight(&mut self, n: usize, settings: Settings, record: Record) {
        let (item, _) = self.plan.nodes[n].algebra.weighted(record.value());
        let (record, has_horizon) = (
            Record {
                old: Some(item),
                ..record
            },
            settings.1 == Weights::Horizon,
        );
        if let Some(ttl) = self.plan.nodes[n].op.ttl() {
            let own = self.states[n].logs[0]
                .iter()
                .filter(|other| (other.key, other.old) == (record.key, record.old));
            let newest = own.map(|other| other.time).max();
            if (has_horizon || newest.is_none()) && record.time + ttl <= self.time(n, WorkKind::Expire) {
                self.results.late_updates += 1;
                return;
            }
            // Expiries are ordered by key, item and arrival.
            let due = |time: i64| {
                self.due(
                    time + ttl,
                    WorkKind::Expire,
                    Key {
                        end: item,
                        ..record.key
                    },
                    0,
                )
            };
            let before = newest.unwrap_or(record.time);
            let (old, new) = (due(before), due(before.max(record.time)));
            let weight = DueWork {
                rank: ONE_WEIGHT,
                name: self.steps as i64,
                ..due(record.time)
            };
            self.states[n].due.remove(&old);
            self.states[n].due.insert(new, record);
            self.states[n].due.extend(has_horizon.then_some((weight, record)));
        }
        self.change_weights(n, settings, record, |log| log.push(record));
    }

    pub(super) fn expire_weights(&mut self, n: usize, settings: Settings, due: DueWork, record: Record) {
        self.change_weights(
            n,
            settings,
            Record {
                time: due.time,
                ..record
            },
            |log| {
                let is_same =
                    |other: &Record| (other.key, other.new, other.time) == (record.key, record.new, record.time);
                if due.rank != ONE_WEIGHT {
                    log.retain(|other| (other.key, other.old) != (record.key, record.old));
                } else if let Some(position) = log.iter().position(is_same) {
                    log.remove(position);
                }
            },
        );
    }

    fn change_weights(&mut self, n: usize, settings: Settings, cause: Record, change: impl FnOnce(&mut Vec<Record>)) {
        let (key, row) = (cause.key, self.row(n, cause.key));
        let time = row.map_or(cause.time, |row| row.time.max(cause.time));
        let before = self.heaviest(n, settings, key, time);
        change(&mut self.states[n].logs[0]);
        let after = self.heaviest(n, settings, key, time);
        if after != before || matches!(settings.1, Weights::HalfLife(_)) {
            let new = (!after.is_empty()).then(|| self.plan.nodes[n].algebra.heaviest(after.into_iter()));
            let update = Record {
                key,
                new,
                old: row.and_then(|row| row.new),
                time,
            };
            self.states[n].rows.remove(&key);
            self.states[n].rows.extend(new.map(|_| (key, update)));
            self.forward(n, update);
        }
    }

    fn heaviest(&self, n: usize, (length, weights): Settings, key: Key, time: i64) -> Vec<(i64, f64)> {
        // Each item has its score at the time of its newest record, because an old one is too small for a float.
        let (algebra, mut scores) = (self.plan.nodes[n].algebra, BTreeMap::<i64, (f64, i64)>::new());
        let halvings = |from: i64, to: i64| match weights {
            Weights::HalfLife(ms) => (to - from) as f64 / ms as f64,
            _ => 0.0,
        };
        let at = |(score, since): (f64, i64), time: i64| score * 0.5_f64.powf(halvings(since, time));
        for record in self.states[n].logs[0].iter().filter(|record| record.key == key) {
            let (item, weight) = match (weights, algebra.weighted(record.value())) {
                (Weights::HalfLife(_), _) => algebra.weighted_for_decay(record.value()),
                (_, (item, weight)) => (item, weight as f64),
            };
            let score = scores.entry(item).or_insert((0.0, record.time));
            let newest = record.time.max(score.1);
            *score = (at(*score, newest) + at((weight, record.time), newest), newest);
        }
        let logarithm = |(score, since): (f64, i64)| score.log2() - halvings(since, time);
        let mut list = Vec::from_iter(scores);
        list.sort_by(|a, b| logarithm(b.1).total_cmp(&logarithm(a.1)));
        list.truncate(length);
        list.into_iter().map(|(item, score)| (item, at(score, time))).collect()
    }
}
