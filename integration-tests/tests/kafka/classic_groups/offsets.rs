//! Checks that an offset commit is rejected unless it has the group's current generation and a known member ID.
use millstream::{
    cluster::{Cluster, ErrorClass, OffsetToCommit, Result, TopicPartition, kafka::KafkaCluster},
    internal::cluster::{GroupClient, GroupIdentity, GroupRequest, GroupResponse},
};

use super::{
    support::{Member, assert_error_code},
    topics,
};
use crate::support::{TIMEOUT, unique, wait_for, waker};

fn call(client: &mut dyn GroupClient, request: GroupRequest) -> Result<GroupResponse> {
    let id = client.send(request);
    let (response_id, response) = wait_for("an offset response", || client.poll());
    assert_eq!(response_id, id);
    response
}

pub(crate) fn commits_are_fenced_by_the_generation(kafka: &KafkaCluster) {
    let (group, topic) = (unique("offsets"), topics::create(kafka, 2));
    let mut member = Member::new(kafka, &group).join_alone(b"all");
    let mut client = kafka.group("some-client", &group, waker()).unwrap();
    let at = |partition| TopicPartition::new(topic.as_str(), partition);
    let offset = |offset, metadata: &str| OffsetToCommit::new(at(1), offset, metadata);
    let mut commit = |member_id: &str, generation, offset| {
        let identity = GroupIdentity::new(&group, member_id, generation);
        let offsets = vec![offset];
        call(&mut *client, GroupRequest::CommitOffsets { identity, offsets })
    };
    let (id, now) = (member.identity.member_id.clone(), member.identity.generation);
    assert_eq!(now, 1);
    assert!(matches!(
        commit(&id, now, offset(5, "of one")),
        Ok(GroupResponse::CommitOffsets)
    ));

    assert_eq!(member.join(b"other bytes").generation, 2);
    member.begin_sync(&[(&id, b"all")]);
    assert_eq!(member.await_sync(), b"all");
    assert_error_code(commit(&id, 1, offset(6, "late")), 22);
    assert_eq!(
        assert_error_code(commit("nobody", 2, offset(6, "stranger")), 25).class,
        ErrorClass::Migrated
    );
    assert!(matches!(
        commit(&id, 2, offset(7, "of two")),
        Ok(GroupResponse::CommitOffsets)
    ));

    let request = GroupRequest::FetchOffsets {
        identity: None,
        partitions: vec![at(0), at(1)],
        require_stable: true,
    };
    match call(&mut *client, request) {
        Ok(GroupResponse::FetchOffsets(offsets)) => assert_eq!(offsets, [offset(7, "of two")]),
        other => panic!("{other:?} has no offsets"),
    }

    // Commit as a non-member while the group is empty.
    member.leave();
    let mut admin = kafka.group_admin("some-admin").unwrap();
    assert_eq!(admin.committed(&group, TIMEOUT).unwrap(), [offset(7, "of two")]);
    admin.commit(&group, &[offset(9, "by hand")], TIMEOUT).unwrap();
    assert_eq!(admin.committed(&group, TIMEOUT).unwrap(), [offset(9, "by hand")]);
    admin.delete(&group, TIMEOUT).unwrap();
    assert_eq!(admin.committed(&group, TIMEOUT).unwrap(), []);
}
