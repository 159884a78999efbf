//! Balances tasks over processes or threads. A task stays with its owner where the balance allows. An *assignee* is
//! such a process or thread, identified by its index. Its *quota* is the number of tasks that it should receive.
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use crate::{cluster::TaskId, dsl::internal::IntoOrdered};

/// The load of a process or a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Load {
    /// The number of members.
    pub(super) capacity: usize,
    pub(super) tasks: usize,
}

impl Load {
    /// Scales a task count before it is divided by `capacity`. The division is exact for every capacity up to 16.
    const SCALE: usize = 720_720;

    /// Returns a sort key. The assignee with the lowest key receives the next task. This is the Sainte-Laguë method.
    /// It ensures that the task counts of any two members differ by at most one, whatever the size of their processes.
    pub(super) fn next_task_priority(self) -> usize {
        (2 * self.tasks + 1) * Self::SCALE / self.capacity.max(1)
    }

    /// Returns whether moving one task to `other` improves the balance.
    pub(super) fn should_shed_to(self, other: Self) -> bool {
        let without_last = Self {
            tasks: self.tasks.saturating_sub(1),
            ..self
        };
        self.tasks > 0 && other.next_task_priority() < without_last.next_task_priority()
    }
}

/// How much of a task's state an assignee has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Readiness {
    /// The lag is acceptable.
    Ready,
    /// The lag, in records.
    Behind(i64),
    NoState,
}

/// A task to distribute.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) task: TaskId,
    pub(super) owner: Option<usize>,
    /// How much of the task's state each assignee has, by assignee index. A missing entry means no state.
    pub(super) readiness: Vec<Readiness>,
}

impl Item {
    fn readiness(&self, assignee: usize) -> Readiness {
        self.readiness.get(assignee).copied().unwrap_or(Readiness::NoState)
    }
}

/// Assigns each item and updates `loads`. If `sticky`, items stay with their owners regardless of the balance.
pub(super) fn distribute(loads: &mut [Load], items: &[Item], sticky: bool) -> BTreeMap<TaskId, usize> {
    let by_task = items.iter().map(|item| (item.task, item)).into_map();
    let mut matching = Matching {
        assignees: assign_quotas(loads, items, sticky),
        items: by_task,
    };
    let mut unassigned = matching.keep_with_owners(items);
    // Assign first to assignees that have caught up, then to assignees with some state, then to any assignee.
    for min_readiness in [Readiness::Ready, Readiness::Behind(i64::MAX), Readiness::NoState] {
        let mut exhausted = BTreeSet::new();
        unassigned.retain(|item| !matching.try_assign(item, min_readiness, &mut exhausted));
    }
    let mut assignee_by_task = BTreeMap::new();
    for (index, (assignee, load)) in matching.assignees.iter().zip(loads).enumerate() {
        load.tasks += assignee.tasks.len();
        assignee_by_task.extend(assignee.tasks.iter().map(|task| (*task, index)));
    }
    assignee_by_task
}

struct Assignee {
    load: Load,
    owned: usize,
    /// The number of unowned items for which this assignee has caught up.
    ready: usize,
    /// The number of items that this assignee should get.
    quota: usize,
    tasks: BTreeSet<TaskId>,
    /// The number of tasks per sub-topology. Tasks of the same sub-topology tend to cost the same, so spreading each
    /// sub-topology over the assignees also spreads the expensive tasks.
    per_subtopology: BTreeMap<u32, usize>,
}

impl Assignee {
    fn load_with_quota(&self) -> Load {
        Load {
            tasks: self.load.tasks + self.quota,
            ..self.load
        }
    }

    fn free_slots(&self) -> usize {
        self.quota.saturating_sub(self.tasks.len())
    }

    fn per_subtopology(&self, task: TaskId) -> Load {
        Load {
            tasks: self.per_subtopology.get(&task.subtopology).copied().unwrap_or(0),
            ..self.load
        }
    }

    fn insert(&mut self, task: TaskId) {
        if self.tasks.insert(task) {
            *self.per_subtopology.entry(task.subtopology).or_insert(0) += 1;
        }
    }

    fn remove(&mut self, task: TaskId) {
        if self.tasks.remove(&task) {
            self.per_subtopology
                .entry(task.subtopology)
                .and_modify(|count| *count = count.saturating_sub(1));
        }
    }
}

/// Returns the assignees, each with the number of items that it should get.
fn assign_quotas(loads: &[Load], items: &[Item], sticky: bool) -> Vec<Assignee> {
    let assignee = |load: &Load| Assignee {
        load: *load,
        owned: 0,
        ready: 0,
        quota: 0,
        tasks: BTreeSet::new(),
        per_subtopology: BTreeMap::new(),
    };
    let mut assignees: Vec<Assignee> = loads.iter().map(assignee).collect();
    for item in items {
        if let Some(owner) = item.owner.and_then(|owner| assignees.get_mut(owner)) {
            owner.owned += 1;
            owner.quota += usize::from(sticky);
        } else {
            let with_readiness = assignees.iter_mut().zip(&item.readiness);
            with_readiness
                .for_each(|(assignee, readiness)| assignee.ready += usize::from(*readiness == Readiness::Ready));
        }
    }
    let allotted: usize = assignees.iter().map(|assignee| assignee.quota).sum();
    for _ in allotted..items.len() {
        // Raise the quota of the least loaded assignee. On a tie, prefer an assignee that would otherwise lose one of
        // its current tasks. After that, prefer an assignee whose state for an unowned task has caught up.
        let key = |assignee: &&mut Assignee| {
            let load = assignee.load_with_quota().next_task_priority();
            (
                load,
                assignee.quota >= assignee.owned,
                assignee.quota >= assignee.owned + assignee.ready,
            )
        };
        if let Some(next) = assignees.iter_mut().min_by_key(key) {
            next.quota += 1;
        }
    }
    assignees
}

/// A bipartite matching of tasks and assignees.
///
/// If every suitable assignee of a task has reached its quota, the task may displace another task that can move to a
/// different assignee. Without displacement, the result would depend on the order of the tasks. A task that was revoked
/// in order to move it to member A could then be assigned to member B in the next rebalance, and so on forever.
struct Matching<'a> {
    assignees: Vec<Assignee>,
    items: BTreeMap<TaskId, &'a Item>,
}

impl<'a> Matching<'a> {
    /// Leaves items with their owners, up to the quota. Returns the rest, unowned items first.
    fn keep_with_owners(&mut self, items: &'a [Item]) -> Vec<&'a Item> {
        let mut task_counts = BTreeMap::new();
        let mut ranked_items = Vec::new();
        for item in items {
            let per_subtopology = task_counts.entry((item.owner, item.task.subtopology)).or_insert(0);
            ranked_items.push((item.owner.is_some().then_some(*per_subtopology), item));
            *per_subtopology += 1;
        }
        // Visit an owner's first task of every sub-topology, then its second, and so on. An owner that exceeds its
        // quota thus loses tasks from the sub-topology in which it owns the most tasks.
        ranked_items.sort_by_key(|(rank, item)| (*rank, item.task));
        let mut unassigned = Vec::new();
        for (_, item) in ranked_items {
            match item.owner.and_then(|owner| self.assignees.get_mut(owner)) {
                Some(owner) if owner.free_slots() > 0 => owner.insert(item.task),
                _ => unassigned.push(item),
            }
        }
        unassigned
    }

    /// Tries to assign `item`, and returns whether it succeeded. The search is breadth-first. It ends when `item`, or a
    /// displaced task, finds an assignee that is below its quota and has a readiness of `min_readiness` or better.
    /// Assignees in `exhausted` are skipped, because an earlier search could not move any of their tasks.
    fn try_assign(&mut self, item: &Item, min_readiness: Readiness, exhausted: &mut BTreeSet<usize>) -> bool {
        let mut visited = exhausted.clone();
        let mut displaced_by = BTreeMap::new();
        let mut queue = VecDeque::from([item]);
        while let Some(next) = queue.pop_front() {
            if let Some(assignee) = self.best_with_room(next, min_readiness) {
                self.augment(next.task, assignee, &displaced_by);
                return true;
            }
            for (index, assignee) in self.assignees.iter().enumerate() {
                // In the first pass (`Ready`), a task may displace any task from its owner, or from an assignee that
                // has caught up on its state. In later passes, only tasks of the same owner may displace each other.
                let is_first_pass = min_readiness == Readiness::Ready;
                let may_displace = next.owner == Some(index) || is_first_pass && next.readiness(index) <= min_readiness;
                if may_displace && visited.insert(index) {
                    let others = assignee.tasks.iter().filter_map(|task| self.items.get(task).copied());
                    for other in others.filter(|other| is_first_pass || other.owner == Some(index)) {
                        displaced_by.insert(other.task, (next.task, index));
                        queue.push_back(other);
                    }
                }
            }
        }
        *exhausted = visited;
        false
    }

    fn best_with_room(&self, item: &Item, min_readiness: Readiness) -> Option<usize> {
        let candidates = self
            .assignees
            .iter()
            .enumerate()
            .filter(|(index, assignee)| assignee.free_slots() > 0 && item.readiness(*index) <= min_readiness);
        candidates
            .min_by_key(|(index, assignee)| {
                let free_slots = Load {
                    tasks: assignee.free_slots(),
                    ..assignee.load
                };
                (
                    item.readiness(*index),
                    assignee.per_subtopology(item.task).next_task_priority(),
                    Reverse(free_slots.next_task_priority()),
                )
            })
            .map(|(index, _)| index)
    }

    /// Applies an augmenting path: the task moves to `assignee`, the task that displaced it takes its slot, and so on.
    fn augment(&mut self, task: TaskId, assignee: usize, displaced_by: &BTreeMap<TaskId, (TaskId, usize)>) {
        let mut step = Some((task, assignee));
        while let Some((task, to)) = step {
            step = displaced_by.get(&task).copied();
            if let Some(from) = step.and_then(|(_, from)| self.assignees.get_mut(from)) {
                from.remove(task);
            }
            if let Some(to) = self.assignees.get_mut(to) {
                to.insert(task);
            }
        }
    }
}
