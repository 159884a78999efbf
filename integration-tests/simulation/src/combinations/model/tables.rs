//! The model of tables: rows and their TTL, aggregations, top N and `suppress` with a time limit. `n` is always the
//! index of a node.

use std::cmp::Reverse;

use super::super::plan::{Key, Op, OutputShape};
use super::{DueWork, Model, NEVER, Record, WorkKind};

impl Model<'_> {
    /// Returns the row of `key` in the table of node `n`, as a join would see it.
    pub(super) fn row(&self, n: usize, key: Key) -> Option<Record> {
        let node = &self.plan.nodes[n];
        match node.op {
            Op::TableFilter { modulus } => {
                let row = self.row(node.inputs[0], key);
                row.filter(|row| node.algebra.keeps(key.id, row.value(), modulus))
            }
            // While an update is suppressed, the previous row is visible, without a timestamp.
            Op::TimeLimit(_) => match self.states[n].due.values().find(|waiting| waiting.key == key) {
                Some(waiting) => waiting.old.map(|value| Record::of(key, value, NEVER)),
                None => self.row(node.inputs[0], key),
            },
            _ => self.states[n].rows.get(&key).copied(),
        }
    }

    /// Writes or deletes a row. Returns false if the write would create an expired row.
    pub(super) fn put(&mut self, n: usize, row: Record) -> bool {
        let before = self.states[n].rows.remove(&row.key);
        if let Some(ttl) = self.plan.nodes[n].op.ttl() {
            if let Some(before) = before {
                let due = self.due(before.time + ttl, WorkKind::Expire, row.key, 0);
                self.states[n].due.remove(&due);
            } else if row.new.is_some() && row.time + ttl <= self.time(n, WorkKind::Expire) {
                self.results.late_updates += 1;
                return false;
            }
            let due = self.due(row.time + ttl, WorkKind::Expire, row.key, 0);
            self.states[n].due.extend(row.new.map(|_| (due, row)));
        }
        self.states[n].rows.extend(row.new.map(|_| (row.key, row)));
        true
    }

    pub(super) fn expire(&mut self, n: usize, due: DueWork) {
        let old = self.states[n].rows.remove(&due.key).and_then(|row| row.new);
        if self.plan.nodes[n].shape != OutputShape::Stream {
            self.forward(
                n,
                Record {
                    key: due.key,
                    new: None,
                    old,
                    time: due.time,
                },
            );
        }
    }

    pub(super) fn update_table(&mut self, n: usize, record: Record, new: Option<i64>) {
        let old = self.row(n, record.key).and_then(|row| row.new);
        let update = Record { new, old, ..record };
        if self.put(n, update) {
            self.forward(n, update);
        }
    }

    /// Adds a version to a versioned table. `logs[0]` holds all versions, and `logs[1]` the tombstones that overwrote a
    /// key's newest version. If an older update arrives after such a tombstone, the result is documented as undefined.
    pub(super) fn add_version(&mut self, n: usize, version: Record) {
        let [versions, erased] = &mut self.states[n].logs;
        let newest = versions
            .iter()
            .filter(|row| row.key == version.key)
            .max_by_key(|row| row.time);
        if erased
            .iter()
            .any(|row| row.key == version.key && row.time > version.time)
        {
            self.results
                .exceptions
                .insert("version older than a replacing tombstone");
        }
        if version.new.is_none() && newest.is_some_and(|row| row.time == version.time && row.new.is_some()) {
            erased.push(version);
        }
        versions.push(version);
    }

    /// Adds a record to an aggregate. With one input the node is a `reduce`, so its first value becomes the aggregate.
    /// A cogroup or a count starts at zero instead.
    pub(super) fn fold(&self, n: usize, before: Option<Record>, record: Record) -> Record {
        let node = &self.plan.nodes[n];
        let all = before
            .map(Record::value)
            .or((node.inputs.len() > 1 || node.op == Op::Count).then_some(0));
        Record {
            key: record.key,
            new: all.map(|all| node.algebra.add(all, record.value())).or(record.new),
            // Without an `EventTime` setting, the initial value is the first old value, as in Kafka Streams.
            old: all.filter(|_| before.is_some() || !self.plan.ordered),
            time: before.map_or(record.time, |before| before.time.max(record.time)),
        }
    }

    pub(super) fn aggregate(&mut self, n: usize, record: Record) {
        let update = self.fold(n, self.row(n, record.key), record);
        if self.put(n, update) {
            self.forward(n, update);
        }
    }

    pub(super) fn filter_table(&mut self, n: usize, modulus: i64, update: Record) {
        let keeps = |value: &i64| self.plan.nodes[n].algebra.keeps(update.key.id, *value, modulus);
        let (new, old) = (update.new.filter(keeps), update.old.filter(keeps));
        if new.or(old).is_some() {
            self.forward(n, Record { new, old, ..update });
        }
    }

    /// Buffers an update until the time limit. Later updates of the key replace it, but keep its due time and `old`.
    pub(super) fn suppress(&mut self, n: usize, limit: i64, update: Record) {
        match self.states[n]
            .due
            .values_mut()
            .find(|waiting| waiting.key == update.key)
        {
            Some(waiting) => {
                *waiting = Record {
                    old: waiting.old,
                    ..update
                }
            }
            None => self.hold_until(n, update.time + limit, update),
        }
    }

    fn group(&self, n: usize, groups: i64, key: Key, value: Option<i64>) -> Option<Key> {
        value.map(|value| Key::plain(self.plan.nodes[n].algebra.new_key(key.id, value, groups)))
    }

    pub(super) fn regroup(&mut self, n: usize, groups: i64, update: Record) {
        let [from, to] = [update.old, update.new].map(|value| self.group(n, groups, update.key, value));
        if let Some(key) = from.filter(|_| from != to) {
            self.send(
                n,
                Record {
                    key,
                    new: None,
                    ..update
                },
            );
        }
        if let Some(key) = to {
            self.send(
                n,
                Record {
                    key,
                    old: update.old.filter(|_| from == to),
                    ..update
                },
            );
        }
    }

    /// `logs[0]` holds one record for each row of each group.
    pub(super) fn aggregate_group(&mut self, n: usize, deletes_empty: bool, change: Record) {
        let members = &mut self.states[n].logs[0];
        let is_member = |member: &Record| member.key == change.key;
        if let Some(index) = change.old.and(members.iter().position(is_member)) {
            members.remove(index);
        }
        members.extend(change.new.map(|_| change));
        let is_kept = !deletes_empty || members.iter().any(is_member);
        let (algebra, before) = (self.plan.nodes[n].algebra, self.row(n, change.key));
        let rest = before.map(|all| change.old.map_or(all.value(), |old| algebra.subtract(all.value(), old)));
        let new = change.new.map(|new| algebra.add(rest.unwrap_or(0), new)).or(rest);
        let time = before.map_or(change.time, |before| before.time.max(change.time));
        self.update_table(n, Record { time, ..change }, new.filter(|_| is_kept));
    }

    /// The first half of `top_n`: sends the update to the row's old group, if that differs, then to its new group.
    pub(super) fn rank(&mut self, n: usize, groups: i64, update: Record) {
        let log = &self.states[n].logs[0];
        let old = log.iter().rfind(|row| row.key == update.key).and_then(|row| row.new);
        let [from, to] = [old, update.new].map(|value| self.group(n, groups, update.key, value));
        for (group, new) in [(from.filter(|_| from != to), None), (to, update.new)] {
            if let Some(group) = group {
                let index = self.states[n].logs[0].len() as i64;
                self.states[n].logs[0].push(Record { new, ..update });
                self.send(n, Record::of(group, index, update.time));
            }
        }
    }

    /// Models the second half of `top_n`: applies a change to a group's list. The value of `change` is the index of an
    /// update in `logs[0]`. `logs[1]` holds the rows of all groups, and the field `old` of each row stores its group.
    pub(super) fn merge_ranking(&mut self, n: usize, length: usize, change: Record) {
        let [updates, rows] = &mut self.states[n].logs;
        let (update, group) = (updates[change.value() as usize], Some(change.key.id));
        let top = |rows: &[Record]| {
            let own = rows.iter().filter(|row| row.old == group);
            let mut ranks: Vec<_> = own.map(|row| (row.key, row.value())).collect();
            ranks.sort_by_key(|(key, score)| (Reverse(*score), *key));
            ranks.truncate(length);
            ranks
        };
        let before = top(rows);
        rows.retain(|row| (row.key, row.old) != (update.key, group));
        rows.extend(update.new.map(|_| Record { old: group, ..update }));
        let after = top(rows);
        if after != before {
            let new = (!after.is_empty()).then(|| self.plan.nodes[n].algebra.ranking(after.into_iter()));
            let time = self
                .row(n, change.key)
                .map_or(change.time, |row| row.time.max(change.time));
            self.update_table(n, Record { time, ..change }, new);
        }
    }
}
