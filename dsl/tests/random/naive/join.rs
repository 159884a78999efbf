//! The stream-stream join. Each side keeps all its records, and unmatched records wait until their window closes.
use super::{
    super::plan::{JoinKind, Text, joined, text},
    Message, Model,
};

#[derive(Debug)]
struct Side {
    /// Key, value and time of the records, in the order of arrival.
    records: Vec<(Text, Text, i64)>,
    /// The highest timestamp among them.
    latest: i64,
}

#[derive(Debug)]
pub(super) struct Join {
    kind: JoinKind,
    before: i64,
    after: i64,
    grace: i64,
    now: i64,
    sides: [Side; 2],
    /// The unmatched records, as timestamp, whether it is from the left side, key and value.
    unmatched: Vec<(i64, bool, Text, Text)>,
    /// The unmatched records are scanned only once the window of this timestamp has closed.
    first_due: i64,
    /// The node that receives the results.
    pub(super) out: usize,
}
impl Join {
    pub(super) fn new(kind: JoinKind, before: i64, after: i64, grace: i64, out: usize) -> Self {
        let side = || Side {
            records: Vec::new(),
            latest: -1,
        };
        Self {
            kind,
            before,
            after,
            grace,
            now: -1,
            sides: [side(), side()],
            unmatched: Vec::new(),
            first_due: i64::MAX,
            out,
        }
    }
    fn retention(&self) -> i64 {
        self.before + self.after + self.grace
    }
    fn outer(&self, left: bool) -> bool {
        match self.kind {
            JoinKind::Inner => false,
            JoinKind::Left => left,
            JoinKind::Outer => true,
        }
    }
    fn result(left: bool, own: &Text, other: Option<&Text>) -> Text {
        let (own, other) = (Some(text(own)), other.map(text));
        Some(if left { joined(own, other) } else { joined(other, own) })
    }

    /// Emits the unmatched records that are due, ordered by time, then right before left, then by key. The results have
    /// the headers of the record that advanced time.
    ///
    /// Kafka Streams scans the unmatched records only when the window of `first_due` has closed. The scan continues
    /// until it has seen an open window on both sides, and sets `first_due` to the last timestamp scanned. That can be
    /// later than the earliest remaining record, so some results are emitted later than necessary.
    fn emit_unmatched(&mut self, left: bool, m: &Message) -> Vec<Message> {
        let (before, after) = (self.before, self.after);
        let ahead = |left: bool| if left { after } else { before };
        let (grace, now) = (self.grace, self.now);
        let is_open = |time: i64, left: bool| time.wrapping_add(ahead(left) + grace) >= now;
        if is_open(self.first_due, left) {
            return Vec::new();
        }
        self.first_due = i64::MAX;
        self.unmatched.sort_by(|a, b| (a.0, a.1, &a.2).cmp(&(b.0, b.1, &b.2)));
        let (mut open, mut ended) = ([false; 2], false);
        let (mut closed, mut remaining) = (Vec::new(), Vec::new());
        for record in std::mem::take(&mut self.unmatched) {
            let (time, left, ..) = record;
            if !ended {
                self.first_due = time;
                ended = open == [true; 2];
            }
            if ended || is_open(time, left) {
                open[usize::from(left)] = true;
                remaining.push(record);
            } else {
                closed.push(record);
            }
        }
        self.unmatched = remaining;
        let result = |(time, left, key, value): (i64, bool, Text, Text)| Message {
            key,
            new: Self::result(left, &value, None),
            time,
            ..m.clone()
        };
        closed.into_iter().map(result).collect()
    }

    /// Returns the results of a record, and whether it is dropped.
    fn join_matches(&mut self, left: bool, m: &Message) -> (Vec<Message>, bool) {
        self.now = self.now.max(m.time);
        if self.outer(left) && m.key.is_none() && m.new.is_some() {
            return (vec![m.with_value(Self::result(left, &m.new, None))], false);
        }
        if m.key.is_none() || m.new.is_none() {
            return (Vec::new(), true);
        }
        let mut results = if m.time == self.now {
            self.emit_unmatched(left, m)
        } else {
            Vec::new()
        };
        let (behind, ahead) = if left {
            (self.before, self.after)
        } else {
            (self.after, self.before)
        };
        let (from, to) = ((m.time - behind).max(0), (m.time + ahead).max(0));
        let side = &self.sides[usize::from(left)];
        let oldest = side.latest - self.retention();
        let mut matches: Vec<_> = side
            .records
            .iter()
            .filter(|(key, _, time)| *key == m.key && (from..=to).contains(time) && *time > oldest)
            .cloned()
            .collect();
        matches.sort_by_key(|(.., time)| *time);
        for (key, value, time) in &matches {
            self.unmatched.retain(|w| !(w.0 == *time && w.1 != left && w.2 == *key));
            let result = Self::result(left, &m.new, Some(value));
            results.push(Message {
                new: result,
                time: m.time.max(*time),
                ..m.clone()
            });
        }
        if matches.is_empty() && self.outer(left) {
            if to >= self.now {
                self.first_due = self.first_due.min(m.time);
                self.unmatched.push((m.time, left, m.key.clone(), m.new.clone()));
            } else {
                results.push(m.with_value(Self::result(left, &m.new, None)));
            }
        }
        (results, false)
    }

    /// Stores a record for the other side. Returns `false` if its segment has expired.
    fn store_record(&mut self, left: bool, m: &Message) -> bool {
        let retention = self.retention();
        let segment = (retention / 2).max(60_000);
        let side = &mut self.sides[usize::from(!left)];
        side.latest = side.latest.max(m.time);
        let first_alive = (side.latest - retention).div_euclid(segment);
        let alive = m.time.div_euclid(segment) >= first_alive;
        if alive {
            side.records.push((m.key.clone(), m.new.clone(), m.time));
        }
        alive
    }
}

impl Model {
    pub(super) fn join_stream(&mut self, join: usize, left: bool, m: &Message) {
        let (results, dropped) = self.joins[join].join_matches(left, m);
        self.dropped += u64::from(dropped);
        let out = self.joins[join].out;
        for result in &results {
            self.forward(out, result);
        }
        if m.key.is_some() && m.new.is_some() && !self.joins[join].store_record(left, m) {
            self.dropped += 1;
        }
    }
}
