//! What the sinks write, as `redis-cli` sees it.

use std::time::Duration;

use millstream::connect::{ConnectErrorKind::*, Sink};
use millstream_connectors::Redis;

use super::start;
use crate::support::{Output, assert_fails};

#[tokio::test]
async fn keys_have_the_latest_value_and_are_not_executed_as_commands() {
    let (server, url) = start();
    let mut output = Output::open(&Redis::keys(&url, "k:")).await;
    let odd = "x'] redis.call('FLUSHALL') --\r\nFLUSHALL";
    let records = [
        ("a", Some("1")),
        ("b", Some("2")),
        (odd, Some(odd)),
        ("a", Some("")),
        ("b", None),
    ];
    output.write(&records).await.unwrap();
    assert_eq!(
        server.cli("EXISTS k:a\nSTRLEN k:a\nEXISTS k:b\nTTL k:a").unwrap(),
        "1\n0\n0\n-1"
    );
    assert_eq!(server.cli(&format!("GET {:?}", format!("k:{odd}"))).unwrap(), odd);
    assert_eq!(server.cli("GET millstream:offsets:app-sink-0").unwrap(), "topic:5");

    let mut output = Output::open(&Redis::keys(&url, "")).await;
    let written = output.write(&[("c", Some("1")), ("millstream:offsets:app-sink-1", Some("topic:9"))]);
    assert_fails(written.await, Rejected, "stored offsets");
    assert_eq!(server.cli("DBSIZE").unwrap(), "3");
}

#[tokio::test]
async fn a_hash_is_replaced_by_the_fields_of_the_value() {
    let (server, url) = start();
    let mut output = Output::open(&Redis::hashes(&url, "h:").expire(Duration::from_secs(500))).await;
    let value = r#"{"name":"Zo\u00eb \"Z\"","sum":12345678901234567890.10,"ok":true,"none":null,"list":[1,{"a":2}]}"#;
    let wide: Vec<_> = (0..9000).map(|n| format!(r#""f{n}":{n}"#)).collect();
    let wide = format!("{{{}}}", wide.join(","));
    let old = Some(r#"{"old":1}"#);
    output.write(&[("a", old), ("b", old), ("c", old)]).await.unwrap();
    let records = [
        ("a", Some(value)),
        ("b", None),
        ("c", Some("{}")),
        ("d", Some(wide.as_str())),
    ];
    output.write(&records).await.unwrap();
    let expected = "list\n[1,{\"a\":2}]\nname\nZoë \"Z\"\nok\ntrue\nsum\n12345678901234567890.10";
    assert_eq!(server.cli("HGETALL h:a").unwrap(), expected);
    assert_eq!(server.cli("EXISTS h:b h:c\nHLEN h:d").unwrap(), "0\n9000");
    assert!((400..=500).contains(&server.cli("TTL h:a").unwrap().parse::<i32>().unwrap()));

    let written = output.write(&[("a", None), ("e", Some(r#""s3cret""#))]).await;
    assert_fails(written, Rejected, "not a JSON object");
    assert_eq!(server.cli("HLEN h:a").unwrap(), "4");
}

#[tokio::test]
async fn keys_expire() {
    let (server, url) = start();
    let mut output = Output::open(&Redis::keys(&url, "k:").expire(Duration::from_secs(500))).await;
    output.write(&[("a", Some("1"))]).await.unwrap();
    assert!((400..=500).contains(&server.cli("TTL k:a").unwrap().parse::<i32>().unwrap()));
    assert_eq!(server.cli("TTL millstream:offsets:app-sink-0").unwrap(), "-1");
    for duration in [Duration::ZERO, Duration::MAX] {
        assert_fails(
            Redis::keys(&url, "k:").expire(duration).check().await,
            Fatal,
            "`expire`",
        );
    }
}

#[tokio::test]
async fn stream_entries_have_key_value_time_and_headers() {
    let (server, url) = start();
    let fields = |name: &str| {
        let entries = server.cli(&format!("XRANGE {name} - +")).unwrap();
        entries
            .lines()
            .filter(|line| !line.contains('-'))
            .collect::<Vec<_>>()
            .join(" ")
    };
    let mut output = Output::open(&Redis::stream(&url, "s")).await;
    let mut records = [output.record("a", Some("1")), output.record("a", None)];
    records[0].headers.push(("value".into(), Some("h".into())));
    output.writer.write(&records).await.unwrap();
    let expected = "key a value 1 timestamp 1700000000123 header:value h key a tombstone true timestamp 1700000000123";
    assert_eq!(fields("s"), expected);

    let mut output = Output::open(&Redis::stream(&url, "j").json()).await;
    output
        .write(&[("a", Some(r#"{"n":1,"s":"x"}"#)), ("a", None)])
        .await
        .unwrap();
    assert_fails(output.write(&[("a", Some("{}"))]).await, Rejected, "between 1 and");
    assert_eq!(fields("j"), "n 1 s x key a tombstone true");

    let mut output = Output::open(&Redis::stream(&url, "short").max_length(100)).await;
    output.write(&[("a", Some("1")); 1000]).await.unwrap();
    assert!((100..=200).contains(&server.cli("XLEN short").unwrap().parse::<i32>().unwrap()));
}

#[tokio::test]
async fn failed_write_does_not_advance_the_stored_offset() {
    let (server, url) = start();
    let mut hashes = Output::open(&Redis::hashes(&url, "h:")).await;
    let mut stream = Output::open(&Redis::stream(&url, "s")).await;
    server.cli("SET s text").unwrap();
    assert_fails(
        Redis::stream(&url, "s").check().await,
        Fatal,
        "is a string, not a stream",
    );
    assert_fails(stream.write(&[("a", Some("s3cret"))]).await, Fatal, "WRONGTYPE");
    server.cli("CONFIG SET maxmemory 1").unwrap();
    assert_fails(hashes.write(&[("a", Some(r#"{"n":1}"#))]).await, Unavailable, "OOM");
    server.cli("CONFIG SET maxmemory 0").unwrap();
    assert_eq!(server.cli("EXISTS h:a").unwrap(), "0");
    assert_eq!(
        Output::open(&Redis::hashes(&url, "h:")).await.writer.next_offset(),
        None
    );
}

#[tokio::test]
async fn a_request_over_a_limit_of_the_server_is_rejected() {
    for setting in ["proto-max-bulk-len", "client-query-buffer-limit"] {
        let (server, url) = start();
        server.cli(&format!("CONFIG SET {setting} 2mb")).unwrap();
        let mut output = Output::open(&Redis::keys(&url, "k:")).await;
        let [fitting, large] = [1_500_000, 3_000_000].map(|size| "x".repeat(size));
        assert_fails(output.write(&[("a", Some(&large))]).await, Rejected, setting);
        output.write(&[("b", Some(&fitting))]).await.unwrap();
        assert_eq!(server.cli("KEYS k:*").unwrap(), "k:b");
    }
}
