//! URLs, credentials and TLS.

use millstream::connect::{ConnectErrorKind::*, Sink, Source};
use millstream_connectors::Redis;
use millstream_test_broker::{RedisServer, free_ports};

use super::start;
use crate::support::{Certificates, Output, SECRET, assert_fails, limit, rerun_in_child};

async fn check(url: &str) -> Result<(), millstream::connect::ConnectError> {
    let sink = Redis::keys(url, "k:");
    let output = format!("{sink:?} {}", sink.describe());
    assert!(!output.contains(SECRET), "{output}");
    sink.check().await
}

#[tokio::test]
async fn an_invalid_url_is_not_quoted() {
    for (url, reason) in [
        ("s3cret", "must start with redis:// or rediss://"),
        ("app:s3cret@127.0.0.1", "must start with redis:// or rediss://"),
        ("redis://app:s3cret/x@127.0.0.1", "percent-encode"),
        ("redis://127.0.0.1:1/s3cret@127.0.0.1", "percent-encode"),
        ("redis://127.0.0.1:1#s3cret@127.0.0.1", "percent-encode"),
        ("redis://127.0.0.1:1?s3cret=s3cret", "unknown parameter"),
        ("redis://:s3cret@127.0.0.1:1?ca_file=ca.pem", "does not use TLS"),
        ("redis://:s3cret@127.0.0.1:1/first", "number of a database"),
        ("rediss://127.0.0.1:1?ca_file=missing.pem", "cannot read missing.pem"),
    ] {
        assert_fails(check(url).await, Fatal, reason);
    }
}

#[tokio::test]
async fn credentials_and_the_database_come_from_the_url() {
    let (mut server, _) = start();
    server
        .cli("ACL SETUSER app on >s3cret/@ +@all ~k:public* ~millstream:*")
        .unwrap();
    let url = |user: &str, path: &str| format!("redis://{user}127.0.0.1:{}{path}", server.port());
    let mut output = Output::open(&Redis::keys(url("app:s3cret%2F%40@", "/3"), "k:")).await;
    output.write(&[("public", Some("1"))]).await.unwrap();
    assert_fails(
        output.write(&[("public", Some("2")), (SECRET, Some("1"))]).await,
        Fatal,
        "access",
    );
    assert_eq!(server.cli("SELECT 3\nGET k:public").unwrap(), "OK\n1");

    assert_fails(check(&url("app:s3cret@", "")).await, Fatal, "WRONGPASS");
    assert_fails(check(&url("app@", "")).await, Fatal, "WRONGPASS");
    assert_fails(check(&url("", "/99")).await, Fatal, "out of range");
    server.cli("CONFIG SET requirepass s3cret").unwrap();
    check(&url(":s3cret@", "")).await.unwrap();
    let plain = url("", "");
    assert_fails(check(&plain).await, Fatal, "REDIS_PASSWORD");
    assert_fails(Redis::stream(&plain, "s").splits().await, Fatal, "REDIS_PASSWORD");
    server.kill();
    assert_fails(check(&plain).await, Unavailable, "refused");
}

#[tokio::test]
async fn credentials_come_from_the_environment() {
    if rerun_in_child(&[("REDIS_USERNAME", "app"), ("REDIS_PASSWORD", SECRET)]) {
        let (server, url) = start();
        server
            .cli("ACL SETUSER app on >s3cret +@all ~*\nACL SETUSER default off")
            .unwrap();
        check(&url).await.unwrap();
    }
}

#[tokio::test]
async fn tls_verifies_both_sides() {
    let (files, port) = (Certificates::create(), free_ports(1).unwrap()[0].to_string());
    let [ca, certificate, key] = ["ca.crt", "server.crt", "server.key"].map(|name| files.path(name));
    let options = [
        ["--tls-port", &port],
        ["--tls-ca-cert-file", &ca],
        ["--tls-cert-file", &certificate],
        ["--tls-key-file", &key],
    ];
    let server = RedisServer::start(options.as_flattened()).unwrap();
    let url = |host: &str, parameters: &str| format!("rediss://{host}:{port}?{parameters}");
    let good = files.parameters("ca.crt");
    let mut output = Output::open(&Redis::keys(url("127.0.0.1", &good), "k:")).await;
    let large = "x".repeat(3 << 20);
    output.write(&[("a", Some(&large))]).await.unwrap();
    assert_eq!(server.cli("STRLEN k:a").unwrap(), large.len().to_string());

    assert_fails(
        check(&url("127.0.0.1", &files.parameters("other.crt"))).await,
        Fatal,
        "UnknownIssuer",
    );
    assert_fails(check(&url("localhost", &good)).await, Fatal, "not valid for name");
    let half = format!("ca_file={ca}&key_file={key}");
    assert_fails(
        check(&url("127.0.0.1", &half)).await,
        Fatal,
        "`cert_file` and `key_file`",
    );
    // The client has no certificate. The server's TCP reset can arrive before its TLS alert, so the error kind varies.
    assert!(check(&url("127.0.0.1", &format!("ca_file={ca}"))).await.is_err());
}

#[tokio::test]
async fn the_documented_permissions_suffice_and_a_missing_one_is_named() {
    let (server, url) = start();
    let url = url.replace("//", "//app:s3cret@");
    let allow = |rules: &str| drop(server.cli(&format!("ACL SETUSER app on >s3cret {rules}")).unwrap());
    allow("+eval +@transaction +@write ~k:* ~s ~millstream:offsets:app-*");
    assert_fails(check(&url).await, Fatal, "run the 'get' command");
    allow("+get +type");
    let stream = Redis::stream(&url, "s");
    for sink in [
        &Redis::keys(&url, "k:") as &dyn Sink,
        &Redis::hashes(&url, "k:"),
        &stream,
    ] {
        Output::open(sink)
            .await
            .write(&[("a", Some(r#"{"n":1}"#)), ("b", None)])
            .await
            .unwrap();
    }
    allow("-@all +@transaction +type +xinfo +xrange +xread");
    let mut reader = Source::open(&stream, &stream.splits().await.unwrap()[0], None)
        .await
        .unwrap();
    for count in [2, 0] {
        assert_eq!(reader.read(limit(9)).await.unwrap().messages.len(), count);
    }
}
