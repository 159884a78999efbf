//! Distributes the active and standby tasks of each process over its stream threads.
use std::collections::BTreeMap;

use super::{
    balance::{Item, Load, Readiness, distribute},
    group::{Group, Process, Task},
    placement::Placement,
    standbys::Standbys,
};
use crate::cluster::TaskId;

/// The member index of each active and standby task. Another member may still own an active task.
#[derive(Default)]
pub(super) struct MemberTasks {
    pub(super) active: BTreeMap<TaskId, usize>,
    pub(super) standby: Vec<(TaskId, usize)>,
}

pub(super) fn assign_members(
    group: &Group<'_>,
    tasks: &[Task<'_>],
    placements: &BTreeMap<TaskId, Placement>,
    standbys: &Standbys,
    sticky: bool,
) -> MemberTasks {
    let mut running = vec![Vec::new(); group.processes.len()];
    let mut standby_tasks = vec![Vec::new(); group.processes.len()];
    for task in tasks {
        if let Some(of_process) = placements
            .get(&task.id)
            .and_then(|placement| running.get_mut(placement.current))
        {
            of_process.push(task);
        }
        for process in standbys.processes_by_task.get(&task.id).into_iter().flatten() {
            if let Some(of_process) = standby_tasks.get_mut(*process) {
                of_process.push(task);
            }
        }
    }
    let mut member_tasks = MemberTasks::default();
    for (index, process) in group.processes.iter().enumerate() {
        let running = running.get(index).map_or(&[][..], Vec::as_slice);
        let standby_tasks = standby_tasks.get(index).map_or(&[][..], Vec::as_slice);
        assign_within_process(index, process, running, standby_tasks, sticky, &mut member_tasks);
    }
    member_tasks
}

fn assign_within_process(
    index: usize,
    process: &Process,
    running: &[&Task<'_>],
    standby_tasks: &[&Task<'_>],
    sticky: bool,
    member_tasks: &mut MemberTasks,
) {
    let start = process.members.start;
    let index_in_process = |member: &usize| process.members.contains(member).then(|| member - start);
    let holder = |task: &Task<'_>| {
        task.progress
            .get(index)
            .and_then(|progress| index_in_process(&progress.holder?))
    };
    let item = |task: &Task<'_>, owner| {
        // Prefer the thread that has the state open, which saves reopening it.
        let readiness = |member| {
            if holder(task) == Some(member) {
                Readiness::Ready
            } else {
                Readiness::NoState
            }
        };
        Item {
            task: task.id,
            owner,
            readiness: (0..process.members.len()).map(readiness).collect(),
        }
    };
    let mut loads = vec![Load { capacity: 1, tasks: 0 }; process.members.len()];
    for stateful in [true, false] {
        let of_kind = running.iter().filter(|task| task.is_stateful() == stateful);
        let items: Vec<Item> = of_kind
            .map(|task| item(task, task.owners.iter().find_map(index_in_process)))
            .collect();
        let thread_by_task = distribute(&mut loads, &items, sticky);
        member_tasks
            .active
            .extend(thread_by_task.into_iter().map(|(task, member)| (task, start + member)));
    }
    let items: Vec<Item> = standby_tasks.iter().map(|task| item(task, holder(task))).collect();
    let thread_by_task = distribute(&mut loads, &items, sticky);
    member_tasks
        .standby
        .extend(thread_by_task.into_iter().map(|(task, member)| (task, start + member)));
}
