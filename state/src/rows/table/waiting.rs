//! The *pending* updates of the record cache, which have not been logged or forwarded yet. For each updated row, this
//! keeps the record context of the newest update and the row's previous value. The new value is in `overlay.rs`.
use std::rc::Rc;

use crate::format::small_bytes::Value;
use crate::{RecordContext, UpdateContext};

/// An update that is being flushed from the record cache.
pub(crate) struct PendingUpdate {
    /// Position of its row in the overlay.
    pub(super) row: usize,
    /// The row's value and timestamp before its first pending update.
    old: OldValue,
    pub(crate) context: RecordContext,
}

pub(super) enum OldValue {
    Known(Option<(Value, i64)>),
    /// The row was written without reading its previous value from the database.
    Unread,
}

/// The overhead per update, which counts towards the record cache size.
pub(super) const UPDATE_BYTES: usize = 128;

impl PendingUpdate {
    pub(crate) fn old(&self) -> Option<(&[u8], i64)> {
        match &self.old {
            OldValue::Known(Some((value, timestamp))) => Some((value, *timestamp)),
            OldValue::Known(None) | OldValue::Unread => None,
        }
    }
}

/// The fields that every update of a row overwrites. Rows are updated in random order, so this struct is small and
/// aligned to fit into one CPU cache line. An update only writes it, because a read would have to wait for memory.
#[repr(align(32))]
struct LatestUpdate {
    /// Increases with every update, so that a flush can sort the rows by their last update. 0 after `take`.
    sequence: u64,
    offset: i64,
    timestamp: i64,
    row: u32,
    /// The index of the record's topic partition in `PendingUpdates::partitions`.
    partition: u32,
}

#[derive(Default)]
pub(super) struct PendingUpdates {
    /// One entry per updated row. An index into this list is a *position*, which is valid until all updates are taken.
    newest: Vec<LatestUpdate>,
    /// By position, the whole context of each record that `LatestUpdate` cannot describe, such as a record with
    /// headers. This list ends at the last position that has needed one.
    full_contexts: Vec<Option<Box<RecordContext>>>,
    /// The previous value for each update.
    old: Vec<OldValue>,
    partitions: Vec<(Rc<str>, i32)>,
    /// The index in `partitions` that the most recent update used.
    last_partition: usize,
    count: usize,
    last_sequence: u64,
    bytes: usize,
}

impl PendingUpdates {
    /// Adds the first update of a row and returns its position.
    pub(super) fn add(&mut self, row: usize, old: OldValue, context: &dyn UpdateContext) -> u32 {
        self.count += 1;
        let position = self.newest.len();
        let newest = self.newest_of(row, position, context);
        self.newest.push(newest);
        self.old.push(old);
        u32::try_from(position).unwrap_or(u32::MAX)
    }

    fn newest_of(&mut self, row: usize, position: usize, context: &dyn UpdateContext) -> LatestUpdate {
        self.last_sequence += 1;
        if let Some(full_context) = self.full_contexts.get_mut(position) {
            *full_context = None;
        }
        let (partition, offset) = self.origin(context).unwrap_or_else(|| {
            let missing = (position + 1).saturating_sub(self.full_contexts.len());
            self.full_contexts.extend(std::iter::repeat_with(|| None).take(missing));
            if let Some(full_context) = self.full_contexts.get_mut(position) {
                *full_context = Some(Box::new(context.to_record_context()));
            }
            (0, -1)
        });
        LatestUpdate {
            sequence: self.last_sequence,
            offset,
            timestamp: context.timestamp(),
            row: u32::try_from(row).unwrap_or(u32::MAX),
            partition: u32::try_from(partition).unwrap_or(u32::MAX),
        }
    }

    /// Returns the record's index in `partitions` and its offset, or `None` if it needs an entry in `full_contexts`.
    #[inline]
    fn origin(&mut self, context: &dyn UpdateContext) -> Option<(usize, i64)> {
        if let Some((topic, partition)) = self.partitions.get(self.last_partition)
            && let Some((same, offset)) = context.place_in(topic)
            && same == *partition
        {
            return Some((self.last_partition, offset));
        }
        self.other_origin(context)
    }

    /// Finds or adds the record's partition. A linear search suffices, because a task reads few partitions.
    #[inline(never)]
    fn other_origin(&mut self, context: &dyn UpdateContext) -> Option<(usize, i64)> {
        let (topic, partition, offset) = context.origin()?;
        let is_known = |known: &(Rc<str>, i32)| known.1 == partition && known.0 == topic;
        let known = self.partitions.iter().position(is_known);
        self.last_partition = known.unwrap_or_else(|| {
            self.partitions.push((topic, partition));
            self.partitions.len() - 1
        });
        Some((self.last_partition, offset))
    }

    /// Records a further update of the row.
    pub(super) fn replace_context(&mut self, position: u32, row: usize, context: &dyn UpdateContext) {
        let position = position as usize;
        let newest = self.newest_of(row, position, context);
        if let Some(known) = self.newest.get_mut(position) {
            *known = newest;
        }
    }

    pub(super) fn sequence(&self, position: u32) -> Option<u64> {
        self.newest.get(position as usize).map(|newest| newest.sequence)
    }

    pub(super) fn is_unread(&self, position: u32) -> bool {
        matches!(self.old.get(position as usize), Some(OldValue::Unread))
    }

    pub(super) fn set_old(&mut self, position: u32, value: Option<(Value, i64)>) {
        if let Some(old) = self.old.get_mut(position as usize) {
            *old = OldValue::Known(value);
        }
    }

    /// Returns the positions of the updates, least recently updated first.
    pub(super) fn order(&self) -> Vec<u32> {
        let waiting = (0..).zip(&self.newest).filter(|(_, newest)| newest.sequence > 0);
        let mut order: Vec<(u64, u32)> = waiting.map(|(position, newest)| (newest.sequence, position)).collect();
        order.sort_unstable();
        order.into_iter().map(|(_, position)| position).collect()
    }

    pub(super) fn take(&mut self, position: u32) -> Option<PendingUpdate> {
        let newest = self
            .newest
            .get_mut(position as usize)
            .filter(|newest| newest.sequence > 0)?;
        newest.sequence = 0;
        let full_context = self.full_contexts.get_mut(position as usize).and_then(Option::take);
        let context = match full_context {
            Some(full_context) => *full_context,
            None => {
                let (topic, partition) = self.partitions.get(newest.partition as usize)?;
                RecordContext::new(Rc::clone(topic), *partition, newest.offset, newest.timestamp)
            }
        };
        let update = PendingUpdate {
            row: newest.row as usize,
            old: std::mem::replace(self.old.get_mut(position as usize)?, OldValue::Unread),
            context,
        };
        self.count -= 1;
        if self.count == 0 {
            self.clear();
        }
        Some(update)
    }

    pub(super) fn clear(&mut self) {
        self.newest.clear();
        self.full_contexts.clear();
        self.old.clear();
        self.partitions.clear();
        self.count = 0;
        self.bytes = 0;
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the size of the record cache as Kafka Streams counts it: keys, values and entry overhead.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn grow(&mut self, added: usize, removed: usize) {
        self.bytes = (self.bytes + added).saturating_sub(removed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushed_update_keeps_its_record_context() {
        let context = |topic: &str, partition, offset| RecordContext::new(topic.into(), partition, offset, 10 * offset);
        let full_context = context("b", 0, 5);
        full_context.headers.add("name", None);
        let mut list = PendingUpdates::default();
        for (row, context) in [context("a", 0, 1), context("a", 1, 2), context("b", 0, 3)]
            .iter()
            .enumerate()
        {
            assert_eq!(list.add(row, OldValue::Known(None), context), row as u32);
        }
        list.replace_context(0, 0, &context("a", 1, 4));
        list.replace_context(1, 1, &full_context);
        let order = list.order();
        assert_eq!(order, [2, 0, 1]);
        let flushed = order.iter().filter_map(|position| list.take(*position));
        let flushed = flushed.map(|update| update.context);
        let actual: Vec<_> = flushed
            .map(|c| (c.topic.to_string(), c.partition, c.offset, c.timestamp, c.headers.len()))
            .collect();
        let expected = [("b", 0, 3, 30, 0), ("a", 1, 4, 40, 0), ("b", 0, 5, 50, 1)];
        assert_eq!(
            actual,
            expected.map(|(topic, p, o, t, h)| (topic.to_owned(), p, o, t, h))
        );
        assert!(list.is_empty());
    }
}
