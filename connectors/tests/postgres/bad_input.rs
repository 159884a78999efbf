//! What an application does with settings and records that do not fit the table.

use millstream_connectors::Postgres;

use super::start;
use crate::support::SECRET;
use crate::support::application::{Application, TOPIC};

#[tokio::test(flavor = "multi_thread")]
async fn rejected_records_stop_the_sink_or_become_dead_letters() {
    let (mut server, admin) = start(
        "CREATE TABLE t (id text PRIMARY KEY, n int, short varchar(3)); CREATE USER app SUPERUSER PASSWORD 's3cret'",
    );
    super::security::restart_with_rule(&mut server, "host all app 127.0.0.1/32 scram-sha-256");
    let (app, url) = (Application::new(), admin.replace("postgres@", "app:s3cret@"));
    let strict = |url: &str, table| app.builder().sink(TOPIC, Postgres::table(url, table));
    app.assert_start_fails(
        strict(&url.replace(SECRET, "s3cret2"), "t"),
        "password authentication failed",
    )
    .await;
    app.assert_start_fails(strict(&url, "missing"), "does not exist").await;

    app.write(&[
        ("a", r#"{"n":1}"#),
        ("b", r#"{"n":"s3cret"}"#),
        ("c", r#"{"short":"s3cret"}"#),
        ("d", SECRET),
        ("e", r#"{"n":5}"#),
    ]);
    app.assert_stops(strict(&url, "t"), "column n of type integer").await;
    assert_eq!(server.sql("TABLE t").unwrap(), "a|1|");
    for _ in 0..2 {
        app.run(app.lenient_builder().sink(TOPIC, Postgres::table(&url, "t")))
            .await;
    }
    assert_eq!(server.sql("TABLE t ORDER BY id").unwrap(), "a|1|\ne|5|");
    app.assert_dead_letters(&["column n of type integer", "too long", "not a JSON object"]);
}
