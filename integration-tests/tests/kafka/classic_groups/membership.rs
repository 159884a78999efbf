//! Scenarios for the JoinGroup, SyncGroup, Heartbeat and LeaveGroup requests of a classic group member.
use std::time::{Duration, Instant};

use millstream::{
    cluster::{ErrorClass, kafka::KafkaCluster},
    internal::cluster::classic::ClassicResponse,
};

use super::support::{Member, PROTOCOL, assert_error_code, subscription};
use crate::support::unique;

const NO_RESPONSE_WAIT: Duration = Duration::from_millis(400);
/// The time limit for a step that must not block. A blocked step would wait for the session or rebalance timeout, which
/// is twice as long.
const TIME_LIMIT: Duration = Duration::from_secs(30);

pub(crate) fn first_member_becomes_leader_and_receives_its_assignment(kafka: &KafkaCluster) {
    let mut member = Member::new(kafka, &unique("first"));
    member.obtain_member_id();
    let name = member.identity.member_id.clone();
    assert!(name.starts_with("some-client-"), "{name}");
    member.begin_join(b"mine");
    let group = member.await_join();
    assert_eq!((group.generation, group.protocol.as_str()), (1, PROTOCOL));
    assert_eq!((&group.leader, &group.member_id), (&name, &name));
    let described: Vec<_> = group.members.iter().map(|m| (&m.member_id, &m.subscription)).collect();
    assert_eq!(described, [(&name, &subscription("in", b"mine"))]);
    assert!(!group.skip_assignment);

    member.begin_sync(&[(&name, b"all of it")]);
    assert_eq!(member.await_sync(), b"all of it");
    assert_eq!(member.heartbeat().unwrap(), ClassicResponse::Beaten);
    member.leave();
    let error = assert_error_code(member.heartbeat(), 25);
    assert_eq!(error.class, ErrorClass::Migrated);
}

pub(crate) fn a_pending_join_does_not_block_other_members(kafka: &KafkaCluster) {
    let group = unique("two");
    let mut first = Member::new(kafka, &group).join_alone(b"all");
    let mut second = Member::new(kafka, &group);
    second.obtain_member_id();
    second.begin_join(b"second");
    first.await_rebalance();
    second.expect_no_response(NO_RESPONSE_WAIT);
    // Heartbeats get a response while the other member's join is pending.
    assert_eq!(assert_error_code(first.heartbeat(), 27).class, ErrorClass::Retry);

    first.begin_join(b"first");
    let (led, followed) = (first.await_join(), second.await_join());
    assert_eq!((led.generation, followed.generation), (2, 2));
    assert_eq!(led.leader, first.identity.member_id);
    assert_eq!((led.members.len(), followed.members.len()), (2, 0));

    second.begin_sync(&[]);
    second.expect_no_response(NO_RESPONSE_WAIT);
    assert_eq!(first.heartbeat().unwrap(), ClassicResponse::Beaten);
    let (one, other) = (first.identity.member_id.clone(), second.identity.member_id.clone());
    first.begin_sync(&[(&one, b"half"), (&other, b"other half")]);
    assert_eq!(
        (first.await_sync(), second.await_sync()),
        (b"half".to_vec(), b"other half".to_vec())
    );

    // A heartbeat with an old generation is rejected, but the member stays in the group.
    first.identity.generation = 1;
    assert_eq!(assert_error_code(first.heartbeat(), 22).class, ErrorClass::Retry);
}

pub(crate) fn a_pending_join_does_not_block_leaving(kafka: &KafkaCluster) {
    let group = unique("leaving");
    let member = || {
        let mut member = Member::new(kafka, &group);
        member.session_ms = 60_000;
        member
    };
    let mut first = member().join_alone(b"all");
    let mut second = member();
    second.obtain_member_id();
    second.begin_join(b"");
    first.await_rebalance();
    let start = Instant::now();
    second.leave();
    assert!(start.elapsed() < TIME_LIMIT, "{:?}", start.elapsed());
    second.expect_no_response(NO_RESPONSE_WAIT);

    // The next member leaves before it has received its member ID, so the group must not wait for it.
    member().leave_during_first_join();
    let members = first.join(b"").members;
    assert_eq!(members.len(), 1);
    assert!(start.elapsed() < TIME_LIMIT, "{:?}", start.elapsed());
}

pub(crate) fn static_member_rejoins_without_a_rebalance(kafka: &KafkaCluster) {
    let group = unique("static");
    let mut before = Member::with_instance(kafka, &group, "thread-1").join_alone(b"its tasks");
    let mut after = Member::with_instance(kafka, &group, "thread-1");
    let joined = after.join(b"");
    assert_eq!(joined.generation, before.identity.generation);
    assert_ne!(joined.member_id, before.identity.member_id);
    // A broker that supports `skip_assignment` tells the returning member that it is the leader. Older brokers do not.
    let leads = joined.leader == joined.member_id;
    assert_eq!(
        (leads, joined.members.len()),
        (joined.skip_assignment, usize::from(leads))
    );
    after.begin_sync(&[]);
    assert_eq!(after.await_sync(), b"its tasks");

    let error = assert_error_code(before.heartbeat(), 82);
    assert_eq!(error.class, ErrorClass::Fatal);
    assert!(
        error.message.contains("thread-1") && error.message.contains("group.instance.id"),
        "{error}"
    );
    assert_eq!(after.heartbeat().unwrap(), ClassicResponse::Beaten);
    after.leave();
}

pub(crate) fn rejections_are_actionable(kafka: &KafkaCluster) {
    let group = unique("refused");
    let mut short_session = Member::new(kafka, &group);
    short_session.session_ms = 1;
    let response = short_session.send_with_retries(|member| member.begin_join(b""));
    let error = assert_error_code(response, 26);
    assert_eq!(error.class, ErrorClass::Fatal);
    assert!(error.message.contains("group.min.session.timeout.ms"), "{error}");
    assert!(error.message.contains(&group), "{error}");

    let mut first = Member::new(kafka, &group).join_alone(b"all");
    let mut other = Member::new(kafka, &group);
    other.protocol = "range".into();
    let response = other.send_with_retries(|member| member.begin_join(b""));
    let error = assert_error_code(response, 23);
    assert_eq!(error.class, ErrorClass::Retry);
    assert!(error.message.contains("members of another kind"), "{error}");
    first.leave();

    let response = Member::new(kafka, "").send_with_retries(|member| member.begin_join(b""));
    assert_eq!(assert_error_code(response, 24).class, ErrorClass::Fatal);
}

/// A JoinGroup request waits for the other members to rejoin, so the ordinary request timeout must not apply to it.
pub(crate) fn a_join_may_outlast_the_request_timeout(kafka: &KafkaCluster) {
    let group = unique("slow");
    let mut first = Member::new(kafka, &group).join_alone(b"all");
    let mut second = Member::new(kafka, &group);
    second.obtain_member_id();
    second.begin_join(b"");
    first.await_rebalance();
    for _ in 0..24 {
        second.expect_no_response(Duration::from_millis(500));
        assert_error_code(first.heartbeat(), 27);
    }
    first.begin_join(b"");
    assert_eq!((first.await_join().generation, second.await_join().generation), (2, 2));
}

/// Checks that the members find their coordinator again. The function `restart` restarts the only broker.
pub(crate) fn coordinator_is_rediscovered_after_a_restart(kafka: &KafkaCluster, restart: impl FnOnce()) {
    let group = unique("lost");
    let mut first = Member::new(kafka, &group).join_alone(b"all");
    let mut second = Member::new(kafka, &group);
    second.obtain_member_id();
    second.begin_join(b"");
    first.await_rebalance();
    restart();
    let error = second.await_response().unwrap_err();
    assert_eq!(error.class, ErrorClass::Retry, "{error}");

    // Existing members survive the restart. A pending join is lost and must be repeated.
    let response = first.send_with_retries(|member| member.begin_heartbeat());
    assert_eq!(response.map_err(|error| error.message), Ok(ClassicResponse::Beaten));
    let response = second.send_with_retries(|member| member.begin_join(b""));
    assert_eq!(assert_error_code(response, 25).class, ErrorClass::Migrated);
    second.identity.member_id.clear();
    second.obtain_member_id();
    second.begin_join(b"");
    first.await_rebalance();
    first.begin_join(b"");
    assert_eq!(first.await_join().members.len(), 2);
    second.await_join();
}
