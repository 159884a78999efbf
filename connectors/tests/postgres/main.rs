//! The PostgreSQL sink against a real server.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod bad_input;
mod connections;
#[macro_use]
#[path = "../harness/mod.rs"]
mod harness;
mod migrations;
mod rows;
mod security;
#[path = "../support/mod.rs"]
mod support;

use std::time::{Duration, Instant};

use millstream::connect::Sink;
use millstream_connectors::Postgres;
use millstream_test_broker::PostgresServer;

use self::harness::{Server, SinkSystem, number_of};

fn start(schema: &str) -> (PostgresServer, String) {
    let server = PostgresServer::start().unwrap();
    server.sql(schema).unwrap();
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", server.port());
    (server, url)
}

/// Returns another user's session, which has run `statements` and keeps their locks until it commits.
async fn begin(url: &str, statements: &str) -> tokio_postgres::Client {
    let (client, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);
    client.batch_execute(&format!("BEGIN; {statements}")).await.unwrap();
    client
}

/// Waits until this many sessions wait for a lock.
async fn until_blocked(server: &PostgresServer, count: usize) {
    let sql = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    support::until(&format!("{count} sessions are blocked"), || {
        server.sql(sql).unwrap() == count.to_string()
    })
    .await;
}

/// Drops a writer that waits for a lock on the table `t`.
async fn assert_cancels(server: &PostgresServer, admin_url: &str, sink_url: &str) {
    // Otherwise the sink's own timeout would end the wait.
    server.sql("ALTER USER ALL SET lock_timeout = '1h'").unwrap();
    let mut output = support::Output::open(&Postgres::table(sink_url, "t")).await;
    let admin = begin(admin_url, "CREATE INDEX ON t (n)").await;
    tokio::select! {
        result = output.write(&[("7", Some("{}"))]) => panic!("the write did not wait: {result:?}"),
        () = until_blocked(server, 1) => {}
    }
    drop(output);
    until_blocked(server, 0).await;
    admin.batch_execute("COMMIT").await.unwrap();
}

/// An upsert hides a repeated record, so a trigger adds a row to `repeats` for it.
const SCHEMA: &str = "CREATE TABLE t (id bigint PRIMARY KEY, n bigint); CREATE TABLE repeats (n bigint);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO repeats VALUES (NEW.n); RETURN NEW; END';
    CREATE TRIGGER note AFTER UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note()";

struct Table(PostgresServer, String);

impl Server for Table {
    const IS_ORDERED: bool = false;

    async fn start() -> Self {
        let (server, url) = start(SCHEMA);
        Self(server, url)
    }

    fn url(&self) -> String {
        self.1.clone()
    }

    async fn restart(&mut self) {
        self.0.restart().unwrap();
    }
}

impl SinkSystem for Table {
    const IS_EXACTLY_ONCE: bool = true;

    fn sink(url: String) -> impl Sink {
        Postgres::table(url, "t")
    }

    async fn read_back(&mut self) -> Vec<u64> {
        let rows = self
            .0
            .sql("SELECT n FROM t UNION ALL TABLE repeats ORDER BY n")
            .unwrap();
        rows.lines().map(|n| n.parse().unwrap()).collect()
    }

    async fn bare_write(&mut self, records: &[(String, String)]) -> Option<Duration> {
        let (client, connection) = tokio_postgres::connect(&self.1, tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);
        let sql = "INSERT INTO t SELECT * FROM unnest($1::bigint[], $2::bigint[]) ON CONFLICT (id) DO UPDATE SET n = excluded.n";
        let upsert = client.prepare(sql).await.unwrap();
        let start = Instant::now();
        for batch in records.chunks(1000) {
            let row = |(key, value): &(String, String)| (key.parse::<i64>().unwrap(), number_of(value).unwrap() as i64);
            let (ids, numbers): (Vec<_>, Vec<_>) = batch.iter().map(row).unzip();
            client.execute(&upsert, &[&ids, &numbers]).await.unwrap();
        }
        Some(start.elapsed())
    }
}

sink_tests!(postgres_sink, Table);
