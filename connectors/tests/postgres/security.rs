//! Start-up checks, credentials and TLS.

use millstream::connect::{ConnectError, ConnectErrorKind::*, Sink};
use millstream_connectors::Postgres;
use millstream_test_broker::PostgresServer;

use super::start;
use crate::support::{Certificates, Output, SECRET, assert_fails, rerun_in_child};

const SCHEMA: &str = "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE USER app PASSWORD 's3cret';";

async fn check(url: &str, table: &str) -> Result<(), ConnectError> {
    let sink = Postgres::table(url, table);
    let output = format!("{sink:?} {}", sink.describe());
    assert!(!output.contains(SECRET), "{output}");
    sink.check().await
}

pub(super) fn restart_with_rule(server: &mut PostgresServer, rule: &str) {
    let rules = format!("host all postgres 127.0.0.1/32 trust\n{rule}\n");
    server.write_file("pg_hba.conf", rules.as_bytes()).unwrap();
    server.restart().unwrap();
}

#[tokio::test]
async fn wrong_settings_fail_at_start_up() {
    let (mut server, admin) = start(&format!("{SCHEMA} CREATE TABLE no_key (n int)"));
    restart_with_rule(&mut server, "host all app 127.0.0.1/32 scram-sha-256");
    let url = admin.replace("postgres@", "app:s3cret@");
    assert_fails(
        check(&url.replace("s3cret", "s3cret2"), "t").await,
        Fatal,
        "password authentication failed",
    );
    assert_fails(check(&url.replace(":s3cret", ""), "t").await, Fatal, "password missing");
    assert_fails(
        check(&format!("{url}2"), "t").await,
        Fatal,
        "\"postgres2\" does not exist",
    );
    assert_fails(check(&format!("{url}?sslmode=allow"), "t").await, Fatal, "`sslmode`");
    assert_fails(check(&url, "missing").await, Fatal, "the table missing does not exist");
    assert_fails(check(&url, "no_key").await, Fatal, "needs a primary key");
    server.sql("REVOKE CREATE ON SCHEMA public FROM PUBLIC").unwrap();
    assert_fails(
        check(&url, "t").await,
        Fatal,
        "run `CREATE TABLE public.millstream_offsets",
    );
    check(&admin, "t").await.unwrap();
    server
        .sql("GRANT SELECT, INSERT, UPDATE ON t, millstream_offsets TO app")
        .unwrap();
    assert_fails(check(&url, "t").await, Fatal, "permission denied for table t");
    server.sql("GRANT DELETE ON t TO app").unwrap();
    check(&url, "t").await.unwrap();
    assert_eq!(server.sql("TABLE t; TABLE millstream_offsets").unwrap(), "");
    drop(server);
    assert_fails(check(&url, "t").await, Unavailable, "refused");
}

#[tokio::test]
async fn credentials_and_the_tls_mode_come_from_the_environment() {
    if rerun_in_child(&[("PGUSER", "app"), ("PGPASSWORD", SECRET), ("PGSSLMODE", "require")]) {
        let (mut server, admin) = start(&format!("{SCHEMA} ALTER USER app SUPERUSER"));
        restart_with_rule(&mut server, "host all app 127.0.0.1/32 scram-sha-256");
        let url = admin.replace("postgres@", "");
        assert_fails(check(&url, "t").await, Fatal, "server does not support TLS");
        check(&format!("{url}?sslmode=disable"), "t").await.unwrap();
    }
}

#[tokio::test]
async fn tls_verifies_both_sides() {
    let settings = "ALTER USER app SUPERUSER; ALTER SYSTEM SET ssl = on; ALTER SYSTEM SET ssl_ca_file = 'ca.crt'";
    let ((mut server, admin), files) = (start(&format!("{SCHEMA} {settings}")), Certificates::create());
    for name in ["ca.crt", "server.crt", "server.key"] {
        server
            .write_file(name, &std::fs::read(files.path(name)).unwrap())
            .unwrap();
    }
    restart_with_rule(
        &mut server,
        "hostssl all app 127.0.0.1/32 scram-sha-256 clientcert=verify-full",
    );
    let url = admin.replace("postgres@", "app:s3cret@");
    let good = format!("{url}?channel_binding=require&{}", files.parameters("ca.crt"));
    let mut output = Output::open(&Postgres::table(&good, "t")).await;
    output.write(&[("1", Some(r#"{"n":2}"#))]).await.unwrap();
    assert_eq!(server.sql("TABLE t").unwrap(), "1|2");
    super::assert_cancels(&server, &admin, &good).await;

    assert_fails(check(&url, "t").await, Fatal, "no encryption");
    assert_fails(
        check(&good.replace("ca.crt", "other.crt"), "t").await,
        Fatal,
        "UnknownIssuer",
    );
    assert_fails(
        check(&good.replace("127.0.0.1", "localhost"), "t").await,
        Fatal,
        "not valid for name",
    );
    let anonymous = format!("{url}?sslmode=require&sslrootcert={}", files.path("ca.crt"));
    assert_fails(check(&anonymous, "t").await, Fatal, "client certificate");
}
