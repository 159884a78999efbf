//! Computes the members' assignments from their subscriptions.
use std::collections::{BTreeMap, BTreeSet};

use super::{
    Instructions, Plan, Settings, TaskFacts,
    endpoints::add_endpoints,
    group::{Group, Task},
    handover::hand_over,
    placement::place_tasks,
    standbys::assign_standbys,
    threads::{MemberTasks, assign_members},
};
use crate::{
    cluster::{TaskId, TopicPartition, internal::classic::JoinedMember},
    dsl::internal::IntoOrdered,
};

/// Assigns the tasks. `wall_ms` is the leader's wall-clock time.
pub fn plan(members: &[JoinedMember], tasks: &BTreeMap<TaskId, TaskFacts>, settings: &Settings, wall_ms: i64) -> Plan {
    let (group, unreadable) = Group::read(members, settings);
    let mut assignments = vec![Instructions::default(); group.members.len()];
    if group.members.iter().any(|member| member.subscription.shutdown) {
        assignments
            .iter_mut()
            .for_each(|assignment| assignment.error = Instructions::SHUTDOWN);
    } else {
        let closing = group.members.iter().filter(|member| group.is_closing(member.process));
        let closing: BTreeSet<&str> = closing.map(|member| member.id).into_set();
        if closing.is_empty() {
            assignments = assign(&group, tasks, settings, wall_ms);
        } else {
            let mut staying = members.to_vec();
            staying.retain(|member| !closing.contains(member.member_id.as_str()));
            // Both groups have their members in the same order.
            let mut assigned = assign(&Group::read(&staying, settings).0, tasks, settings, wall_ms).into_iter();
            for (member, assignment) in group.members.iter().zip(&mut assignments) {
                if !closing.contains(member.id) {
                    *assignment = assigned.next().unwrap_or_default();
                }
            }
            let tasks = group.tasks(tasks);
            hand_over(&mut assignments, &group, &tasks, settings.acceptable_lag, wall_ms);
        }
        add_endpoints(&mut assignments, &group);
    }
    let ids = group.members.iter().map(|member| member.id.to_owned());
    let mut instructions: BTreeMap<String, Instructions> = ids.zip(assignments).into_map();
    instructions.extend(unreadable.keys().map(|id| (id.clone(), Instructions::default())));
    Plan {
        instructions,
        unreadable,
    }
}

/// Returns the assignment of each member of a group in which no process is closing.
fn assign(
    group: &Group<'_>,
    tasks: &BTreeMap<TaskId, TaskFacts>,
    settings: &Settings,
    wall_ms: i64,
) -> Vec<Instructions> {
    let mut assignments = vec![Instructions::default(); group.members.len()];
    // If a changelog end offset is unknown, the lags are only estimates. Every task then stays with its owner.
    let sticky = tasks
        .values()
        .any(|task| task.end.is_none() && !task.changelogs.is_empty());
    let tasks = group.tasks(tasks);
    let (placements, loads) = place_tasks(group, &tasks, settings.acceptable_lag, sticky);
    let mut standbys = assign_standbys(group, &tasks, &placements, loads, settings, sticky);
    let is_deferred = wall_ms < settings.replace_replicas_at_ms && standbys.defer_replacements(group, &tasks, settings);
    let member_tasks = assign_members(group, &tasks, &placements, &standbys, sticky);
    add_tasks(&mut assignments, group, &tasks, member_tasks);
    // One member is enough to trigger the probing rebalance. If all members rejoin immediately, none is needed.
    let probe_ms = (sticky || standbys.has_pending_moves).then(|| wall_ms.saturating_add(settings.probing_interval_ms));
    if let Some(at_ms) = probe_ms
        .into_iter()
        .chain(is_deferred.then_some(settings.replace_replicas_at_ms))
        .min()
        && let Some(assignment) = assignments
            .iter_mut()
            .find(|assignment| assignment.join_again_ms.is_none())
    {
        assignment.join_again_ms = Some(at_ms);
    }
    assignments
}

fn add_tasks(assignments: &mut [Instructions], group: &Group<'_>, tasks: &[Task<'_>], member_tasks: MemberTasks) {
    let inputs = |task: &Task<'_>| -> (TaskId, Vec<TopicPartition>) { (task.id, task.facts.inputs.clone()) };
    let by_id: BTreeMap<TaskId, &Task<'_>> = tasks.iter().map(|task| (task.id, task)).into_map();
    let process_of = |member: usize| group.members.get(member).map(|member| member.process);
    let mut waiting_processes = BTreeSet::new();
    for (task, member) in &member_tasks.active {
        let (Some(task), Some(assignment)) = (by_id.get(task), assignments.get_mut(*member)) else {
            continue;
        };
        if task.owners.iter().all(|owner| owner == member) {
            assignment.active.push(inputs(task));
            continue;
        }
        waiting_processes.extend(process_of(*member));
        if keeps_standby(group, task, *member) {
            assignment.standby.push(inputs(task));
        }
        // Another member still owns the task, so the task is withheld in this generation. The owner normally revokes
        // the task and rejoins, which completes the handover. If the owner restarts first, it receives this assignment
        // with nothing to revoke, and would not rejoin. So tell the owner explicitly to rejoin immediately.
        for owner in task.owners.iter().filter(|owner| *owner != member) {
            if let Some(owner) = assignments.get_mut(*owner) {
                owner.join_again_ms = Some(0);
            }
        }
    }
    for (task, member) in &member_tasks.standby {
        let (Some(task), Some(assignment)) = (by_id.get(task), assignments.get_mut(*member)) else {
            continue;
        };
        // A process that waits for a task starts no replica until the next generation. Otherwise it would then have
        // state for the replica's task and none for the awaited one, and the two tasks would change places.
        let waiting = process_of(*member).filter(|process| waiting_processes.contains(process));
        if waiting.is_none_or(|process| task.progress.get(process).is_some_and(|progress| progress.on_disk)) {
            assignment.standby.push(inputs(task));
        }
    }
    assignments.iter_mut().for_each(|assignment| assignment.standby.sort());
}

/// Returns whether `member` should run the task as a standby while it waits for the owner to revoke the task. This
/// requires that the member's process has local state for the task, and that no owner is in the same process.
fn keeps_standby(group: &Group<'_>, task: &Task<'_>, member: usize) -> bool {
    let Some(process) = group.members.get(member).map(|member| member.process) else {
        return false;
    };
    let is_in_same_process = |owner: &usize| group.members.get(*owner).is_some_and(|owner| owner.process == process);
    task.progress.get(process).is_some_and(|progress| progress.on_disk) && !task.owners.iter().any(is_in_same_process)
}
