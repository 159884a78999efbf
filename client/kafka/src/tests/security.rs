//! Tests that a security setting is rejected if some connection would ignore it, and that the error names the setting.
use super::owned;
use crate::cluster::{Client, KafkaCluster};

const SSL: (&str, &str) = ("security.protocol", "SSL");
const LOGIN: [(&str, &str); 4] = [
    ("security.protocol", "SASL_PLAINTEXT"),
    ("sasl.mechanism", "PLAIN"),
    ("sasl.username", "canary"),
    ("sasl.password", "canary"),
];

/// Returns whether creating the client fails with an error that names the last property. The error must not contain
/// "canary", which stands for a secret value. No connection is opened.
fn is_rejected(client: Client, properties: &[(&str, &str)]) -> bool {
    let (name, _) = properties.last().unwrap();
    let opened = KafkaCluster::connect_with(client, "127.0.0.1:1", &owned(properties));
    opened.is_err_and(|error| error.message.contains(name) && !error.message.contains("canary"))
}

#[test]
fn a_restriction_that_would_be_ignored_is_rejected_with_either_client() {
    let cases: [&[(&str, &str)]; 18] = [
        &[("producer.security.protocol", "SSL")],
        &[
            ("producer.security.protocol", "SSL"),
            ("consumer.security.protocol", "SSL"),
        ],
        &[SSL, ("consumer.security.protocol", "PLAINTEXT")],
        &[SSL, ("consumer.ssl.truststore.location", "canary")],
        &[SSL, ("producer.ssl.enabled.protocols", "TLSv1.3")],
        &[SSL, ("producer.enable.ssl.certificate.verification", "false")],
        &[("consumer.sasl.mechanism", "PLAIN")],
        &[("ssl.truststore.location", "canary")],
        &[("sasl.password", "canary")],
        &[SSL, ("ssl.enabled.protocols", "TLSv1.1")],
        &[SSL, ("ssl.protocol", "canary")],
        &[SSL, ("ssl.cipher.suites", "HIGH:!aNULL")],
        &[SSL, ("ssl.cipher.suites", "TLS_canary")],
        &[SSL, ("ssl.curves.list", "canary")],
        &[SSL, ("ssl.sigalgs.list", "canary")],
        &[SSL, ("ssl.providers", "fips")],
        &[SSL, ("ssl.provider", "BCFIPS")],
        &[
            SSL,
            ("enable.ssl.certificate.verification", "false"),
            ("ssl.crl.location", "canary"),
        ],
    ];
    for client in [Client::Native]
        .into_iter()
        .chain(cfg!(feature = "rdkafka").then_some(Client::Rdkafka))
    {
        let accepted: Vec<_> = cases.iter().filter(|case| !is_rejected(client, case)).collect();
        assert!(accepted.is_empty(), "{client:?}: {accepted:?}");
    }
    let error = KafkaCluster::connect("SSL://127.0.0.1:1", &[]).err().unwrap();
    assert!(error.message.contains("security.protocol"), "{error}");
}

#[test]
fn a_prefixed_security_setting_is_accepted_only_if_the_client_can_apply_it() {
    let with = |property| [&LOGIN[..], &[property]].concat();
    let connect = |client, property| KafkaCluster::connect_with(client, "127.0.0.1:1", &owned(&with(property)));
    assert!(connect(Client::Native, ("producer.security.protocol", "sasl_plaintext")).is_ok());
    let other_user = (
        "producer.sasl.jaas.config",
        "PlainLoginModule required username=\"a\" password=\"b\";",
    );
    assert!(is_rejected(Client::Native, &with(other_user)));
    assert_eq!(connect(Client::Rdkafka, other_user).is_ok(), cfg!(feature = "rdkafka"));
}

#[cfg(feature = "rdkafka")]
#[test]
fn librdkafka_rejects_restrictions_that_it_cannot_enforce() {
    for restriction in [
        ("ssl.enabled.protocols", "TLSv1.3"),
        ("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384"),
    ] {
        assert!(is_rejected(Client::Rdkafka, &[SSL, restriction]), "{restriction:?}");
    }
}
