//! The sticky task assignor of streams groups. It balances tasks across members, prefers the least loaded process, and
//! keeps existing assignments where the balance allows.
use std::collections::{BTreeMap, BTreeSet};

use millstream_cluster::{TaskId, internal::TaskLists};

/// A member and its previous assignment.
pub(super) struct Candidate<'a> {
    pub(super) id: &'a str,
    pub(super) process: &'a str,
    pub(super) previous: TaskLists,
}

struct Assignor<'a> {
    candidates: &'a [Candidate<'a>],
    assigned: Vec<TaskLists>,
}

/// Computes the target assignment. Each `stateful` task gets up to `replicas` standbys, each in a different process.
pub(super) fn assign(
    candidates: &[Candidate<'_>],
    tasks: &[TaskId],
    stateful: &BTreeSet<TaskId>,
    replicas: usize,
) -> BTreeMap<String, TaskLists> {
    if candidates.is_empty() {
        return BTreeMap::new();
    }
    let mut assignor = Assignor {
        candidates,
        assigned: candidates.iter().map(|_| TaskLists::default()).collect(),
    };
    assignor.assign_active(tasks);
    for _ in 0..replicas {
        assignor.assign_standbys(stateful, (stateful.len() * replicas).div_ceil(candidates.len()));
    }
    let mut target = BTreeMap::new();
    for (candidate, mut lists) in candidates.iter().zip(assignor.assigned) {
        lists.active.sort();
        lists.standby.sort();
        target.insert(candidate.id.to_owned(), lists);
    }
    target
}

impl Assignor<'_> {
    fn assign_active(&mut self, tasks: &[TaskId]) {
        let base_quota = tasks.len() / self.candidates.len();
        let mut extra = tasks.len() % self.candidates.len();
        let mut unassigned: BTreeSet<&TaskId> = tasks.iter().collect();
        // With 7 tasks and 3 members, each member keeps up to 2 of its previous tasks, and 1 member may keep a third.
        for at in 0..self.candidates.len() {
            self.keep_previous(at, base_quota, &mut unassigned, |lists| &lists.active);
        }
        for at in 0..self.candidates.len() {
            if extra > 0
                && self.assigned[at].active.len() == base_quota
                && self.keep_previous(at, base_quota + 1, &mut unassigned, |l| &l.active)
            {
                extra -= 1;
            }
        }
        // An unassigned task goes to a member that has its standby replica.
        for at in 0..self.candidates.len() {
            self.keep_previous(at, base_quota, &mut unassigned, |lists| &lists.standby);
        }
        for task in unassigned {
            let has_room = |at: &usize| self.assigned[*at].active.len() < base_quota + usize::from(extra > 0);
            if let Some(at) = (0..self.candidates.len())
                .filter(has_room)
                .min_by_key(|at| self.load(*at))
            {
                extra -= usize::from(self.assigned[at].active.len() == base_quota);
                self.assigned[at].active.push(*task);
            }
        }
    }

    /// Assigns the candidate its previous tasks until it has `limit`. Returns whether it assigned any.
    fn keep_previous(
        &mut self,
        at: usize,
        limit: usize,
        unassigned: &mut BTreeSet<&TaskId>,
        earlier: impl Fn(&TaskLists) -> &Vec<TaskId>,
    ) -> bool {
        let mut has_assigned = false;
        // By partition first, so that a member that has too many gives up tasks of each sub-topology.
        let mut previous = Vec::from_iter(earlier(&self.candidates[at].previous));
        previous.sort_by_key(|task| (task.partition, task.subtopology));
        for task in previous {
            if self.assigned[at].active.len() < limit && unassigned.remove(task) {
                self.assigned[at].active.push(*task);
                has_assigned = true;
            }
        }
        has_assigned
    }

    /// Returns the sort key for the next task: the per-member load of the process, the member's load, and its position.
    /// The process load is scaled to avoid fractions.
    fn load(&self, at: usize) -> (usize, usize, usize) {
        let process = self.candidates[at].process;
        let size = |lists: &TaskLists| lists.active.len() + lists.standby.len();
        let process_members = || {
            self.candidates
                .iter()
                .zip(&self.assigned)
                .filter(|(c, _)| c.process == process)
        };
        let total: usize = process_members().map(|(_, lists)| size(lists)).sum();
        (
            total * self.candidates.len() * 64 / process_members().count().max(1),
            size(&self.assigned[at]),
            at,
        )
    }

    /// Adds one standby of each stateful task, in a process that does not host the task yet. A member that hosted the
    /// task before is preferred until it has `standby_quota` standbys. That limit leaves some standbys for new members.
    fn assign_standbys(&mut self, stateful: &BTreeSet<TaskId>, standby_quota: usize) {
        for task in stateful {
            let holds = |lists: &TaskLists| lists.active.contains(task) || lists.standby.contains(task);
            let hosting_processes: BTreeSet<&str> = self
                .candidates
                .iter()
                .zip(&self.assigned)
                .filter(|(_, lists)| holds(lists))
                .map(|(c, _)| c.process)
                .collect();
            let free = |at: &usize| !hosting_processes.contains(self.candidates[*at].process);
            let should_keep = |at: usize| {
                let previous = &self.candidates[at].previous;
                let hosted_before = previous.standby.contains(task) || previous.active.contains(task);
                hosted_before && self.assigned[at].standby.len() < standby_quota
            };
            let key = |at: &usize| (!should_keep(*at), self.load(*at));
            if let Some(at) = (0..self.candidates.len()).filter(free).min_by_key(key) {
                self.assigned[at].standby.push(*task);
            }
        }
    }
}
