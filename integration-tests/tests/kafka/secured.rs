//! Connections to brokers with TLS, SASL and an authorizer. Valid settings work, and invalid ones fail quickly with a
//! reason.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use millstream::{
    cluster::{Admin, ClusterError, ErrorClass, Isolation, OffsetToCommit, Result, TopicInfo, TopicPartition},
    internal::{
        cluster::{GroupClient, GroupIdentity, GroupRequest, GroupResponse},
        kafka::{WireClient, WireConfig},
    },
};
use millstream_integration_tests::kafka::{
    CertKind::{Expired, Foreign, OtherHost, SelfSigned},
    KafkaServer, Security, ServerConfig, free_ports,
};

use crate::support::{TIMEOUT, waker};

/// The time limit for a rejection. It is far longer than a handshake, to allow for a loaded machine.
const TIME_LIMIT: Duration = Duration::from_secs(8);

fn client(bootstrap: &str, properties: &[(String, String)]) -> Result<WireClient> {
    WireClient::new(WireConfig::from_properties(bootstrap, properties)?)
}

fn with_overrides(mut properties: Vec<(String, String)>, changes: &[(&str, &str)]) -> Vec<(String, String)> {
    properties.extend(changes.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
    properties
}

fn topics(client: &WireClient) -> Result<Vec<(String, i32)>> {
    client.admin("test").partition_counts(&["t".to_owned()], TIMEOUT)
}

fn call(group: &mut impl GroupClient, request: &GroupRequest) -> Result<GroupResponse> {
    let start = Instant::now();
    loop {
        let id = group.send(request.clone());
        let response = loop {
            match group.poll() {
                Some((response_id, response)) if response_id == id => break response,
                _ if start.elapsed() > TIMEOUT => panic!("no response to {request:?}"),
                _ => std::thread::sleep(Duration::from_millis(2)),
            }
        };
        match response {
            Err(error) if error.class == ErrorClass::Retry && start.elapsed() < TIMEOUT => {
                std::thread::sleep(Duration::from_millis(50));
            }
            response => return response,
        }
    }
}

fn commit(offset: i64) -> GroupRequest {
    GroupRequest::CommitOffsets {
        identity: GroupIdentity::non_member("g"),
        offsets: vec![OffsetToCommit::new(TopicPartition::new("t", 0), offset, "")],
    }
}

#[test]
fn topics_and_offsets_are_managed_over_tls_with_every_mechanism_and_sessions_are_renewed() {
    let security = Security::new(1).unwrap();
    // Short sessions force reauthentication during the test.
    let config = security
        .secure(ServerConfig::new(1))
        .property("connections.max.reauth.ms", 1_500);
    let _server = KafkaServer::start_with(&config).unwrap();
    let partition = TopicPartition::new("t", 0);
    for (number, mechanism) in (1..).zip(["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"]) {
        let client = client(security.bootstrap(), &security.admin(mechanism)).unwrap();
        let mut admin = client.admin("test");
        let topic = TopicInfo::new("t", 2, 0, &[]);
        admin.create_topics(&[topic], TIMEOUT).unwrap();
        assert_eq!(topics(&client).unwrap(), [("t".to_owned(), 2)], "{mechanism}");
        let mut group = client.group("test", "g", waker());
        let until = Instant::now() + Duration::from_secs(4);
        while Instant::now() < until {
            assert!(matches!(
                call(&mut group, &commit(number)),
                Ok(GroupResponse::CommitOffsets)
            ));
            let ends = admin.offsets(std::slice::from_ref(&partition), Isolation::ReadCommitted, TIMEOUT);
            assert_eq!(ends.unwrap(), [(0, 0)]);
            std::thread::sleep(Duration::from_millis(100));
        }
        let fetched = call(
            &mut group,
            &GroupRequest::FetchOffsets {
                identity: None,
                partitions: vec![partition.clone()],
                require_stable: true,
            },
        );
        assert!(matches!(fetched, Ok(GroupResponse::FetchOffsets(offsets)) if offsets[0].offset == number));
    }
}

/// Asserts that a metadata request fails quickly, and returns the error.
fn expect_rejection(name: &str, bootstrap: &str, properties: &[(String, String)]) -> ClusterError {
    let start = Instant::now();
    let error = client(bootstrap, properties).and_then(|client| topics(&client));
    let error = error.expect_err(name);
    assert!(
        start.elapsed() < TIME_LIMIT,
        "{name} took {:?}: {error}",
        start.elapsed()
    );
    assert_eq!(error.class, ErrorClass::Fatal, "{name}: {error}");
    assert!(!error.message.contains("canary"), "{name}: {error}");
    error
}

#[test]
fn security_misconfigurations_fail_quickly_with_a_reason() {
    let security = Security::new(1).unwrap();
    let bad_certificates = [Expired, Foreign, SelfSigned, OtherHost];
    let ports = free_ports(bad_certificates.len()).unwrap();
    let mut config = security.secure(ServerConfig::new(1));
    for (kind, port) in bad_certificates.into_iter().zip(&ports) {
        config = config.tls_listener(*port, &security.certificate(kind).unwrap());
    }
    let server = KafkaServer::start_with(&config).unwrap();
    server.observer().unwrap().create_topic("t", 1).unwrap();
    let admin = security.admin("SCRAM-SHA-256");
    let secure = security.bootstrap();

    let expected = HashMap::from([
        (Expired, "it has expired"),
        (
            Foreign,
            "the authority that signed it is not trusted; set ssl.ca.location",
        ),
        (SelfSigned, "the authority that signed it is not trusted"),
        (OtherHost, "it is for elsewhere.example, not for localhost"),
    ]);
    let tls = with_overrides(admin.clone(), &[("security.protocol", "SSL")]);
    for (kind, port) in bad_certificates.into_iter().zip(&ports) {
        let error = expect_rejection(&format!("{kind:?}"), &format!("localhost:{port}"), &tls);
        assert!(error.message.contains(expected[&kind]), "{kind:?}: {error}");
    }
    // Without host name verification, any name is accepted.
    let any_name = with_overrides(tls.clone(), &[("ssl.endpoint.identification.algorithm", "")]);
    let other_host = format!("localhost:{}", ports[3]);
    let seen = client(&other_host, &any_name).and_then(|client| topics(&client));
    assert_eq!(seen.unwrap(), [("t".to_owned(), 1)]);

    for (name, bootstrap, changes, part) in [
        (
            "wrong password",
            secure,
            &[("sasl.password", "canary")][..],
            "refused the user name or password",
        ),
        (
            "wrong mechanism",
            secure,
            &[("sasl.mechanism", "PLAIN"), ("sasl.password", "canary")],
            "refused the user name or password",
        ),
        (
            "plain text to TLS",
            secure,
            &[("security.protocol", "PLAINTEXT")],
            "speaks TLS there",
        ),
        (
            "no SASL",
            secure,
            &[("security.protocol", "SSL")],
            "wants SASL: set security.protocol to SASL_SSL",
        ),
        (
            "TLS to plain text",
            server.bootstrap(),
            &[],
            "speaks plain text there, not TLS",
        ),
        (
            "SASL to who wants none",
            server.bootstrap(),
            &[("security.protocol", "SASL_PLAINTEXT")],
            "asks for no SASL there",
        ),
    ] {
        let error = expect_rejection(name, bootstrap, &with_overrides(admin.clone(), changes));
        assert!(error.message.contains(part), "{name}: {error}");
    }
}
