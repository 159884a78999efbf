//! Balances tasks over processes or threads. A task stays with its owner where the balance allows.
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, VecDeque},
};

use crate::cluster::TaskId;

/// The load of a process or a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Load {
    /// The number of members.
    pub(super) capacity: usize,
    pub(super) tasks: usize,
}

impl Load {
    /// Divisible by all common capacities, so that fractions compare exactly.
    const SCALE: usize = 720_720;

    /// Returns a priority: the assignee with the lowest gets the next task. This is the Sainte-Laguë method, under
    /// which members of large and small processes differ by at most one task.
    pub(super) fn with_next(self) -> usize {
        (2 * self.tasks + 1) * Self::SCALE / self.capacity.max(1)
    }

    /// Returns whether moving one task to `other` improves the balance.
    pub(super) fn is_relieved_by(self, other: Self) -> bool {
        let without_last = Self {
            tasks: self.tasks.saturating_sub(1),
            ..self
        };
        self.tasks > 0 && other.with_next() < without_last.with_next()
    }
}

/// How much of a task's state an assignee has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Nearness {
    /// The lag is acceptable.
    Ready,
    /// The lag, in records.
    Behind(i64),
    Nothing,
}

/// A task to distribute.
#[derive(Clone, Debug)]
pub(super) struct Piece {
    pub(super) task: TaskId,
    /// The current assignee.
    pub(super) owner: Option<usize>,
    /// Indexed by assignee; empty if none has state.
    pub(super) nearness: Vec<Nearness>,
}

impl Piece {
    fn nearness(&self, taker: usize) -> Nearness {
        self.nearness.get(taker).copied().unwrap_or(Nearness::Nothing)
    }
}

/// Assigns each item and updates `loads`. If `sticky`, items stay with their owners regardless of the balance.
pub(super) fn share(loads: &mut [Load], pieces: &[Piece], stay: bool) -> BTreeMap<TaskId, usize> {
    let by_task = pieces.iter().map(|piece| (piece.task, piece)).collect();
    let mut shares = Shares {
        takers: quotas(loads, pieces, stay),
        pieces: by_task,
    };
    let mut homeless = shares.keep(pieces);
    // Make all assignments to assignees with state before any to assignees without.
    for reach in [Nearness::Ready, Nearness::Behind(i64::MAX), Nearness::Nothing] {
        let mut hopeless = BTreeSet::new();
        homeless.retain(|piece| !shares.settle(piece, reach, &mut hopeless));
    }
    let mut given = BTreeMap::new();
    for (at, (taker, load)) in shares.takers.iter().zip(loads).enumerate() {
        load.tasks += taker.tasks.len();
        given.extend(taker.tasks.iter().map(|task| (*task, at)));
    }
    given
}

struct Taker {
    load: Load,
    owned: usize,
    /// The number of unowned items for which it has caught up.
    ready: usize,
    /// The number of items that it should get.
    quota: usize,
    tasks: BTreeSet<TaskId>,
    /// The number of tasks per sub-topology. These tend to cost the same, so expensive ones should be spread out.
    alike: BTreeMap<u32, usize>,
}

impl Taker {
    fn load_with_quota(&self) -> Load {
        Load {
            tasks: self.load.tasks + self.quota,
            ..self.load
        }
    }

    fn room(&self) -> usize {
        self.quota.saturating_sub(self.tasks.len())
    }

    fn alike(&self, task: TaskId) -> Load {
        Load {
            tasks: self.alike.get(&task.subtopology).copied().unwrap_or(0),
            ..self.load
        }
    }

    fn insert(&mut self, task: TaskId) {
        if self.tasks.insert(task) {
            *self.alike.entry(task.subtopology).or_insert(0) += 1;
        }
    }

    fn remove(&mut self, task: TaskId) {
        if self.tasks.remove(&task) {
            self.alike
                .entry(task.subtopology)
                .and_modify(|count| *count = count.saturating_sub(1));
        }
    }
}

fn quotas(loads: &[Load], pieces: &[Piece], stay: bool) -> Vec<Taker> {
    let taker = |load: &Load| Taker {
        load: *load,
        owned: 0,
        ready: 0,
        quota: 0,
        tasks: BTreeSet::new(),
        alike: BTreeMap::new(),
    };
    let mut takers: Vec<Taker> = loads.iter().map(taker).collect();
    for piece in pieces {
        if let Some(owner) = piece.owner.and_then(|owner| takers.get_mut(owner)) {
            owner.owned += 1;
            owner.quota += usize::from(stay);
        } else {
            let near = takers.iter_mut().zip(&piece.nearness);
            near.for_each(|(taker, nearness)| taker.ready += usize::from(*nearness == Nearness::Ready));
        }
    }
    let dealt: usize = takers.iter().map(|taker| taker.quota).sum();
    for _ in dealt..pieces.len() {
        // On a tie, prefer an assignee that would otherwise lose a task, then one that has caught up on another.
        let key = |taker: &&mut Taker| {
            let load = taker.load_with_quota().with_next();
            (
                load,
                taker.quota >= taker.owned,
                taker.quota >= taker.owned + taker.ready,
            )
        };
        if let Some(next) = takers.iter_mut().min_by_key(key) {
            next.quota += 1;
        }
    }
    takers
}

/// A bipartite matching of tasks and assignees.
///
/// A task whose assignees are full may displace one that has an alternative. Otherwise the result would depend on the
/// order of tasks: a task revoked for one member could go to another in the next rebalance, and so on forever.
struct Shares<'a> {
    takers: Vec<Taker>,
    pieces: BTreeMap<TaskId, &'a Piece>,
}

impl<'a> Shares<'a> {
    /// Leaves items with their owners, up to the quota. Returns the rest, unowned items first.
    fn keep(&mut self, pieces: &'a [Piece]) -> Vec<&'a Piece> {
        let mut seen = BTreeMap::new();
        let mut in_turn = Vec::new();
        for piece in pieces {
            let alike = seen.entry((piece.owner, piece.task.subtopology)).or_insert(0);
            in_turn.push((piece.owner.is_some().then_some(*alike), piece));
            *alike += 1;
        }
        // An owner first loses tasks of the sub-topology of which it has most.
        in_turn.sort_by_key(|(number, piece)| (*number, piece.task));
        let mut homeless = Vec::new();
        for (_, piece) in in_turn {
            match piece.owner.and_then(|owner| self.takers.get_mut(owner)) {
                Some(owner) if owner.room() > 0 => owner.insert(piece.task),
                _ => homeless.push(piece),
            }
        }
        homeless
    }

    /// Searches breadth-first for an assignee within `reach`, for the task itself or for one that it displaces.
    /// `exhausted` holds the assignees from which earlier searches could move no task.
    fn settle(&mut self, piece: &Piece, reach: Nearness, hopeless: &mut BTreeSet<usize>) -> bool {
        let mut seen = hopeless.clone();
        let mut pushed_by = BTreeMap::new();
        let mut queue = VecDeque::from([piece]);
        while let Some(next) = queue.pop_front() {
            if let Some(taker) = self.open_taker(next, reach) {
                self.move_along(next.task, taker, &pushed_by);
                return true;
            }
            for (at, taker) in self.takers.iter().enumerate() {
                // Displacing others' tasks pays only if the assignee has caught up. An owner may always swap its own.
                let ready = reach == Nearness::Ready;
                let may_push = next.owner == Some(at) || ready && next.nearness(at) <= reach;
                if may_push && seen.insert(at) {
                    let others = taker.tasks.iter().filter_map(|task| self.pieces.get(task).copied());
                    for other in others.filter(|other| ready || other.owner == Some(at)) {
                        pushed_by.insert(other.task, (next.task, at));
                        queue.push_back(other);
                    }
                }
            }
        }
        *hopeless = seen;
        false
    }

    fn open_taker(&self, piece: &Piece, reach: Nearness) -> Option<usize> {
        let open = self
            .takers
            .iter()
            .enumerate()
            .filter(|(at, taker)| taker.room() > 0 && piece.nearness(*at) <= reach);
        open.min_by_key(|(at, taker)| {
            let room = Load {
                tasks: taker.room(),
                ..taker.load
            };
            (
                piece.nearness(*at),
                taker.alike(piece.task).with_next(),
                Reverse(room.with_next()),
            )
        })
        .map(|(at, _)| at)
    }

    /// Applies an augmenting path: the task moves to `assignee`, the task that displaced it takes its slot, and so on.
    fn move_along(&mut self, task: TaskId, taker: usize, pushed_by: &BTreeMap<TaskId, (TaskId, usize)>) {
        let mut step = Some((task, taker));
        while let Some((task, to)) = step {
            step = pushed_by.get(&task).copied();
            if let Some(from) = step.and_then(|(_, from)| self.takers.get_mut(from)) {
                from.remove(task);
            }
            if let Some(to) = self.takers.get_mut(to) {
                to.insert(task);
            }
        }
    }
}
