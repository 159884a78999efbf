//! Test vectors for heartbeats, captured from a Kafka 4.3.1 broker and its Java client.
use std::sync::Arc;

use bytes::{Buf, Bytes};
use kafka_protocol::protocol::StrBytes;
use millstream_cluster::{
    QueryEndpoint, TaskId, TopicInfo, TopicPartition,
    internal::{HeartbeatRequest, MemberDescription, SubtopologyDescription, TaskLists, TopologyDescription},
};

use super::{
    describe,
    heartbeat::{FRAME, Response, decode_response, encode_request},
    primitives::Decoded,
};
use crate::{connection::frame::encode_frame, tests::from_hex};

const JOIN: &str = "0058000000000001000163000267026d00000000ffffffff0000000493e001000000000202300204696e3401010101010000 \
     0101010270ff0100000000";
const JOIN_RESPONSE: &str = "000000010000000000000000026d000000020000138800000000000000000102023005000000000000000100000002000000 \
     03000101000000000100";
const ACK: &str = "0058000000000002000163000267026d00000002000000000000ffffffffff02023005000000000000000100000002000000 \
     0300010100ff0000000000";
const HEARTBEAT: &str = "0058000000000003000163000267026d00000002000000000000ffffffffff00000000ff0000000000";
const HEARTBEAT_RESPONSE: &str = "000000030000000000000000026d0000000200001388000000000000000001000000000000000000";
const LEAVE: &str = "0058000000000004000163000267026dffffffff000000000000ffffffffff00000000ff0000000000";
const LEAVE_RESPONSE: &str = "000000040000000000000000026dffffffff00000000000000000000000001000000000000000000";
const UNKNOWN_MEMBER_RESPONSE: &str = "0000000500000000000019254d656d626572206d206973206e6f742061206d656d626572206f662067726f757020672e0100 \
     00000000000000000000000000000001000000000000000000";
const JOIN_INTERNAL: &str = "0058000000000001000163000267026d00000000ffffffff0000000493e001000000000302300204696e3401010202720101 \
     0002310101020273000000000000020f636c65616e75702e706f6c69637908636f6d70616374000001020272000000000000 \
     020f636c65616e75702e706f6c6963790764656c657465000001000001010102700102680009000100000000";
const WAIT_RESPONSE: &str = "000000010000000000000000026d0000000100001388000000000000000003054241737369676e6d656e742064656c617965 \
     642064756520746f2074686520636f6e6669677572656420696e697469616c20726562616c616e63652064656c61792e0003 \
     22496e7465726e616c20746f7069637320617265206d697373696e673a20722c207300010101000000000202680009000101 \
     0000";
const READY_RESPONSE: &str = "000000060000000000000000026d000000030000138800000000000000000103023005000000000000000100000002000000 \
     0300023105000000000000000100000002000000030001010000000102026800090003027205000000000000000100000002 \
     000000030004696e34050000000000000001000000020000000300010000";
const JAVA_JOIN: &str = "005800000000001700426a617070332d38373037393239642d303833392d346564642d393533332d35333962626131336131 \
     35332d53747265616d5468726561642d312d636f6e73756d657200066a61707033174b62702d5f5f364c54544b6771373351 \
     43486476626700000000ffffffff0000000493e001000000000302300204696e340101021b6a617070332d62792d76616c75 \
     652d7265706172746974696f6e0101000231010102176a617070332d636f756e74732d6368616e67656c6f6700000000ffff \
     030f636c65616e75702e706f6c69637908636f6d7061637400176d6573736167652e74696d657374616d702e747970650b43 \
     726561746554696d65000001021b6a617070332d62792d76616c75652d7265706172746974696f6e00000000ffff050f636c \
     65616e75702e706f6c6963790764656c65746500176d6573736167652e74696d657374616d702e747970650b437265617465 \
     54696d65000d726574656e74696f6e2e6d73032d31000e7365676d656e742e62797465730935323432383830300000010000 \
     0101012538373037393239642d303833392d346564642d393533332d353339626261313361313533010a6c6f63616c686f73 \
     741b9e000100000000";

const DESCRIBE: &str = "00590000 00000002 000b 70726f62652d61646d696e 00 02 0267 00 00";
const DESCRIPTION: &str = "00000002 00 00000000 02 0000 00 0267 07537461626c65 00000002 00000002 01 00000000 02 0230 02 04696e34 \
     01 01 01 00 00 02 026d 00000002 00 00 0263 0b2f3132372e302e302e31 00000000 0270 ff 01 01 01 02 0230 05 \
     00000000 00000001 00000002 00000003 00 01 01 00 02 0230 05 00000000 00000001 00000002 00000003 00 01 01 00 \
     00 00 00000d48 00 00";

#[track_caller]
fn check_request(correlation: i32, client: &'static str, group: &str, request: &HeartbeatRequest, hex: &str) {
    let client = StrBytes::from_static_str(client);
    let encoded = encode_frame(FRAME, correlation, &client, |body| {
        encode_request(group, request, None, body)
    });
    let encoded = encoded.expect("encodes");
    assert_eq!(encoded[..4], (encoded.len() as u32 - 4).to_be_bytes());
    assert_eq!(encoded[4..], from_hex(hex));
}

/// Decodes a response and checks that no bytes remain. Its header has only the correlation ID and no tags.
fn decode_with<T>(decode_response: fn(&mut Bytes) -> Decoded<T>, correlation: i32, hex: &str) -> T {
    let mut frame = Bytes::from(from_hex(hex));
    assert_eq!((frame.get_i32(), frame.get_u8()), (correlation, 0));
    // Truncation at any position is an error, not a panic.
    for cut in 0..frame.len() {
        assert!(decode_response(&mut frame.slice(..cut)).is_err(), "cut at {cut}");
    }
    let response = decode_response(&mut frame).expect("decodes");
    assert!(frame.is_empty(), "{} bytes left", frame.len());
    response
}

fn decode(correlation: i32, hex: &str) -> Response {
    decode_with(decode_response, correlation, hex)
}

fn active(subtopologies: &[u32]) -> TaskLists {
    let tasks = subtopologies
        .iter()
        .flat_map(|&subtopology| (0..4).map(move |partition| TaskId { subtopology, partition }));
    TaskLists::of_active(tasks)
}

fn minimal_request(member_epoch: i32) -> HeartbeatRequest {
    HeartbeatRequest {
        member_id: "m".into(),
        member_epoch,
        rebalance_timeout_ms: -1,
        ..HeartbeatRequest::default()
    }
}

fn request_with_tasks(tasks: TaskLists) -> HeartbeatRequest {
    HeartbeatRequest {
        owned: Some(tasks),
        ..minimal_request(2)
    }
}

fn join(subtopologies: Vec<SubtopologyDescription>) -> HeartbeatRequest {
    HeartbeatRequest {
        endpoint_epoch: -1,
        rebalance_timeout_ms: 300_000,
        topology: Some(Arc::new(TopologyDescription { subtopologies })),
        owned: Some(TaskLists::default()),
        process_id: Some("p".into()),
        client_tags: Some(Vec::new()),
        ..minimal_request(0)
    }
}

fn topic(name: &str, replication_factor: i16, configs: &[(&str, &str)]) -> TopicInfo {
    TopicInfo::new(name, 0, replication_factor, configs)
}

fn source(id: &str, topic: &str, sink: Option<&str>) -> SubtopologyDescription {
    SubtopologyDescription {
        id: id.into(),
        source_topics: vec![topic.into()],
        repartition_sink_topics: sink.map(str::to_owned).into_iter().collect(),
        ..SubtopologyDescription::default()
    }
}

#[test]
fn a_join_with_one_stateless_subtopology() {
    check_request(1, "c", "g", &join(vec![source("0", "in4", None)]), JOIN);
}

#[test]
fn join_response_has_the_tasks() {
    let response = decode(1, JOIN_RESPONSE);
    assert_eq!((response.error_code, response.error_message), (0, None));
    assert_eq!(
        (
            response.heartbeat.member_epoch,
            response.heartbeat.heartbeat_interval_ms
        ),
        (2, 5_000)
    );
    assert_eq!(response.heartbeat.assigned, Some(active(&[0])));
    assert_eq!((response.heartbeat.status, response.endpoints), (vec![], Some(vec![])));
}

#[test]
fn acknowledgement_of_an_assignment_contains_only_the_owned_tasks() {
    check_request(2, "c", "g", &request_with_tasks(active(&[0])), ACK);
}

#[test]
fn steady_state_heartbeat_reports_no_changes() {
    check_request(3, "c", "g", &minimal_request(2), HEARTBEAT);
    let response = decode(3, HEARTBEAT_RESPONSE);
    assert_eq!(
        (
            response.heartbeat.member_epoch,
            response.heartbeat.assigned,
            response.endpoints
        ),
        (2, None, None)
    );
}

#[test]
fn second_leave_gets_unknown_member_id() {
    check_request(4, "c", "g", &minimal_request(-1), LEAVE);
    assert_eq!(decode(4, LEAVE_RESPONSE).heartbeat.member_epoch, -1);
    let second_leave = decode(5, UNKNOWN_MEMBER_RESPONSE);
    assert_eq!(second_leave.error_code, 25);
    assert_eq!(
        second_leave.error_message.as_deref(),
        Some("Member m is not a member of group g.")
    );
}

#[test]
fn a_join_with_internal_topics_and_an_endpoint() {
    let counting = SubtopologyDescription {
        id: "1".into(),
        state_changelog_topics: vec![topic("s", 0, &[("cleanup.policy", "compact")])],
        repartition_source_topics: vec![topic("r", 0, &[("cleanup.policy", "delete")])],
        ..SubtopologyDescription::default()
    };
    let request = HeartbeatRequest {
        user_endpoint: Some(("h".into(), 9)),
        ..join(vec![source("0", "in4", Some("r")), counting])
    };
    check_request(1, "c", "g", &request, JOIN_INTERNAL);
}

#[test]
fn responses_before_and_after_the_first_assignment() {
    let endpoint = |active| QueryEndpoint {
        host: "h".into(),
        port: 9,
        active,
        standby: vec![],
    };
    let wait = decode(1, WAIT_RESPONSE);
    let delayed = "Assignment delayed due to the configured initial rebalance delay.";
    let missing = "Internal topics are missing: r, s";
    assert_eq!(
        wait.heartbeat.status,
        [(5, delayed.to_string()), (3, missing.to_string())]
    );
    assert_eq!(wait.heartbeat.assigned, Some(TaskLists::default()));
    assert_eq!(wait.endpoints, Some(vec![endpoint(vec![])]));

    let ready = decode(6, READY_RESPONSE);
    assert_eq!((ready.heartbeat.member_epoch, ready.heartbeat.endpoint_epoch), (3, 1));
    assert_eq!(ready.heartbeat.assigned, Some(active(&[0, 1])));
    let all = ["r", "in4"]
        .into_iter()
        .flat_map(|topic| (0..4).map(move |partition| TopicPartition::new(topic, partition)));
    assert_eq!(ready.endpoints, Some(vec![endpoint(all.collect())]));
}

#[test]
fn join_is_encoded_like_that_of_the_java_client() {
    let counting = SubtopologyDescription {
        id: "1".into(),
        state_changelog_topics: vec![topic(
            "japp3-counts-changelog",
            -1,
            &[("cleanup.policy", "compact"), ("message.timestamp.type", "CreateTime")],
        )],
        repartition_source_topics: vec![topic(
            "japp3-by-value-repartition",
            -1,
            &[
                ("cleanup.policy", "delete"),
                ("message.timestamp.type", "CreateTime"),
                ("retention.ms", "-1"),
                ("segment.bytes", "52428800"),
            ],
        )],
        ..SubtopologyDescription::default()
    };
    let request = HeartbeatRequest {
        member_id: "Kbp-__6LTTKgq73QCHdvbg".into(),
        process_id: Some("8707929d-0839-4edd-9533-539bba13a153".into()),
        user_endpoint: Some(("localhost".into(), 7070)),
        ..join(vec![source("0", "in4", Some("japp3-by-value-repartition")), counting])
    };
    let client = "japp3-8707929d-0839-4edd-9533-539bba13a153-StreamThread-1-consumer";
    check_request(23, client, "japp3", &request, JAVA_JOIN);
}

#[test]
fn tasks_are_grouped_by_subtopology_in_order() {
    let owned = TaskLists::of_active([TaskId::new(1, 0), TaskId::new(0, 1), TaskId::new(0, 0)]);
    let mut body = bytes::BytesMut::new();
    encode_request("g", &request_with_tasks(owned), None, &mut body).expect("encodes");
    let lists = from_hex("03 0230 03 00000000 00000001 00 0231 02 00000000 00 01 01");
    assert!(body.windows(lists.len()).any(|window| window == lists));
}

#[test]
fn describe_response_lists_the_tasks_of_each_member() {
    let client = StrBytes::from_static_str("probe-admin");
    let encoded = encode_frame(describe::FRAME, 2, &client, |body| describe::encode_request("g", body));
    assert_eq!(encoded.expect("encodes")[4..], from_hex(DESCRIBE));

    let groups = decode_with(describe::decode_response, 2, DESCRIPTION);
    let member = MemberDescription {
        member_epoch: 2,
        assigned: active(&[0]),
    };
    assert_eq!(groups.len(), 1);
    assert_eq!((groups[0].error_code, &groups[0].error_message), (0, &None));
    let [found] = &groups[0].members[..] else {
        panic!("one member: {:?}", groups[0].members);
    };
    assert_eq!((found.id.as_str(), &found.description), ("m", &member));
    assert_eq!(found.host, "/127.0.0.1");
}
