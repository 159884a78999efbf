//! How the source converts entries, and how it reports trimmed or deleted ones.

use millstream::connect::{ConnectErrorKind::*, Message, Source, SourceOptions};
use millstream_connectors::{Redis, RedisStream};
use millstream_test_broker::RedisServer;

use super::start;
use crate::support::application::{Application, TOPIC};
use crate::support::{assert_fails, limit};

/// Opens a new reader for each batch, so that everything depends on the stored position.
struct Input(RedisStream, Option<Vec<u8>>);

impl Input {
    async fn batch(&mut self, messages: usize) -> Vec<Message> {
        let mut reader = self.0.open("s", self.1.as_deref()).await.unwrap();
        let batch = reader.read(limit(messages)).await.unwrap();
        self.1 = batch.position;
        batch.messages
    }

    /// Returns the value or the error of each message.
    async fn read(&mut self, messages: usize) -> Vec<String> {
        let text = |m: Message| m.error.or(m.value.map(|v| String::from_utf8(v).unwrap()));
        let all = self.batch(messages).await.into_iter();
        all.map(|m| text(m).unwrap_or("tombstone".into())).collect()
    }
}

fn add(server: &RedisServer, ids: impl IntoIterator<Item = u32>) {
    let commands: Vec<_> = ids.into_iter().map(|n| format!("XADD s {n}-0 value {n}")).collect();
    server.cli(&commands.join("\n")).unwrap();
}

#[tokio::test]
async fn entries_become_messages() {
    let (server, url) = start();
    let entries = "XADD s 5-1 key k body text at 7\nXADD s 6-0 key k tombstone true\nXADD s 7-0 other \"\\xff\"";
    server.cli(entries).unwrap();
    let stream = Redis::stream(&url, "s");
    let first = Input(stream.clone().value_field("body"), None).batch(1).await.remove(0);
    assert_eq!(
        (first.id, first.key, first.timestamp),
        (Some("5-1".into()), Some("k".into()), Some(5))
    );
    assert_eq!(
        first.headers,
        [("key".into(), Some("k".into())), ("at".into(), Some("7".into()))]
    );

    let values = Input(stream.clone().value_field("body"), None).read(9).await;
    assert_eq!(values[..2], ["text", "tombstone"]);
    assert!(values[2].starts_with("entry 7-0 has no field `body`"), "{values:?}");
    let values = Input(stream.json(), None).read(9).await;
    assert_eq!(values[..2], [r#"{"at":"7","body":"text","key":"k"}"#, "tombstone"]);
    assert!(values[2].contains("not UTF-8"), "{values:?}");
}

#[tokio::test]
async fn removing_consumed_entries_is_not_reported_as_loss() {
    let (server, url) = start();
    add(&server, 1..=9);
    server.cli("XTRIM s MINID 3\nXDEL s 5-0").unwrap();
    let mut input = Input(Redis::stream(&url, "s"), None);
    assert_eq!(input.read(3).await, ["3", "4", "6"]);
    server.cli("XDEL s 4-0").unwrap();
    assert_eq!(input.read(1).await, ["7"]);
    server.cli("XTRIM s MINID 8").unwrap();
    assert_eq!(input.read(9).await, ["8", "9"]);
    server.cli("XTRIM s MAXLEN 0").unwrap();
    assert!(input.read(9).await.is_empty());
    add(&server, [10]);
    assert_eq!(input.read(9).await, ["10"]);
}

#[tokio::test]
async fn trimmed_and_deleted_entries_are_reported_once() {
    let (server, url) = start();
    let lost = |count, id| {
        [format!(
            "{count} entries after {id}-0 were trimmed or deleted before they were read"
        )]
    };
    add(&server, 1..=9);
    let mut input = Input(Redis::stream(&url, "s"), None);
    assert_eq!(input.read(2).await, ["1", "2"]);
    server.cli("XTRIM s MINID 5").unwrap();
    assert_eq!(input.read(1).await, lost(2, 2));
    assert_eq!(input.read(1).await, ["5"]);
    server.cli("XDEL s 7-0").unwrap();
    assert_eq!(input.read(9).await, lost(1, 5));
    assert_eq!(input.read(9).await, ["6", "8", "9"]);
    add(&server, 10..=12);
    server.cli("XTRIM s MAXLEN 0").unwrap();
    assert_eq!(input.read(9).await, lost(3, 9));
    add(&server, [13]);
    assert_eq!(input.read(9).await, ["13"]);
}

#[tokio::test]
async fn a_deleted_stream_is_reported_once() {
    let (server, url) = start();
    add(&server, 5..=7);
    let mut input = Input(Redis::stream(&url, "s"), None);
    assert_eq!(input.read(9).await, ["5", "6", "7"]);
    server.cli("DEL s").unwrap();
    add(&server, [8]);
    assert!(input.read(9).await[0].contains("deleted or rolled back after entry 7-0"));
    assert_eq!(input.read(9).await, ["8"]);
    server.cli("DEL s").unwrap();
    assert!(input.read(9).await[0].contains("deleted or rolled back after entry 8-0"));
    assert!(input.read(9).await.is_empty());
    add(&server, [1]);
    assert_eq!(input.read(9).await, ["1"]);
}

#[tokio::test]
async fn wrong_settings_fail_at_start_up() {
    let (server, url) = start();
    server.cli("SET text 1\nXGROUP CREATE s g $ MKSTREAM").unwrap();
    let stream = |name| Redis::stream(&url, name);
    assert_eq!(stream("s").splits().await.unwrap(), ["s"]);
    assert_fails(stream("missing").splits().await, Fatal, "does not exist");
    assert_fails(stream("text").splits().await, Fatal, "not a stream");
    assert_fails(stream("s").max_length(9).splits().await, Fatal, "`max_length`");
    assert_fails(stream("s").open("s", Some(b"other")).await, Fatal, "stored position");
}

#[tokio::test(flavor = "multi_thread")]
async fn json_fields_can_be_the_key_but_are_not_stored_as_headers() {
    let ((server, url), app) = (start(), Application::new());
    server.cli("XADD s * card c pan 4111").unwrap();
    let source = SourceOptions::new(Redis::stream(&url, "s").json()).key_header("card");
    app.run(app.builder().source(TOPIC, source)).await;
    app.run(app.builder().sink(TOPIC, Redis::stream(&url, "out"))).await;
    let entry = server.cli("XRANGE out - +").unwrap();
    let lines = Vec::from_iter(entry.lines());
    assert_eq!(
        lines[1..lines.len() - 1],
        ["key", "c", "value", r#"{"card":"c","pan":"4111"}"#, "timestamp"]
    );
}
