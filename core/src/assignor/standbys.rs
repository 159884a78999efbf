//! Places standby replicas, and the warm-up replicas that allow a task or a standby to move. The *target assignment* is
//! the balanced one, which applies once all replicas have caught up.
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    Settings,
    balance::Load,
    group::{Group, Process, Progress, Task},
    placement::Placement,
};
use crate::cluster::TaskId;

/// The standby and warm-up replicas of all tasks.
#[derive(Default)]
pub(super) struct Standbys {
    /// The processes with a replica of each task, excluding the one that runs it.
    pub(super) processes_by_task: BTreeMap<TaskId, Vec<usize>>,
    /// Whether a task or a standby will move once a replica has caught up.
    pub(super) has_pending_moves: bool,
}

/// A stateful task and its standby processes in the target assignment.
struct Replicas<'a> {
    task: &'a Task<'a>,
    placement: Placement,
    standbys: Vec<usize>,
}

struct Layout<'a> {
    group: &'a Group<'a>,
    loads: Vec<Load>,
    entries: Vec<Replicas<'a>>,
}

/// Assigns the replicas. `loads` counts the active tasks of the target assignment. If `sticky`, standbys are not
/// balanced and no warm-ups are assigned.
pub(super) fn assign_standbys(
    group: &Group<'_>,
    tasks: &[Task<'_>],
    placements: &BTreeMap<TaskId, Placement>,
    loads: Vec<Load>,
    settings: &Settings,
    sticky: bool,
) -> Standbys {
    let stateful = tasks.iter().filter(|task| task.is_stateful());
    let replicas = |task| {
        Some(Replicas {
            task,
            placement: *placements.get(&task.id)?,
            standbys: Vec::new(),
        })
    };
    let mut layout = Layout {
        group,
        loads,
        entries: stateful.filter_map(replicas).collect(),
    };
    for _ in 0..settings.standbys.min(group.processes.len().saturating_sub(1)) {
        layout.add_standby_per_task();
    }
    if !sticky {
        layout.rebalance(settings.acceptable_lag);
    }
    let warmups = if sticky { 0 } else { settings.warmups };
    layout.interim_standbys(settings.acceptable_lag, warmups)
}

impl Standbys {
    /// If a task lacks a replica, removes those that would be copied from scratch. Returns whether there were any.
    ///
    /// A process without any state still gets its replicas: it is new, or is the one that has returned without its state.
    pub(super) fn defer_replacements(&mut self, group: &Group<'_>, tasks: &[Task<'_>], settings: &Settings) -> bool {
        let wanted = (1 + settings.standbys).min(group.processes.len());
        let copies = |task: &Task<'_>| task.progress.iter().filter(|progress| progress.on_disk).count();
        if settings.standbys == 0 || !tasks.iter().any(|task| (1..wanted).contains(&copies(task))) {
            return false;
        }
        let has_state = |process: usize| {
            tasks
                .iter()
                .any(|task| task.progress.get(process).is_some_and(|p| p.on_disk))
        };
        let is_established = Vec::from_iter((0..group.processes.len()).map(has_state));
        let mut is_deferred = false;
        for task in tasks {
            let is_costly = |process: &mut usize| {
                let progress = task.progress.get(*process).zip(is_established.get(*process));
                progress
                    .is_some_and(|(p, is_established)| *is_established && !p.on_disk && p.lag > settings.acceptable_lag)
            };
            if let Some(processes) = self.processes_by_task.get_mut(&task.id) {
                is_deferred |= processes.extract_if(.., is_costly).count() > 0;
            }
        }
        is_deferred
    }
}

impl Layout<'_> {
    /// Adds one standby to each task, preferring different tags, then the lowest lag, then the lowest load.
    fn add_standby_per_task(&mut self) {
        // When a process fails, its tasks move to their standbys. To spread that load, count the standbys for each
        // pair of active process and standby process, and break ties in favour of the least used pair.
        let mut pair_counts = BTreeMap::new();
        for replicas in &mut self.entries {
            let target = replicas.placement.target;
            let tags = replicas.tags(self.group, None);
            let processes = self.group.processes.iter().zip(&self.loads).enumerate();
            let free = processes.filter(|(at, _)| !replicas.has_replica_on(*at));
            let next = free.min_by_key(|(at, (process, load))| {
                let state = replicas.progress(*at).filter(|progress| progress.on_disk);
                let lag = state.map_or(i64::MAX, |state| state.lag);
                let pair_count = pair_counts.get(&(target, *at)).copied().unwrap_or(0);
                (shared_tags(process, &tags), lag, load.next_task_priority(), pair_count)
            });
            let next = next.map(|(at, _)| at);
            if let Some(next) = next {
                replicas.standbys.push(next);
                *pair_counts.entry((target, next)).or_insert(0) += 1;
                add_task_to_load(&mut self.loads, next);
            }
        }
    }

    /// Moves standbys off the busiest processes until no single move improves the balance.
    fn rebalance(&mut self, acceptable_lag: i64) {
        loop {
            let mut has_moved = false;
            // Processes that cannot shed a standby unless another move makes room.
            let mut stuck_processes = BTreeSet::new();
            loop {
                let busy = self
                    .loads
                    .iter()
                    .enumerate()
                    .filter(|(process, _)| !stuck_processes.contains(process));
                let Some((busiest, _)) =
                    busy.max_by_key(|(process, load)| (load.next_task_priority(), Reverse(*process)))
                else {
                    break;
                };
                if self.move_standby_from(busiest, acceptable_lag) {
                    has_moved = true;
                } else {
                    stuck_processes.insert(busiest);
                }
            }
            if !has_moved {
                return;
            }
        }
    }

    /// Moves one standby from process `from` to a less loaded process. Returns whether there was such a move.
    fn move_standby_from(&mut self, from: usize, acceptable_lag: i64) -> bool {
        let processes = self.group.processes.iter().zip(&self.loads).enumerate();
        let Some((_, (process, load))) = processes.clone().nth(from) else {
            return false;
        };
        let less_loaded: Vec<_> = processes
            .filter(|(_, (_, other))| load.should_shed_to(**other))
            .collect();
        if less_loaded.is_empty() {
            return false;
        }
        let mut best = None;
        for (at, replicas) in self
            .entries
            .iter()
            .enumerate()
            .filter(|(_, replicas)| replicas.standbys.contains(&from))
        {
            let tags = replicas.tags(self.group, Some(from));
            let shared_tags_before = shared_tags(process, &tags);
            for (to, (process, load)) in less_loaded.iter().filter(|(to, _)| !replicas.has_replica_on(*to)) {
                if shared_tags(process, &tags) <= shared_tags_before {
                    let readiness = replicas
                        .progress(*to)
                        .map(|progress| progress.readiness(acceptable_lag));
                    let key = (readiness, load.next_task_priority(), at, *to);
                    best = Some(best.map_or(key, |best| key.min(best)));
                }
            }
        }
        let Some((_, _, at, to)) = best else { return false };
        if let Some(standby) = self
            .entries
            .get_mut(at)
            .and_then(|s| s.standbys.iter_mut().find(|s| **s == from))
        {
            *standby = to;
        }
        if let Some(load) = self.loads.get_mut(from) {
            load.tasks = load.tasks.saturating_sub(1);
        }
        add_task_to_load(&mut self.loads, to);
        true
    }

    /// Returns the replicas to use until the target processes have caught up.
    fn interim_standbys(&self, acceptable_lag: i64, warmups: usize) -> Standbys {
        let mut standbys = Standbys::default();
        let mut candidates = Vec::new();
        for replicas in &self.entries {
            let (current_standbys, to_warm_up) = replicas.interim_processes(acceptable_lag);
            let Placement { target, current } = replicas.placement;
            standbys.has_pending_moves |= target != current && current_standbys.contains(&target);
            standbys.processes_by_task.insert(replicas.task.id, current_standbys);
            for process in to_warm_up {
                let started = replicas.progress(process).is_some_and(|progress| progress.on_disk);
                candidates.push((!started, process != target, replicas.task.id, process));
            }
        }
        // Finish warm-ups in progress before starting new ones, and move active tasks before standbys.
        candidates.sort();
        for (_, _, task, process) in candidates.into_iter().take(warmups) {
            standbys.processes_by_task.entry(task).or_default().push(process);
            standbys.has_pending_moves = true;
        }
        standbys
    }
}

impl Replicas<'_> {
    fn has_replica_on(&self, process: usize) -> bool {
        self.placement.target == process || self.standbys.contains(&process)
    }

    fn progress(&self, process: usize) -> Option<&Progress> {
        self.task.progress.get(process)
    }

    /// Returns the tags of the processes with a replica, except `without`.
    fn tags<'g>(&self, group: &'g Group<'_>, without: Option<usize>) -> Vec<&'g [Option<String>]> {
        let processes = self.standbys.iter().chain([&self.placement.target]);
        let others = processes.filter(|process| Some(**process) != without);
        others
            .filter_map(|process| Some(group.processes.get(*process)?.tags.as_slice()))
            .collect()
    }

    /// Returns two lists of processes. The first list hosts the standbys in this generation, and the second needs
    /// warm-up replicas. While a target standby still lags, a process that has caught up substitutes for it, if any.
    fn interim_processes(&self, acceptable_lag: i64) -> (Vec<usize>, Vec<usize>) {
        let Placement { target, current } = self.placement;
        let caught_up = |process: &usize| {
            self.progress(*process)
                .is_some_and(|progress| progress.lag <= acceptable_lag)
        };
        let mut others: Vec<usize> = (0..self.task.progress.len())
            .filter(|process| *process != current && !self.has_replica_on(*process) && caught_up(process))
            .collect();
        others.sort_by_key(|process| Reverse(self.progress(*process).map(|progress| progress.lag)));
        let mut current_standbys = Vec::new();
        let mut to_warm_up = Vec::new();
        for standby in &self.standbys {
            if *standby == current {
                // This process still runs the active task, so it cannot host the standby yet. Use another process that
                // has caught up, or else the target process of the active task.
                current_standbys.push(others.pop().unwrap_or(target));
            } else if let Some(other) = others.pop_if(|_| !caught_up(standby)) {
                current_standbys.push(other);
                to_warm_up.push(*standby);
            } else {
                current_standbys.push(*standby);
            }
        }
        if target != current && !current_standbys.contains(&target) {
            to_warm_up.push(target);
        }
        (current_standbys, to_warm_up)
    }
}

/// Counts the client tags for which `process` has the same value as one of the task's other replicas (`others`).
fn shared_tags(process: &Process, others: &[&[Option<String>]]) -> usize {
    let tags = process.tags.iter().enumerate();
    tags.filter(|(at, value)| others.iter().any(|other| other.get(*at) == Some(*value)))
        .count()
}

fn add_task_to_load(loads: &mut [Load], process: usize) {
    if let Some(load) = loads.get_mut(process) {
        load.tasks += 1;
    }
}
