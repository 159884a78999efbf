//! What an application does with input that it cannot copy.

use millstream::connect::SourceOptions;
use millstream_connectors::Redis;

use super::start;
use crate::support::SECRET;
use crate::support::application::{Application, DLQ, MAX_BYTES, TOPIC};

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_or_stream_fails_start_up() {
    let ((server, url), app) = (start(), Application::new());
    server.cli("ACL SETUSER app on >s3cret +@all ~*").unwrap();
    let [right, wrong] = ["s3cret", "s3cret2"].map(|password| url.replace("//", &format!("//app:{password}@")));
    let source = |url| app.builder().source(TOPIC, Redis::stream(url, "s"));
    app.assert_start_fails(source(&wrong), "WRONGPASS").await;
    app.assert_start_fails(source(&right), "does not exist").await;
    let sink = app.builder().sink(TOPIC, Redis::keys(&wrong, "k:"));
    app.assert_start_fails(sink, "WRONGPASS").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_and_trimmed_entries_stop_the_source_or_become_dead_letters() {
    let ((server, url), app) = (start(), Application::new());
    let source = || SourceOptions::new(Redis::stream(&url, "s"));
    let strict = || app.builder().source(TOPIC, source());
    let lenient = || app.builder().source(TOPIC, source().dead_letter_topic(DLQ));
    let add = |fields: &str| drop(server.cli(&format!("XADD s * {fields}")).unwrap());
    let large = format!("key k value {}", SECRET.repeat(MAX_BYTES));
    let mut reasons = Vec::new();
    for (fields, reason) in [
        ("value s3cret", "no key"),
        ("key k other s3cret", "no field `value`"),
        (&large, "MESSAGE_TOO_LARGE"),
    ] {
        add(fields);
        add("key k value good");
        app.assert_stops(strict(), reason).await;
        assert_eq!(app.values().len(), reasons.len());
        app.run(lenient()).await;
        reasons.push(reason);
    }
    for value in ["lost", "lost", "good"] {
        add(&format!("key k value {value}"));
    }
    server.cli("XTRIM s MAXLEN 1").unwrap();
    reasons.push("2 entries after");
    app.assert_stops(strict(), "were trimmed or deleted").await;
    app.run(lenient()).await;
    app.run(strict()).await;
    assert_eq!(app.values(), ["good"; 4]);
    app.assert_dead_letters(&reasons);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_record_stops_the_sink_or_becomes_a_dead_letter() {
    let ((server, url), app) = (start(), Application::new());
    app.write(&[("a", r#"{"n":1}"#), ("b", SECRET), ("c", r#"{"n":3}"#)]);
    let sink = || Redis::stream(&url, "s").json();
    app.assert_stops(app.builder().sink(TOPIC, sink()), "not a JSON object")
        .await;
    assert_eq!(server.cli("XLEN s").unwrap(), "1");
    for _ in 0..2 {
        app.run(app.lenient_builder().sink(TOPIC, sink())).await;
    }
    assert_eq!(server.cli("XLEN s").unwrap(), "2");
    app.assert_dead_letters(&["not a JSON object"]);
}
