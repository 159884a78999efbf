//! Topic administration, which the leader of a classic group performs itself.
use millstream::cluster::{Cluster, Isolation, TopicInfo, TopicPartition, kafka::KafkaCluster};

use crate::support::{TIMEOUT, unique, wait_for};

pub(crate) fn create(kafka: &KafkaCluster, partitions: i32) -> String {
    let topic = TopicInfo::new(&unique("topic"), partitions, 0, &[("cleanup.policy", "delete")]);
    let mut admin = kafka.admin("some-admin").unwrap();
    admin.create_topics(std::slice::from_ref(&topic), TIMEOUT).unwrap();
    topic.name
}

pub(crate) fn topics_are_created_altered_and_deleted(kafka: &KafkaCluster) {
    let (three, default) = (create(kafka, 3), create(kafka, 0));
    let mut admin = kafka.admin("some-admin").unwrap();
    let both = [three.clone(), default.clone()];
    let mut counts = admin.partition_counts(&both, TIMEOUT).unwrap();
    counts.sort();
    let mut expected = [(three.clone(), 3), (default.clone(), 1)];
    expected.sort();
    assert_eq!(counts, expected);

    let policy = |admin: &mut dyn millstream::cluster::Admin| {
        admin
            .topic_setting(std::slice::from_ref(&three), "cleanup.policy", TIMEOUT)
            .unwrap()
    };
    assert_eq!(policy(&mut *admin), [Some("delete".to_owned())]);
    admin
        .set_topic_configs(&three, &[("cleanup.policy".into(), "compact".into())], TIMEOUT)
        .unwrap();
    wait_for("the new setting", || {
        (policy(&mut *admin) == [Some("compact".to_owned())]).then_some(())
    });

    let last = TopicPartition::new(three.as_str(), 2);
    assert_eq!(
        admin.offsets(&[last], Isolation::ReadCommitted, TIMEOUT).unwrap(),
        [(0, 0)]
    );

    admin.delete_topics(&both, TIMEOUT).unwrap();
    wait_for("the end of both topics", || {
        admin.partition_counts(&both, TIMEOUT).unwrap().is_empty().then_some(())
    });
}
