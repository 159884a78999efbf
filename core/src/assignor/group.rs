//! The leader's view of the group: the members' subscriptions, and the owners and lag of each task.
//!
//! A member *claims* a partition by listing it among the owned partitions of its subscription.
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::{PayloadError, Position, Settings, Subscription, TaskFacts};
use crate::{
    cluster::{TaskId, TopicPartition, internal::classic::JoinedMember},
    dsl::internal::IntoOrdered,
};

/// A member with a valid subscription.
pub(super) struct Member<'a> {
    pub(super) id: &'a str,
    /// The index into `Group::processes`.
    pub(super) process: usize,
    pub(super) subscription: Subscription,
}

/// The members that share a state directory.
pub(super) struct Process {
    /// The indices into `Group::members`.
    pub(super) members: Range<usize>,
    /// The process's values for `Settings::spread_over`.
    pub(super) tags: Vec<Option<String>>,
    is_closing: bool,
}

/// Members and processes, in an order that is independent of the join order.
pub(super) struct Group<'a> {
    pub(super) members: Vec<Member<'a>>,
    pub(super) processes: Vec<Process>,
}

/// The local state that one process has for a task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// The number of changelog records to restore.
    pub(super) lag: i64,
    /// Whether there is usable state to resume from.
    pub(super) on_disk: bool,
    /// The member that has the state open, if known.
    pub(super) holder: Option<usize>,
}

/// A task with its owners and its lag on each process.
pub(super) struct Task<'a> {
    pub(super) id: TaskId,
    pub(super) facts: &'a TaskFacts,
    /// The members that still consume its partitions.
    pub(super) owners: BTreeSet<usize>,
    /// Indexed by process; empty for a stateless task.
    pub(super) progress: Vec<Progress>,
}

impl<'a> Group<'a> {
    /// Decodes the subscriptions. Returns the group, and the error of each member with an invalid subscription.
    pub(super) fn read(joined: &'a [JoinedMember], settings: &Settings) -> (Self, BTreeMap<String, PayloadError>) {
        let mut unreadable = BTreeMap::new();
        let mut readable = Vec::new();
        for member in joined {
            match Subscription::decode(&member.subscription) {
                Ok(subscription) => readable.push((member, subscription)),
                Err(error) => drop(unreadable.insert(member.member_id.clone(), error)),
            }
        }
        // Sort by instance ID, so that a static member keeps its index when it rejoins with a new member ID.
        readable.sort_by(|(a, a_subscription), (b, b_subscription)| {
            let key = |m: &'a JoinedMember| (m.instance_id.as_ref().unwrap_or(&m.member_id), &m.member_id);
            a_subscription
                .process_id
                .cmp(&b_subscription.process_id)
                .then_with(|| key(a).cmp(&key(b)))
        });
        let mut group = Self {
            members: Vec::new(),
            processes: Vec::new(),
        };
        let mut start = 0;
        for process_members in readable.chunk_by(|(_, a), (_, b)| a.process_id == b.process_id) {
            let tag = |key: &str| {
                let mut tags = process_members.iter().flat_map(|(_, subscription)| &subscription.tags);
                tags.find(|(name, _)| name == key).map(|(_, value)| value.clone())
            };
            group.processes.push(Process {
                members: start..start + process_members.len(),
                tags: settings.spread_over.iter().map(|key| tag(key)).collect(),
                is_closing: tag(Subscription::CLOSING_TAG).is_some(),
            });
            start += process_members.len();
        }
        for (process, range) in group.processes.iter().enumerate() {
            let members = readable.drain(..range.members.len());
            group.members.extend(members.map(|(member, subscription)| Member {
                id: &member.member_id,
                process,
                subscription,
            }));
        }
        (group, unreadable)
    }

    pub(super) fn is_closing(&self, process: usize) -> bool {
        self.processes.get(process).is_some_and(|process| process.is_closing)
    }

    /// Returns the owners and lag of each task. A member may report topics and tasks that are not in `facts`. These
    /// are ignored, because they were deleted or belong to another version of the application.
    pub(super) fn tasks<'t>(&self, facts: &'t BTreeMap<TaskId, TaskFacts>) -> Vec<Task<'t>> {
        let claims = self.claims();
        let mut positions = BTreeMap::<TaskId, Vec<(usize, Position)>>::new();
        for (at, member) in self.members.iter().enumerate() {
            for (task, position) in &member.subscription.positions {
                positions.entry(*task).or_default().push((at, *position));
            }
        }
        let task = |(id, facts): (&TaskId, &'t TaskFacts)| {
            let claimed = facts.inputs.iter().filter_map(|partition| claims.get(partition));
            let owners = claimed.flat_map(|(_, members)| members).copied().into_set();
            let reported = positions.get(id).map_or(&[][..], Vec::as_slice);
            let progress = if facts.changelogs.is_empty() {
                Vec::new()
            } else {
                self.progress(facts, &owners, reported)
            };
            Task {
                id: *id,
                facts,
                owners,
                progress,
            }
        };
        facts.iter().map(task).collect()
    }

    /// Returns the latest generation in which each partition was claimed, and the members that claimed it then.
    ///
    /// Older claims come from members that have not yet learned that they lost the partition. Claims of the same
    /// generation all count, so the partition is reassigned only after every claimant has released it.
    fn claims(&self) -> BTreeMap<&TopicPartition, (i32, Vec<usize>)> {
        let mut claims = BTreeMap::<&TopicPartition, (i32, Vec<usize>)>::new();
        for (at, member) in self.members.iter().enumerate() {
            let generation = member.subscription.generation;
            for partition in &member.subscription.owned {
                let (newest, members) = claims.entry(partition).or_insert((generation, Vec::new()));
                if generation > *newest {
                    *newest = generation;
                    members.clear();
                }
                if generation == *newest {
                    members.push(at);
                }
            }
        }
        claims
    }

    fn progress(&self, facts: &TaskFacts, owners: &BTreeSet<usize>, reported: &[(usize, Position)]) -> Vec<Progress> {
        let furthest = reported.iter().filter_map(|(_, position)| match position {
            Position::At(sum) => Some(*sum),
            _ => None,
        });
        // If the changelog end offset is unknown, measure the lag from the most advanced replica instead.
        let end = facts.end.unwrap_or_else(|| furthest.max().unwrap_or(0));
        let mut progress = vec![
            Progress {
                lag: end,
                on_disk: false,
                holder: None
            };
            self.processes.len()
        ];
        for (at, position) in reported {
            let Some(of_process) = self
                .members
                .get(*at)
                .and_then(|member| progress.get_mut(member.process))
            else {
                continue;
            };
            let (lag, on_disk) = match position {
                // A running task has no lag, unless another member owns it. In that case this member has lost the task
                // without noticing, and its state stopped at an unknown offset.
                Position::Running if owners.is_empty() || owners.contains(at) => (0, true),
                Position::Running | Position::Unknown => (end, true),
                Position::At(sum) if *sum <= end => (end - sum, true),
                // The changelog was recreated, so this state does not belong to it.
                Position::At(_) => (end, false),
            };
            of_process.lag = of_process.lag.min(lag);
            of_process.on_disk |= on_disk;
        }
        // All members of a process report the position of a closed task. An open task is reported only by the member
        // that has it open. So if exactly one member of the process reports the task, that member is the holder.
        for (process, progress) in self.processes.iter().zip(&mut progress) {
            let mut reporting_members = reported
                .iter()
                .map(|(at, _)| *at)
                .filter(|at| process.members.contains(at));
            progress.holder = reporting_members.next().filter(|_| reporting_members.next().is_none());
        }
        progress
    }
}
