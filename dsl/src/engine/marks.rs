//! A *mark* is a named number that a task stores in the metadata of its committed offsets.
//!
//! A task uses marks to detect that the topology has changed, and to resume the resulting migration after a restart.
//! If the input partitions of a task have different values for a mark, the highest value is used.
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use crate::ordered::IntoOrdered;

/// The kind of a mark. Its prefix is part of the stored format.
#[derive(Clone, Copy)]
pub(crate) enum Mark {
    /// Per `rolling` operator: the time up to which the task had processed input before the operator was added, or -1.
    AddedAt,
    /// Per `rolling` operator: the last time at which the task skipped source records that would have reached it.
    Gap,
    /// Per clock: the time up to which its operator has [closed](super::grace) windows.
    ClosedUntil,
    /// Per source topic whose log has *restarted*: it was recreated or truncated, so it reuses earlier offsets. The
    /// upper 32 bits count the restarts, and the lower 32 bits identify the current log.
    Log,
    /// Per operator that consumes or stores a table: the progress of its [back-fill](super::backfill).
    BackfillProgress,
    /// Per ranking: the N of its stored results, or 0 while the results are being recomputed for a new N.
    MergedFor,
    /// Used after state has moved to more partitions. One mark per store has the old partition count. One mark per
    /// store and old partition has the old task's [emit position](super::inherited).
    InheritedPosition,
    /// Identifies the manifest under which the task has last run, in case retention deletes that.
    Manifest,
    /// Several per changelog whose retention is unknown: an offset, and until when a record below it is needed.
    Witness,
    /// Present if a task that admits requests has begun at offsets that a reset has committed.
    Reset,
}

impl Mark {
    const ALL: &[Self] = &[
        Self::AddedAt,
        Self::Gap,
        Self::ClosedUntil,
        Self::Log,
        Self::BackfillProgress,
        Self::MergedFor,
        Self::InheritedPosition,
        Self::Manifest,
        Self::Witness,
        Self::Reset,
    ];

    pub(crate) const fn prefix(self) -> &'static str {
        match self {
            Self::AddedAt => "#A",
            Self::Gap => "#G",
            Self::ClosedUntil => "#C",
            Self::Log => "#L",
            Self::BackfillProgress => "#F",
            Self::MergedFor => "#M",
            Self::InheritedPosition => "#E",
            Self::Manifest => "#T",
            Self::Witness => "#W",
            Self::Reset => "#Z",
        }
    }

    /// Returns the name of the mark for `id`. It is part of the stored format.
    pub(crate) fn name(self, id: &str) -> String {
        format!("{}{:08x}", self.prefix(), crate::fnv::hash32(id.as_bytes()))
    }
}

type Condition = Box<dyn Fn(&Marks) -> bool>;

/// The marks of a task.
#[derive(Default)]
pub struct Marks {
    /// Checks that `top_n` operators register after N has changed. A check is true while rankings for the old N remain.
    rerankings: RefCell<Vec<Condition>>,
    values: RefCell<BTreeMap<String, i64>>,
    /// The highest timestamp that each source had delivered when the task was opened.
    source_times: RefCell<Vec<i64>>,
    /// The nodes that had a committed clock when the task was opened.
    known_clocks: RefCell<BTreeSet<usize>>,
    incomplete_until: RefCell<BTreeMap<String, Rc<Cell<i64>>>>,
}
millstream_record::opaque_debug!(Marks);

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

    pub(super) fn entries(&self) -> Vec<(String, i64)> {
        Vec::from_iter(self.values.borrow().clone())
    }

    pub(super) fn restore(&self, committed: &[(String, i64)], source_times: &[i64]) {
        let values = committed.iter().filter(|(name, _)| Self::is_mark(name));
        self.values.replace(values.cloned().into_map());
        self.source_times.replace(source_times.to_vec());
    }

    pub(crate) fn source_times(&self) -> Vec<i64> {
        self.source_times.borrow().clone()
    }

    pub(super) fn add_known_clock(&self, node: usize) {
        self.known_clocks.borrow_mut().insert(node);
    }

    pub(crate) fn has_known_clock(&self, node: usize) -> bool {
        self.known_clocks.borrow().contains(&node)
    }

    /// Returns the cell with the latest time at which the input of a `rolling` operator may lack a record, or -1.
    pub(crate) fn incomplete_until(&self, operator: &str) -> Rc<Cell<i64>> {
        let mut cells = self.incomplete_until.borrow_mut();
        cells
            .entry(operator.to_owned())
            .or_insert_with(|| Rc::new(Cell::new(-1)))
            .clone()
    }

    /// The name of the mark that identifies a manifest.
    pub const MANIFEST: &str = Mark::Manifest.prefix();

    /// Returns the name of a mark that proves a loss of changelog records.
    pub fn witness(id: &str) -> String {
        Mark::Witness.name(id)
    }

    /// Removes the witnesses that are not among `names`.
    pub fn retain_witnesses<'a>(&self, names: impl Iterator<Item = &'a String>) {
        let mut all = self.take(Mark::Witness);
        (self.values.borrow_mut()).extend(names.filter_map(|name| all.remove_entry(name)));
    }

    /// Returns the value of the mark with this full name.
    pub fn value(&self, name: &str) -> Option<i64> {
        self.values.borrow().get(name).copied()
    }

    /// Sets the value of the mark with this full name.
    pub fn insert(&self, name: &str, value: i64) {
        self.values.borrow_mut().insert(name.to_owned(), value);
    }

    /// Whether the offset metadata entry `name` reports skipped input to the tasks downstream.
    pub fn is_gap(name: &str) -> bool {
        name.starts_with(Mark::Gap.prefix())
    }

    pub(crate) fn add_reranking(&self, is_pending: Condition) {
        self.rerankings.borrow_mut().push(is_pending);
    }

    /// Whether the offset metadata entry `name` is a mark. The caller must not commit an old mark again unless
    /// [`saved_marks`](super::TaskGraph::saved_marks) still returns it.
    pub fn is_mark(name: &str) -> bool {
        Mark::ALL.iter().any(|mark| name.starts_with(mark.prefix()))
    }

    /// Whether a `top_n` operator is still adapting its stored rankings to a changed N. It does so between records.
    pub fn is_reranking(&self) -> bool {
        self.rerankings.borrow().iter().any(|is_pending| is_pending(self))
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
            backfill_marks_of_tasks.insert(marks_of(Mark::BackfillProgress).into_set());
        }
        backfill_marks_of_tasks.iter().filter(|marks| !marks.is_empty()).count() <= 1
    }
}
