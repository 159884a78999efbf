//! Tests joining a streams group (KIP-1071): task assignment, internal topics, and the statuses in heartbeat responses.
use millstream::{
    cluster::{Cluster, ClusterError, ErrorClass, OffsetToCommit, TaskId, TopicInfo, TopicPartition},
    internal::cluster::{CopartitionGroup, HeartbeatResponse, SubtopologyDescription, TopologyDescription},
};

use super::{
    Outcome, TestNames,
    clients::{LIMIT, admin, create_topics},
    member::{Member, assert_rejected, await_tasks, heartbeat_until, join_group, tasks, topology_reading},
};

const MISSING_SOURCE_TOPICS: i8 = 1;
const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
const SHUTDOWN_APPLICATION: i8 = 4;

fn status(response: &HeartbeatResponse, code: i8) -> Option<&str> {
    let mut found = response.status.iter().filter(|(c, _)| *c == code);
    found.next().map(|(_, detail)| detail.as_str())
}

/// The first member is assigned all tasks. After it has acknowledged them, responses do not repeat the assignment.
pub fn first_member_is_assigned_all_tasks_once(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 4)])?;
    let mut member = join_group(cluster, names, "m", &topology_reading(&[names.topic("t")]), 4)?;
    assert_eq!(member.owned.active, tasks(0..4));
    let epoch = member.identity.member_epoch;
    for _ in 0..3 {
        let response = member.beat()?;
        assert_eq!((response.member_epoch, response.assigned), (epoch, None));
        assert!(response.status.is_empty(), "{:?}", response.status);
        assert!(response.heartbeat_interval_ms > 0);
    }
    Ok(())
}

/// The status `MISSING_SOURCE_TOPICS` names the topic. Once the topic exists, the member gets tasks without rejoining.
pub fn missing_source_topic_is_reported_until_created(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let topic = names.topic("t");
    let mut member = Member::new(cluster, names, "m", &topology_reading(std::slice::from_ref(&topic)))?;
    member.join()?;
    heartbeat_until(&mut [&mut member], "the status", |_, responses| {
        responses
            .iter()
            .all(|a| status(a, MISSING_SOURCE_TOPICS).is_some_and(|d| d.contains(&topic)))
    })?;
    assert!(member.owned.active.is_empty());
    create_topics(cluster, &[(topic, 3)])?;
    let responses = heartbeat_until(&mut [&mut member], "tasks", |members, responses| {
        members.iter().all(|m| m.owned.active.len() == 3)
            && responses.iter().all(|a| status(a, MISSING_SOURCE_TOPICS).is_none())
    })?;
    assert_eq!(responses.len(), 1);
    Ok(())
}

fn internal(name: &str, policy: &str) -> TopicInfo {
    TopicInfo::new(name, 0, -1, &[("cleanup.policy", policy)])
}

/// A repartition topic has as many partitions as its largest upstream topic. A changelog has one partition per task.
pub fn internal_topics_are_created_with_derived_partition_counts(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 3), (names.topic("u"), 5)])?;
    let repartition = names.topic("by-name-repartition");
    let changelog = names.topic("counts-changelog");
    let topology = TopologyDescription {
        subtopologies: vec![
            SubtopologyDescription {
                id: "0".into(),
                source_topics: vec![names.topic("t"), names.topic("u")],
                repartition_sink_topics: vec![repartition.clone()],
                ..SubtopologyDescription::default()
            },
            SubtopologyDescription {
                id: "1".into(),
                repartition_source_topics: vec![internal(&repartition, "delete")],
                state_changelog_topics: vec![internal(&changelog, "compact")],
                ..SubtopologyDescription::default()
            },
        ],
    };
    let member = join_group(cluster, names, "m", &topology, 10)?;
    let task = |subtopology| move |partition| TaskId { subtopology, partition };
    let expected: Vec<TaskId> = (0..5).map(task(0)).chain((0..5).map(task(1))).collect();
    assert_eq!(member.owned.active, expected);
    let mut counts = admin(cluster)?.partition_counts(&[repartition.clone(), changelog.clone()], LIMIT)?;
    counts.sort();
    assert_eq!(counts, [(repartition, 5), (changelog, 5)]);
    Ok(())
}

/// If co-partitioned topics have different partition counts, the heartbeat status names both topics and both counts.
pub fn copartitioning_mismatch_is_reported_as_status(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let (left, right) = (names.topic("left"), names.topic("right"));
    create_topics(cluster, &[(left.clone(), 2), (right.clone(), 4)])?;
    let mut topology = topology_reading(&[left.clone(), right.clone()]);
    for subtopology in &mut topology.subtopologies {
        subtopology.copartition_groups = vec![CopartitionGroup {
            source_topics: vec![0, 1],
            repartition_source_topics: Vec::new(),
        }];
    }
    let mut member = Member::new(cluster, names, "m", &topology)?;
    member.join()?;
    heartbeat_until(&mut [&mut member], "the status", |_, responses| {
        let names_both = |d: &str| d.contains(&format!("{left}=2")) && d.contains(&format!("{right}=4"));
        responses
            .iter()
            .all(|a| status(a, INCORRECTLY_PARTITIONED_TOPICS).is_some_and(names_both))
    })?;
    assert!(member.owned.active.is_empty());
    Ok(())
}

/// The first member determines the group's topology, which persists after all members have left.
pub fn another_topology_is_rejected(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1), (names.topic("u"), 1)])?;
    let mut first = join_group(cluster, names, "a", &topology_reading(&[names.topic("t")]), 1)?;
    let mut second = Member::new(
        cluster,
        names,
        "b",
        &topology_reading(&[names.topic("t"), names.topic("u")]),
    )?;
    let assert_join_fails = |second: &mut Member| {
        second.identity.member_epoch = 0;
        let outcome = second.join();
        assert_rejected(&outcome, ErrorClass::Fatal, 42);
    };
    assert_join_fails(&mut second);
    first.leave()?;
    assert_join_fails(&mut second);
    Ok(())
}

/// To change a group's topology, an admin client reads the committed offsets, deletes the group and commits the offsets
/// again. The coordinator rejects the deletion and the commit while the group has members.
pub fn recreated_group_accepts_a_new_topology_and_offsets(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let (group, topics) = (names.group(), [names.topic("t"), names.topic("u")]);
    create_topics(cluster, &topics.clone().map(|t| (t, 1)))?;
    let mut groups = cluster.group_admin("behaviour")?;
    assert_eq!(groups.describe(&group, LIMIT)?, None);
    groups.delete(&group, LIMIT)?;
    let old = topology_reading(&topics[..1]);
    let mut first = join_group(cluster, names, "a", &old, 1)?;
    let description = groups.describe(&group, LIMIT)?.ok_or("the group is missing")?;
    assert_eq!((description.members, description.topology.as_ref()), (1, Some(&old)));
    let at = |topic: &String| OffsetToCommit::new(TopicPartition::new(topic.as_str(), 0), 0, "kept");
    let offsets: Vec<OffsetToCommit> = topics.iter().map(at).collect();
    let rejections = [groups.delete(&group, LIMIT), groups.commit(&group, &offsets, LIMIT)];
    let migrated = |r: &Result<(), ClusterError>| matches!(r, Err(e) if e.class == ErrorClass::Migrated);
    assert!(rejections.iter().all(migrated), "{rejections:?}");
    first.leave()?;
    groups.commit(&group, &offsets, LIMIT)?;
    let mut kept = groups.committed(&group, LIMIT)?;
    kept.sort_by(|a, b| a.partition.cmp(&b.partition));
    assert_eq!(kept, offsets);
    groups.delete(&group, LIMIT)?;
    assert_eq!(groups.committed(&group, LIMIT)?, []);
    groups.commit(&group, &offsets, LIMIT)?;
    assert_eq!(
        groups.describe(&group, LIMIT)?,
        None,
        "committing offsets must not create a streams group"
    );
    join_group(cluster, names, "b", &topology_reading(&topics), 1)?;
    assert_eq!(groups.committed(&group, LIMIT)?.len(), 2);
    Ok(())
}

/// The coordinator compares topic lists in order. The same topics in another order count as a different topology.
pub fn the_order_of_source_topics_is_part_of_the_topology(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let topics = [names.topic("t"), names.topic("u")];
    create_topics(cluster, &topics.clone().map(|t| (t, 1)))?;
    let sorted = topology_reading(&topics);
    let mut reversed = sorted.clone();
    reversed
        .subtopologies
        .iter_mut()
        .for_each(|s| s.source_topics.reverse());
    join_group(cluster, names, "a", &sorted, 1)?;
    let outcome = Member::new(cluster, names, "b", &reversed)?.join();
    assert_rejected(&outcome, ErrorClass::Fatal, 42);
    assert!(Member::new(cluster, names, "c", &sorted)?.join().is_ok());
    Ok(())
}

/// When one member requests an application shutdown, all members receive that status. No member loses its tasks.
pub fn a_shutdown_request_reaches_every_member(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 2)])?;
    let topology = topology_reading(&[names.topic("t")]);
    let mut first = join_group(cluster, names, "a", &topology, 2)?;
    let mut second = Member::new(cluster, names, "b", &topology)?;
    second.join()?;
    await_tasks(&mut [&mut first, &mut second], &[1, 1])?;
    second.request_shutdown()?;
    heartbeat_until(&mut [&mut first, &mut second], "the status", |_, responses| {
        responses
            .iter()
            .all(|a| status(a, SHUTDOWN_APPLICATION).is_some_and(|d| d.contains('b')))
    })?;
    assert_eq!((first.owned.active.len(), second.owned.active.len()), (1, 1));
    Ok(())
}

/// A join fails fatally if it has no topology, no rebalance timeout or no source topics, or if it claims to own tasks.
pub fn a_join_without_topology_is_rejected(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let mut member = Member::new(cluster, names, "m", &topology_reading(&[names.topic("t")]))?;
    let mut requests = [member.join_request(), member.join_request(), member.join_request()];
    requests[0].topology = None;
    requests[1].rebalance_timeout_ms = -1;
    if let Some(owned) = &mut requests[2].owned {
        owned.active = tasks(0..1);
    }
    for request in requests {
        let outcome = member.heartbeat(request);
        assert_rejected(&outcome, ErrorClass::Fatal, 42);
    }
    let mut sourceless = Member::new(cluster, names, "m", &topology_reading(&[]))?;
    let outcome = sourceless.join();
    assert_rejected(&outcome, ErrorClass::Fatal, 130);
    Ok(())
}

/// A heartbeat from an unknown member fails with `UNKNOWN_MEMBER_ID` (25). The member must drop its tasks and rejoin.
pub fn a_heartbeat_of_an_unknown_member_is_rejected(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1)])?;
    let topology = topology_reading(&[names.topic("t")]);
    let member = join_group(cluster, names, "a", &topology, 1)?;
    let mut unknown_member = Member::new(cluster, names, "b", &topology)?;
    unknown_member.identity.member_epoch = member.identity.member_epoch;
    let outcome = unknown_member.beat();
    assert_rejected(&outcome, ErrorClass::Migrated, 25);
    Ok(())
}
