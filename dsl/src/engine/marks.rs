//! A *mark* is a named number that a task stores in the metadata of its committed offsets.
//!
//! A task uses marks to detect that the topology has changed, and to resume the resulting migration after a restart.
//! If the input partitions of a task have different values for a mark, the highest value is used.
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use super::TaskGraph;

/// The kind of a mark. Its prefix is part of the stored format.
#[derive(Clone, Copy)]
pub(crate) enum Mark {
    /// Per `rolling` operator: the time up to which the task had processed input before the operator was added, or -1.
    AddedAt,
    /// Per clock: the time up to which its operator has [closed](super::grace) windows.
    ClosedUntil,
    /// Per source topic whose log has *restarted*: it was recreated or truncated, so it reuses earlier offsets. The
    /// upper 32 bits count the restarts, and the lower 32 bits identify the current log.
    Log,
    /// Per operator that consumes or stores a table: the progress of its [back-fill](super::backfill).
    BackfillProgress,
    /// Per `top_n` operator: the N of its stored results, or 0 while the results are being recomputed for a new N.
    MergedFor,
    /// Used after state has moved to more partitions. One mark per store has the old partition count. One mark per
    /// store and old partition has the old task's [emit position](super::inherited).
    InheritedPosition,
}

impl Mark {
    const ALL: &[Self] = &[
        Self::AddedAt,
        Self::ClosedUntil,
        Self::Log,
        Self::BackfillProgress,
        Self::MergedFor,
        Self::InheritedPosition,
    ];

    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Self::AddedAt => "#A",
            Self::ClosedUntil => "#C",
            Self::Log => "#L",
            Self::BackfillProgress => "#F",
            Self::MergedFor => "#M",
            Self::InheritedPosition => "#E",
        }
    }

    /// Returns the name of the mark for `id`. It is part of the stored format.
    pub(crate) fn name(self, id: &str) -> String {
        format!("{}{:08x}", self.prefix(), crate::fnv::hash32(id.as_bytes()))
    }
}

type Condition = Box<dyn Fn(&Marks) -> bool>;

#[derive(Default)]
pub(crate) struct Marks {
    /// Checks that `top_n` operators register after N has changed. A check is true while rankings for the old N remain.
    pub(crate) rerankings: RefCell<Vec<Condition>>,
    values: RefCell<BTreeMap<String, i64>>,
    /// The highest timestamp that each source had delivered when the task was opened.
    pub(crate) source_times: RefCell<Vec<i64>>,
    /// The nodes that had a committed clock when the task was opened.
    pub(crate) known_clocks: RefCell<BTreeSet<usize>>,
}

impl Marks {
    pub(crate) fn get(&self, mark: Mark, id: &str) -> Option<i64> {
        self.has(mark)
            .then(|| self.values.borrow().get(&mark.name(id)).copied())?
    }

    pub(crate) fn has(&self, mark: Mark) -> bool {
        self.values.borrow().keys().any(|name| name.starts_with(mark.prefix()))
    }

    pub(crate) fn set(&self, mark: Mark, id: &str, value: i64) {
        self.values.borrow_mut().insert(mark.name(id), value);
    }

    pub(crate) fn remove(&self, mark: Mark, id: &str) {
        self.values.borrow_mut().remove(&mark.name(id));
    }

    /// Removes and returns all marks of a kind, so that those of removed operators are not committed again.
    pub(crate) fn take(&self, mark: Mark) -> BTreeMap<String, i64> {
        let all = self.values.take().into_iter();
        let (taken, rest) = all.partition(|(name, _)| name.starts_with(mark.prefix()));
        self.values.replace(rest);
        taken
    }
}

#[doc(hidden)]
impl TaskGraph {
    /// Whether the offset metadata entry `name` is a mark. The caller must not commit an old mark again unless
    /// [`saved_marks`](Self::saved_marks) still returns it.
    pub fn is_mark(name: &str) -> bool {
        Mark::ALL.iter().any(|mark| name.starts_with(mark.prefix()))
    }

    /// Whether a `top_n` operator is still adapting its stored rankings to a changed N. It does so between records.
    pub fn is_reranking(&self) -> bool {
        let marks = &self.context.marks;
        marks.rerankings.borrow().iter().any(|is_pending| is_pending(marks))
    }

    /// Whether all tasks have completed the same migrations. Each item of `tasks` is the committed metadata of a task.
    pub fn are_migrated<'a>(tasks: impl Iterator<Item = &'a [(String, i64)]>) -> bool {
        let mut backfill_marks_of_tasks = BTreeSet::new();
        for entries in tasks {
            let marks_of = |mark: Mark| entries.iter().filter(move |(name, _)| name.starts_with(mark.prefix()));
            if marks_of(Mark::BackfillProgress).any(|(_, progress)| *progress != super::backfill::DONE)
                || marks_of(Mark::MergedFor).any(|(_, n)| *n == 0)
                || marks_of(Mark::InheritedPosition).next().is_some()
            {
                return false;
            }
            backfill_marks_of_tasks.insert(BTreeSet::from_iter(marks_of(Mark::BackfillProgress)));
        }
        backfill_marks_of_tasks.iter().filter(|marks| !marks.is_empty()).count() <= 1
    }

    /// Returns the entries that [`restore_marks`](Self::restore_marks) needs. One input partition, the *carrier*,
    /// commits all marks. The other partitions commit only `AddedAt` marks, which downstream tasks look up by topic.
    pub fn saved_marks(&self, is_carrier: bool) -> Vec<(String, i64)> {
        let mut saved = Vec::from_iter(self.context.marks.values.borrow().clone());
        if !is_carrier {
            saved.retain(|(name, _)| name.starts_with(Mark::AddedAt.prefix()));
            return saved;
        }
        for node in &self.timed {
            let now = node.operator.clock().now();
            // If the operator has emitted all closed windows, its saved emit position already says up to when windows
            // have closed. The mark is then omitted, because the offset metadata has no room for both.
            let is_implied = node.operator.emitted().is_some_and(|emitted| emitted.next.get() > 0) && !node.is_due();
            let grace = node.operator.grace().filter(|_| now >= 0 && !is_implied);
            saved.extend(grace.map(|grace| (Mark::ClosedUntil.name(&node.id), grace.closed(now))));
        }
        saved
    }

    /// Restores the marks from the committed entries. `source_times` has the highest timestamp of each source.
    pub fn restore_marks(&self, committed: &[(String, i64)], source_times: &[i64]) {
        let marks = &self.context.marks;
        let values = committed.iter().filter(|(name, _)| Self::is_mark(name));
        marks.values.replace(values.cloned().collect());
        marks.source_times.replace(source_times.to_vec());
        let closed = marks.take(Mark::ClosedUntil);
        for node in &self.timed {
            if let Some((grace, time)) = node.operator.grace().zip(closed.get(&Mark::ClosedUntil.name(&node.id))) {
                grace.close_until(*time);
            }
        }
    }

    /// Records that the log of `topic` has restarted and reuses earlier offsets. The ID of an async call depends on
    /// the record's offset and this mark, so the IDs stay unique. Repeating the same `Some(identity)` has no effect.
    pub fn restart_log(&self, topic: &str, identity: Option<u32>) {
        let marks = &self.context.marks;
        let previous_mark = marks.get(Mark::Log, topic);
        if self.has_async() && (identity.is_none() || previous_mark.map(|mark| mark as u32) != identity) {
            let restarts = previous_mark.map_or(0, |mark| mark >> 32) + 1;
            marks.set(Mark::Log, topic, (restarts << 32) | i64::from(identity.unwrap_or(0)));
        }
    }
}
