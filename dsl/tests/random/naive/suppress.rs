//! The `suppress` operator.
use std::collections::BTreeMap;

use super::{super::plan::Text, Message, Model};

/// The buffer of suppressed updates.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    /// Whether results are buffered until their window closes.
    windows: bool,
    /// The delay from an update's timestamp until it is due.
    delay_ms: i64,
    max_records: Option<u64>,
    now: i64,
    /// The buffered updates, ordered by window end or by the time of the key's first update, then by key.
    waiting: BTreeMap<(i64, Vec<u8>), Update>,
}

#[derive(Debug)]
struct Update {
    message: Message,
    /// The value before the first buffered update.
    prior: Text,
}

impl Buffer {
    pub(super) fn new(windows: bool, delay_ms: i64, max_records: Option<u64>) -> Self {
        Self {
            windows,
            delay_ms,
            max_records,
            ..Self::default()
        }
    }
    fn order(m: &Message) -> Vec<u8> {
        match &m.window {
            Some(window) => window.order(),
            None => m.key.clone().unwrap_or_default().into_bytes(),
        }
    }
    fn put(&mut self, m: &Message) {
        let order = Self::order(m);
        let due = m
            .window
            .as_ref()
            .filter(|_| self.windows)
            .map_or(m.time, |window| window.end);
        let known = self.waiting.keys().find(|(_, other)| *other == order).cloned();
        let mut prior = m.old.clone();
        let slot = known.unwrap_or((due, order));
        if let Some(before) = self.waiting.remove(&slot) {
            prior = before.prior;
        }
        let message = m.clone();
        self.waiting.insert(slot, Update { message, prior });
    }
    /// Returns the next update to emit, if any.
    fn next_to_emit(&self) -> Option<(i64, Vec<u8>)> {
        let (slot, _) = self.waiting.first_key_value()?;
        let is_due = slot.0 <= self.now - self.delay_ms;
        let are_too_many = self
            .max_records
            .is_some_and(|max_records| self.waiting.len() as u64 > max_records);
        (is_due || are_too_many).then(|| slot.clone())
    }
    /// Returns the key's value before its buffered updates, or `None` if it has no buffered update.
    pub(super) fn prior(&self, key: &Text) -> Option<Text> {
        let found = self.waiting.values().find(|update| update.message.key == *key);
        found.map(|update| update.prior.clone())
    }
}

impl Model {
    pub(super) fn suppress(&mut self, node: usize, buffer: usize, m: &Message) {
        let this = &mut self.buffers[buffer];
        this.now = this.now.max(m.time);
        this.put(m);
        while let Some(slot) = self.buffers[buffer].next_to_emit() {
            let this = &self.buffers[buffer];
            let message = this.waiting[&slot].message.clone();
            // With final results, nothing was emitted for the window before, so its tombstone is dropped.
            if !this.windows || message.new.is_some() {
                self.forward(node, &message);
            }
            // While an update is being forwarded, readers still see the previous value.
            self.buffers[buffer].waiting.remove(&slot);
        }
    }
}
