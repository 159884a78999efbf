//! Numbers that a task commits with its clocks, to recognize and resume what a deployment has changed.
//!
//! The highest value wins if the inputs of a task disagree, so a value only ever grows.
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use super::{TaskGraph, saved_time::name};

/// The kind of a mark. Its prefix is part of the stored format.
#[derive(Clone, Copy)]
pub(crate) enum Mark {
    /// By `rolling` operator: the time up to which the task had processed input without it, or -1.
    AddedAt,
    /// By source topic: `restarts(32) identity(32)`, once its offsets have started to repeat.
    Log,
    /// By operator that consumes or stores a table: the progress of its [back-fill](super::backfill).
    Filled,
}

impl Mark {
    const ALL: &[Self] = &[Self::AddedAt, Self::Log, Self::Filled];

    fn prefix(self) -> &'static str {
        match self {
            Self::AddedAt => "#A",
            Self::Log => "#L",
            Self::Filled => "#F",
        }
    }

    pub(crate) fn name(self, id: &str) -> String {
        name(self.prefix(), id)
    }
}

#[derive(Default)]
pub(crate) struct Marks {
    values: RefCell<BTreeMap<String, i64>>,
    /// The highest timestamp that each source had delivered when the task was opened.
    pub(crate) source_times: RefCell<Vec<i64>>,
    /// The nodes whose clock was committed by then.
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

    /// Removes the marks of a kind, so that those of removed operators are forgotten. Returns them by name.
    pub(crate) fn take(&self, mark: Mark) -> BTreeMap<String, i64> {
        let all = self.values.take().into_iter();
        let (taken, rest) = all.partition(|(name, _)| name.starts_with(mark.prefix()));
        self.values.replace(rest);
        taken
    }

    pub(super) fn saved(&self) -> Vec<(String, i64)> {
        self.values.borrow().clone().into_iter().collect()
    }

    pub(super) fn restore(&self, saved: &[(String, i64)], source_times: &[i64]) {
        let is_mark = |name: &str| Mark::ALL.iter().any(|mark| name.starts_with(mark.prefix()));
        let marks = saved.iter().filter(|(name, _)| is_mark(name));
        self.values.replace(marks.cloned().collect());
        self.source_times.replace(source_times.to_vec());
    }
}

impl TaskGraph {
    /// States that an input continues in a log that repeats earlier offsets, so that its records get other call IDs. Repeating
    /// the statement with the same `identity` changes nothing.
    #[doc(hidden)]
    pub fn restart_log(&self, topic: &str, identity: Option<u32>) {
        let marks = &self.context.marks;
        let known = marks.get(Mark::Log, topic);
        if self.has_async() && (identity.is_none() || known.map(|mark| mark as u32) != identity) {
            let restarts = known.map_or(0, |mark| mark >> 32) + 1;
            marks.set(Mark::Log, topic, (restarts << 32) | i64::from(identity.unwrap_or(0)));
        }
    }
}
