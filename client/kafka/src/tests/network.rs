//! Tests routing, failover and timeouts.
use kafka_protocol::messages::ApiKey;
use millstream_cluster::TopicInfo;

use super::{
    mock::{Fault, Mock},
    *,
};

const SHORT_TIMEOUT: (&str, &str) = ("request.timeout.ms", "1500");
/// For tests in which no request may time out, even if the mock broker is descheduled.
const TOLERANT_TIMEOUT: (&str, &str) = ("request.timeout.ms", "4000");

#[test]
fn topics_are_created_and_deleted_at_the_controller_wherever_it_moves() {
    let mock = Mock::start(1);
    let mut admin = mock.connect(&[0, 1], &[]).admin("c").unwrap();
    let topic = TopicInfo::new("t", 0, 0, &[]);
    mock.inject(ApiKey::CreateTopics, Fault::Code(41));
    admin.create_topics(&[topic], LIMIT).unwrap();
    for controller in [1, 0] {
        mock.state().leader = controller;
        admin.delete_topics(&["t".into()], LIMIT).unwrap();
        assert_eq!(mock.count(controller, ApiKey::DeleteTopics), 1);
    }
}

#[test]
fn existing_and_new_clients_work_after_the_only_bootstrap_server_dies() {
    let mock = Mock::start(0);
    let cluster = mock.connect(&[0], &[]);
    let mut group = group(&cluster);
    commit(&mut *group).unwrap();
    mock.state().dead = Some(0);
    mock.state().leader = 1;
    wait_for(|| commit(&mut *group).ok());
    write(&mut *producer(&cluster, None), 8).unwrap();
    cluster.admin("c").unwrap().topics(LIMIT).unwrap();
}

/// A request gets no response while a follower of the coordinator's partition is silent.
#[test]
fn a_coordinator_is_looked_up_at_the_former_one_first() {
    let mock = Mock::start(1);
    let mut group = group(&mock.connect(&[0], &[]));
    commit(&mut *group).unwrap();
    mock.state().silent = Some(0);
    mock.inject(ApiKey::OffsetCommit, Fault::Disconnect);
    commit(&mut *group).unwrap_err();
    commit(&mut *group).unwrap();
    assert_eq!([0, 1].map(|node| mock.count(node, ApiKey::FindCoordinator)), [1, 1]);
}

#[test]
fn a_silent_bootstrap_server_delays_only_the_first_client() {
    let mock = Mock::start(1);
    mock.state().silent = Some(0);
    let cluster = mock.connect(&[0, 1], &[("socket.connection.setup.timeout.ms", "1500")]);
    cluster.admin("c").unwrap().topics(LIMIT).unwrap();
    commit(&mut *group(&cluster)).unwrap();
    write(&mut *producer(&cluster, None), 8).unwrap();
    assert_eq!(mock.count(0, ApiKey::ApiVersions), 1);
}

#[test]
fn rebootstrap_required_closes_every_connection_and_returns_to_the_bootstrap_servers() {
    for seen_by_admin in [false, true] {
        let mock = Mock::start(1);
        let cluster = mock.connect(&[0], &[]);
        let (mut group, mut producer) = (group(&cluster), producer(&cluster, None));
        commit(&mut *group).unwrap();
        write(&mut *producer, 8).unwrap();
        mock.state().requests.clear();
        mock.inject(ApiKey::Metadata, Fault::NoBrokers(129));
        if seen_by_admin {
            cluster.admin("c").unwrap().topics(LIMIT).unwrap();
        } else {
            let topic = producer.topic("t").unwrap();
            producer.partition_count_now(topic).unwrap();
        }
        assert!(mock.count(0, ApiKey::ApiVersions) > 0);
        mock.state().leader = 0;
        commit(&mut *group).unwrap();
        assert_eq!(mock.count(1, ApiKey::OffsetCommit), 0);
        mock.state().requests.clear();
        write(&mut *producer, 8).unwrap();
        assert!(mock.count(0, ApiKey::ApiVersions) + mock.count(1, ApiKey::ApiVersions) > 0);
        assert_eq!(mock.state().sequences, [2; 8]);
    }
}

#[test]
fn the_request_timeout_applies_to_group_requests() {
    let mock = Mock::start(0);
    mock.inject(ApiKey::OffsetCommit, Fault::NoResponse);
    let error = commit(&mut *group(&mock.connect(&[0], &[SHORT_TIMEOUT]))).unwrap_err();
    assert!(error.message.contains("within 1.5s"), "{error}");
}

#[test]
fn the_request_timeout_of_producers_overrides_the_common_one() {
    let mock = Mock::start(0);
    mock.inject(ApiKey::Produce, Fault::NoResponse);
    let properties = [("request.timeout.ms", "60000"), ("producer.request.timeout.ms", "1000")];
    write(&mut *producer(&mock.connect(&[0], &properties), None), 1).unwrap();
}

#[test]
fn a_response_that_is_still_arriving_does_not_time_out() {
    let mock = Mock::start(0);
    let cluster = mock.connect(&[0], &[TOLERANT_TIMEOUT]);
    for api in [ApiKey::OffsetCommit, ApiKey::Produce] {
        mock.inject(api, Fault::Trickle(Duration::from_secs(5)));
    }
    std::thread::scope(|scope| {
        scope.spawn(|| commit(&mut *group(&cluster)).unwrap());
        write(&mut *producer(&cluster, None), 1).unwrap();
    });
    assert_eq!(mock.count(0, ApiKey::Produce), 1);
}

#[test]
fn throttled_time_does_not_count_towards_the_request_timeout() {
    let mock = Mock::start(0);
    let mut producer = producer(&mock.connect(&[0], &[TOLERANT_TIMEOUT]), None);
    mock.inject(ApiKey::Produce, Fault::Throttle(5_000));
    write(&mut *producer, 1).unwrap();
    let connections = mock.count(0, ApiKey::ApiVersions);
    write(&mut *producer, 1).unwrap();
    assert_eq!(mock.count(0, ApiKey::ApiVersions), connections);
}

#[test]
fn idle_time_does_not_count_towards_the_delivery_timeout() {
    let mock = Mock::start(0);
    let properties = [TOLERANT_TIMEOUT, ("delivery.timeout.ms", "4500")];
    let mut producer = producer(&mock.connect(&[0], &properties), None);
    write(&mut *producer, 8).unwrap();
    std::thread::sleep(Duration::from_millis(4_600));
    write(&mut *producer, 8).unwrap();
    assert_eq!(mock.state().sequences, [2; 8]);
}

#[test]
fn the_batch_limit_of_a_topic_is_learned_once() {
    let mock = Mock::start(0);
    mock.state().max_message_bytes = Some(64_000);
    let mut producer = producer(&mock.connect(&[0], &[("linger.ms", "10000")]), None);
    for most in [10_000_000, 5_200_000] {
        write(&mut *producer, 5_000).unwrap();
        let sent = std::mem::take(&mut mock.state().produced_bytes);
        assert!(sent < most, "{sent} bytes were sent for 5 MB of records");
    }
    assert_eq!(mock.state().sequences, [1_250; 8]);
}
