//! The model of stateful operators from a stream to a stream. `n` is always the index of a node.

use std::collections::{BTreeMap, BTreeSet};

use super::super::functions::{Event, LIST_LENGTH, Timers, map_field};
use super::super::plan::{Calls, Identity, RollingOp};
use super::{DueWork, Model, Record, WorkKind};

impl Model<'_> {
    pub(super) fn process_keyed(&mut self, n: usize, timers: Timers, record: Record) {
        self.call_keyed(n, timers, record, Event::Record(record.value()));
    }

    pub(super) fn fire_timer(&mut self, n: usize, timers: Timers, due: DueWork) {
        self.call_keyed(n, timers, Record::of(due.key, 0, due.time), Event::Timer(due.name));
    }

    fn call_keyed(&mut self, n: usize, timers: Timers, record: Record, event: Event) {
        let (key, row) = (record.key, self.states[n].rows.get(&record.key).copied());
        let before = row.map_or(0, Record::value);
        let mut state = before;
        let (output, changes) = timers.call(self.plan.nodes[n].algebra, key.id, &mut state, event);
        if state != before || matches!(event, Event::Record(_)) {
            let time = row.map_or(record.time, |row| row.time.max(record.time));
            self.put(
                n,
                Record {
                    new: (state != 0).then_some(state),
                    time,
                    ..record
                },
            );
        }
        for (name, delay) in changes {
            let queue = &mut self.states[n].due;
            queue.retain(|due, _| (due.work, due.key, due.name) != (WorkKind::Emit, key, name));
            if let Some(delay) = delay {
                let due = self.due(record.time + delay, WorkKind::Emit, key, name);
                self.states[n].due.insert(due, record);
            }
        }
        if let Some(output) = output {
            self.forward(n, record.with(output));
        }
    }

    pub(super) fn call(&mut self, n: usize, calls: Calls, record: Record) {
        let algebra = self.plan.nodes[n].algebra;
        let mut result = record.with(algebra.tag(record.value(), 1));
        if calls == Calls::Stateful {
            let state = self.states[n].rows.entry(record.key).or_default();
            result = record.with(algebra.add(state.value(), record.value()));
            *state = result;
        }
        self.forward(n, result);
        // The result of a call enters its task like an input record, so downstream work that is already due runs now.
        let mut downstream = BTreeSet::from([n]);
        for (later, node) in self.plan.nodes.iter().enumerate().skip(n + 1) {
            if node.inputs.iter().any(|input| downstream.contains(input)) {
                downstream.insert(later);
                self.run_overdue_of(later);
            }
        }
    }

    /// The first log has the records, with their results in `old`, and the second the labels.
    pub(super) fn rolling(&mut self, n: usize, op: RollingOp, side: usize, record: Record) {
        if side == 1 && op.erases {
            self.states[n].logs[0].retain(|r| r.key != record.key);
            return self.forward(n, record.with(0));
        }
        let algebra = self.plan.nodes[n].algebra;
        let has_result = side == 0 && (!op.filters || algebra.keeps(0, record.value(), 3));
        let allowance = if has_result {
            0
        } else {
            op.horizon + op.delay.unwrap_or(0)
        };
        if record.time < self.observe(n, record.time) - op.grace - allowance {
            return match side {
                0 => self.late(n, record),
                _ => self.results.late_updates += 1,
            };
        }
        let result = has_result.then(|| {
            let details = op.delay.map(|delay| self.rolling_details(n, op.horizon, delay, record));
            let plain = self.rolling_features(n, op.horizon, record);
            details
                .into_iter()
                .flatten()
                .fold(plain, |all, detail| algebra.tag(all, detail))
        });
        self.states[n].logs[side].push(Record { old: result, ..record });
        if let Some(result) = result {
            self.forward(n, record.with(result));
        }
    }

    fn rolling_details(&self, n: usize, horizon: i64, delay: i64, record: Record) -> [i64; 3] {
        let aged = |side: usize, from: i64, to: i64| {
            let log = self.states[n].logs[side].iter();
            log.filter(move |r| r.key == record.key && (from..=to).contains(&(record.time - r.time)))
        };
        let small = |r: &Record| r.value().rem_euclid(100);
        let approved = aged(0, 0, horizon - 1).filter(|r| r.old.is_none_or(|result| result % 3 != 0));
        let earlier = BTreeSet::from_iter(aged(0, delay, delay + horizon).map(|r| r.value() % 5));
        [
            approved.map(small).sum(),
            earlier.len() as i64,
            aged(1, 0, horizon).map(small).sum(),
        ]
    }

    fn rolling_features(&self, n: usize, horizon: i64, record: Record) -> i64 {
        let log = self.states[n].logs[0].iter().chain([&record]);
        let times = record.time - horizon..=record.time;
        let recent = log.filter(|r| r.key == record.key && times.contains(&r.time));
        let mut recent: Vec<_> = recent.copied().collect();
        recent.sort_by_key(|r| r.time);
        let (count, previous) = (recent.len(), recent.iter().rev().nth(1));
        let exact = [
            Some(count as i64),
            recent.iter().map(|r| r.value()).reduce(|a, b| a ^ b),
            previous.map(|r| r.value()),
            previous.map(|r| record.time - r.time),
        ];
        let small = |r: &Record| r.value().rem_euclid(100) as f64;
        let weight = |r: &Record| 0.5_f64.powf((record.time - r.time) as f64 / (horizon / 4 + 1) as f64);
        let mut numbers: Vec<_> = recent.iter().map(small).collect();
        numbers.sort_by(f64::total_cmp);
        let mean = numbers.iter().sum::<f64>() / count as f64;
        let squares: f64 = numbers.iter().map(|x| (x - mean).powi(2)).sum();
        let floats = [
            numbers.get((count - 1) / 2).copied(),
            (count > 1).then(|| squares / (count - 1) as f64),
            Some(recent.iter().map(|r| small(r) * weight(r)).sum()),
        ];
        let algebra = self.plan.nodes[n].algebra;
        algebra.tag_features(record.value(), exact, floats)
    }

    pub(super) fn deduplicate(&mut self, n: usize, within: i64, id: Identity, record: Record) {
        let (time, algebra) = (self.observe(n, record.time), self.plan.nodes[n].algebra);
        let identity = |r: &Record| {
            (
                (id == Identity::PerKey).then_some(r.key),
                algebra.identity(id, r.key.id, r.value()),
            )
        };
        let is_original = |r: &&Record| identity(r) == identity(&record) && (r.time - record.time).abs() <= within;
        match self.states[n].logs[0].iter().filter(is_original).map(|r| r.time).max() {
            // The documentation allows `deduplicate` to overlook a duplicate that arrives more than `within` late.
            Some(original) if original < time - 2 * within => {
                self.results.exceptions.insert("late duplicate");
            }
            Some(_) => {}
            None => {
                self.states[n].logs[0].push(record);
                self.forward(n, record);
            }
        }
    }

    /// Adds the value to a list store and a map store, and forwards a hash of both. Expired elements emit nothing.
    pub(super) fn collect(&mut self, n: usize, ttl: i64, record: Record) {
        let (time, algebra) = (self.time(n, WorkKind::Expire), self.plan.nodes[n].algebra);
        let [list, map] = &mut self.states[n].logs;
        let is_own = |r: &&Record| r.key == record.key;
        let after = |last: Option<&Record>| Record {
            time: last.map_or(record.time, |last| last.time.max(record.time)),
            ..record
        };
        list.push(after(list.iter().rfind(is_own)));
        let is_same_field = |r: &&Record| is_own(r) && map_field(r.value()) == map_field(record.value());
        map.push(after(map.iter().rfind(is_same_field)));
        list.retain(|r| r.time + ttl > time);
        map.retain(|r| r.time + ttl > time);
        let list: Vec<i64> = list.iter().filter(is_own).map(|r| r.value()).collect();
        let entries = map.iter().filter(is_own).map(|r| (map_field(r.value()), r.value()));
        let map: BTreeMap<i64, i64> = entries.collect();
        let elements = list[list.len().saturating_sub(LIST_LENGTH)..]
            .iter()
            .chain(map.values());
        let digest = elements.fold(record.value(), |all, value| algebra.tag(all, *value));
        self.forward(n, record.with(digest));
    }
}
