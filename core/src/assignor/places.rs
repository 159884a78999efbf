//! Chooses the target process of each active task, and the process that runs it until the target has caught up.
use std::collections::BTreeMap;

use super::{
    group::{Group, Process, Progress, Task},
    shares::{Load, Nearness, Piece, share},
};
use crate::cluster::TaskId;

/// The processes of an active task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    /// The process in the balanced assignment.
    pub(super) home: usize,
    /// The process that runs the task in this generation.
    pub(super) runs: usize,
}

/// Returns the placement of each task, and the load of each process in the target assignment.
pub(super) fn places(
    group: &Group<'_>,
    tasks: &[Task<'_>],
    acceptable_lag: i64,
    stay: bool,
) -> (BTreeMap<TaskId, Place>, Vec<Load>) {
    let idle = |process: &Process| Load {
        capacity: process.members.len(),
        tasks: 0,
    };
    let mut loads: Vec<Load> = group.processes.iter().map(idle).collect();
    let owner = |task: &Task<'_>| Some(group.members.get(*task.owners.first()?)?.process);
    let mut homes = BTreeMap::new();
    // Stateful tasks come first, so that they are balanced on their own.
    for stateful in [true, false] {
        let pieces: Vec<Piece> = tasks
            .iter()
            .filter(|task| task.is_stateful() == stateful)
            .map(|task| Piece {
                task: task.id,
                owner: owner(task),
                nearness: task
                    .progress
                    .iter()
                    .map(|progress| progress.nearness(acceptable_lag))
                    .collect(),
            })
            .collect();
        homes.extend(share(&mut loads, &pieces, stay));
    }
    let mut running: Vec<Load> = group.processes.iter().map(idle).collect();
    let mut places = BTreeMap::new();
    for task in tasks {
        let Some(home) = homes.get(&task.id).copied() else {
            continue;
        };
        let owner = owner(task);
        let runs = if stay && owner.is_some() {
            home
        } else {
            meanwhile(task, home, owner, acceptable_lag, &running)
        };
        if let Some(load) = running.get_mut(runs) {
            load.tasks += 1;
        }
        // A sticky assignment schedules no later moves.
        places.insert(
            task.id,
            Place {
                home: if stay { runs } else { home },
                runs,
            },
        );
    }
    (places, loads)
}

/// Chooses among the processes that have caught up: the target, else the current owner, else the least loaded.
fn meanwhile(task: &Task<'_>, home: usize, owner: Option<usize>, acceptable_lag: i64, running: &[Load]) -> usize {
    // If no process has caught up, measure the acceptable lag from the most advanced one.
    let nearest = task.progress.iter().map(|progress| progress.lag).min().unwrap_or(0);
    let enough = if nearest <= acceptable_lag {
        acceptable_lag
    } else {
        nearest.saturating_add(acceptable_lag)
    };
    let near = |process: &usize| {
        task.progress
            .get(*process)
            .is_none_or(|progress| progress.lag <= enough)
    };
    let busy = |process: &usize| running.get(*process).map(|load| load.with_next());
    let known = [Some(home), owner].into_iter().flatten().find(near);
    known
        .or_else(|| (0..running.len()).filter(near).min_by_key(busy))
        .unwrap_or(home)
}

impl Task<'_> {
    pub(super) fn is_stateful(&self) -> bool {
        !self.facts.changelogs.is_empty()
    }
}

impl Progress {
    pub(super) fn nearness(&self, acceptable_lag: i64) -> Nearness {
        match self {
            Self { on_disk: false, .. } => Nearness::Nothing,
            Self { lag, .. } if *lag <= acceptable_lag => Nearness::Ready,
            Self { lag, .. } => Nearness::Behind(*lag),
        }
    }
}
