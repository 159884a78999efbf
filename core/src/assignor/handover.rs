//! Keeps the tasks of a closing process running until their next owners have caught up.
//!
//! The other members are first assigned as if the closing processes had left. A member that would get one of their
//! tasks gets a warm-up replica instead. An empty assignment tells a closing member that it can leave.
use std::collections::{BTreeMap, BTreeSet};

use super::{
    Instructions,
    group::{Group, Task},
};
use crate::{cluster::TaskId, dsl::internal::IntoOrdered};

/// How often a closing member asks for a rebalance, in which the others report their progress.
const PROBING_INTERVAL_MS: i64 = 1_000;

/// Amends `assignments`, which has an entry for each member of `group` and is empty for those that are closing.
pub(super) fn hand_over(
    assignments: &mut [Instructions],
    group: &Group<'_>,
    tasks: &[Task<'_>],
    acceptable_lag: i64,
    wall_ms: i64,
) {
    let closing_process = |member: &usize| {
        group
            .members
            .get(*member)
            .map(|m| m.process)
            .filter(|p| group.is_closing(*p))
    };
    let departing: BTreeMap<TaskId, &Task<'_>> = tasks
        .iter()
        .filter(|task| task.owners.iter().any(|owner| closing_process(owner).is_some()))
        .map(|task| (task.id, task))
        .into_map();
    let mut waiting = BTreeSet::new();
    for (member, assignment) in group.members.iter().zip(assignments.iter_mut()) {
        for entry in assignment.active.extract_if(.., |(id, _)| departing.contains_key(id)) {
            let Some(task) = departing.get(&entry.0) else { continue };
            let Some(progress) = task.progress.get(member.process) else {
                continue;
            };
            if progress.lag > acceptable_lag || task.facts.end.is_none() {
                waiting.extend(task.owners.iter().filter_map(closing_process));
            }
            assignment.standby.push(entry);
        }
        assignment.standby.sort();
    }
    // A process releases all its tasks together, because each move interrupts the output.
    for task in departing.values().filter(|task| task.owners.len() == 1) {
        if let Some(owner) = task.owners.first()
            && closing_process(owner).is_some_and(|process| waiting.contains(&process))
            && let Some(assignment) = assignments.get_mut(*owner)
        {
            assignment.active.push((task.id, task.facts.inputs.clone()));
        }
    }
    // If the process is killed and restarts, it inherits this assignment, and must ask for another one.
    for (member, assignment) in assignments.iter_mut().enumerate() {
        if closing_process(&member).is_some() {
            assignment.join_again_ms = Some(wall_ms.saturating_add(PROBING_INTERVAL_MS));
        }
    }
}
