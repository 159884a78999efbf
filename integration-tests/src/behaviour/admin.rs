//! Tests the administration of topics and groups.
use std::{slice, sync::Arc};

use millstream::{
    cluster::{Cluster, GroupKind, TaskId},
    internal::cluster::{
        HeartbeatRequest,
        classic::{ClassicIdentity, ClassicRequest, ClassicResponse, JoinGroup, SyncGroup},
    },
};

use super::{
    Outcome, TestNames,
    clients::{LIMIT, WakeCounter, admin, create_topics, eventually, producer, recreate_topic, with_retries},
    member::{Member, await_tasks, tasks, topology_reading},
};

/// A subscription that brokers can parse: version 0 of the consumer protocol, no topics, no user data.
const SUBSCRIPTION: [u8; 10] = [0, 0, 0, 0, 0, 0, 255, 255, 255, 255];

/// A topic is listed with its partitions until it is deleted.
pub fn a_topic_is_described_until_it_is_deleted(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let topic = names.topic("t");
    let requested = [names.topic("missing"), topic.clone()];
    create_topics(cluster, &[(topic.clone(), 8)])?;
    let mut admin = admin(cluster)?;
    assert!(admin.cluster_id(LIMIT)?.is_some_and(|id| !id.is_empty()));
    assert!(admin.topics(LIMIT)?.contains(&topic));
    let partitions: Vec<_> = (0..8).map(|partition| names.partition("t", partition)).collect();
    assert_eq!(admin.partitions(&requested, LIMIT)?, partitions);
    assert!(matches!(admin.topic_ids(&requested, LIMIT)?[..], [None, Some(_)]));
    let replication = admin.replication(&requested, LIMIT)?;
    assert!(matches!(&replication.replicas[..], [(name, 1..)] if *name == topic) && replication.brokers > 0);
    assert_eq!(
        admin.broker_setting("offset.metadata.max.bytes", LIMIT)?.as_deref(),
        Some("4096")
    );
    assert_eq!(admin.broker_setting("no.such.setting", LIMIT)?, None);
    assert!(admin.unwritable_topics(&requested, LIMIT)?.is_empty());
    assert!(admin.auto_create_topics(slice::from_ref(&topic), LIMIT)?.is_empty());

    admin.delete_topics(slice::from_ref(&topic), LIMIT)?;
    eventually("the topic to be deleted", || {
        Ok((!admin.topics(LIMIT)?.contains(&topic)).then_some(()))
    })?;
    assert_eq!(admin.topic_ids(&requested, LIMIT)?, [None, None]);
    Ok(())
}

/// Changing one setting of a topic keeps the others.
pub fn altering_one_topic_config_keeps_the_others(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let topic = names.topic("t");
    create_topics(cluster, &[(topic.clone(), 1)])?;
    let mut admin = admin(cluster)?;
    let settings = [("retention.ms", "86400001"), ("max.message.bytes", "64000")];
    for (name, value) in settings {
        admin.set_topic_configs(&topic, &[(name.into(), value.into())], LIMIT)?;
    }
    for (name, value) in settings.into_iter().rev() {
        eventually(name, || {
            let found = admin.topic_setting(&[topic.clone(), names.topic("missing")], name, LIMIT)?;
            Ok((found == [Some(value.to_owned()), None]).then_some(()))
        })?;
    }
    eventually("both settings", || {
        let found = admin.topic_settings(&topic, &settings.map(|(name, _)| name), LIMIT)?;
        Ok((found == settings.map(|(_, value)| Some(value.to_owned()))).then_some(()))
    })?;
    Ok(())
}

/// `partition_count_now` bypasses the producer's cached metadata.
pub fn a_producer_refreshes_a_partition_count(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let topic = names.topic("t");
    create_topics(cluster, &[(topic.clone(), 2)])?;
    let mut producer = producer(cluster)?;
    let handle = producer.topic(&topic)?;
    assert_eq!(producer.partition_count(handle)?, 2);
    recreate_topic(cluster, &topic, 8)?;
    eventually("the new partition count", || {
        Ok((producer.partition_count_now(handle)? == 8).then_some(()))
    })?;
    Ok(())
}

/// The admin client lists a member's tasks. Heartbeat responses report which endpoint hosts which partitions.
pub fn members_and_their_endpoints_are_listed(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("in"), 2)])?;
    let mut groups = cluster.group_admin("behaviour")?;
    assert_eq!(with_retries("members", || groups.members(&names.group(), LIMIT))?, None);
    assert_eq!(groups.protocol(&names.group(), LIMIT)?, None);
    let mut standbys = |count: &str| {
        let setting = [("streams.num.standby.replicas".to_owned(), count.to_owned())];
        groups.set_configs(&names.group(), &setting, LIMIT)
    };
    assert!(standbys("many").is_err());
    standbys("1")?;

    let mut member = Member::new(cluster, names, "a", &topology_reading(&[names.topic("in")]))?;
    // Brokers before Kafka 4.4 would reject the heartbeat if the client sent these.
    member.client.set_task_offsets(vec![(TaskId::new(0, 1), 7, Some(9))]);
    member.heartbeat(HeartbeatRequest {
        user_endpoint: Some(("localhost".into(), 7_001)),
        ..member.join_request()
    })?;
    await_tasks(&mut [&mut member], &[2])?;
    let endpoint = eventually("the member's endpoint", || {
        member.beat()?;
        let mut endpoints = member.client.take_endpoints().into_iter().flatten();
        Ok(endpoints.find(|endpoint| endpoint.active.len() == 2))
    })?;
    assert_eq!((&*endpoint.host, endpoint.port), ("localhost", 7_001));

    let mut group = groups.members(&names.group(), LIMIT)?.ok_or("no group")?;
    assert_eq!((group.kind, group.members.len()), (GroupKind::Streams, 1));
    assert_eq!(groups.protocol(&names.group(), LIMIT)?, Some(GroupKind::Streams));
    assert!(with_retries("groups", || groups.groups(LIMIT))?.contains(&names.group()));
    group.members[0].tasks.active.sort_unstable();
    assert_eq!(group.members[0].tasks.active, tasks(0..2));
    Ok(())
}

/// The only member of a classic group completes `JoinGroup`, `SyncGroup`, `Heartbeat` and `LeaveGroup`.
pub fn a_classic_member_gets_the_leaders_assignment(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    let mut member = cluster.classic_member("behaviour", &names.group(), Arc::new(WakeCounter::default()))?;
    let mut call = |request: ClassicRequest| {
        with_retries("the coordinator", || {
            member.send(request.clone());
            eventually("a response", || member.poll().transpose())
        })
    };
    let mut identity = ClassicIdentity::default();
    let joined = eventually("the join", || {
        let response = call(ClassicRequest::Join(JoinGroup {
            identity: identity.clone(),
            session_timeout_ms: 30_000,
            rebalance_timeout_ms: 30_000,
            protocols: vec![("stream".into(), SUBSCRIPTION.to_vec())],
        }))?;
        match response {
            ClassicResponse::Joined(joined) => return Ok(Some(joined)),
            ClassicResponse::Named(id) => identity.member_id = id,
            _ => {}
        }
        Ok(None)
    })?;
    assert_eq!(joined.leader, identity.member_id);
    assert_eq!(joined.members[0].subscription, SUBSCRIPTION);
    identity.generation = joined.generation;
    let synced = call(ClassicRequest::Sync(SyncGroup {
        identity: identity.clone(),
        protocol: joined.protocol,
        assignments: vec![(joined.member_id, b"assignment".to_vec())],
    }))?;
    assert_eq!(synced, ClassicResponse::Synced(b"assignment".to_vec()));
    assert_eq!(call(ClassicRequest::Beat(identity.clone()))?, ClassicResponse::Beaten);
    assert_eq!(call(ClassicRequest::Leave(identity))?, ClassicResponse::Left);
    Ok(())
}
