//! A simulated group whose members follow their assignments and write state to their disks.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::rules;
use crate::{
    assignor::{Instructions, Plan, Position, Settings, Subscription, TaskFacts, plan},
    cluster::{TaskId, TopicPartition, internal::classic::JoinedMember},
};

pub(super) const NOW_MS: i64 = 1_000_000;
pub(super) const ACCEPTABLE_LAG: i64 = 10_000;

pub(super) fn task(subtopology: u32, partition: i32) -> TaskId {
    TaskId { subtopology, partition }
}

pub(super) fn member(id: &str, subscription: &Subscription) -> JoinedMember {
    JoinedMember {
        member_id: id.to_owned(),
        instance_id: None,
        subscription: subscription.encode().unwrap(),
    }
}

/// Returns whether the plan schedules no further rebalance.
pub(super) fn is_final(plan: &Plan) -> bool {
    let mut assignments = plan.instructions.values();
    assignments.all(|assignment| assignment.join_again_ms.is_none())
}

/// Creates the tasks of a sub-topology. `end` is the changelog's end offset, or `None` for stateless tasks.
pub(super) fn subtopology(number: u32, partitions: i32, end: Option<i64>) -> BTreeMap<TaskId, TaskFacts> {
    let on = |name: &str, partition| TopicPartition::new(Arc::from(format!("{name}-{number}")), partition);
    let facts = |partition| TaskFacts {
        inputs: vec![on("a", partition), on("b", partition)],
        changelogs: end.iter().map(|_| on("changelog", partition)).collect(),
        end,
    };
    (0..partitions)
        .map(|partition| (task(number, partition), facts(partition)))
        .collect()
}

#[derive(Clone, Debug, Default)]
pub(super) struct Thread {
    pub(super) process: u8,
    pub(super) active: BTreeSet<TaskId>,
    pub(super) standby: BTreeSet<TaskId>,
    pub(super) generation: i32,
}

#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) tasks: BTreeMap<TaskId, TaskFacts>,
    pub(super) settings: Settings,
    /// The stream threads, by member ID.
    pub(super) threads: BTreeMap<String, Thread>,
    /// The changelog position of each task, by process.
    pub(super) disks: BTreeMap<u8, BTreeMap<TaskId, i64>>,
    pub(super) zones: BTreeMap<u8, String>,
    pub(super) closing: BTreeSet<u8>,
    pub(super) generation: i32,
}

impl World {
    pub(super) fn new(tasks: impl IntoIterator<Item = BTreeMap<TaskId, TaskFacts>>) -> Self {
        Self {
            tasks: tasks.into_iter().flatten().collect(),
            settings: Settings {
                standbys: 0,
                warmups: 2,
                acceptable_lag: ACCEPTABLE_LAG,
                spread_over: vec!["zone".to_owned()],
                probing_interval_ms: 600_000,
                replace_replicas_at_ms: i64::MIN,
            },
            threads: BTreeMap::new(),
            disks: BTreeMap::new(),
            zones: BTreeMap::new(),
            closing: BTreeSet::new(),
            generation: 0,
        }
    }

    pub(super) fn with_standbys(mut self, standbys: usize) -> Self {
        self.settings.standbys = standbys;
        self
    }

    pub(super) fn start(&mut self, process: u8, threads: usize) {
        for thread in 0..threads {
            let member = Thread {
                process,
                generation: -1,
                ..Thread::default()
            };
            self.threads.insert(format!("{process:03}-{thread}"), member);
        }
        self.disks.entry(process).or_default();
    }

    pub(super) fn stop(&mut self, process: u8) {
        self.threads.retain(|_, thread| thread.process != process);
    }

    pub(super) fn end(&self, task: &TaskId) -> i64 {
        self.tasks[task].end.unwrap_or(0)
    }

    pub(super) fn is_stateful(&self, task: &TaskId) -> bool {
        !self.tasks[task].changelogs.is_empty()
    }

    pub(super) fn lag(&self, process: u8, task: &TaskId) -> i64 {
        self.end(task) - self.disks[&process].get(task).copied().unwrap_or(0)
    }

    pub(super) fn closing_tag(&self, process: u8) -> Option<(String, String)> {
        self.closing
            .contains(&process)
            .then(|| (Subscription::CLOSING_TAG.to_owned(), String::new()))
    }

    pub(super) fn subscription(&self, id: &str) -> Subscription {
        let thread = &self.threads[id];
        let inputs = thread.active.iter().flat_map(|task| self.tasks[task].inputs.clone());
        let position = |(task, position): (&TaskId, &i64)| {
            let open = |other: &Thread| other.active.contains(task) || other.standby.contains(task);
            let mut others = self
                .threads
                .iter()
                .filter(|(other, t)| t.process == thread.process && *other != id);
            if others.any(|(_, other)| open(other)) {
                return None;
            }
            let runs = thread.active.contains(task) && *position == self.end(task);
            Some((
                *task,
                if runs {
                    Position::Running
                } else {
                    Position::At(*position)
                },
            ))
        };
        Subscription {
            owned: inputs.collect(),
            generation: thread.generation,
            process_id: [thread.process; 16],
            positions: self.disks[&thread.process].iter().filter_map(position).collect(),
            tags: self
                .zones
                .get(&thread.process)
                .map(|zone| ("zone".to_owned(), zone.clone()))
                .into_iter()
                .chain(self.closing_tag(thread.process))
                .collect(),
            ..Subscription::default()
        }
    }

    pub(super) fn joined(&self) -> Vec<JoinedMember> {
        let joined = |id: &String| member(id, &self.subscription(id));
        self.threads.keys().map(joined).collect()
    }

    pub(super) fn plan(&self) -> Plan {
        plan(&self.joined(), &self.tasks, &self.settings, NOW_MS)
    }

    /// Applies the assignments. Returns whether a member rejoins immediately.
    pub(super) fn apply_plan(&mut self, plan: &Plan) -> bool {
        self.generation += 1;
        let mut must_rejoin = false;
        for (id, assignment) in &plan.instructions {
            let assignment = Instructions::decode(&assignment.encode().unwrap()).unwrap();
            let active: BTreeSet<TaskId> = assignment.active.iter().map(|(task, _)| *task).collect();
            let standby = assignment.standby.iter().map(|(task, _)| *task).collect();
            let thread = self.threads.get_mut(id).unwrap();
            must_rejoin |= assignment.join_again_ms == Some(0) || !thread.active.is_subset(&active);
            *thread = Thread {
                active,
                standby,
                generation: self.generation,
                process: thread.process,
            };
            let disk = self.disks.get_mut(&thread.process).unwrap();
            for task in thread.active.iter().chain(&thread.standby) {
                if !self.tasks[task].changelogs.is_empty() {
                    disk.entry(*task).or_insert(0);
                }
            }
        }
        must_rejoin
    }

    /// Rebalances until no member rejoins immediately, checking the invariants each time. Returns the number of
    /// rebalances and the last plan.
    pub(super) fn rebalance(&mut self) -> (usize, Plan) {
        for number in 1..10 {
            let plan = self.plan();
            rules::check_plan(self, &plan);
            if !self.apply_plan(&plan) {
                return (number, plan);
            }
        }
        panic!("the group does not settle: {self:?}");
    }

    pub(super) fn advance_replicas(&mut self, records: i64) {
        for thread in self.threads.values() {
            let disk = self.disks.get_mut(&thread.process).unwrap();
            for task in thread.active.iter().chain(&thread.standby) {
                let end = self.tasks[task].end.unwrap_or(0);
                disk.entry(*task)
                    .and_modify(|position| *position = end.min(position.saturating_add(records)));
            }
        }
    }

    pub(super) fn catch_up(&mut self) {
        self.advance_replicas(i64::MAX);
    }

    /// Rebalances and catches up until no probing rebalance is scheduled. Returns the number of probing rounds.
    pub(super) fn settle(&mut self) -> usize {
        for rounds in 0..1_000 {
            let (_, plan) = self.rebalance();
            self.catch_up();
            if is_final(&plan) {
                return rounds;
            }
        }
        panic!("the group does not settle: {self:?}");
    }

    pub(super) fn owners(&self) -> BTreeMap<TaskId, u8> {
        self.threads
            .values()
            .flat_map(|thread| thread.active.iter().map(|task| (*task, thread.process)))
            .collect()
    }

    pub(super) fn standbys(&self) -> BTreeSet<(TaskId, u8)> {
        self.threads
            .values()
            .flat_map(|thread| thread.standby.iter().map(|task| (*task, thread.process)))
            .collect()
    }
}
