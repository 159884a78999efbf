//! Tests the client settings that Kafka providers document, in an application and the command-line tool. Everything
//! runs on loopback.
mod broker;
mod renewal;
mod servers;

use broker::Broker;
use millstream::{
    cluster::{Cluster, TopicPartition},
    prelude::*,
};

use crate::support::{TIMEOUT, unique};

/// With static credentials, the AWS credential chain and its metadata services are never used.
const AWS: &str = "sasl.aws.region=eu-west-1\nsasl.aws.access.key.id=MADEUPID\nsasl.aws.secret.access.key=made-up";
const EVENT_HUBS: &str = r#"bootstrap.servers={HUBS}
    security.protocol=SASL_SSL
    sasl.mechanism=PLAIN
    sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="$ConnectionString" \
        password="Endpoint=sb://shop.invalid/;SharedAccessKey=made+up=";
    metadata.max.age.ms=180000
    connections.max.idle.ms=180000
    max.request.size=1046528
    request.timeout.ms=60000
    group.protocol=classic"#;

fn assert_settings_work(settings: &str) -> std::sync::Arc<Broker> {
    let broker = Broker::shared();
    broker.count(settings, |_| ());
    broker
}

fn assert_extensions(broker: &Broker, pool: &str) {
    let expected = format!("\x01logicalCluster=lkc-1\x01identityPoolId={pool}\x01\x01");
    assert!(
        broker
            .gateway
            .logins
            .lock()
            .unwrap()
            .iter()
            .any(|login| login.ends_with(&expected))
    );
}

#[test]
fn confluent_cloud_api_key_for_java() {
    assert_settings_work(
        r"bootstrap.servers={SASL}
        security.protocol=SASL_SSL
        sasl.mechanism=PLAIN
        sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
            username='shop' password='made-up';
        client.dns.lookup=use_all_dns_ips
        session.timeout.ms=45000
        acks=all",
    );
}

#[test]
fn confluent_cloud_api_key_for_librdkafka() {
    assert_settings_work(
        r"bootstrap.servers={SASL}
        security.protocol=SASL_SSL
        sasl.mechanisms=PLAIN
        sasl.username=shop
        sasl.password=made-up
        session.timeout.ms=45000",
    );
}

#[test]
fn confluent_cloud_oauth_for_java() {
    let broker = assert_settings_work(
        r"bootstrap.servers={GATEWAY}
        security.protocol=SASL_SSL
        sasl.mechanism=OAUTHBEARER
        sasl.oauthbearer.token.endpoint.url=https://{HTTPS}/oauth2/token
        sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerLoginCallbackHandler
        sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
            clientId='shop' scope='kafka' clientSecret='made-up' \
            extension_logicalCluster='lkc-1' extension_identityPoolId='pool-a';
        https.ca.location={FILES}/ca.pem",
    );
    assert_extensions(&broker, "pool-a");
}

#[test]
fn confluent_cloud_oauth_for_librdkafka() {
    let broker = assert_settings_work(
        r"bootstrap.servers={GATEWAY}
        security.protocol=SASL_SSL
        sasl.mechanisms=OAUTHBEARER
        sasl.oauthbearer.method=oidc
        sasl.oauthbearer.client.id=shop
        sasl.oauthbearer.client.secret=made-up
        sasl.oauthbearer.token.endpoint.url=https://{HTTPS}/oauth2/token
        sasl.oauthbearer.extensions=logicalCluster=lkc-1,identityPoolId=pool-b
        https.ca.location={FILES}/ca.pem",
    );
    assert_extensions(&broker, "pool-b");
}

#[test]
fn msk_iam() {
    let settings = r"bootstrap.servers={GATEWAY}
        security.protocol=SASL_SSL
        sasl.mechanism=AWS_MSK_IAM
        sasl.jaas.config = software.amazon.msk.auth.iam.IAMLoginModule required;
        sasl.client.callback.handler.class = software.amazon.msk.auth.iam.IAMClientCallbackHandler";
    assert_settings_work(&format!("{settings}\n{AWS}"));
}

#[test]
fn msk_iam_through_oauthbearer() {
    let settings = r"bootstrap.servers={GATEWAY}
        security.protocol=SASL_SSL
        sasl.mechanism=OAUTHBEARER
        sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
        sasl.login.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler
        sasl.client.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";
    assert_settings_work(&format!("{settings}\n{AWS}"));
}

#[test]
fn msk_scram() {
    assert_settings_work(
        r"bootstrap.servers={SASL}
        security.protocol=SASL_SSL
        sasl.mechanism=SCRAM-SHA-512
        sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
            username='shop' password='made-up';
        ssl.truststore.location={FILES}/trust.jks",
    );
}

#[test]
fn msk_mutual_tls() {
    assert_settings_work(
        r"bootstrap.servers={MTLS}
        security.protocol=SSL
        ssl.truststore.location={FILES}/trust.jks
        ssl.keystore.location={FILES}/keytool.jks
        ssl.keystore.password=changeit
        ssl.key.password=key-password",
    );
}

#[test]
fn event_hubs_with_entra_id() {
    assert_settings_work(
        r"bootstrap.servers={HUBS}
        security.protocol=SASL_SSL
        sasl.mechanism=OAUTHBEARER
        sasl.oauthbearer.method=oidc
        sasl.oauthbearer.client.id=shop
        sasl.oauthbearer.client.secret=made-up
        sasl.oauthbearer.token.endpoint.url=https://{HTTPS}/tenant/oauth2/v2.0/token
        sasl.oauthbearer.scope=https://shop.invalid/.default
        https.ca.location={FILES}/ca.pem
        group.protocol=classic",
    );
}

#[test]
fn google_with_its_local_auth_server() {
    assert_settings_work(
        r"bootstrap.servers={SASL}
        security.protocol=SASL_SSL
        sasl.mechanisms=OAUTHBEARER
        sasl.oauthbearer.method=oidc
        sasl.oauthbearer.client.id=shop
        sasl.oauthbearer.client.secret=made-up
        sasl.oauthbearer.token.endpoint.url={HTTP}",
    );
}

#[test]
fn aiven_for_java() {
    assert_settings_work(
        r"bootstrap.servers={MTLS}
        security.protocol=SSL
        ssl.keystore.type=PKCS12
        ssl.keystore.location={FILES}/openssl.p12
        ssl.keystore.password=changeit
        ssl.key.password=changeit
        ssl.truststore.location={FILES}/trust.jks
        ssl.truststore.password=changeit",
    );
}

#[test]
fn aiven_for_librdkafka() {
    assert_settings_work(
        r"bootstrap.servers={MTLS}
        security.protocol=SSL
        ssl.ca.location={FILES}/ca.pem
        ssl.certificate.location={FILES}/client.pem
        ssl.key.location={FILES}/client.key",
    );
}

#[test]
fn strimzi_oauth() {
    assert_settings_work(
        r"bootstrap.servers={SASL}
        security.protocol=SASL_SSL
        sasl.mechanism=OAUTHBEARER
        ssl.truststore.location={FILES}/trust.p12
        ssl.truststore.password=changeit
        ssl.truststore.type=PKCS12
        sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
            oauth.client.id='shop' oauth.client.secret='made-up' \
            oauth.ssl.truststore.location='{FILES}/trust.p12' oauth.ssl.truststore.password='changeit' \
            oauth.ssl.truststore.type='PKCS12' oauth.token.endpoint.uri='https://{HTTPS}/token' ;
        sasl.login.callback.handler.class=io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler",
    );
}

#[test]
fn apache_kafka_with_a_token_file() {
    assert_settings_work(
        r"bootstrap.servers={SASL}
        security.protocol=SASL_SSL
        sasl.mechanism=OAUTHBEARER
        sasl.oauthbearer.token.endpoint.url=file://{DIR}/token
        sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler
        sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;",
    );
}

#[test]
fn event_hubs_with_a_connection_string() {
    let broker = assert_settings_work(EVENT_HUBS);
    // Write enough data to fill the Produce requests up to `max.request.size`.
    let (cluster, topic) = (broker.cluster(EVENT_HUBS), unique("large"));
    cluster.create_topics(&[&topic], 8).unwrap();
    cluster
        .write(
            &topic,
            I64Serde,
            StringSerde,
            (0..5_000_i64).map(|key| (key, "x".repeat(1_000))),
        )
        .unwrap();
    assert_eq!(cluster.read(&topic, I64Serde, StringSerde).unwrap().len(), 5_000);
    let error = cluster
        .admin("test")
        .unwrap()
        .delete_records(&[(TopicPartition::new(&*topic, 0), 1)], TIMEOUT);
    let message = millstream::Error::from(error.unwrap_err()).to_string();
    assert!(
        message.contains("DeleteRecords API") && !message.contains("Classic"),
        "{message}"
    );
}

#[test]
fn read_committed_skips_aborted_input_under_at_least_once() {
    let broker = Broker::shared();
    broker.count(&format!("{EVENT_HUBS}\nisolation.level=read_committed"), |input| {
        let observer = broker.server.observer().unwrap();
        observer
            .produce_in_transaction(&unique("aborted"), input, &broker::records(), false)
            .unwrap();
    });
}
