//! The model of joins of streams and tables. `n` is always the index of a node, and side 0 is the left input.

use super::super::functions::{MANY_KEYS, foreign_key, many_keys};
use super::super::plan::{Defined, GLOBAL_LEAD_MS, GLOBAL_VERSIONS, Join, JoinType, Key, Op};
use super::{Model, Record, WorkKind};

impl Model<'_> {
    /// Returns the joined value for `[left, right]`, or `None` if this type of join has no result for them.
    fn joined_value(&self, n: usize, join: JoinType, sides: [Option<i64>; 2]) -> Option<i64> {
        let algebra = self.plan.nodes[n].algebra;
        match (join, sides) {
            (JoinType::Left, [Some(left), right]) => Some(algebra.tag(left, right.unwrap_or(0))),
            (JoinType::Inner, [Some(left), Some(right)]) => Some(algebra.add(left, right)),
            (JoinType::Inner | JoinType::Left, _) | (_, [None, None]) => None,
            (JoinType::Outer, [left, right]) => Some(algebra.add(left.unwrap_or(0), right.unwrap_or(0))),
        }
    }

    pub(super) fn join_streams(&mut self, n: usize, join: Join, side: usize, record: Record) {
        let [behind, ahead] = by_side(side, join.before, join.after);
        let time = match join.join {
            JoinType::Inner => self.observe(n, record.time),
            _ => self.time(n, WorkKind::Emit),
        };
        if record.time + ahead + join.grace < time {
            return self.late(n, record);
        }
        let times = record.time - behind..=record.time + ahead;
        let mut matches = self.states[n].logs[1 - side].clone();
        matches.retain(|other| other.key == record.key && times.contains(&other.time));
        matches.sort_by_key(|other| other.time);
        for other in &matches {
            // `other` now has a match, so cancel its pending unmatched result. The side need not be compared: records
            // of both sides with the same key and due time would have matched each other.
            let due_time = other.time + behind + join.grace + 1;
            let queue = &mut self.states[n].due;
            queue.retain(|due, held| (due.time, due.key, held.time) != (due_time, other.key, other.time));
            let value = self.joined_value(n, join.join, by_side(side, record.new, other.new));
            self.forward(
                n,
                Record::of(record.key, value.unwrap_or(0), record.time.max(other.time)),
            );
        }
        if let Some(value) = self.joined_value(n, join.join, by_side(side, record.new, None))
            && matches.is_empty()
        {
            let mut due = self.due(
                record.time + ahead + join.grace + 1,
                WorkKind::Emit,
                record.key,
                self.steps as i64,
            );
            due.rank = (record.time, side == 0);
            self.states[n].due.insert(due, record.with(value));
        }
        self.states[n].logs[side].push(record);
    }

    pub(super) fn join_table(&mut self, n: usize, left: bool, grace: Option<i64>, record: Record) {
        match grace.map(|grace| record.time + grace) {
            Some(due) if due >= self.time(n, WorkKind::Emit) => self.hold_until(n, due, record),
            _ => self.look_up(n, left, record),
        }
    }

    fn excludes_own_updates(&self, n: usize) -> bool {
        matches!(
            self.plan.nodes[n].op,
            Op::LookupBeforeUpdate | Op::ManyRows { sees_own: false }
        )
    }

    /// Copies the table of a join that excludes its own updates, once all effects of a cause are complete.
    pub(super) fn remember_table(&mut self, n: usize) {
        if self.excludes_own_updates(n) {
            let table = self.plan.nodes[n].inputs[1];
            let keys = (0..MANY_KEYS)
                .map(Key::plain)
                .chain(self.states[table].rows.keys().copied());
            self.states[n].rows = keys.filter_map(|key| Some((key, self.row(table, key)?))).collect();
            self.states[n].logs[0] = self.states[table].logs[0].clone();
        }
    }

    fn joined_row(&self, n: usize, key: Key, time: i64) -> Option<i64> {
        let table = self.plan.nodes[n].inputs[1];
        let holder = if self.excludes_own_updates(n) { n } else { table };
        if self.plan.nodes[table].op != Op::Versioned {
            return self.row(holder, key)?.new;
        }
        let versions = self.states[holder].logs[0].iter();
        versions
            .filter(|row| row.key == key && row.time <= time)
            .max_by_key(|row| row.time)?
            .new
    }

    pub(super) fn look_up(&mut self, n: usize, left: bool, record: Record) {
        let (row, inputs) = (self.joined_row(n, record.key, record.time), &self.plan.nodes[n].inputs);
        // Within a task, each record that reaches the fork is a cause of its own.
        if self.plan.nodes[inputs[1]].inputs == [inputs[0]] {
            self.remember_table(n);
        }
        if let Some(value) = self.joined_value(n, join_type(left), [record.new, row]) {
            self.forward(n, record.with(value));
        }
    }

    pub(super) fn join_many(&mut self, n: usize, record: Record) {
        let mut value = record.value();
        for key in many_keys(record.key.id, value) {
            let row = self.joined_row(n, Key::plain(key), record.time);
            value = self.plan.nodes[n].algebra.tag(value, row.unwrap_or(-1));
        }
        self.forward(n, record.with(value));
    }

    pub(super) fn join_global(&mut self, n: usize, versioned: bool, inner: bool, record: Record) {
        let algebra = self.plan.nodes[n].algebra;
        let row = GLOBAL_VERSIONS.partition_point(|from| !versioned || *from <= record.time);
        let value = algebra.tag(record.value(), row as i64);
        if !inner {
            self.forward(n, record.with(value));
        } else if row > 0 && algebra.keeps(record.key.id, record.value(), 3) {
            // The timestamp of a version is the time at which it took effect.
            let timestamp = GLOBAL_VERSIONS[row - 1] - if versioned { 0 } else { GLOBAL_LEAD_MS };
            self.forward(n, record.with(algebra.tag(value, timestamp)));
        }
    }

    pub(super) fn join_tables(&mut self, n: usize, join: JoinType, side: usize, update: Record) {
        let other = self.row(self.plan.nodes[n].inputs[1 - side], update.key);
        let new = self.joined_value(n, join, by_side(side, update.new, other.and_then(|row| row.new)));
        let old = self.row(n, update.key).and_then(|row| row.new);
        if other.is_some() || new.or(old).is_some() {
            let time = other.map_or(update.time, |row| row.time.max(update.time));
            let update = Record {
                new,
                old,
                time,
                ..update
            };
            self.put(n, update);
            self.forward(n, update);
        }
    }

    /// Receives an update of either table of a foreign-key join. If the updates are observed, their order matters: those
    /// of the primary table pass the subscription topic. Those of the foreign table pass a further topic if the
    /// subscriptions derive from its input.
    pub(super) fn join_foreign(&mut self, n: usize, left: bool, side: usize, update: Record) {
        if self.plan.nodes[n].defined == Defined::Sequence && (side == 0 || self.foreign_input_subscribes(n)) {
            self.states[n].unjoined.push(((side, self.partition), update));
        } else {
            self.respond(n, left, side, update);
        }
    }

    fn foreign_input_subscribes(&self, n: usize) -> bool {
        let [primary, foreign] = [0, 1].map(|side| self.plan.nodes[n].inputs[side]);
        let (before_primary, mut pending) = (self.plan.upstream(primary), vec![foreign]);
        while let Some(at) = pending.pop() {
            let node = &self.plan.nodes[at];
            if before_primary.contains(&at) {
                return true;
            }
            let has_topic = node.op.has_repartition_topic() || super::lanes::makes_round_trip(self.plan, at);
            pending.extend(node.inputs.iter().filter(|_| !has_topic));
        }
        false
    }

    /// Returns whether the table of node `n` is computed at each lookup. The plans map the lists of both rankings.
    fn is_view(&self, n: usize) -> bool {
        match self.plan.nodes[n].op {
            Op::TimeLimit(_) => self.is_view(self.plan.nodes[n].inputs[0]),
            op => matches!(op, Op::TableFilter { .. } | Op::TopN { .. } | Op::TopValues { .. }),
        }
    }

    /// As in Kafka Streams, a lookup finds a row without its timestamp while `suppress` holds an update of it.
    fn lacks_timestamp(&self, n: usize, key: Key) -> bool {
        match self.plan.nodes[n].op {
            Op::TimeLimit(_) if self.states[n].due.keys().any(|due| due.key == key) => true,
            Op::TimeLimit(_) | Op::TableFilter { .. } => self.lacks_timestamp(self.plan.nodes[n].inputs[0], key),
            _ => false,
        }
    }

    pub(super) fn read_subscriptions(&mut self, n: usize, left: bool) {
        let mut updates = std::mem::take(&mut self.states[n].unjoined);
        updates.sort_by_key(|(writer, _)| *writer);
        for ((side, _), update) in updates {
            self.respond(n, left, side, update);
        }
    }

    /// Applies an update to a foreign-key join. Results are queued in the response topic, so the table's other operators
    /// receive the update first. Unless the updates are observed, only the final table is defined.
    fn respond(&mut self, n: usize, left: bool, side: usize, update: Record) {
        let is_observed = self.plan.nodes[n].defined == Defined::Sequence;
        let target = |row: &Record| row.new.map(|value| Key::plain(foreign_key(row.key.id, value)));
        let is_view = self.is_view(self.plan.nodes[n].inputs[1]);
        let rows = &mut self.states[n].logs[side];
        let old_target = rows.iter().find(|row| row.key == update.key).and_then(target);
        rows.retain(|row| row.key != update.key);
        rows.push(update);
        let mut affected = self.states[n].logs[0].clone();
        affected.retain(|row| Some(update.key) == if side == 0 { Some(row.key) } else { target(row) });
        if is_observed {
            affected.sort_by_key(|row| row.key);
        }
        let cause = self.partition;
        for row in affected {
            // Updates of the primary table keep their order. Those of the foreign table go by the partition of their task.
            // If only the final table is defined, the results of a row must stay in the order of their updates.
            let key = if is_observed { update.key } else { row.key };
            self.partition = self.plan.internal_partition(key.id);
            // The deletion of a row from an inner join is sent to its last foreign key.
            let foreign = target(&row).or(old_target.filter(|_| !left));
            let mut others = self.states[n].logs[1].iter();
            let other = others.find(|other| Some(other.key) == foreign && other.new.is_some());
            let new = self.joined_value(n, join_type(left), [row.new, other.and_then(|other| other.new)]);
            if !is_observed {
                self.send(n, Record { new, ..row });
            } else if new.is_some() || side == 1 || old_target.is_some_and(|old| is_view || Some(old) != target(&row)) {
                // As in Kafka Streams, a primary row without a result causes a tombstone only if it leaves a foreign key.
                // If the foreign table has no store of its own, each update of an existing row does.
                let other = other.filter(|other| !self.lacks_timestamp(self.plan.nodes[n].inputs[1], other.key));
                let time = other.map_or(update.time, |other| other.time.max(update.time));
                self.send(n, Record { new, time, ..row });
            }
        }
        self.partition = cause;
    }
}

fn join_type(left: bool) -> JoinType {
    if left { JoinType::Left } else { JoinType::Inner }
}

/// Returns `[first, second]` if `side` is the left input, and `[second, first]` if it is the right input.
fn by_side<T>(side: usize, first: T, second: T) -> [T; 2] {
    if side == 0 { [first, second] } else { [second, first] }
}
