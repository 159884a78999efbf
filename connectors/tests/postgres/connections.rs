//! The sink's sessions: their hosts, their number and their end.

use std::time::Instant;

use millstream::connect::{ConnectErrorKind::*, Sink};
use millstream::prelude::*;
use millstream_connectors::Postgres;

use super::{assert_cancels, begin, start, until_blocked};
use crate::support::application::{Application, TOPIC, has_warned};
use crate::support::{Output, SECRET, assert_fails};

const TABLE: &str = "CREATE TABLE t (id text PRIMARY KEY, n int)";

#[tokio::test]
async fn an_abandoned_write_to_a_silent_server_closes_its_connection() {
    let (server, _) = start(TABLE);
    // The proxy forwards one connection, which an attempt at TLS would use up.
    let sink_at = |port| Postgres::table(format!("postgres://postgres@127.0.0.1:{port}?sslmode=disable"), "t");
    crate::harness::operation::abandoned_write_closes_its_connection(server.port(), sink_at).await;
}

#[tokio::test]
async fn a_dropped_writer_cancels_its_statement() {
    let (mut server, url) = start(TABLE);
    let pooled = format!(
        "postgres://postgres:{SECRET}@127.0.0.1:{}",
        server.start_pooler(SECRET).unwrap()
    );
    // PgBouncer forwards some cancel requests before it notices a closed connection.
    for sink_url in [&url].into_iter().chain([&pooled; 10]) {
        assert_cancels(&server, &url, sink_url).await;
        assert_eq!(server.sql("TABLE t; TABLE millstream_offsets").unwrap(), "");
    }
}

#[tokio::test]
async fn behind_pgbouncer_writes_work_and_wrong_settings_are_fatal() {
    let (mut server, _) = start(TABLE);
    let url = format!(
        "postgres://postgres:{SECRET}@127.0.0.1:{}",
        server.start_pooler(SECRET).unwrap()
    );
    for (wrong, reason) in [
        (url.replace(SECRET, "s3cret2"), "authentication failed"),
        (format!("{url}/missing"), "no such database"),
        (
            format!("{url}?options=-c%20work_mem%3D1MB"),
            "unsupported startup parameter",
        ),
    ] {
        assert_fails(Postgres::table(wrong, "t").check().await, Fatal, reason);
    }
    let mut output = Output::open(&Postgres::table(&url, "t")).await;
    for n in 0..100 {
        let value = format!(r#"{{"n":{n}}}"#);
        output.write(&[("a", Some(&value))]).await.unwrap();
        assert_fails(output.write(&[("a", Some(r#"{"n":"x"}"#))]).await, Rejected, "column n");
        output.write(&[("a", None), ("b", Some(&value))]).await.unwrap();
    }
    assert_eq!(server.sql("TABLE t").unwrap(), "b|99");
}

#[tokio::test]
async fn of_several_hosts_the_first_that_accepts_writes_is_used() {
    let ((mut standby, _), (primary, _)) = (start(TABLE), start(TABLE));
    standby.write_file("standby.signal", b"").unwrap();
    standby.restart().unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let ports = [silent.local_addr().unwrap().port(), standby.port(), primary.port()];
    let hosts = ports.map(|port| format!("127.0.0.1:{port}")).join(",");
    let url = format!("postgres://postgres:a,{SECRET}@{hosts}/postgres?connect_timeout=3");
    let sink = Postgres::table(&url, "t");
    assert!(!format!("{sink:?} {}", sink.describe()).contains(SECRET));
    Output::open(&sink).await.write(&[("a", Some("{}"))]).await.unwrap();
    assert_eq!(primary.sql("SELECT id FROM t").unwrap(), "a");

    drop(primary);
    assert_fails(sink.check().await, Unavailable, "within 3s");
    standby.sql("SELECT pg_promote()").unwrap();
    let sink = Postgres::table(format!("{url}&target_session_attrs=read-write"), "t");
    Output::open(&sink).await.write(&[("b", Some("{}"))]).await.unwrap();
    assert_eq!(standby.sql("SELECT id FROM t").unwrap(), "b");

    for (wrong, reason) in [
        (format!("{url}&target_session_attrs=standby"), "a sink writes"),
        (format!("{url}s"), "number of seconds"),
        (url.replace("/postgres?", "x/postgres?"), "invalid port"),
        (url.replace(SECRET, "s3cret/"), "percent-encode"),
    ] {
        assert_fails(Postgres::table(wrong, "t").check().await, Fatal, reason);
    }
}

async fn publish_24_partitions_through_a_lock(parameters: &str, duration: std::time::Duration) {
    let ((server, url), app) = (start(TABLE), Application::with_partitions(24));
    server
        .sql("CREATE ROLE app LOGIN CONNECTION LIMIT 10; GRANT ALL ON SCHEMA public TO app; GRANT ALL ON t TO app")
        .unwrap();
    let sink = Postgres::table(url.replace("postgres@", "app@") + parameters, "t");
    app.write_numbers(0..1000);
    let instance = app.start(app.builder().sink(TOPIC, sink)).await.unwrap();
    instance.until_caught_up(minutes(2)).await.unwrap();
    assert_eq!(server.sql("SELECT count(*) FROM t").unwrap(), "1000");
    let sessions = || {
        server
            .sql("SELECT pid FROM pg_stat_activity WHERE usename = 'app' ORDER BY pid")
            .unwrap()
    };
    let before = sessions();
    assert_eq!(before.lines().count(), 4);

    let admin = begin(&url, "CREATE INDEX ON t (n)").await;
    app.write_numbers(1000..2000);
    until_blocked(&server, 4).await;
    let locked_at = Instant::now();
    while locked_at.elapsed() < duration {
        assert_eq!(sessions(), before);
        tokio::time::sleep(seconds(1)).await;
    }
    assert!(has_warned(&["lock timeout", &format!(":{}/", server.port())]));
    admin.batch_execute("COMMIT").await.unwrap();
    instance.until_caught_up(minutes(2)).await.unwrap();
    assert_eq!(server.sql("SELECT count(*) FROM t").unwrap(), "2000");
    assert_eq!(sessions(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn four_sessions_serve_24_partitions_with_the_users_lock_timeout() {
    publish_24_partitions_through_a_lock("?options=-c%20lock_timeout%3D2000", seconds(6)).await;
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn four_sessions_serve_24_partitions_through_a_three_minute_lock() {
        publish_24_partitions_through_a_lock("", minutes(3)).await;
    }
}
