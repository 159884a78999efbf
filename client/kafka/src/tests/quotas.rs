//! Throttled responses, and requests that a cluster lacks.
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiKey;
use millstream_cluster::{
    Cluster, ErrorClass, TopicInfo,
    internal::{
        GroupIdentity, GroupRequest,
        codes::{THROTTLING_QUOTA_EXCEEDED, UNSUPPORTED_VERSION},
    },
};

use super::{
    LIMIT, group,
    mock::{Fault, Mock},
    partition, producer, wait_for, write,
};

#[test]
fn an_admin_call_outlasts_a_throttle_time_above_its_timeout() {
    let mock = Mock::start(0);
    let cluster = mock.connect(&[0], &[]);
    let (mut admin, stopwatch) = (cluster.admin("c").unwrap(), cluster.throttling().stopwatch());
    mock.inject(ApiKey::Metadata, Fault::Throttle(3_000));
    admin.cluster_id(LIMIT).unwrap();
    admin.cluster_id(Duration::from_secs(2)).unwrap();
    assert!(stopwatch.throttled() > Duration::from_millis(2_900));
    assert!(cluster.throttling().hint().contains("request_percentage"));
}

#[test]
fn an_exceeded_mutation_quota_keeps_its_code_and_is_retriable() {
    let mock = Mock::start(0);
    let mut admin = mock.connect(&[0], &[]).admin("c").unwrap();
    let mut create = || admin.create_topics(&[TopicInfo::new("t", 1, 1, &[])], Duration::from_secs(2));
    (0..2).for_each(|_| mock.inject(ApiKey::CreateTopics, Fault::Throttle(2_500)));
    let error = create().unwrap_err();
    assert_eq!(
        (error.class, error.code),
        (ErrorClass::Retry, THROTTLING_QUOTA_EXCEEDED)
    );
    assert!(error.message.contains("controller_mutation_rate"), "{error}");
    create().unwrap();
}

#[test]
fn throttled_time_does_not_count_towards_the_delivery_timeout() {
    let mock = Mock::start(0);
    let mut producer = producer(&mock.connect(&[0], &[("delivery.timeout.ms", "3000")]), None);
    mock.inject(ApiKey::Produce, Fault::Throttle(4_000));
    write(&mut *producer, 1).unwrap();
    write(&mut *producer, 1).unwrap();
}

#[test]
fn a_missing_request_is_not_retried() {
    let mock = Mock::start(0);
    mock.state().missing = vec![
        ApiKey::DeleteRecords,
        ApiKey::DescribeConfigs,
        ApiKey::IncrementalAlterConfigs,
    ];
    let (mut admin, start) = (mock.connect(&[0], &[]).admin("c").unwrap(), Instant::now());
    assert_eq!(
        admin.topic_setting(&["t".into()], "cleanup.policy", LIMIT).unwrap(),
        [None]
    );
    for failed in [
        admin.delete_records(&[(partition(), 1)], LIMIT),
        admin.set_topic_configs("t", &[], LIMIT),
    ] {
        let error = failed.unwrap_err();
        assert_eq!((error.class, error.code), (ErrorClass::Fatal, UNSUPPORTED_VERSION));
    }
    assert!(start.elapsed() < LIMIT / 2);
}

#[test]
fn an_unknown_group_has_no_offsets_unless_a_member_asks() {
    let mock = Mock::start(0);
    let cluster = mock.connect(&[0], &[]);
    (0..2).for_each(|_| mock.inject(ApiKey::OffsetFetch, Fault::Code(69)));
    let mut groups = cluster.group_admin("c").unwrap();
    assert_eq!(groups.committed("g", LIMIT).unwrap(), []);
    let mut member = group(&cluster);
    member.send(GroupRequest::FetchOffsets {
        identity: Some(GroupIdentity::new("g", "m", 1)),
        partitions: vec![partition()],
        require_stable: true,
    });
    assert_eq!(wait_for(|| member.poll()).1.unwrap_err().class, ErrorClass::Migrated);
}
