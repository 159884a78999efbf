//! Tables: rows, versions, views and old values, and table aggregations, groupings and joins.
use std::collections::BTreeMap;

use super::{
    super::plan::{Fold, JoinKind, Key, Mapping, Storage, Text, joined, text},
    Message, Model, Operation,
    windows::Input,
};

/// The source of a table's rows.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    /// A topic or a stream. It is materialized on request, or if an operator looks up rows or needs old values.
    Source,
    /// Always materialized.
    Aggregate,
    Filter {
        base: usize,
        letter: char,
    },
    Map {
        base: usize,
        by: Mapping,
    },
    Join {
        left: usize,
        right: usize,
        kind: JoinKind,
    },
    /// Updates are buffered by `suppress`.
    Suppressed {
        base: usize,
        buffer: usize,
    },
}

/// The history of a versioned table.
#[derive(Debug)]
pub(super) struct History {
    retention_ms: i64,
    latest: i64,
    /// The versions of each key, by the time from which they are valid. `None` is a tombstone.
    versions: BTreeMap<Text, BTreeMap<i64, Text>>,
}
impl History {
    fn new(retention_ms: i64) -> Self {
        Self {
            retention_ms,
            latest: -1,
            versions: BTreeMap::new(),
        }
    }
    fn newest(&self, key: &Text) -> Row {
        let (from, value) = self.versions.get(key)?.last_key_value()?;
        Some((value.clone()?, *from))
    }
    fn as_of(&self, key: &Text, time: i64) -> Row {
        let newest = self.newest(key).filter(|(_, from)| *from <= time);
        if newest.is_some() || time < self.latest - self.retention_ms {
            return newest;
        }
        let (from, value) = self.versions.get(key)?.range(..=time).next_back()?;
        Some((value.clone()?, *from))
    }
    /// Returns whether this is the latest version of the row, or `None` if it is older than the history retention.
    fn put(&mut self, key: &Text, value: &Text, time: i64) -> Option<bool> {
        if time < self.latest - self.retention_ms {
            return None;
        }
        self.latest = self.latest.max(time);
        let versions = self.versions.entry(key.clone()).or_default();
        versions.insert(time, value.clone());
        versions.last_key_value().map(|(last, _)| *last == time)
    }
}

#[derive(Debug)]
pub(super) struct Table {
    pub(super) origin: Origin,
    pub(super) stored: bool,
    pub(super) sends_old_values: bool,
    /// The node whose children receive the updates.
    pub(super) node: usize,
    pub(super) rows: BTreeMap<Text, (String, i64)>,
    pub(super) history: Option<History>,
}

type Row = Option<(String, i64)>;

impl Model {
    /// Makes the table send old values, and returns whether it does. Only `force` materializes a source table for that.
    pub(super) fn enable_old_values(&mut self, table: usize, force: bool) -> bool {
        let (origin, stored) = (self.tables[table].origin, self.tables[table].stored);
        let has_old_values = match origin {
            Origin::Aggregate => true,
            Origin::Source => {
                self.tables[table].stored |= force;
                force || stored
            }
            Origin::Filter { base, .. } | Origin::Map { base, .. } => stored || self.enable_old_values(base, force),
            Origin::Suppressed { base, .. } => self.enable_old_values(base, force),
            Origin::Join { left, right, .. } => {
                self.enable_old_values(left, true);
                self.enable_old_values(right, true);
                true
            }
        };
        self.tables[table].sends_old_values |= has_old_values;
        self.tables[table].sends_old_values
    }
    pub(super) fn enable_lookups(&mut self, table: usize) {
        match self.tables[table].origin {
            _ if self.tables[table].stored => {}
            Origin::Source | Origin::Aggregate => self.tables[table].stored = true,
            Origin::Filter { base, .. } | Origin::Map { base, .. } | Origin::Suppressed { base, .. } => {
                self.enable_lookups(base)
            }
            Origin::Join { left, right, .. } => {
                self.enable_lookups(left);
                self.enable_lookups(right);
            }
        }
    }

    /// Returns whether readers can look up rows by time.
    pub(super) fn has_history(&self, table: usize) -> bool {
        let this = &self.tables[table];
        match this.origin {
            _ if this.stored => this.history.is_some(),
            Origin::Filter { base, .. } | Origin::Map { base, .. } => self.has_history(base),
            _ => false,
        }
    }
    pub(super) fn row_as_of(&self, table: usize, key: &Text, time: i64) -> Row {
        self.lookup(table, key, Some(time))
    }
    pub(super) fn row(&self, table: usize, key: &Text) -> Row {
        self.lookup(table, key, None)
    }
    fn lookup(&self, table: usize, key: &Text, time: Option<i64>) -> Row {
        let this = &self.tables[table];
        match this.origin {
            _ if this.stored => match (&this.history, time) {
                (None, _) => this.rows.get(key).cloned(),
                (Some(history), None) => history.newest(key),
                (Some(history), Some(time)) => history.as_of(key, time),
            },
            Origin::Source | Origin::Aggregate => None,
            Origin::Filter { base, letter } => self.lookup(base, key, time).filter(|(value, _)| value.contains(letter)),
            Origin::Map { base, by } => self
                .lookup(base, key, time)
                .and_then(|(v, time)| Some((by.row(&v)?, time))),
            // While an update is buffered, readers see the previous value, whose timestamp is unknown.
            Origin::Suppressed { base, buffer } => match self.buffers[buffer].prior(key) {
                Some(row) => row.map(|value| (value, -1)),
                None => self.row(base, key),
            },
            Origin::Join { left, right, kind } => {
                let (left, right) = (self.row(left, key), self.row(right, key));
                let has_result = match kind {
                    JoinKind::Inner => left.is_some() && right.is_some(),
                    JoinKind::Left => left.is_some(),
                    JoinKind::Outer => left.is_some() || right.is_some(),
                };
                let value = |row: &Row| row.as_ref().map(|(v, _)| v.clone());
                let time = left.iter().chain(&right).map(|(_, time)| *time).max()?;
                has_result.then(|| (joined(value(&left).as_deref(), value(&right).as_deref()), time))
            }
        }
    }
    /// Writes or deletes a row. Returns whether it is the latest version, or `None` if the table rejects it as too old.
    fn put(&mut self, table: usize, key: &Text, value: &Text, time: i64) -> Option<bool> {
        let Table { rows, history, .. } = &mut self.tables[table];
        match (history, value) {
            (Some(history), value) => return history.put(key, value, time),
            (None, Some(value)) => rows.insert(key.clone(), (value.clone(), time)),
            (None, None) => rows.remove(key),
        };
        Some(true)
    }

    /// Handles an update at the node of a table.
    pub(super) fn update(&mut self, node: usize, table: usize, m: &Message) {
        let (origin, stored, sends_old) = {
            let t = &self.tables[table];
            (t.origin, t.stored, t.sends_old_values)
        };
        let origin_is_view = !matches!(origin, Origin::Source | Origin::Aggregate);
        let mut new = m.new.clone();
        let mut old = m.old.clone();
        let mut uses_forwarded_old_value = false;
        match origin {
            Origin::Source if m.key.is_none() => {
                self.dropped += 1;
                return;
            }
            Origin::Source | Origin::Aggregate | Origin::Suppressed { .. } => {}
            Origin::Filter { letter, .. } => {
                new = new.filter(|v| v.contains(letter));
                old = old.filter(|v| v.contains(letter));
            }
            Origin::Map { by, .. } => {
                new = new.and_then(|v| by.row(&v));
                old = old.and_then(|v| by.row(&v));
            }
            Origin::Join { .. } => uses_forwarded_old_value = true,
        }
        if stored && !uses_forwarded_old_value {
            old = self.row(table, &m.key).map(|(value, _)| value);
        }
        if !sends_old {
            old = None;
        }
        // A tombstone for a row that is known to be absent is dropped, except in a versioned table.
        let filters = matches!(origin, Origin::Filter { base, .. } if !self.has_history(base));
        if filters && sends_old && new.is_none() && old.is_none() {
            return;
        }
        let mut outdated = m.outdated && origin_is_view;
        if stored {
            match self.put(table, &m.key, &new, m.time) {
                None => {
                    self.dropped += 1;
                    return;
                }
                Some(is_latest) => outdated = !is_latest,
            }
        }
        self.forward(
            node,
            &Message {
                new,
                old,
                outdated,
                ..m.clone()
            },
        );
    }

    pub(super) fn aggregate(&mut self, node: usize, table: usize, (fold, input): (Fold, Input), m: &Message) {
        let (Some(_), Some(value)) = (&m.key, &m.new) else {
            self.dropped += 1;
            return;
        };
        let so_far = self.row(table, &m.key).map(|(value, _)| value).unwrap_or_default();
        let new = match fold {
            Fold::Count => Some((so_far.parse::<u32>().unwrap_or(0) + 1).to_string()),
            Fold::Text => input.add(&so_far, &m.new),
            Fold::Reduce => Some(so_far + value),
        };
        // For a new row, Kafka Streams sends the initial value as the old value.
        let initial = match fold {
            Fold::Count => Some("0".to_owned()),
            Fold::Text => Some(String::new()),
            Fold::Reduce => None,
        };
        self.update_aggregate(node, table, m.with_value(new), initial);
    }

    /// Stores and forwards the aggregate in `update`. `initial` is forwarded as the old value if the row is new.
    fn update_aggregate(&mut self, node: usize, table: usize, mut update: Message, initial: Text) {
        let (old, time) = self.row(table, &update.key).unzip();
        update.old = old.or(initial).filter(|_| self.tables[table].sends_old_values);
        update.time = time.map_or(update.time, |time| time.max(update.time));
        self.put(table, &update.key, &update.new, update.time);
        self.forward(node, &update);
    }

    /// Regroups a row: subtracts it from its old group, then adds it to the new one. If the group is unchanged, a
    /// single record carries both the old and the new value.
    pub(super) fn group(&mut self, by: Key, topic: usize, base: usize, m: &Message) {
        if m.outdated && self.has_history(base) {
            return;
        }
        let m = &Message {
            outdated: false,
            ..m.clone()
        };
        let group_key = |value: &Text| value.as_ref().and_then(|_| by.select(&m.key, value));
        let (from, to) = (group_key(&m.old), group_key(&m.new));
        if from.is_some() && from == to {
            self.sent.push((topic, m.with_key(to)));
            return;
        }
        if from.is_some() {
            self.sent.push((topic, m.with_key(from).with_value(None)));
        }
        if to.is_some() {
            let addition = Message {
                old: None,
                ..m.with_key(to)
            };
            self.sent.push((topic, addition));
        }
    }
    pub(super) fn fold_group(&mut self, node: usize, table: usize, m: &Message) {
        let mut new = self.row(table, &m.key).map(|(value, _)| value);
        if let (Some(all), Some(_)) = (&new, &m.old) {
            new = Some(format!("{all}-{}", text(&m.old)));
        }
        if m.new.is_some() {
            new = Some(format!("{}+{}", new.unwrap_or_default(), text(&m.new)));
        }
        self.update_aggregate(node, table, m.with_value(new), None);
    }

    /// Handles an update of one side of a table-table join.
    pub(super) fn join_rows(&mut self, table: usize, from_left: bool, m: &Message) {
        let Origin::Join { left, right, kind } = self.tables[table].origin else {
            return;
        };
        let (own, other) = if from_left { (left, right) } else { (right, left) };
        if m.outdated && self.has_history(own) {
            self.dropped += 1;
            return;
        }
        let other = self.row(other, &m.key);
        // Whether a result requires this side and the other side.
        let (own_needed, other_needed) = match (kind, from_left) {
            (JoinKind::Inner, _) => (true, true),
            (JoinKind::Left, true) => (true, false),
            (JoinKind::Left, false) => (false, true),
            (JoinKind::Outer, _) => (false, false),
        };
        if other.is_none() && (other_needed || (m.new.is_none() && m.old.is_none())) {
            return;
        }
        let result = |own: &Text| -> Text {
            let has_result = own.is_some() || (!own_needed && other.is_some());
            let other = other.as_ref().map(|(v, _)| v.as_str());
            has_result.then(|| {
                if from_left {
                    joined(own.as_deref(), other)
                } else {
                    joined(other, own.as_deref())
                }
            })
        };
        let time = other.as_ref().map_or(m.time, |(_, time)| m.time.max(*time));
        let old = if self.tables[table].sends_old_values {
            result(&m.old)
        } else {
            None
        };
        let update = Message {
            new: result(&m.new),
            old,
            time,
            ..m.clone()
        };
        let node = self.tables[table].node;
        self.update(node, table, &update);
    }

    /// Adds a table and the node that its updates pass through.
    pub(super) fn add_table(&mut self, origin: Origin, storage: Storage) -> usize {
        self.nodes.push(super::Node {
            operation: Operation::Pass,
            children: Vec::new(),
        });
        self.tables.push(Table {
            origin,
            stored: storage != Storage::OnDemand || matches!(origin, Origin::Aggregate),
            sends_old_values: false,
            node: self.nodes.len() - 1,
            rows: BTreeMap::new(),
            history: match storage {
                Storage::History(ms) => Some(History::new(ms)),
                Storage::OnDemand | Storage::Stored => None,
            },
        });
        self.tables.len() - 1
    }
}
