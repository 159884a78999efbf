//! The task state machine. A closed task has no phase.

/// The lifecycle phase of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// Assigned, and waiting for its committed offsets.
    Created,
    /// The state updater is opening and restoring its database.
    Restoring,
    /// Processing records. The thread drives commits, so they have no phase.
    Running,
}

impl Phase {
    /// Returns whether the transition to `next` is valid.
    pub fn may_become(self, next: Self) -> bool {
        // After an abort or a failed restoration, a task restarts from its committed offsets like a new one.
        matches!(
            (self, next),
            (Self::Created, Self::Restoring)
                | (Self::Restoring, Self::Running | Self::Created)
                | (Self::Running, Self::Created)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::Phase::{self, *};

    #[test]
    fn task_cannot_run_before_restoration() {
        let into_running: Vec<Phase> = [Created, Restoring, Running]
            .into_iter()
            .filter(|p| p.may_become(Running))
            .collect();
        assert_eq!(into_running, [Restoring]);
        assert!(!Created.may_become(Created));
    }
}
