//! Set operations on task lists, applied separately to active, standby and warm-up tasks.
use crate::cluster::{TaskId, internal::TaskLists};

pub(super) fn difference(a: &TaskLists, b: &TaskLists) -> TaskLists {
    combine(a, b, |a, b| {
        let b = sorted(b.to_vec());
        a.iter()
            .filter(|task| b.binary_search(task).is_err())
            .copied()
            .collect()
    })
}

pub(super) fn union(a: &TaskLists, b: &TaskLists) -> TaskLists {
    combine(a, b, |a, b| [a, b].concat())
}

fn combine(a: &TaskLists, b: &TaskLists, role: impl Fn(&[TaskId], &[TaskId]) -> Vec<TaskId>) -> TaskLists {
    normalized(TaskLists {
        active: role(&a.active, &b.active),
        standby: role(&a.standby, &b.standby),
        warmup: role(&a.warmup, &b.warmup),
    })
}

/// Sorts the lists and removes duplicates.
pub(super) fn normalized(lists: TaskLists) -> TaskLists {
    TaskLists {
        active: sorted(lists.active),
        standby: sorted(lists.standby),
        warmup: sorted(lists.warmup),
    }
}

pub(super) fn is_empty(lists: &TaskLists) -> bool {
    lists.active.is_empty() && lists.standby.is_empty() && lists.warmup.is_empty()
}

fn sorted(mut tasks: Vec<TaskId>) -> Vec<TaskId> {
    tasks.sort();
    tasks.dedup();
    tasks
}
