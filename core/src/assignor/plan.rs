//! Computes the members' assignments from their subscriptions.
use std::collections::BTreeMap;

use super::{
    Instructions, Plan, Settings, TaskFacts,
    group::{Group, Task},
    placement::place_tasks,
    standbys::assign_standbys,
    threads::{MemberTasks, assign_members},
};
use crate::cluster::{QueryEndpoint, TaskId, TopicPartition, classic::JoinedMember};

/// Assigns the tasks. `wall_ms` is the leader's wall-clock time.
pub fn plan(members: &[JoinedMember], tasks: &BTreeMap<TaskId, TaskFacts>, settings: &Settings, wall_ms: i64) -> Plan {
    let (group, unreadable) = Group::read(members, settings);
    let mut assignments = vec![Instructions::default(); group.members.len()];
    if group.members.iter().any(|member| member.subscription.shutdown) {
        assignments
            .iter_mut()
            .for_each(|assignment| assignment.error = Instructions::SHUTDOWN);
    } else {
        // Lag is only an estimate unless all changelog end offsets are known, so it must not move any task.
        let sticky = tasks
            .values()
            .any(|task| task.end.is_none() && !task.changelogs.is_empty());
        let tasks = group.tasks(tasks);
        let (placements, loads) = place_tasks(&group, &tasks, settings.acceptable_lag, sticky);
        let standbys = assign_standbys(&group, &tasks, &placements, loads, settings, sticky);
        let member_tasks = assign_members(&group, &tasks, &placements, &standbys, sticky);
        add_tasks(&mut assignments, &group, &tasks, member_tasks);
        add_endpoints(&mut assignments, &group);
        // One member is enough to trigger the probing rebalance. If all members rejoin immediately, none is needed.
        if (sticky || standbys.unfinished)
            && let Some(assignment) = assignments
                .iter_mut()
                .find(|assignment| assignment.join_again_ms.is_none())
        {
            assignment.join_again_ms = Some(wall_ms.saturating_add(settings.probing_interval_ms));
        }
    }
    let ids = group.members.iter().map(|member| member.id.to_owned());
    let mut instructions: BTreeMap<String, Instructions> = ids.zip(assignments).collect();
    instructions.extend(unreadable.keys().map(|id| (id.clone(), Instructions::default())));
    Plan {
        instructions,
        unreadable,
    }
}

fn add_tasks(all: &mut [Instructions], group: &Group<'_>, tasks: &[Task<'_>], member_tasks: MemberTasks) {
    let inputs = |task: &Task<'_>| -> (TaskId, Vec<TopicPartition>) { (task.id, task.facts.inputs.clone()) };
    let by_id: BTreeMap<TaskId, &Task<'_>> = tasks.iter().map(|task| (task.id, task)).collect();
    for (task, member) in &member_tasks.active {
        let (Some(task), Some(assignment)) = (by_id.get(task), all.get_mut(*member)) else {
            continue;
        };
        if task.owners.iter().all(|owner| owner == member) {
            assignment.active.push(inputs(task));
            continue;
        }
        if keeps_standby(group, task, *member) {
            assignment.standby.push(inputs(task));
        }
        // Another member still owns the task. It revokes the task and rejoins, which completes the handover. The
        // explicit rebalance time covers an owner that restarts in between and receives this assignment.
        for owner in task.owners.iter().filter(|owner| *owner != member) {
            if let Some(owner) = all.get_mut(*owner) {
                owner.join_again_ms = Some(0);
            }
        }
    }
    for (task, member) in &member_tasks.standby {
        if let (Some(task), Some(assignment)) = (by_id.get(task), all.get_mut(*member)) {
            assignment.standby.push(inputs(task));
        }
    }
    all.iter_mut().for_each(|assignment| assignment.standby.sort());
}

/// Adds all query endpoints to every assignment.
fn add_endpoints(all: &mut [Instructions], group: &Group<'_>) {
    let mut endpoints = BTreeMap::<&(String, u16), QueryEndpoint>::new();
    for (member, assignment) in group.members.iter().zip(all.iter()) {
        let Some(address) = &member.subscription.endpoint else {
            continue;
        };
        let endpoint = endpoints.entry(address).or_insert_with(|| QueryEndpoint {
            host: address.0.clone(),
            port: address.1,
            ..QueryEndpoint::default()
        });
        let partitions = |tasks: &[(TaskId, Vec<TopicPartition>)]| -> Vec<TopicPartition> {
            tasks.iter().flat_map(|(_, inputs)| inputs.clone()).collect()
        };
        endpoint.active.extend(partitions(&assignment.active));
        endpoint.standby.extend(partitions(&assignment.standby));
    }
    let endpoints: Vec<QueryEndpoint> = endpoints.into_values().collect();
    all.iter_mut()
        .for_each(|assignment| assignment.endpoints.clone_from(&endpoints));
}

/// Returns whether the member's process has a replica of the task, which it maintains until the task is released.
fn keeps_standby(group: &Group<'_>, task: &Task<'_>, member: usize) -> bool {
    let Some(process) = group.members.get(member).map(|member| member.process) else {
        return false;
    };
    let same = |owner: &usize| group.members.get(*owner).is_some_and(|owner| owner.process == process);
    task.progress.get(process).is_some_and(|progress| progress.on_disk) && !task.owners.iter().any(same)
}
