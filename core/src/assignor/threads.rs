//! Distributes the active and standby tasks of each process over its stream threads.
use std::collections::BTreeMap;

use super::{
    copies::Copies,
    group::{Group, Process, Task},
    places::Place,
    shares::{Load, Nearness, Piece, share},
};
use crate::cluster::TaskId;

/// The member index of each active and standby task. Another member may still own an active task.
#[derive(Default)]
pub(super) struct Duties {
    pub(super) active: BTreeMap<TaskId, usize>,
    pub(super) standby: Vec<(TaskId, usize)>,
}

pub(super) fn duties(
    group: &Group<'_>,
    tasks: &[Task<'_>],
    places: &BTreeMap<TaskId, Place>,
    copies: &Copies,
    stay: bool,
) -> Duties {
    let mut running = vec![Vec::new(); group.processes.len()];
    let mut copied = vec![Vec::new(); group.processes.len()];
    for task in tasks {
        if let Some(of_process) = places.get(&task.id).and_then(|place| running.get_mut(place.runs)) {
            of_process.push(task);
        }
        for process in copies.of.get(&task.id).into_iter().flatten() {
            if let Some(of_process) = copied.get_mut(*process) {
                of_process.push(task);
            }
        }
    }
    let mut duties = Duties::default();
    for (at, process) in group.processes.iter().enumerate() {
        let running = running.get(at).map_or(&[][..], Vec::as_slice);
        let copied = copied.get(at).map_or(&[][..], Vec::as_slice);
        of_process(at, process, running, copied, stay, &mut duties);
    }
    duties
}

fn of_process(
    at: usize,
    process: &Process,
    running: &[&Task<'_>],
    copied: &[&Task<'_>],
    stay: bool,
    duties: &mut Duties,
) {
    let start = process.members.start;
    let inside = |member: &usize| process.members.contains(member).then(|| member - start);
    let holder = |task: &Task<'_>| task.progress.get(at).and_then(|progress| inside(&progress.holder?));
    let piece = |task: &Task<'_>, owner| {
        // Prefer the thread that has the state open, which saves reopening it.
        let nearness = |member| {
            if holder(task) == Some(member) {
                Nearness::Ready
            } else {
                Nearness::Nothing
            }
        };
        Piece {
            task: task.id,
            owner,
            nearness: (0..process.members.len()).map(nearness).collect(),
        }
    };
    let mut loads = vec![Load { capacity: 1, tasks: 0 }; process.members.len()];
    for stateful in [true, false] {
        let of_kind = running.iter().filter(|task| task.is_stateful() == stateful);
        let pieces: Vec<Piece> = of_kind
            .map(|task| piece(task, task.owners.iter().find_map(inside)))
            .collect();
        let given = share(&mut loads, &pieces, stay);
        duties
            .active
            .extend(given.into_iter().map(|(task, member)| (task, start + member)));
    }
    let pieces: Vec<Piece> = copied.iter().map(|task| piece(task, holder(task))).collect();
    let given = share(&mut loads, &pieces, stay);
    duties
        .standby
        .extend(given.into_iter().map(|(task, member)| (task, start + member)));
}
