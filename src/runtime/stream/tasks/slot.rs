//! The lifecycle of a task on its stream thread.

use crate::task::{Phase, Task};

/// A task in one of its phases.
pub(super) enum Slot {
    /// The task is assigned, but its committed offsets are not known yet.
    Created,
    /// The state updater is restoring the task. The number is the `ticket` that identifies the `OpenRequest`.
    Restoring(u64),
    Running(Box<Task>),
}

impl Slot {
    pub(super) fn phase(&self) -> Phase {
        match self {
            Self::Created => Phase::Created,
            Self::Restoring(_) => Phase::Restoring,
            Self::Running(_) => Phase::Running,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self, Self::Running(_))
    }

    pub(super) fn running(&self) -> Option<&Task> {
        match self {
            Self::Running(task) => Some(task),
            _ => None,
        }
    }

    pub(super) fn running_mut(&mut self) -> Option<&mut Task> {
        match self {
            Self::Running(task) => Some(task),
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
