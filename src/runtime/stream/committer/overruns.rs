//! Counts the attempts at work that alone outlasts the transaction timeout. Each attempt leaves its output in the topics as
//! aborted records, and no smaller transaction can help.

use std::{sync::Arc, time::Duration};

use crate::{cluster::TopicPartition, task::Task};

const MAX_ATTEMPTS: u32 = 3;
/// An attempt is forgotten at a commit this much later. A punctuation can be slow now and then without any offset moving.
const MEMORY: Duration = Duration::from_secs(300);

/// The task of an attempt, and its committed offsets.
type Place = (Arc<str>, Vec<(TopicPartition, i64)>);

#[derive(Default)]
pub(super) struct Overruns {
    place: Option<Place>,
    attempts: u32,
    last_at: Duration,
}

impl Overruns {
    /// Counts an aborted attempt of a task. Returns why the thread must stop, if it must.
    pub(super) fn aborted(&mut self, task: &Task, now: Duration) -> Option<String> {
        let offsets = task
            .committed_offsets()
            .map(|(partition, offset)| (partition.clone(), offset));
        let place = Some((task.name().clone(), offsets.collect()));
        let attempts = if place == self.place { self.attempts + 1 } else { 1 };
        *self = Self {
            place,
            attempts,
            last_at: now,
        };
        let name = task.name();
        (attempts >= MAX_ATTEMPTS)
            .then(|| format!("{attempts} transactions timed out at the same offsets of task {name}, the last one"))
    }

    /// Called after a commit. That alone proves nothing, because it may have only the work of other tasks.
    pub(super) fn committed(&mut self, now: Duration) {
        if now.saturating_sub(self.last_at) > MEMORY {
            self.place = None;
        }
    }
}
