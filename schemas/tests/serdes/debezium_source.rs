//! The timestamps of a `DebeziumTable`, and the options of its source.
use std::time::UNIX_EPOCH;

use millstream::prelude::*;
use millstream_schemas::DebeziumTable;
use serde::{Deserialize, Serialize};
use serde_json::json;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const TODAY: i64 = 20_000 * 24 * HOUR;

#[derive(Clone, Serialize, Deserialize)]
struct Customer {
    changed_at: i64,
}

type Table = DebeziumTable<i64, Customer>;

fn table() -> Table {
    DebeziumTable::new("t", I64Serde)
}

fn snapshot_row(database_time: i64) -> String {
    let source = json!({"ts_ms": database_time, "table": "customers", "snapshot": "true"});
    json!({"before": null, "after": {"id": 7, "changed_at": 42}, "op": "r", "source": source}).to_string()
}

/// Pipes a value with the Kafka timestamp `TODAY`, and returns the timestamps of the updates and the number of dead letters.
fn times(builder: &StreamsBuilder, table: Table, value: &str) -> Result<(Vec<i64>, usize), BoxError> {
    table.build(builder).to_stream().map_values(|_| 0_i64).to("out");
    let topology = builder.build()?;
    let driver = TopologyTestDriver::builder(&topology)
        .initial_wall_clock_ms(TODAY)
        .build()?;
    driver.pipe_bytes(
        "t",
        Some(br#"{"id":7}"#),
        Some(value.as_bytes()),
        TODAY,
        &Headers::new(),
    )?;
    let updates = driver.output("out", I64Serde, I64Serde)?.read_all()?;
    Ok((
        updates.iter().map(|update| update.timestamp_ms).collect(),
        driver.produced_to("dead").len(),
    ))
}

#[tokio::test]
async fn a_snapshot_in_local_time_or_at_time_zero_is_joined() -> Result<(), BoxError> {
    let now = UNIX_EPOCH.elapsed()?.as_millis() as i64;
    for database_time in [now + HOUR, 0] {
        let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir()?);
        cluster.create_topics(&["t", "in", "out"], 1)?;
        let mut writer = cluster.writer("t", StringSerde, StringSerde)?;
        writer.send_at(r#"{"id":7}"#, snapshot_row(database_time), now - MINUTE)?;
        writer.flush()?;
        cluster.write("in", I64Serde, I64Serde, [(7_i64, 100_i64)])?;
        let builder = StreamsBuilder::exact();
        let customers = table()
            .consumed(|source| source.sort_within(seconds(0)))
            .build(&builder);
        builder
            .stream::<i64, i64>("in")
            .join(&customers, |_, customer| customer.changed_at)
            .to("out");
        let app = KafkaStreams::builder("receipts").state_dir(dir.path());
        let app = app.start_on(cluster.clone(), builder.build()?).await?;
        app.until_caught_up(seconds(60)).await?;
        app.close(CloseOptions::default()).await?;
        assert_eq!(cluster.read("out", I64Serde, I64Serde)?, [(7, 42)]);
    }
    Ok(())
}

#[test]
fn only_an_exact_table_replaces_a_local_time() -> Result<(), BoxError> {
    for (ahead, expected) in [(-HOUR, -HOUR), (MINUTE, MINUTE), (MINUTE + 1, 0), (14 * HOUR, 0)] {
        let row = snapshot_row(TODAY + ahead);
        assert_eq!(times(&StreamsBuilder::exact(), table(), &row)?.0, [TODAY + expected]);
        assert_eq!(
            times(&StreamsBuilder::like_kafka_streams(), table(), &row)?.0,
            [TODAY + ahead]
        );
    }
    Ok(())
}

#[test]
fn the_source_takes_a_limit_a_handler_and_an_event_time() -> Result<(), BoxError> {
    let run = |table| times(&StreamsBuilder::exact(), table, &snapshot_row(TODAY + 48 * HOUR));
    assert!(run(table()).is_err_and(|error| error.to_string().contains("max_ahead")));
    assert_eq!(
        run(table().consumed(|source| source.max_ahead(days(3))))?.0,
        [TODAY + 48 * HOUR]
    );
    let skipping = table().consumed(|source| source.on_error(LogAndContinue));
    assert_eq!(
        run(skipping.consumed(|source| source.dead_letters("dead")))?,
        (vec![], 1)
    );
    let by_column = table().consumed(|source| source.event_time(|update| update.row().map_or(0, |row| row.changed_at)));
    assert_eq!(run(by_column)?.0, [42]);
    let shifted =
        table().consumed(|source| source.event_time(|update| update.database_time().unwrap_or(0) - 49 * HOUR));
    assert_eq!(run(shifted)?.0, [TODAY - HOUR]);
    Ok(())
}

#[test]
fn the_options_of_the_source_combine_with_those_of_the_table() -> Result<(), BoxError> {
    let by_column = table().consumed(|source| source.event_time(|update| update.row().map_or(0, |row| row.changed_at)));
    let row = r#"{"id":7,"changed_at":42}"#;
    assert_eq!(times(&StreamsBuilder::exact(), by_column.flattened(), row)?.0, [42]);
    let builder = StreamsBuilder::exact();
    let repartitioned = table()
        .consumed(|source| source.repartition().sort_within(seconds(0)))
        .keep_unchanged_columns();
    assert_eq!(times(&builder, repartitioned, &snapshot_row(TODAY))?.0, [TODAY]);
    assert_eq!(builder.build()?.plan().placed_inputs().count(), 0);
    Ok(())
}
