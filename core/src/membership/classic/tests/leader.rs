//! A minimal subscription format and assignor, which never assigns a task that another member claims.
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    cluster::{
        TaskId,
        internal::{TaskLists, classic::JoinedGroup},
    },
    membership::classic::Assigned,
};

pub(super) type Tasks = BTreeSet<u8>;

pub(super) fn lists(tasks: impl IntoIterator<Item = u8>) -> TaskLists {
    TaskLists::of_active(tasks.into_iter().map(|partition| TaskId::new(0, partition.into())))
}

pub(super) fn tasks(lists: &TaskLists) -> Tasks {
    lists.active.iter().map(|task| task.partition as u8).collect()
}

/// Encodes a subscription. `unique` distinguishes otherwise equal ones.
pub(super) fn subscription(unique: u8, generation: i32, owned: &TaskLists) -> Vec<u8> {
    let mut bytes = vec![unique];
    bytes.extend(generation.to_be_bytes());
    bytes.extend(tasks(owned));
    bytes
}

/// Decodes an assignment, whose first byte requests an immediate rejoin.
pub(super) fn assigned(now_ms: i64, bytes: &[u8]) -> Option<Assigned> {
    let (rejoin, tasks) = bytes.split_first()?;
    Some(Assigned {
        tasks: lists(tasks.iter().copied()),
        join_again_ms: (*rejoin == 1).then_some(now_ms),
    })
}

pub(super) fn assign(group: &JoinedGroup, partitions: u8) -> Vec<(String, Vec<u8>)> {
    let mut owners: BTreeMap<u8, (i32, &str)> = BTreeMap::new();
    for member in &group.members {
        let generation = i32::from_be_bytes(member.subscription[1..5].try_into().unwrap());
        for task in &member.subscription[5..] {
            let claim = (generation, member.member_id.as_str());
            let newest = owners.entry(*task).or_insert(claim);
            *newest = claim.max(*newest);
        }
    }
    // The members that own the most tasks get the larger shares.
    let owned = |id: &str| owners.values().filter(|(_, owner)| *owner == id).count();
    let mut members: Vec<_> = group.members.iter().map(|m| m.member_id.as_str()).collect();
    members.sort_by_key(|id| (usize::MAX - owned(id), *id));
    let count = members.len();
    let share = |rank: usize| usize::from(partitions) / count + usize::from(rank < usize::from(partitions) % count);

    let mut plan: BTreeMap<&str, (bool, Tasks)> = members.iter().map(|id| (*id, (false, Tasks::new()))).collect();
    let mut free: Vec<u8> = (0..partitions).filter(|task| !owners.contains_key(task)).collect();
    for (rank, id) in members.iter().enumerate() {
        let (revokes, tasks) = plan.get_mut(id).unwrap();
        for (task, _) in owners.iter().filter(|(_, (_, owner))| owner == id) {
            if tasks.len() < share(rank) {
                tasks.insert(*task);
            } else {
                *revokes = true;
            }
        }
    }
    for (rank, id) in members.iter().enumerate() {
        let (_, tasks) = plan.get_mut(id).unwrap();
        while tasks.len() < share(rank) && !free.is_empty() {
            tasks.insert(free.remove(0));
        }
    }
    let bytes = |(revokes, tasks): (bool, Tasks)| [revokes.into()].into_iter().chain(tasks).collect();
    plan.into_iter()
        .map(|(id, what)| (id.to_owned(), bytes(what)))
        .collect()
}
