//! What the sink writes, as `psql` sees it.

use millstream::connect::{ConnectErrorKind::*, Sink};
use millstream_connectors::Postgres;

use super::start;
use crate::support::{Output, assert_fails};

#[tokio::test]
async fn json_values_convert_to_common_column_types() {
    let columns = [
        ("smallint", "-7", "-7"),
        ("bigint", "9223372036854775807", "9223372036854775807"),
        (
            "numeric",
            "12345678901234567890.123456789",
            "12345678901234567890.123456789",
        ),
        ("numeric(6,2)", r#""12.50""#, "12.50"),
        ("double precision", "1e-7", "1e-07"),
        ("real", r#""NaN""#, "NaN"),
        ("boolean", "true", "t"),
        ("text", r#""Zo\u00eb's \"x\" \\""#, r#"Zoë's "x" \"#),
        ("varchar(3)", "null", ""),
        (
            "uuid",
            r#""A0EEBC999C0B4EF8BB6D6BB9BD380A11""#,
            "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
        ),
        ("bytea", "[0,255]", r"\x00ff"),
        ("date", r#""2026-02-03""#, "2026-02-03"),
        ("timestamptz", "1700000000123", "2023-11-14 22:13:20.123+00"),
        (
            "timestamptz",
            r#""2026-02-03T04:05:06+01:00""#,
            "2026-02-03 03:05:06+00",
        ),
        ("timestamp", "-1", "1969-12-31 23:59:59.999"),
        ("interval", r#""PT90M""#, "01:30:00"),
        ("jsonb", r#"{"a":[1,null]}"#, r#"{"a": [1, null]}"#),
        ("integer[]", "[[1,2],[3,null]]", "{{1,2},{3,NULL}}"),
        ("text[]", r#"["a,b"]"#, r#"{"a,b"}"#),
        ("mood", r#""good""#, "good"),
        ("moment", "0", "1970-01-01 00:00:00+00"),
    ];
    let list = |item: &dyn Fn(usize) -> String| (0..columns.len()).map(item).collect::<Vec<_>>().join(",");
    let (server, url) = start(&format!(
        "CREATE TYPE mood AS ENUM ('good'); CREATE DOMAIN moment AS timestamptz; CREATE TABLE t ({}, id int PRIMARY KEY)",
        list(&|n| format!("v{n} {}", columns[n].0))
    ));
    let value = format!("{{{}}}", list(&|n| format!(r#""v{n}":{}"#, columns[n].1)));
    let mut output = Output::open(&Postgres::table(url, "t")).await;
    output.write(&[("1", Some(&value))]).await.unwrap();
    assert_eq!(server.sql("TABLE t").unwrap(), columns.map(|c| c.2).join("|") + "|1");
}

#[tokio::test]
async fn batch_size_does_not_affect_the_resulting_rows() {
    let table = "(id text PRIMARY KEY, a int, b int DEFAULT 9, twice int GENERATED ALWAYS AS (a * 2) STORED)";
    let (server, url) = start(&format!("CREATE TABLE t {table}"));
    let records = [
        ("merged", Some(r#"{"a":1,"b":1}"#)),
        ("again", Some(r#"{"a":1,"b":1}"#)),
        ("gone", Some(r#"{"a":1}"#)),
        ("cleared", Some(r#"{"a":1,"b":1}"#)),
        ("merged", Some(r#"{"a":2,"id":"other"}"#)),
        ("again", None),
        ("again", Some(r#"{"a":3}"#)),
        ("gone", None),
        ("never", None),
        ("cleared", Some(r#"{"b":null}"#)),
        ("cleared", Some("{}")),
    ];
    let mut output = Output::open(&Postgres::table(url, "t")).await;
    for size in [1, 4, 11] {
        for batch in records.chunks(size) {
            output.write(batch).await.unwrap();
        }
        let rows = server.sql("TABLE t ORDER BY id; TRUNCATE t").unwrap();
        assert_eq!(rows, "again|3|9|6\ncleared|1||2\nmerged|2|1|4", "batches of {size}");
    }
}

#[tokio::test]
async fn sql_in_names_keys_and_values_is_not_executed() {
    let table = r#""my schema"."a""; DROP TABLE t; --""#;
    let (server, url) = start(&format!(
        r#"CREATE TABLE t (); CREATE SCHEMA "my schema"; CREATE TABLE {table} ("Key" text PRIMARY KEY, "x"" = $1" text)"#
    ));
    let mut output = Output::open(&Postgres::table(&url, table)).await;
    let key = r#""},{"c0":"'); DROP TABLE t; --"#;
    let records = [(key, Some(r#"{"x\" = $1":"'; --"}"#)), ("' OR true --", None)];
    output.write(&records).await.unwrap();
    let found = server.sql(&format!(
        r#"TABLE t; TABLE {table}; SELECT name, next_offset FROM "my schema".millstream_offsets"#
    ));
    assert_eq!(found.unwrap(), format!("{key}|'; --\napp-sink-0|2"));
    assert_eq!(
        Postgres::table(&url, "t; DROP TABLE t")
            .check()
            .await
            .unwrap_err()
            .kind(),
        Fatal
    );
    server.sql("TABLE t").unwrap();
}

#[tokio::test]
async fn keys_are_text_integers_or_json() {
    let (server, url) = start(
        "CREATE TABLE one (id bigint GENERATED ALWAYS AS IDENTITY, n int, PRIMARY KEY (id) INCLUDE (n));
         CREATE TABLE two (n int, at timestamptz, card text, PRIMARY KEY (card, at))",
    );
    let value = Some(r#"{"n":1}"#);
    let mut output = Output::open(&Postgres::table(&url, "one")).await;
    let records = [
        output.record((-2i64).to_be_bytes(), value),
        output.record(3i32.to_be_bytes(), value),
    ];
    assert_fails(output.writer.write(&records).await, Rejected, "`integer_key`");
    let mut output = Output::open(&Postgres::table(&url, "one").integer_key()).await;
    output.writer.write(&records).await.unwrap();
    let mut output = Output::open(&Postgres::table(&url, "one").json_key()).await;
    let records = [(r#"{"id":4}"#, value), ("5", value), (r#""5""#, None)];
    output.write(&records).await.unwrap();
    assert_eq!(server.sql("SELECT id FROM one ORDER BY id").unwrap(), "-2\n3\n4");

    let mut output = Output::open(&Postgres::table(&url, "two")).await;
    let [a, b, same] = [
        r#"{"card":"a","at":0}"#,
        r#"{"card":"a","at":1}"#,
        r#"{"at":1, "card":"a"}"#,
    ];
    output.write(&[(a, value), (b, value), (same, None)]).await.unwrap();
    assert_eq!(server.sql("TABLE two").unwrap(), "1|1970-01-01 00:00:00+00|a");
    assert_fails(
        output.write(&[("s3cret", value)]).await,
        Rejected,
        "one field per column",
    );
    assert_fails(
        output.write(&[(r#"{"card":"a","x":0}"#, None)]).await,
        Rejected,
        "no field `at`",
    );
    assert_fails(
        Postgres::table(&url, "two").integer_key().check().await,
        Fatal,
        "one column",
    );
}

#[tokio::test]
async fn a_rejection_names_the_column_and_writes_nothing() {
    let (server, url) = start(
        "CREATE TABLE t (id int PRIMARY KEY, n int CONSTRAINT positive CHECK (n > 0), short varchar(3) NOT NULL DEFAULT '')",
    );
    let mut output = Output::open(&Postgres::table(&url, "t")).await;
    for (key, value, reason) in [
        ("1", r#"{"n":"s3cret"}"#, "column n of type integer"),
        ("1", r#"{"n":1.5}"#, "column n of type integer"),
        ("1", r#"{"n":3000000000}"#, "out of range"),
        ("s3cret", "{}", "column id of type integer"),
        (
            "1",
            r#"{"short":"s3cret"}"#,
            "column short of type character varying(3)",
        ),
        ("1", r#"{"short":null}"#, "column short"),
        ("1", r#"{"short":"\u0000"}"#, "does not fit"),
        ("1", r#"{"n":0}"#, "constraint positive"),
        ("1", r#"{"extra":"s3cret"}"#, "\"extra\" has no writable column"),
        ("1", "s3cret", "not a JSON object"),
    ] {
        assert_fails(
            output.write(&[("2", Some("{}")), (key, Some(value))]).await,
            Rejected,
            "PostgreSQL",
        );
        assert_fails(output.write(&[(key, Some(value))]).await, Rejected, reason);
    }
    assert_eq!(server.sql("TABLE t; TABLE millstream_offsets").unwrap(), "");

    server.sql("ALTER TABLE t ADD extra int").unwrap();
    output.write(&[("1", Some(r#"{"extra":1}"#))]).await.unwrap();
    let mut output = Output::open(&Postgres::table(&url, "t").ignore_unknown_fields()).await;
    output.write(&[("2", Some(r#"{"n":2,"unknown":1}"#))]).await.unwrap();
    assert_eq!(server.sql("TABLE t ORDER BY id").unwrap(), "1|||1\n2|2||");
    server.sql("ALTER TABLE t DROP extra").unwrap();
    assert_fails(
        output.write(&[("1", Some(r#"{"extra":1}"#))]).await,
        Unavailable,
        "42703",
    );
}

#[tokio::test]
async fn a_required_column_without_a_field_keeps_its_value() {
    let (server, url) = start("CREATE DOMAIN code AS text NOT NULL; CREATE TABLE t ()");
    let [seven, eight] = [Some(r#"{"score": 7}"#), Some(r#"{"score": 8}"#)];
    for country in ["text NOT NULL", "code", "text DEFAULT '' CHECK (country <> '')"] {
        let table = format!("DROP TABLE t; CREATE TABLE t (id text PRIMARY KEY, country {country}, score int)");
        server
            .sql(&format!("{table}; INSERT INTO t VALUES ('a', 'NL', 0)"))
            .unwrap();
        let mut output = Output::open(&Postgres::table(&url, "t")).await;
        output.write(&[("a", seven)]).await.unwrap();
        output.write(&[("a", Some("{}"))]).await.unwrap();
        for new_row in [[("a", eight), ("b", eight)], [("a", None), ("a", eight)]] {
            assert_fails(output.write(&new_row).await, Rejected, "SQLSTATE 23");
        }
        assert_eq!(server.sql("TABLE t").unwrap(), "a|NL|7");
        output
            .write(&[("a", eight), ("b", Some(r#"{"country": "BE"}"#))])
            .await
            .unwrap();
        assert_eq!(server.sql("TABLE t ORDER BY id").unwrap(), "a|NL|8\nb|BE|");
    }
}
