//! The lifecycle of a task on its stream thread.

use super::prepare::Preparations;
use crate::task::{Phase, Task};

/// A task in one of its phases.
pub(super) enum Slot {
    /// The task is assigned, but its committed offsets are not known yet.
    Created,
    /// The state updater is restoring the task. The number is the `ticket` that identifies the `OpenRequest`.
    Restoring(u64),
    /// The task is built and takes part in commits. Its preparations decide whether it processes input.
    Running(Box<Task>, Preparations),
}

impl Slot {
    pub(super) fn phase(&self) -> Phase {
        match self {
            Self::Created => Phase::Created,
            Self::Restoring(_) => Phase::Restoring,
            Self::Running(..) => Phase::Running,
        }
    }

    pub(super) fn preparations(&self) -> Option<&Preparations> {
        match self {
            Self::Running(_, preparations) => Some(preparations),
            _ => None,
        }
    }

    pub(super) fn is_preparing(&self) -> bool {
        self.preparations().is_some_and(|queue| !queue.is_empty())
    }

    pub(super) fn running(&self) -> Option<&Task> {
        match self {
            Self::Running(task, _) => Some(task),
            _ => None,
        }
    }

    pub(super) fn running_mut(&mut self) -> Option<&mut Task> {
        match self {
            Self::Running(task, _) => Some(task),
            _ => None,
        }
    }

    /// Enters the next phase and returns the previous one. An invalid transition is a bug.
    pub(super) fn transition_to(&mut self, next: Slot) -> Slot {
        debug_assert!(
            self.phase().may_become(next.phase()),
            "{:?} to {:?}",
            self.phase(),
            next.phase()
        );
        std::mem::replace(self, next)
    }
}
