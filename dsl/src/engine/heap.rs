//! A min-heap by time that breaks ties as `java.util.PriorityQueue` does.
//!
//! Kafka Streams uses that queue to order topics by head timestamp and punctuations by due time. Its order of equal
//! entries affects the order of results, so this heap moves entries in the same way.

/// A binary heap, earliest first.
#[derive(Clone, Debug)]
pub(crate) struct TimeHeap<T> {
    entries: Vec<(i64, T)>,
}
impl<T> Default for TimeHeap<T> {
    fn default() -> Self {
        Self { entries: Vec::new() }
    }
}

impl<T> TimeHeap<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
    /// Returns the earliest time.
    pub(crate) fn first(&self) -> Option<i64> {
        self.entries.first().map(|(time, _)| *time)
    }
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, &T)> {
        self.entries.iter().map(|(time, entry)| (*time, entry))
    }
    fn is_earlier(&self, one: usize, two: usize) -> bool {
        let time = |index: usize| self.entries.get(index).map(|(time, _)| *time);
        time(one).is_some_and(|one| time(two).is_some_and(|two| one < two))
    }

    /// Inserts an entry, which sifts up while it is strictly earlier than its parent.
    pub(crate) fn push(&mut self, time: i64, entry: T) {
        self.entries.push((time, entry));
        let mut index = self.entries.len() - 1;
        while index > 0 {
            let parent = (index - 1) / 2;
            if !self.is_earlier(index, parent) {
                break;
            }
            self.entries.swap(index, parent);
            index = parent;
        }
    }

    /// Removes the earliest entry. The last one moves to the root and sifts down past the earlier child (the left one
    /// on a tie).
    pub(crate) fn pop(&mut self) -> Option<(i64, T)> {
        if self.entries.is_empty() {
            return None;
        }
        let top = self.entries.swap_remove(0);
        let mut index = 0;
        loop {
            let (left, right) = (2 * index + 1, 2 * index + 2);
            let child = if self.is_earlier(right, left) { right } else { left };
            if !self.is_earlier(child, index) {
                break;
            }
            self.entries.swap(index, child);
            index = child;
        }
        Some(top)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(times: &[i64]) -> Vec<usize> {
        let mut heap = TimeHeap::default();
        for (i, time) in times.iter().enumerate() {
            heap.push(*time, i);
        }
        std::iter::from_fn(|| heap.pop()).map(|(_, i)| i).collect()
    }

    #[test]
    fn pop_returns_entries_in_time_order() {
        assert_eq!(drain(&[5, 1, 4, 2, 3]), [1, 3, 4, 2, 0]);
    }

    #[test]
    fn equal_times_pop_in_the_order_of_a_java_priority_queue() {
        // After the root leaves, the last entry is moved up and stays, because nothing is strictly smaller.
        assert_eq!(drain(&[7, 7, 7]), [0, 2, 1]);
        assert_eq!(drain(&[7, 7, 7, 7]), [0, 3, 2, 1]);
    }
}
