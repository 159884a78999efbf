//! Offset commits: fencing, visibility and transactions.
use std::sync::Arc;

use millstream::{
    cluster::{Cluster, ErrorClass, OffsetToCommit, Result, TopicPartition},
    internal::cluster::{GroupClient, GroupIdentity, GroupRequest, GroupResponse, Producer, codes::ILLEGAL_GENERATION},
};

use super::{
    Outcome, TestNames,
    clients::{
        LIMIT, WakeCounter, create_topics, eventually, flush, poll_until_done, request_once, request_with_retries,
        send, timeout_error, transactional,
    },
    member::{Member, await_tasks, heartbeat_until, join_group, topology_reading},
};

fn offset(partition: &TopicPartition, offset: i64, metadata: &str) -> OffsetToCommit {
    OffsetToCommit::new(partition.clone(), offset, metadata)
}

fn commit(client: &mut dyn GroupClient, identity: &GroupIdentity, offsets: &[OffsetToCommit]) -> Result<()> {
    let request = GroupRequest::CommitOffsets {
        identity: identity.clone(),
        offsets: offsets.to_vec(),
    };
    request_with_retries(client, &request).map(|_| ())
}

/// Fetches the stable committed offsets, as a sorted list of `(partition, offset, metadata)`.
fn committed(
    client: &mut dyn GroupClient,
    identity: Option<&GroupIdentity>,
    partitions: &[TopicPartition],
) -> Result<Vec<(i32, i64, String)>> {
    let request = GroupRequest::FetchOffsets {
        identity: identity.cloned(),
        partitions: partitions.to_vec(),
        require_stable: true,
    };
    match request_with_retries(client, &request)? {
        GroupResponse::FetchOffsets(found) => {
            let mut found: Vec<_> = found
                .into_iter()
                .map(|o| (o.partition.partition, o.offset, o.metadata))
                .collect();
            found.sort();
            Ok(found)
        }
        _ => Err(timeout_error("offsets")),
    }
}

fn commit_transaction(producer: &mut dyn Producer, offsets: &[OffsetToCommit], identity: &GroupIdentity) -> Result<()> {
    poll_until_done("commit", || match producer.poll_commit(offsets, identity) {
        // It could continue with a newer identity, but there is none.
        Err(error) if error.code == ILLEGAL_GENERATION => {
            assert!(producer.survives_new_generation() || error.class != ErrorClass::Retry);
            Err(error.of_class(ErrorClass::Migrated))
        }
        other => other,
    })
}

/// Members and non-members can fetch committed offsets and metadata. A partition without a commit has no offset.
pub fn offsets_are_committed_with_their_metadata(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 2)])?;
    let (p0, p1) = (names.partition("t", 0), names.partition("t", 1));
    let mut member = join_group(cluster, names, "m", &topology_reading(&[names.topic("t")]), 2)?;
    let identity = member.identity.clone();
    let all = [p0.clone(), p1];
    assert_eq!(committed(&mut *member.client, Some(&identity), &all)?, []);
    commit(&mut *member.client, &identity, &[offset(&p0, 7, "AgAAAAAAAAAB")])?;
    let expected = [(0, 7, "AgAAAAAAAAAB".to_owned())];
    assert_eq!(committed(&mut *member.client, Some(&identity), &all)?, expected);
    let mut non_member = cluster.group("behaviour", &names.group(), Arc::new(WakeCounter::default()))?;
    assert_eq!(committed(&mut *non_member, None, &all)?, expected);
    commit(&mut *member.client, &identity, &[offset(&p0, 3, "")])?;
    assert_eq!(
        committed(&mut *non_member, None, &all)?,
        [(0, 3, String::new())],
        "offsets may go back"
    );
    Ok(())
}

/// Offsets are committed or aborted with their transaction.
pub fn offsets_commit_or_abort_with_their_transaction(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1), (names.topic("out"), 1)])?;
    let (source, out) = (names.partition("t", 0), names.partition("out", 0));
    let mut member = join_group(cluster, names, "m", &topology_reading(&[names.topic("t")]), 1)?;
    let identity = member.identity.clone();
    let mut producer = transactional(cluster, &names.transactional_id("p"), LIMIT)?;
    producer.begin_transaction()?;
    send(&mut *producer, &out, "k", "v")?;
    commit_transaction(&mut *producer, &[offset(&source, 5, "five")], &identity)?;
    let partitions = [source.clone()];
    assert_eq!(
        committed(&mut *member.client, Some(&identity), &partitions)?,
        [(0, 5, "five".to_owned())]
    );

    // A transaction may contain only offsets and no records.
    producer.begin_transaction()?;
    commit_transaction(&mut *producer, &[offset(&source, 6, "six")], &identity)?;
    assert_eq!(
        committed(&mut *member.client, Some(&identity), &partitions)?,
        [(0, 6, "six".to_owned())]
    );

    // The coordinator rejects a commit with a wrong epoch. A new producer aborts it, and the offset is unchanged.
    producer.begin_transaction()?;
    send(&mut *producer, &out, "k", "w")?;
    let wrong_identity = GroupIdentity {
        member_epoch: identity.member_epoch + 1,
        ..identity.clone()
    };
    assert!(commit_transaction(&mut *producer, &[offset(&source, 7, "seven")], &wrong_identity).is_err());
    drop(producer);
    transactional(cluster, &names.transactional_id("p"), LIMIT)?;
    assert_eq!(
        committed(&mut *member.client, Some(&identity), &partitions)?,
        [(0, 6, "six".to_owned())]
    );
    Ok(())
}

/// An offset fetch with `require_stable` returns the last committed offset or a `Retry` error. It never returns the
/// offset of an open transaction. A fetch immediately after a commit returns the newly committed offset.
pub fn stable_offset_fetch_ignores_open_transactions(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1), (names.topic("out"), 1)])?;
    let (source, out) = (names.partition("t", 0), names.partition("out", 0));
    let mut member = join_group(cluster, names, "m", &topology_reading(&[names.topic("t")]), 1)?;
    let identity = member.identity.clone();
    let mut producer = transactional(cluster, &names.transactional_id("p"), LIMIT)?;
    let fetch = || GroupRequest::FetchOffsets {
        identity: None,
        partitions: vec![source.clone()],
        require_stable: true,
    };
    let mut groups = cluster.group_admin("behaviour")?;
    for round in 1..=20 {
        member.beat()?;
        producer.begin_transaction()?;
        send(&mut *producer, &out, "k", "v")?;
        flush(&mut *producer)?;
        let before = request_once(&mut *member.client, fetch());
        match before {
            Ok(GroupResponse::FetchOffsets(found)) => {
                let settled = found.first().map_or(0, |o| o.offset);
                assert_eq!(settled, round - 1, "the open transaction does not count yet");
            }
            Err(error) => assert_eq!(error.class, ErrorClass::Retry, "{error}"),
            Ok(_) => return Err("unexpected response type".into()),
        }
        commit_transaction(&mut *producer, &[offset(&source, round, "")], &identity)?;
        let settled = committed(&mut *member.client, None, std::slice::from_ref(&source))?;
        assert_eq!(
            settled,
            [(0, round, String::new())],
            "a stable read right after the commit sees it"
        );
        assert_eq!(
            groups.last_committed(&identity.group_id, LIMIT)?,
            [offset(&source, round, "")]
        );
    }
    Ok(())
}

/// A commit is rejected if its member epoch is newer than the current epoch, or older than the task's assignment.
pub fn commit_with_a_wrong_epoch_is_rejected(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1), (names.topic("out"), 1)])?;
    let source = names.partition("t", 0);
    let mut member = join_group(cluster, names, "m", &topology_reading(&[names.topic("t")]), 1)?;
    let identity = member.identity.clone();
    for epoch in [identity.member_epoch + 1, 0, identity.member_epoch - 1] {
        let wrong_identity = GroupIdentity {
            member_epoch: epoch,
            ..identity.clone()
        };
        assert_commit_rejected(cluster, names, &mut member, &wrong_identity)?;
    }
    assert_eq!(committed(&mut *member.client, Some(&identity), &[source])?, []);
    Ok(())
}

/// A client that is not a group member cannot commit.
pub fn commit_by_an_unknown_member_is_rejected(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1), (names.topic("out"), 1)])?;
    let source = names.partition("t", 0);
    let mut member = join_group(cluster, names, "m", &topology_reading(&[names.topic("t")]), 1)?;
    let identity = member.identity.clone();
    let non_member = GroupIdentity {
        member_id: "stranger".into(),
        ..identity.clone()
    };
    assert_commit_rejected(cluster, names, &mut member, &non_member)?;
    let fetched = committed(&mut *member.client, Some(&non_member), std::slice::from_ref(&source));
    assert!(
        matches!(&fetched, Err(e) if e.class == ErrorClass::Migrated),
        "{fetched:?}"
    );
    assert_eq!(committed(&mut *member.client, Some(&identity), &[source])?, []);
    Ok(())
}

/// Asserts that transactional and plain commits with this identity both fail with `Migrated`.
fn assert_commit_rejected(
    cluster: &dyn Cluster,
    names: &TestNames,
    member: &mut Member,
    identity: &GroupIdentity,
) -> Outcome {
    let source = names.partition("t", 0);
    let plain = commit(&mut *member.client, identity, &[offset(&source, 9, "")]);
    assert!(matches!(&plain, Err(e) if e.class == ErrorClass::Migrated), "{plain:?}");
    let mut producer = transactional(cluster, &names.transactional_id("refused"), LIMIT)?;
    producer.begin_transaction()?;
    send(&mut *producer, &names.partition("out", 0), "k", "v")?;
    let transactional_commit = commit_transaction(&mut *producer, &[offset(&source, 9, "")], identity);
    assert!(
        matches!(&transactional_commit, Err(e) if e.class == ErrorClass::Migrated),
        "{transactional_commit:?}"
    );
    Ok(())
}

/// After a rebalance, a commit with the old member epoch is accepted only for the tasks that the member has kept.
pub fn old_epoch_commits_only_retained_tasks(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 2)])?;
    let topology = topology_reading(&[names.topic("t")]);
    let mut first = join_group(cluster, names, "a", &topology, 2)?;
    let old = first.identity.clone();
    let mut second = Member::new(cluster, names, "b", &topology)?;
    second.join()?;
    await_tasks(&mut [&mut first, &mut second], &[1, 1])?;
    heartbeat_until(&mut [&mut first], "the new epoch", |members, _| {
        members.iter().all(|m| m.identity.member_epoch > old.member_epoch)
    })?;
    let kept = first.owned.active.first().map_or(0, |t| t.partition);
    let (retained, revoked) = (names.partition("t", kept), names.partition("t", 1 - kept));
    commit(&mut *first.client, &old, &[offset(&retained, 4, "")])?;
    let both = commit(
        &mut *first.client,
        &old,
        &[offset(&retained, 5, ""), offset(&revoked, 5, "")],
    );
    assert!(matches!(&both, Err(e) if e.class == ErrorClass::Migrated), "{both:?}");
    let all = [retained, revoked];
    eventually("the offsets", || {
        Ok((committed(&mut *first.client, None, &all)? == [(kept, 4, String::new())]).then_some(()))
    })?;
    Ok(())
}

/// A member that has left the group can no longer commit.
pub fn commit_after_leaving_is_rejected(cluster: &dyn Cluster, names: &TestNames) -> Outcome {
    create_topics(cluster, &[(names.topic("t"), 1), (names.topic("out"), 1)])?;
    let topology = topology_reading(&[names.topic("t")]);
    let mut departed = join_group(cluster, names, "a", &topology, 1)?;
    let identity = departed.identity.clone();
    let mut remaining = Member::new(cluster, names, "b", &topology)?;
    remaining.join()?;
    departed.leave()?;
    assert_commit_rejected(cluster, names, &mut departed, &identity)?;
    await_tasks(&mut [&mut remaining], &[1])?;
    remaining.leave()?;
    assert_commit_rejected(cluster, names, &mut departed, &identity)?;
    Ok(())
}
