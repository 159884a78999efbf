//! Counting processors and their punctuations.
use std::collections::BTreeMap;

use super::{super::plan::text, Message, Model, queue::TimeHeap};

pub(super) struct CountingProcessor {
    /// The node whose children receive its output.
    node: usize,
    counts: BTreeMap<String, i64>,
}
impl CountingProcessor {
    pub(super) fn new(node: usize) -> Self {
        Self {
            node,
            counts: BTreeMap::new(),
        }
    }
}

/// The punctuations that emit the counts. They are ordered by the same kind of heap as the topics.
#[derive(Default)]
pub(super) struct Schedules {
    due: TimeHeap,
    /// Interval of each processor.
    interval: BTreeMap<usize, i64>,
}
impl Schedules {
    pub(super) fn add(&mut self, processor: usize, first: i64, interval: i64) {
        self.interval.insert(processor, interval);
        self.due.push(first, processor);
    }
    /// Removes the next punctuation that is due at `now`. Returns its scheduled time and the index of its processor.
    fn pop(&mut self, now: i64) -> Option<(i64, usize)> {
        let first = self.due.first()?;
        if first > now {
            return None;
        }
        Some((first, self.due.pop()?))
    }
    /// Schedules the next run. Missed punctuations are skipped, and later ones stay aligned to the interval.
    fn reschedule(&mut self, was_due: i64, now: i64, processor: usize) {
        let interval = self.interval[&processor];
        let mut next = was_due + interval;
        while next <= now {
            next += interval;
        }
        self.due.push(next, processor);
    }
}

impl Model {
    pub(super) fn count(&mut self, node: usize, processor: usize, m: &Message) {
        let mut count = 0;
        if let Some(key) = &m.key {
            let counts = &mut self.processors[processor].counts;
            count = counts.get(key).unwrap_or(&0) + 1;
            match &m.new {
                Some(_) => counts.insert(key.clone(), count),
                None => counts.remove(key),
            };
        }
        self.forward(node, &m.with_value(Some(format!("{}#{count}", text(&m.new)))));
    }
    fn emit_counts(&mut self, processor: usize, time: i64) {
        let CountingProcessor { node, counts } = &self.processors[processor];
        let node = *node;
        let updates = counts.iter().map(|(key, count)| Message {
            key: Some(key.clone()),
            new: Some(format!("={count}")),
            time,
            ..Message::default()
        });
        let updates: Vec<_> = updates.collect();
        self.forward_all(node, &updates);
    }
    pub(super) fn punctuate_stream(&mut self) {
        let now = self.stream_time;
        while let Some((was_due, processor)) = self.stream_schedules.pop(now) {
            self.emit_counts(processor, now);
            self.stream_schedules.reschedule(was_due, now, processor);
        }
    }
    pub(super) fn punctuate_wall(&mut self) {
        let now = self.wall_clock;
        while let Some((was_due, processor)) = self.wall_schedules.pop(now) {
            self.emit_counts(processor, now);
            self.wall_schedules.reschedule(was_due, now, processor);
        }
    }
}
