//! Chooses the target process of each active task, and the process that runs it until the target has caught up.
use std::collections::BTreeMap;

use super::{
    balance::{Item, Load, Readiness, distribute},
    group::{Group, Process, Progress, Task},
};
use crate::cluster::TaskId;

/// The processes of an active task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Placement {
    /// The process in the balanced assignment.
    pub(super) target: usize,
    /// The process that runs the task in this generation.
    pub(super) current: usize,
}

/// Returns the placement of each task, and the load of each process in the target assignment. If `sticky` is set, a
/// task that has an owner stays in the owner's process, regardless of the balance.
pub(super) fn place_tasks(
    group: &Group<'_>,
    tasks: &[Task<'_>],
    acceptable_lag: i64,
    sticky: bool,
) -> (BTreeMap<TaskId, Placement>, Vec<Load>) {
    let empty_load = |process: &Process| Load {
        capacity: process.members.len(),
        tasks: 0,
    };
    let mut loads: Vec<Load> = group.processes.iter().map(empty_load).collect();
    let owner = |task: &Task<'_>| Some(group.members.get(*task.owners.first()?)?.process);
    let mut targets = BTreeMap::new();
    // Stateful tasks come first, so that they are balanced on their own.
    for stateful in [true, false] {
        let items: Vec<Item> = tasks
            .iter()
            .filter(|task| task.is_stateful() == stateful)
            .map(|task| Item {
                task: task.id,
                owner: owner(task),
                readiness: task
                    .progress
                    .iter()
                    .map(|progress| progress.readiness(acceptable_lag))
                    .collect(),
            })
            .collect();
        targets.extend(distribute(&mut loads, &items, sticky));
    }
    let mut running: Vec<Load> = group.processes.iter().map(empty_load).collect();
    let mut placements = BTreeMap::new();
    for task in tasks {
        let Some(target) = targets.get(&task.id).copied() else {
            continue;
        };
        let owner = owner(task);
        let current = if sticky && owner.is_some() {
            target
        } else {
            interim_process(task, target, owner, acceptable_lag, &running)
        };
        if let Some(load) = running.get_mut(current) {
            load.tasks += 1;
        }
        // A sticky assignment schedules no later moves.
        placements.insert(
            task.id,
            Placement {
                target: if sticky { current } else { target },
                current,
            },
        );
    }
    (placements, loads)
}

/// Chooses the process that runs the task in this generation. Only processes that have caught up qualify. The target
/// process is preferred, then the current owner, then the least loaded process.
fn interim_process(
    task: &Task<'_>,
    target: usize,
    owner: Option<usize>,
    acceptable_lag: i64,
    running: &[Load],
) -> usize {
    // If no process has caught up, measure the acceptable lag from the most advanced one.
    let lowest_lag = task.progress.iter().map(|progress| progress.lag).min().unwrap_or(0);
    let lag_limit = if lowest_lag <= acceptable_lag {
        acceptable_lag
    } else {
        lowest_lag.saturating_add(acceptable_lag)
    };
    let is_caught_up = |process: &usize| {
        task.progress
            .get(*process)
            .is_none_or(|progress| progress.lag <= lag_limit)
    };
    let load_of = |process: &usize| running.get(*process).map(|load| load.next_task_priority());
    let preferred = [Some(target), owner].into_iter().flatten().find(is_caught_up);
    preferred
        .or_else(|| (0..running.len()).filter(is_caught_up).min_by_key(load_of))
        .unwrap_or(target)
}

impl Task<'_> {
    pub(super) fn is_stateful(&self) -> bool {
        !self.facts.changelogs.is_empty()
    }
}

impl Progress {
    pub(super) fn readiness(&self, acceptable_lag: i64) -> Readiness {
        match self {
            Self { on_disk: false, .. } => Readiness::NoState,
            Self { lag, .. } if *lag <= acceptable_lag => Readiness::Ready,
            Self { lag, .. } => Readiness::Behind(*lag),
        }
    }
}
