//! The model of windowed aggregations. `EmitStrategy::OnWindowClose` and `Suppressed::until_window_closes` are modelled
//! alike. They differ only in the order in which they emit windows that close at the same time.

use super::super::plan::{DAY_MS, Emit, Key, Window, Windows};
use super::{Model, Record, WorkKind};

/// A record that has arrived at the windowed aggregation of node `n`.
#[derive(Clone, Copy)]
struct Arrival {
    n: usize,
    window: Window,
    record: Record,
    /// The operator's stream time when the record arrives.
    time: i64,
}

impl Arrival {
    fn key(self, start: i64, end: i64) -> Key {
        Key {
            id: self.record.key.id,
            end,
            start,
        }
    }

    fn closes_at(self, key: Key) -> i64 {
        let grace = self.window.grace;
        match self.window.windows {
            Windows::Hopping { .. } | Windows::Days(_) => key.end + grace,
            Windows::Sliding(_) => key.end + grace + 1,
            Windows::Session(gap) => key.end + gap + grace + 1,
        }
    }

    fn is_open(self, key: Key) -> bool {
        self.closes_at(key) > self.time
    }
}

impl Model<'_> {
    pub(super) fn aggregate_windows(&mut self, n: usize, window: Window, record: Record) {
        let time = match window.emit {
            Emit::Updates => self.observe(n, record.time),
            _ => self.time(n, WorkKind::Emit),
        };
        let arrival = Arrival {
            n,
            window,
            record,
            time,
        };
        let is_accepted = match window.windows {
            Windows::Hopping { size, advance } => self.add_to_hopping_windows(arrival, size, advance),
            Windows::Days(boundary) => {
                let start = if record.time < boundary {
                    boundary - DAY_MS
                } else {
                    boundary
                };
                let key = arrival.key(start, start + DAY_MS);
                self.add(arrival, key, self.row(n, key))
            }
            Windows::Sliding(size) => self.add_to_sliding_windows(arrival, size),
            Windows::Session(gap) => self.extend_session(arrival, gap),
        };
        if !is_accepted {
            self.late(n, record);
        }
    }

    /// Returns the windows of the record's key, earliest first.
    fn windows(&self, arrival: Arrival) -> Vec<Record> {
        let all = arrival.key(i64::MIN, i64::MIN)..arrival.key(i64::MAX, i64::MAX);
        self.states[arrival.n].rows.range(all).map(|(_, row)| *row).collect()
    }

    fn write(&mut self, arrival: Arrival, update: Record) {
        self.put(arrival.n, update);
        if arrival.window.emit == Emit::Updates {
            return self.forward(arrival.n, update);
        }
        let mut due = self.due(arrival.closes_at(update.key), WorkKind::Emit, update.key, 0);
        if arrival.window.emit == Emit::OnClose {
            due.rank.0 = update.key.start;
        }
        let queue = &mut self.states[arrival.n].due;
        queue.remove(&due);
        queue.extend(update.new.map(|_| (due, Record { old: None, ..update })));
    }

    /// Adds the record to the aggregate `before`, and writes the result to the window `key`. Returns false, and writes
    /// nothing, if that window has closed.
    fn add(&mut self, arrival: Arrival, key: Key, before: Option<Record>) -> bool {
        if !arrival.is_open(key) {
            self.results.late_updates += 1;
            return false;
        }
        let mut update = self.fold(arrival.n, before, Record { key, ..arrival.record });
        // A new sliding window starts with its neighbour's result, which must not be forwarded as its old value.
        update.old = update.old.filter(|_| before.is_none_or(|row| row.key == key));
        self.write(arrival, update);
        true
    }

    fn add_to_hopping_windows(&mut self, arrival: Arrival, size: i64, advance: i64) -> bool {
        let (time, mut is_accepted) = (arrival.record.time, false);
        for start in (time - size + 1..=time).filter(|start| start % advance == 0) {
            let key = arrival.key(start, start + size);
            is_accepted |= self.add(arrival, key, self.row(arrival.n, key));
        }
        is_accepted
    }

    fn extend_session(&mut self, arrival: Arrival, gap: i64) -> bool {
        let (time, algebra) = (arrival.record.time, self.plan.nodes[arrival.n].algebra);
        let mut neighbours = self.windows(arrival);
        neighbours.retain(|row| row.key.end >= time - gap && row.key.start <= time + gap);
        // Exact sessions never overlap. A record is late if it belongs to a closed session. One that is later than the gap
        // plus the grace period can only be counted in a session that already spans it.
        let meets_closed = neighbours.iter().any(|row| !arrival.is_open(row.key));
        let is_spanned = neighbours
            .iter()
            .any(|row| (row.key.start..=row.key.end).contains(&time));
        if self.plan.exact.is_some() && (meets_closed || !(is_spanned || arrival.is_open(arrival.key(time, time)))) {
            return false;
        }
        neighbours.retain(|row| arrival.is_open(row.key));
        let start = neighbours.iter().map(|row| row.key.start).fold(time, i64::min);
        let end = neighbours.iter().map(|row| row.key.end).fold(time, i64::max);
        let key = arrival.key(start, end);
        if !arrival.is_open(key) {
            return false;
        }
        for row in neighbours.iter().filter(|_| start < end) {
            self.write(
                arrival,
                Record {
                    new: None,
                    old: row.new,
                    ..*row
                },
            );
        }
        let values = neighbours.iter().chain([&arrival.record]).map(|row| row.value());
        let mut update = Record::of(key, values.fold(0, |all, value| algebra.add(all, value)), end);
        // If the session starts and ends at one timestamp, its window is unchanged. It is updated without a tombstone.
        update.old = neighbours.first().filter(|_| start == end).and_then(|row| row.new);
        self.write(arrival, update);
        true
    }

    /// Updates the existing windows that contain the record, newest first. Then creates up to three missing windows:
    /// starting just after the previous record, ending at this record, and starting just after this record.
    fn add_to_sliding_windows(&mut self, arrival: Arrival, size: i64) -> bool {
        let (time, rows, mut is_accepted) = (arrival.record.time, self.windows(arrival), false);
        let key = |start: i64| arrival.key(start, start + size);
        if !arrival.is_open(key(time)) {
            return false;
        }
        let starting_at = |start: i64| rows.iter().find(|row| row.key.start == start);
        for row in rows
            .iter()
            .rev()
            .filter(|row| (time - size..=time).contains(&row.key.start))
        {
            is_accepted |= self.add(arrival, row.key, Some(*row));
        }
        let ending_here = starting_at(time - size);
        if ending_here.is_some_and(|row| row.time == time) {
            return is_accepted;
        }
        let before = rows.iter().rfind(|row| (time - size..time).contains(&row.key.end));
        let previous = before.or(ending_here).map(|row| row.time);
        if let Some(start) = previous.map(|previous| previous + 1)
            && starting_at(start).is_none()
            // By the rules of Kafka Streams, a window that also ends at the record is emitted twice.
            && start + size >= time + i64::from(self.plan.ordered)
        {
            is_accepted |= self.add(arrival, key(start), None);
        }
        if ending_here.is_none() {
            let content = before.filter(|row| row.time >= time - size);
            is_accepted |= self.add(arrival, key(time - size), content.copied());
        }
        let later = rows
            .iter()
            .rfind(|row| (time - size + 1..=time).contains(&row.key.start));
        if let Some(later) = later.filter(|row| row.time > time && starting_at(time + 1).is_none()) {
            self.write(arrival, Record::of(key(time + 1), later.value(), later.time));
        }
        is_accepted
    }
}
