//! The queue of a task's preparations, and what the task may do until they are complete.

use std::collections::VecDeque;

use super::{OpenMode, changelog::ChangelogBackfill, keys::KeyCheck};
use crate::{
    cluster::{TopicPartition, internal::Consumer},
    dsl::internal::ExpiredResults,
    restore::Mover,
    state::internal::CommittedView,
};

/// What the executors may do with a task, from least to most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::runtime::stream) enum Readiness {
    Blocked,
    /// The task processes no input, but reports its progress to the readers of ordered repartition topics.
    MarkersOnly,
    /// The task processes the records that were repartitioned before a move, without waiting for other tasks.
    Draining,
    Ready,
}

/// One piece of work. The variants are in the order of a queue, but `Reopen` can also come first.
pub(super) enum Preparation {
    Keys(KeyCheck),
    /// Sends rows to other partitions. It always ends by reopening the task.
    Move {
        mover: Mover,
        /// The input partitions of all tasks that take part.
        inputs: Vec<TopicPartition>,
        is_draining: bool,
    },
    /// Makes the checked stores available to queries.
    Publish(Option<CommittedView>),
    /// Waits until the thread's tasks of these sub-topologies are checked, so that no record goes to a wrong partition.
    AwaitDownstream(Vec<u32>),
    Changelog(Box<ChangelogBackfill>),
    /// Sends the rows of tables to new operators.
    Backfill,
    /// Keeps the extended retention until the task has emitted these results.
    Retain(Vec<ExpiredResults>),
    /// Waits until the `top_n` lists are current.
    Rerank,
    /// Commits, and opens the task again, in this mode or else in the same one.
    Reopen(Option<OpenMode>),
}

#[derive(Default)]
pub(in crate::runtime::stream::tasks) struct Preparations(pub(super) VecDeque<Preparation>);

impl Preparations {
    pub(in crate::runtime::stream::tasks) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(in crate::runtime::stream::tasks) fn readiness(&self) -> Readiness {
        let limits = self.0.iter().map(|preparation| match preparation {
            Preparation::Retain(_) | Preparation::Rerank => Readiness::Ready,
            Preparation::Move { is_draining: true, .. } => Readiness::Draining,
            Preparation::Changelog(_) => Readiness::MarkersOnly,
            _ => Readiness::Blocked,
        });
        limits.min().unwrap_or(Readiness::Ready)
    }

    /// Returns whether the task serves queries, and has no results to emit that its committed offsets do not reveal.
    pub(in crate::runtime::stream::tasks) fn is_migrated(&self) -> bool {
        let mut all = self.0.iter();
        all.all(|preparation| matches!(preparation, Preparation::Changelog(_) | Preparation::Retain(_)))
    }

    /// Returns whether all rows are known to have the right key and partition.
    pub(super) fn has_checked_keys(&self) -> bool {
        let mut all = self.0.iter();
        !all.any(|preparation| matches!(preparation, Preparation::Keys(_) | Preparation::Move { .. }))
    }

    /// Releases the task's stores, which must happen before the task is closed.
    pub(in crate::runtime::stream::tasks) fn cancel(self, consumer: &mut dyn Consumer) {
        for preparation in self.0 {
            if let Preparation::Changelog(backfill) = preparation {
                consumer.unassign(&backfill.changelog);
            }
        }
    }
}
