//! Tables that change while the sink runs, or between its runs.

use millstream::connect::{ConnectErrorKind::*, SinkPartition};
use millstream_connectors::Postgres;

use super::{begin, start, until_blocked};
use crate::support::application::{Application, TOPIC, has_warned};
use crate::support::{Output, assert_fails, until};

/// The columns, a value for them, their migration, a later value, and the resulting row.
const MIGRATIONS: [[&str; 5]; 4] = [
    [
        "amount numeric(10, 2)",
        r#"{"amount": 1}"#,
        "ALTER amount TYPE numeric(18, 8)",
        r#"{"amount": 0.00412345}"#,
        "a|0.00412345",
    ],
    [
        "n int",
        r#"{"n": 1}"#,
        "ADD risk int",
        r#"{"n": 2, "risk": 9}"#,
        "a|2|9",
    ],
    [
        "tags text",
        r#"{"tags": [1]}"#,
        "ALTER tags TYPE jsonb USING tags::jsonb",
        r#"{"tags": [2]}"#,
        "a|[2]",
    ],
    ["n int", r#"{"n": 1}"#, "RENAME n TO m", r#"{"m": 2}"#, "a|2"],
];

#[tokio::test]
async fn a_write_uses_the_current_columns_even_if_it_waited_for_their_migration() {
    let (server, url) = start("CREATE TABLE t ()");
    // At this level, a statement keeps the snapshot from before its wait.
    let serializable = format!("{url}?options=-c%20default_transaction_isolation%3Dserializable");
    for [columns, before, migration, after, row] in MIGRATIONS {
        // A batch with a tombstone takes several statements.
        for (sink_url, length) in [(&url, 1), (&url, 2), (&serializable, 1), (&serializable, 2)] {
            server
                .sql(&format!(
                    "DROP TABLE t; CREATE TABLE t (id text PRIMARY KEY, {columns})"
                ))
                .unwrap();
            let mut output = Output::open(&Postgres::table(sink_url, "t").ignore_unknown_fields()).await;
            output.write(&[("a", Some(before))]).await.unwrap();
            let admin = begin(&url, &format!("ALTER TABLE t {migration}")).await;
            let commit = async {
                until_blocked(&server, 1).await;
                admin.batch_execute("COMMIT").await.unwrap();
            };
            let records = [("a", Some(after)), ("b", None)];
            tokio::join!(output.write(&records[..length]), commit).0.unwrap();
            assert_eq!(server.sql("TABLE t").unwrap(), row, "{migration}, {sink_url}, {length}");
        }
    }
}

#[tokio::test]
async fn a_changed_primary_key_is_noticed() {
    let (server, url) =
        start("CREATE TABLE t (id text PRIMARY KEY, code text); INSERT INTO t VALUES ('a', 'b'), ('b', 'a')");
    let mut output = Output::open(&Postgres::table(&url, "t")).await;
    server
        .sql("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (code)")
        .unwrap();
    output.write(&[("a", None)]).await.unwrap();
    assert_eq!(
        server.sql("TABLE t; ALTER TABLE t DROP CONSTRAINT t_pkey").unwrap(),
        "a|b"
    );
    assert_fails(
        output.writer.reopen(&SinkPartition::default()).await,
        Fatal,
        "needs a primary key",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_sink_repairs_a_restored_backup() {
    let ((server, url), app) = (start("CREATE TABLE t (id text PRIMARY KEY, n int)"), Application::new());
    let instance = app
        .start(app.builder().sink(TOPIC, Postgres::table(&url, "t")))
        .await
        .unwrap();
    app.publish(&instance, "a", r#"{"n":1}"#).await;
    app.publish(&instance, "a", r#"{"n":2}"#).await;
    server
        .sql("UPDATE t SET n = 1; UPDATE millstream_offsets SET next_offset = 1")
        .unwrap();
    until("the row is repaired", || server.sql("TABLE t").unwrap() == "a|2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_table_under_the_same_name_is_filled() {
    let (_server, url) = start("CREATE TABLE v1 (id text PRIMARY KEY); CREATE TABLE v2 (id text PRIMARY KEY)");
    let app = Application::new();
    for (table, warns) in [("v1", false), ("v1", false), ("v2", true)] {
        app.write(&[("a", "{}")]);
        app.run(app.builder().sink(TOPIC, Postgres::table(&url, table))).await;
        assert_eq!(
            has_warned(&["writes again all records", &format!("table {table}")]),
            warns
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_created_again_is_filled() {
    let ((server, url), app) = (start("CREATE TABLE t (id text PRIMARY KEY)"), Application::new());
    let start = || app.start(app.builder().sink(TOPIC, Postgres::table(&url, "t")));
    let replace = || {
        server
            .sql("DROP TABLE t; CREATE TABLE t (id text PRIMARY KEY)")
            .unwrap()
    };
    let rows = || server.sql("TABLE t ORDER BY id").unwrap();
    app.write(&[("a", "{}")]);
    app.run(app.builder().sink(TOPIC, Postgres::table(&url, "t"))).await;
    replace();
    let instance = start().await.unwrap();
    app.publish(&instance, "b", "{}").await;
    assert_eq!(rows(), "a\nb");
    replace();
    app.publish(&instance, "c", "{}").await;
    assert_eq!(rows(), "a\nb\nc");
}

#[tokio::test]
async fn an_offset_of_release_6b86b4da_continues() {
    let (server, url) = start(
        "CREATE TABLE t (id text PRIMARY KEY);
         CREATE TABLE millstream_offsets (name text PRIMARY KEY, topic_id text NOT NULL, next_offset bigint NOT NULL);
         INSERT INTO millstream_offsets VALUES ('app-sink-0', 'topic', 41)",
    );
    let mut output = Output::open(&Postgres::table(&url, "t")).await;
    output.write(&[("a", Some("{}"))]).await.unwrap();
    let found = server.sql("TABLE t; SELECT name, next_offset FROM millstream_offsets");
    assert_eq!(found.unwrap(), "a\napp-sink-0|42");
}
