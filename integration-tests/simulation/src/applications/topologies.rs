//! The topologies of the test applications, built with the public DSL.

use std::time::Duration;

use millstream::dsl::serde::{Serde, SerdeError};
use millstream::prelude::*;

use super::{Application, OUTPUT};

/// The number of distinct keys that `rekeyed` returns.
pub const TABLE_KEYS: u64 = 7;
const WINDOW: Duration = Duration::from_secs(10);
const WINDOW_MS: i64 = 10_000;
/// The inactivity gap of session windows.
pub const SESSION_GAP_MS: i64 = 6_000;
/// A grace period that is longer than any run, so that no record is dropped as late.
const GRACE: Duration = Duration::from_secs(7_200);

/// The topology of an application.
///
/// # Errors
/// Never, because these topologies are valid.
pub fn topology(application: Application) -> Result<Topology, millstream::dsl::topology::BuildError> {
    topology_with(application, OptionSerde::new(Number))
}

/// Like `topology`, but `Application::Numbers` deserializes its input values with the serde `number`.
pub(crate) fn topology_with(
    application: Application,
    number: impl Serde<Option<i64>> + 'static,
) -> Result<Topology, millstream::dsl::topology::BuildError> {
    let builder = StreamsBuilder::like_kafka_streams();
    match application {
        Application::Relay => builder.stream::<String, String>("in").to(OUTPUT),
        Application::Count | Application::CachedCount => builder
            .stream::<String, String>("in")
            .group_by_key()
            .count_with(Materialized::named("counts"))
            .to_stream()
            .to(OUTPUT),
        Application::RekeyedCount => builder
            .stream::<String, String>("in")
            .group_by(|_, value| rekeyed(value))
            .count_with(Materialized::named("counts"))
            .to_stream()
            .to(OUTPUT),
        Application::WindowedCount => windowed_counts(&builder, GRACE).to_stream().map(named).to(OUTPUT),
        Application::SuppressedCount => windowed_counts(&builder, Duration::ZERO)
            .suppress(Suppressed::until_window_closes(BufferConfig::unbounded()))
            .to_stream()
            .map(named)
            .to(OUTPUT),
        Application::SessionCount => builder
            .stream::<String, String>("in")
            .group_by_key()
            .windowed_by(SessionWindows::of(Duration::from_millis(SESSION_GAP_MS.unsigned_abs())).grace(GRACE))
            .count()
            .to_stream()
            .map(format_session_key)
            .to(OUTPUT),
        Application::Numbers => builder
            .stream(Consumed::topic("in").with(StringSerde, number))
            .map_values(|number| number.map_or_else(|| "null".to_owned(), |n| n.to_string()))
            .to(OUTPUT),
        Application::StreamTableJoin | Application::VersionedJoin => {
            let rows = Materialized::named("table-rows");
            let rows = match application {
                Application::VersionedJoin => rows.versioned(GRACE),
                _ => rows,
            };
            let table = builder.table_with::<String, String>("table", rows);
            builder
                .stream::<String, String>("in")
                .left_join(&table, |value, row| {
                    format!("{value}|{}", row.map_or("-", String::as_str))
                })
                .to(OUTPUT);
        }
        Application::GlobalTableJoin => {
            let table = builder.global_table::<String, String>("table");
            let joined = |value: &String, row: Option<&String>| format!("{value}|{}", row.map_or("-", String::as_str));
            builder
                .stream::<String, String>("in")
                .left_join_global(&table, |key, _| key.clone(), joined)
                .to(OUTPUT);
        }
        Application::TableJoin => {
            let left = builder.table_with::<String, String>("left", Materialized::named("left-rows"));
            let right = builder.table_with::<String, String>("right", Materialized::named("right-rows"));
            left.join(&right, |l, r| format!("{l}|{r}")).to_stream().to(OUTPUT);
        }
        Application::StreamJoin => {
            let right = builder.stream::<String, String>("right");
            let windows = JoinWindows::of(Duration::from_secs(5)).grace(GRACE);
            builder
                .stream::<String, String>("left")
                .join_stream(&right, |l, r| format!("{l}|{r}"), windows)
                .to(OUTPUT);
        }
    }
    builder.build()
}

fn windowed_counts(builder: &StreamsBuilder, grace: Duration) -> KTable<Windowed<String>, i64> {
    builder
        .stream::<String, String>("in")
        .group_by_key()
        .windowed_by(TimeWindows::of(WINDOW).grace(grace))
        .count()
}

fn named(window: &Windowed<String>, count: &Option<i64>) -> (String, i64) {
    let name = format!("{}@{}", window.key, window.window.start);
    (name, count.unwrap_or_default())
}

/// Formats a session key as `key@start-end`. The tombstone of a merged session becomes a count of 0.
fn format_session_key(session: &Windowed<String>, count: &Option<i64>) -> (String, i64) {
    let Window { start, end } = session.window;
    (format!("{}@{start}-{end}", session.key), count.unwrap_or_default())
}

/// A serde that writes a number as decimal text.
pub(crate) struct Number;

impl Serde<i64> for Number {
    fn serialize(&self, value: &i64, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.extend_from_slice(value.to_string().as_bytes());
        Ok(())
    }

    fn deserialize(&self, bytes: &[u8]) -> Result<i64, SerdeError> {
        let number = std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
        number.ok_or_else(|| SerdeError::new("not a number"))
    }
}

/// Returns the new key that `Application::RekeyedCount` derives from a record's value.
pub fn rekeyed(value: &str) -> String {
    format!("r{}", value.parse::<u64>().unwrap_or_default() % TABLE_KEYS)
}

/// Returns the start of the window that contains the timestamp.
pub fn window_of(timestamp: i64) -> i64 {
    timestamp - timestamp.rem_euclid(WINDOW_MS)
}

pub(super) fn window_end(start: i64) -> i64 {
    start + WINDOW_MS
}

pub(super) const JOIN_WITHIN_MS: i64 = 5_000;
