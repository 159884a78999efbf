//! Tests the codec with payloads of Kafka Streams 4.3.1, recorded or built with its classes, and with arbitrary bytes.
use std::sync::Arc;

use kafka_protocol::{
    messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription},
    protocol::Decodable,
};
use proptest::{collection::vec, prelude::*};

use super::*;
use crate::cluster::QueryEndpoint;

const REPARTITION: &str = "v-by-repartition";

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex.bytes().filter(|b| !b.is_ascii_whitespace()).collect();
    let pair = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(pair).collect()
}

fn task(subtopology: u32, partition: i32) -> TaskId {
    TaskId { subtopology, partition }
}

fn tp(topic: &str, partition: i32) -> TopicPartition {
    TopicPartition::new(Arc::from(topic), partition)
}

/// Wraps user data from Java's classes in an envelope of `version`.
fn wrap_in_envelope(version: i16, user_data: &str) -> Vec<u8> {
    let data = bytes(user_data);
    let length = i32::try_from(data.len()).unwrap().to_be_bytes();
    let optional_fields = [
        bytes("00000001 0001 72 00000001 00000001"),
        bytes("00000007"),
        bytes("ffff"),
    ];
    let trailing = optional_fields.into_iter().take(version.try_into().unwrap()).flatten();
    let topics = bytes("00000001 0001 72");
    version
        .to_be_bytes()
        .into_iter()
        .chain(topics)
        .chain(length)
        .chain(data)
        .chain(trailing)
        .collect()
}

const WITH_ENDPOINT_AND_TAGS: &str = "0000000b 0000000b 00112233445566778899aabbccddeeff 00000003 683a31
    00000002 00000000 00000001 fffffffffffffffe ffff 00000001 00000000 0000000000000037 ffff
    03 00000000 00000001 00000004 7a6f6e65 00000001 61";

fn with_endpoint_and_tags() -> Subscription {
    Subscription {
        topics: vec!["r".to_owned()],
        owned: vec![tp("r", 1)],
        generation: 7,
        process_id: [
            0, 0x11, 0x22, 0x33, 0x44, 0x55, 0x66, 0x77, 0x88, 0x99, 0xaa, 0xbb, 0xcc, 0xdd, 0xee, 0xff,
        ],
        endpoint: Some(("h".to_owned(), 1)),
        positions: vec![(task(0, 1), Position::Running), (task(1, 0), Position::At(55))],
        unique: 3,
        shutdown: false,
        tags: vec![("zone".to_owned(), "a".to_owned())],
    }
}

#[test]
fn subscription_of_a_new_java_member_round_trips() {
    let recorded = bytes(
        "0003 00000002 0002 696e 0010 762d62792d7265706172746974696f6e
         0000003b 0000000b 0000000b 3d8c1481bd9a4a5c9b3627ea951737eb 00000000
         00000001 00000001 00000000 0000000000000000 ffff
         03 00000000 00000000
         00000000 00000003 ffff",
    );
    let subscription = Subscription {
        topics: vec!["in".to_owned(), REPARTITION.to_owned()],
        generation: 3,
        process_id: bytes("3d8c1481bd9a4a5c9b3627ea951737eb").try_into().unwrap(),
        positions: vec![(task(1, 0), Position::At(0))],
        unique: 3,
        ..Subscription::default()
    };
    assert_eq!(Subscription::decode(&recorded), Ok(subscription.clone()));
    assert_eq!(subscription.encode(), Ok(recorded));
}

#[test]
fn subscription_of_a_java_member_with_tasks_round_trips() {
    let recorded = bytes(
        "0003 00000002 0002 696e 0010 762d62792d7265706172746974696f6e
         0000004d 0000000b 0000000b 29c6eec6c22a4686b54a13e44fce6930 00000000
         00000002 00000001 00000000 fffffffffffffffe ffff 00000001 00000001 0000000000000003 ffff
         05 00000000 00000000
         00000002 0002 696e 00000001 00000000 0010 762d62792d7265706172746974696f6e 00000001 00000000 00000003 ffff",
    );
    let subscription = Subscription {
        topics: vec!["in".to_owned(), REPARTITION.to_owned()],
        owned: vec![tp("in", 0), tp(REPARTITION, 0)],
        generation: 3,
        process_id: bytes("29c6eec6c22a4686b54a13e44fce6930").try_into().unwrap(),
        positions: vec![(task(1, 0), Position::Running), (task(1, 1), Position::At(3))],
        unique: 5,
        ..Subscription::default()
    };
    assert_eq!(Subscription::decode(&recorded), Ok(subscription.clone()));
    assert_eq!(subscription.encode(), Ok(recorded));
}

#[test]
fn subscription_with_endpoint_and_tags_round_trips() {
    let recorded = wrap_in_envelope(3, WITH_ENDPOINT_AND_TAGS);
    assert_eq!(Subscription::decode(&recorded), Ok(with_endpoint_and_tags()));
    assert_eq!(with_endpoint_and_tags().encode(), Ok(recorded));
}

#[test]
fn older_envelopes_lack_owned_partitions_and_generation() {
    for version in 0..3 {
        let mut expected = with_endpoint_and_tags();
        if version < 1 {
            expected.owned.clear();
        }
        if version < 2 {
            expected.generation = -1;
        }
        assert_eq!(
            Subscription::decode(&wrap_in_envelope(version, WITH_ENDPOINT_AND_TAGS)),
            Ok(expected)
        );
    }
}

#[test]
fn assignment_with_only_a_standby() {
    let recorded = bytes(
        "0003 00000000 0000004e 0000000b 0000000b
         00000000
         00000001 00000001 00000000 00000000 00000001 0010 762d62792d7265706172746974696f6e 00000000
         00000000 00000000 00000000 00000000 0000000000000000",
    );
    let instructions = Instructions {
        standby: vec![(task(1, 0), vec![tp(REPARTITION, 0)])],
        join_again_ms: Some(0),
        ..Instructions::default()
    };
    assert_eq!(Instructions::decode(&recorded), Ok(instructions.clone()));
    assert_eq!(instructions.encode(), Ok(recorded));
}

#[test]
fn assignment_with_active_and_standby_tasks() {
    let recorded = bytes(
        "0003 00000002 0002 696e 00000001 00000001 0010 762d62792d7265706172746974696f6e 00000001 00000001
         00000066 0000000b 0000000b 00000002 00000000 00000001 00000000 00000001 00000001 00000000
         00000001 00000001 00000000 00000000 00000001 0010 762d62792d7265706172746974696f6e 00000000
         00000000 00000000 00000000 00000000 7fffffffffffffff",
    );
    let instructions = Instructions {
        active: vec![(task(0, 1), vec![tp("in", 1)]), (task(1, 1), vec![tp(REPARTITION, 1)])],
        standby: vec![(task(1, 0), vec![tp(REPARTITION, 0)])],
        ..Instructions::default()
    };
    assert_eq!(Instructions::decode(&recorded), Ok(instructions.clone()));
    assert_eq!(instructions.encode(), Ok(recorded));
}

#[test]
fn decodes_java_endpoints() {
    let recorded = bytes(
        "0003 00000002 0002 696e 00000001 00000001 0001 72 00000001 00000000 0000008c
         0000000b 0000000b 00000002 00000000 00000001 00000000 00000001 00000000 00000000
         00000001 00000001 00000001 00000000 00000001 0001 72 00000001
         00000002 00000000 0001 72 00000001 0002 696e
         00000001 0001 68 00000001 00000001 00000001 00000001
         00000001 0001 68 00000001 00000001 00000000 00000001 00000000 7fffffffffffffff",
    );
    let instructions = Instructions {
        active: vec![(task(0, 1), vec![tp("in", 1)]), (task(1, 0), vec![tp("r", 0)])],
        standby: vec![(task(1, 1), vec![tp("r", 1)])],
        endpoints: vec![QueryEndpoint {
            host: "h".into(),
            port: 1,
            active: vec![tp("in", 1)],
            standby: vec![tp("r", 1)],
        }],
        ..Instructions::default()
    };
    assert_eq!(Instructions::decode(&recorded), Ok(instructions));
}

#[test]
fn old_protocol_version_is_reported() {
    let old = WITH_ENDPOINT_AND_TAGS.replacen("0000000b", "00000008", 1);
    let error = Subscription::decode(&wrap_in_envelope(1, &old)).unwrap_err();
    assert_eq!(error, PayloadError::Version(8));
    assert!(
        error.to_string().contains("version 8 of Kafka Streams' protocol"),
        "{error}"
    );
}

#[test]
fn plain_consumer_is_rejected() {
    assert_eq!(
        Subscription::decode(&bytes("0001 00000000 ffffffff 00000000")),
        Err(PayloadError::Plain)
    );
}

#[test]
fn huge_list_count_is_rejected_without_allocating() {
    // The count claims two billion topics, but only one follows.
    assert_eq!(
        Subscription::decode(&bytes("0003 7fffffff 0001 61")),
        Err(PayloadError::Short)
    );
}

#[test]
fn an_ipv6_address_is_put_in_brackets() {
    let mut subscription = with_endpoint_and_tags();
    subscription.endpoint = Some(("::1".to_owned(), 8080));
    let encoded = subscription.encode().unwrap();
    assert!(encoded.windows(10).any(|text| text == b"[::1]:8080"));
    assert_eq!(Subscription::decode(&encoded), Ok(subscription));
}

fn partitions() -> impl Strategy<Value = Vec<TopicPartition>> {
    vec(("[a-c]{1,3}", 0..9), 1..5).prop_map(|all| {
        let mut all: Vec<_> = all
            .into_iter()
            .map(|(topic, partition)| tp(&topic, partition))
            .collect();
        all.sort();
        all.dedup();
        all
    })
}

fn tasks() -> impl Strategy<Value = Vec<(TaskId, Vec<TopicPartition>)>> {
    proptest::collection::btree_map((0..5_u32, 0..5), partitions(), 0..6).prop_map(|tasks| {
        tasks
            .into_iter()
            .map(|((s, p), partitions)| (task(s, p), partitions))
            .collect()
    })
}

fn positions() -> impl Strategy<Value = Vec<(TaskId, Position)>> {
    let position = prop_oneof![
        Just(Position::Running),
        Just(Position::Unknown),
        (0..i64::MAX).prop_map(Position::At)
    ];
    vec(((any::<u32>(), any::<i32>()), position), 0..5).prop_map(|all| {
        all.into_iter()
            .map(|((s, p), position)| (task(s, p), position))
            .collect()
    })
}

prop_compose! {
    fn subscriptions()(
        topics in vec("[a-z.]{0,9}", 0..4),
        owned in partitions(),
        (generation, process_id, unique, shutdown) in any::<(i32, [u8; 16], i8, bool)>(),
        endpoint in proptest::option::of(("[a-z:.]{1,9}", any::<u16>())),
        positions in positions(),
        tags in vec(("\\PC{0,9}", "\\PC{0,9}"), 0..3),
    ) -> Subscription {
        Subscription { topics, owned, generation, process_id, endpoint, positions, unique, shutdown, tags }
    }
}

/// Generates endpoints with distinct, sorted addresses.
fn endpoints() -> impl Strategy<Value = Vec<QueryEndpoint>> {
    let partitions = || proptest::option::of(partitions()).prop_map(Option::unwrap_or_default);
    let of_host = (partitions(), partitions());
    proptest::collection::btree_map(("[a-z.]{0,9}", any::<u16>()), of_host, 0..4).prop_map(|hosts| {
        let endpoint = |((host, port), (active, standby))| QueryEndpoint {
            host,
            port,
            active,
            standby,
        };
        hosts.into_iter().map(endpoint).collect()
    })
}

prop_compose! {
    fn instructions()(
        mut active in tasks(),
        standby in tasks(),
        join_again_ms in proptest::option::of(0..i64::MAX),
        error in any::<i32>(),
        status in proptest::option::of((any::<i8>(), "\\PC{0,9}")),
        endpoints in endpoints(),
    ) -> Instructions {
        // A partition belongs to one task.
        for (number, (_, partitions)) in active.iter_mut().enumerate() {
            partitions.iter_mut().for_each(|p| p.partition += 10 * i32::try_from(number).unwrap());
        }
        let omits_endpoints = status.is_none() && error % 2 == 0;
        Instructions { active, standby, join_again_ms, error, status, endpoints, omits_endpoints }
    }
}

fn fixed_seed_config() -> ProptestConfig {
    ProptestConfig {
        cases: 64,
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(11),
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(fixed_seed_config())]

    #[test]
    fn subscriptions_round_trip(subscription in subscriptions(), trailing in vec(any::<u8>(), 0..4)) {
        let mut encoded = subscription.encode().unwrap();
        let (_, mut envelope) = encoded.split_at(2);
        ConsumerProtocolSubscription::decode(&mut envelope, 3).unwrap();
        encoded.extend(trailing);
        prop_assert_eq!(Subscription::decode(&encoded), Ok(subscription));
    }

    #[test]
    fn assignments_round_trip(instructions in instructions(), trailing in vec(any::<u8>(), 0..4)) {
        let mut encoded = instructions.encode().unwrap();
        let (_, mut envelope) = encoded.split_at(2);
        ConsumerProtocolAssignment::decode(&mut envelope, 3).unwrap();
        encoded.extend(trailing);
        prop_assert_eq!(Instructions::decode(&encoded), Ok(instructions));
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in vec(any::<u8>(), 0..200)) {
        let _ = Subscription::decode(&bytes);
        let _ = Instructions::decode(&bytes);
    }

    #[test]
    fn corrupt_bytes_do_not_panic(
        subscription in subscriptions(),
        instructions in instructions(),
        (at, value, end) in any::<(prop::sample::Index, u8, prop::sample::Index)>(),
    ) {
        for (is_subscription, mut bytes) in [(true, subscription.encode().unwrap()), (false, instructions.encode().unwrap())] {
            let at = at.index(bytes.len());
            bytes[at] = value;
            bytes.truncate(end.index(bytes.len()) + 1);
            if is_subscription {
                let _ = Subscription::decode(&bytes);
            } else {
                let _ = Instructions::decode(&bytes);
            }
        }
    }
}
