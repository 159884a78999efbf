//! Places standby replicas, and the warm-up replicas that allow a task or a standby to move.
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    Settings,
    group::{Group, Process, Progress, Task},
    places::Place,
    shares::Load,
};
use crate::cluster::TaskId;

/// The standby and warm-up replicas of all tasks.
#[derive(Default)]
pub(super) struct Copies {
    /// The processes with a replica of each task, excluding the one that runs it.
    pub(super) of: BTreeMap<TaskId, Vec<usize>>,
    /// Whether a task or a standby will move once a replica has caught up.
    pub(super) unfinished: bool,
}

/// A stateful task and its standby processes in the target assignment.
struct Spread<'a> {
    task: &'a Task<'a>,
    place: Place,
    standbys: Vec<usize>,
}

struct Spreads<'a> {
    group: &'a Group<'a>,
    loads: Vec<Load>,
    spreads: Vec<Spread<'a>>,
}

/// Assigns the replicas. `loads` counts the active tasks of the target assignment. If `sticky`, standbys are not
/// balanced and no warm-ups are assigned.
pub(super) fn copies(
    group: &Group<'_>,
    tasks: &[Task<'_>],
    places: &BTreeMap<TaskId, Place>,
    loads: Vec<Load>,
    settings: &Settings,
    stay: bool,
) -> Copies {
    let stateful = tasks.iter().filter(|task| task.is_stateful());
    let spread = |task| {
        Some(Spread {
            task,
            place: *places.get(&task.id)?,
            standbys: Vec::new(),
        })
    };
    let mut all = Spreads {
        group,
        loads,
        spreads: stateful.filter_map(spread).collect(),
    };
    for _ in 0..settings.standbys.min(group.processes.len().saturating_sub(1)) {
        all.add_one_each();
    }
    if !stay {
        all.even_out(settings.acceptable_lag);
    }
    let warmups = if stay { 0 } else { settings.warmups };
    all.for_now(settings.acceptable_lag, warmups)
}

impl Spreads<'_> {
    /// Adds one standby to each task, preferring different tags, then the lowest lag, then the lowest load.
    fn add_one_each(&mut self) {
        // The tasks of a failed process move to their standbys, so spread those over several processes.
        let mut together = BTreeMap::new();
        for spread in &mut self.spreads {
            let home = spread.place.home;
            let tags = spread.tags(self.group, None);
            let processes = self.group.processes.iter().zip(&self.loads).enumerate();
            let free = processes.filter(|(at, _)| !spread.has(*at));
            let next = free.min_by_key(|(at, (process, load))| {
                let state = spread.progress(*at).filter(|progress| progress.on_disk);
                let lag = state.map_or(i64::MAX, |state| state.lag);
                let together = together.get(&(home, *at)).copied().unwrap_or(0);
                (alike(process, &tags), lag, load.with_next(), together)
            });
            let next = next.map(|(at, _)| at);
            if let Some(next) = next {
                spread.standbys.push(next);
                *together.entry((home, next)).or_insert(0) += 1;
                add(&mut self.loads, next);
            }
        }
    }

    /// Moves standbys off the busiest processes until no single move improves the balance.
    fn even_out(&mut self, acceptable_lag: i64) {
        loop {
            let mut any = false;
            // Processes that cannot shed a standby unless another move makes room.
            let mut stuck = BTreeSet::new();
            loop {
                let busy = self
                    .loads
                    .iter()
                    .enumerate()
                    .filter(|(process, _)| !stuck.contains(process));
                let Some((busiest, _)) = busy.max_by_key(|(process, load)| (load.with_next(), Reverse(*process)))
                else {
                    break;
                };
                if self.relieve(busiest, acceptable_lag) {
                    any = true;
                } else {
                    stuck.insert(busiest);
                }
            }
            if !any {
                return;
            }
        }
    }

    fn relieve(&mut self, from: usize, acceptable_lag: i64) -> bool {
        let processes = self.group.processes.iter().zip(&self.loads).enumerate();
        let Some((_, (process, load))) = processes.clone().nth(from) else {
            return false;
        };
        let lighter: Vec<_> = processes
            .filter(|(_, (_, other))| load.is_relieved_by(**other))
            .collect();
        if lighter.is_empty() {
            return false;
        }
        let mut best = None;
        for (at, spread) in self
            .spreads
            .iter()
            .enumerate()
            .filter(|(_, spread)| spread.standbys.contains(&from))
        {
            let tags = spread.tags(self.group, Some(from));
            let as_now = alike(process, &tags);
            for (to, (process, load)) in lighter.iter().filter(|(to, _)| !spread.has(*to)) {
                if alike(process, &tags) <= as_now {
                    let nearness = spread.progress(*to).map(|progress| progress.nearness(acceptable_lag));
                    let key = (nearness, load.with_next(), at, *to);
                    best = Some(best.map_or(key, |best| key.min(best)));
                }
            }
        }
        let Some((_, _, at, to)) = best else { return false };
        if let Some(standby) = self
            .spreads
            .get_mut(at)
            .and_then(|s| s.standbys.iter_mut().find(|s| **s == from))
        {
            *standby = to;
        }
        if let Some(load) = self.loads.get_mut(from) {
            load.tasks = load.tasks.saturating_sub(1);
        }
        add(&mut self.loads, to);
        true
    }

    /// Returns the replicas to use until the target processes have caught up.
    fn for_now(&self, acceptable_lag: i64, warmups: usize) -> Copies {
        let mut copies = Copies::default();
        let mut wishes = Vec::new();
        for spread in &self.spreads {
            let (now, wanted) = spread.for_now(acceptable_lag);
            let Place { home, runs } = spread.place;
            copies.unfinished |= home != runs && now.contains(&home);
            copies.of.insert(spread.task.id, now);
            for process in wanted {
                let started = spread.progress(process).is_some_and(|progress| progress.on_disk);
                wishes.push((!started, process != home, spread.task.id, process));
            }
        }
        // Finish warm-ups in progress before starting new ones, and move active tasks before standbys.
        wishes.sort();
        for (_, _, task, process) in wishes.into_iter().take(warmups) {
            copies.of.entry(task).or_default().push(process);
            copies.unfinished = true;
        }
        copies
    }
}

impl Spread<'_> {
    fn has(&self, process: usize) -> bool {
        self.place.home == process || self.standbys.contains(&process)
    }

    fn progress(&self, process: usize) -> Option<&Progress> {
        self.task.progress.get(process)
    }

    /// Returns the tags of the processes with a replica, except `without`.
    fn tags<'g>(&self, group: &'g Group<'_>, without: Option<usize>) -> Vec<&'g [Option<String>]> {
        let processes = self.standbys.iter().chain([&self.place.home]);
        let others = processes.filter(|process| Some(**process) != without);
        others
            .filter_map(|process| Some(group.processes.get(*process)?.tags.as_slice()))
            .collect()
    }

    /// Returns the processes that get a standby now, and those to warm up. Where possible, the configured number of
    /// standbys stays on processes that have caught up.
    fn for_now(&self, acceptable_lag: i64) -> (Vec<usize>, Vec<usize>) {
        let Place { home, runs } = self.place;
        let caught_up = |process: &usize| {
            self.progress(*process)
                .is_some_and(|progress| progress.lag <= acceptable_lag)
        };
        let mut others: Vec<usize> = (0..self.task.progress.len())
            .filter(|process| *process != runs && !self.has(*process) && caught_up(process))
            .collect();
        others.sort_by_key(|process| Reverse(self.progress(*process).map(|progress| progress.lag)));
        let mut now = Vec::new();
        let mut wanted = Vec::new();
        for standby in &self.standbys {
            if *standby == runs {
                // This process still runs the task. If no other has the state, the target process serves as a standby.
                now.push(others.pop().unwrap_or(home));
            } else if let Some(other) = others.pop_if(|_| !caught_up(standby)) {
                now.push(other);
                wanted.push(*standby);
            } else {
                now.push(*standby);
            }
        }
        if home != runs && !now.contains(&home) {
            wanted.push(home);
        }
        (now, wanted)
    }
}

/// Counts the tags of `process` whose value another replica shares.
fn alike(process: &Process, others: &[&[Option<String>]]) -> usize {
    let tags = process.tags.iter().enumerate();
    tags.filter(|(at, value)| others.iter().any(|other| other.get(*at) == Some(*value)))
        .count()
}

fn add(loads: &mut [Load], process: usize) {
    if let Some(load) = loads.get_mut(process) {
        load.tasks += 1;
    }
}
