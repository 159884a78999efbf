//! Credentials that expire, are rejected or are replaced.
use std::fs;

use millstream::cluster::{Cluster, ErrorClass, Result, kafka::KafkaCluster};

use super::{
    broker::{Broker, file},
    servers::jwt,
};
use crate::support::{TIMEOUT, until};

const OAUTH: &str = "bootstrap.servers={GATEWAY}
    security.protocol=SASL_SSL
    sasl.mechanism=OAUTHBEARER
    sasl.oauthbearer.token.endpoint.url=http://{HTTP}
    sasl.oauthbearer.client.id=shop
    sasl.oauthbearer.client.secret=made-up";

/// Opens a new connection.
fn connect(cluster: &KafkaCluster, client_id: &str) -> Result<()> {
    cluster.admin(client_id)?.topics(TIMEOUT).map(drop)
}

fn assert_rejected(cluster: &KafkaCluster, cause: &str) {
    let error = connect(cluster, "test").unwrap_err();
    assert!(
        error.class == ErrorClass::Fatal && error.message.contains(cause),
        "{error}"
    );
}

#[test]
fn an_application_outlives_its_tokens_and_rejected_logins() {
    let broker = Broker::shared();
    let rejections = || broker.gateway.rejections.lock().unwrap();
    rejections().push("[1]: Too many connects");
    connect(&broker.cluster(OAUTH), "rejected").unwrap();
    assert!(rejections().is_empty());
    let more = "sasl.oauthbearer.scope=short\nclient.id=rejected\nprocessing.guarantee=exactly_once_v2";
    broker.count(&format!("{OAUTH}\n{more}"), |_| {
        // Clients log in again when their token expires.
        for _ in 0..3 {
            rejections().extend(["Internal error"; 3]);
            until("the logins are rejected", || rejections().is_empty());
            std::thread::sleep(std::time::Duration::from_secs(2));
        }
    });
}

#[test]
fn a_first_login_that_is_rejected_fails_with_the_reason() {
    let broker = Broker::shared();
    assert_rejected(&broker.cluster(&OAUTH.replace("made-up", "wrong")), "invalid_client");
    let token = broker.dir.path().join("replaced-token");
    fs::write(&token, jwt("another audience", 600)).unwrap();
    let cluster = broker.cluster(&OAUTH.replace("http://{HTTP}", "file:{DIR}/replaced-token"));
    assert_rejected(&cluster, "invalid_token");
    fs::write(&token, jwt("kafka", 600)).unwrap();
    connect(&cluster, "test").unwrap();
}

#[test]
fn a_replaced_client_certificate_is_used_even_if_it_is_x509_v1() {
    let broker = Broker::shared();
    let keystore = broker.dir.path().join("renewed.pem");
    let foreign = rcgen::generate_simple_self_signed(["client".to_owned()]).unwrap();
    fs::write(&keystore, foreign.cert.pem() + &foreign.signing_key.serialize_pem()).unwrap();
    let cluster =
        broker.cluster("bootstrap.servers={MTLS}\nsecurity.protocol=SSL\nssl.keystore.location={DIR}/renewed.pem");
    assert_rejected(&cluster, "client certificate");
    fs::write(
        &keystore,
        ["client-v1.pem", "client.key"]
            .map(|name| fs::read(file(name)).unwrap())
            .concat(),
    )
    .unwrap();
    connect(&cluster, "test").unwrap();
}
