//! Database tables as `KTable`s.
use std::collections::BTreeMap;

use millstream::prelude::*;
use millstream_schemas::{DebeziumTable, DebeziumTables, SchemaRegistry, connect_json, debezium};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::support::*;

/// Builds a change event that has no embedded schema.
fn event(op: &str, after: &str, ms: i64) -> String {
    format!(
        r#"{{"before":null,"after":{after},"source":{{"connector":"postgresql","ts_ms":{ms},"table":"t"}},"op":"{op}"}}"#
    )
}

/// ExtractNewRecordState with the JsonConverter writes a deletion as a null payload.
#[test]
fn a_null_payload_deletes_a_flattened_row() -> Outcome {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .table(Consumed::topic("t").with(connect_json::<i64>(), connect_json::<Key>()))
        .to_stream()
        .to(Produced::topic("out").with(I64Serde, OptionSerde::new(json::<Key>())));
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    let input = driver.input("t", StringSerde, StringSerde)?;
    input.pipe(r#"{"id":11}"#, r#"{"id":11}"#)?;
    let deletion = r#"{"schema":{"type":"struct","fields":[
        {"type":"int64","optional":false,"field":"id"}],"optional":true,"name":"flat.public.orders.Value"},"payload":null}"#;
    input.pipe(r#"{"id":11}"#, deletion)?;
    assert_eq!(
        driver
            .output("out", I64Serde, OptionSerde::new(json::<Key>()))?
            .read_values()?,
        [Some(Key { id: 11 }), None]
    );
    Ok(())
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Row {
    n: i32,
}

/// Writes the updates of the table in the topic `t` to the topic `out`.
fn driver_of_rows() -> Outcome<TopologyTestDriver> {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .debezium_table::<i64, Row>("t", I64Serde)
        .to_stream()
        .to(Produced::topic("out").with(I64Serde, OptionSerde::new(json::<Row>())));
    Ok(TopologyTestDriver::new(&builder.build()?)?)
}

/// A change without a key must not be mistaken for a `TRUNCATE`.
#[test]
fn a_row_without_a_primary_key_is_an_error() -> Outcome {
    let driver = driver_of_rows()?;
    let insert = event("c", r#"{"n":1}"#, 1);
    let piped = driver.pipe_bytes("t", None, Some(insert.as_bytes()), 1, &Headers::new());
    assert!(
        piped.is_err(),
        "the row is lost; counted as dropped: {}",
        driver.dropped_records()
    );
    Ok(())
}

/// The connector is an hour behind the database, so record timestamps are an hour later than the events' `ts_ms`.
#[test]
fn a_tombstone_does_not_advance_stream_time_to_its_record_timestamp() -> Outcome {
    let driver = driver_of_rows()?;
    for value in [
        Some(event("c", r#"{"n":1}"#, 1_000)),
        Some(event("d", "null", 2_000)),
        None,
    ] {
        driver.pipe_bytes(
            "t",
            Some(br#"{"id":1}"#),
            value.as_deref().map(str::as_bytes),
            3_600_000,
            &Headers::new(),
        )?;
    }
    assert_eq!(driver.stream_time_ms(), 2_000);
    Ok(())
}

fn table<R: Clone + Serialize + DeserializeOwned + 'static>() -> DebeziumTable<i64, R> {
    DebeziumTable::new("t", I64Serde)
}

/// Sends these record values under one key, and returns the updates that the table emits.
fn updates<R: Clone + Serialize + DeserializeOwned + 'static>(
    table: DebeziumTable<i64, R>,
    values: &[impl AsRef<[u8]>],
) -> Outcome<Vec<Option<R>>> {
    let (builder, rows) = (StreamsBuilder::like_kafka_streams(), || {
        OptionSerde::new(connect_json::<R>())
    });
    table
        .build(&builder)
        .to_stream()
        .to(Produced::topic("out").with(I64Serde, rows()));
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    for value in values {
        driver.pipe_bytes("t", Some(br#"{"id":1}"#), Some(value.as_ref()), 1, &Headers::new())?;
    }
    Ok(driver.output("out", I64Serde, rows())?.read_values()?)
}

#[test]
fn unchanged_toast_columns_keep_their_values() -> Outcome {
    // Event 4 is an insert, 5 an update and 6 a deletion. The update and the deletion are redelivered.
    let rows = updates::<Value>(table().keep_unchanged_columns(), &[4, 5, 5, 6, 5, 6].map(postgres))?;
    let mut updated = rows[0].clone().ok_or("no row")?;
    updated["n"] = 2.into();
    // Debezium has no placeholder for an array of floats, and sends null.
    updated["floats"] = Value::Null;
    assert_eq!(rows[1..], [Some(updated.clone()), Some(updated), None, None]);
    Ok(())
}

#[test]
fn unavailable_toast_column_fails_only_if_the_row_type_needs_it() -> Outcome {
    assert_fails(updates::<Value>(table(), &[4, 5].map(postgres)), "field `body`");
    assert_fails(
        updates::<Value>(table().keep_unchanged_columns(), &[postgres(5)]),
        "field `body`",
    );
    assert_eq!(updates(table(), &[postgres(5)])?, [Some(Key { id: 1 })]);
    Ok(())
}

#[test]
fn infinity_survives_the_repartition_topic() -> Outcome {
    assert_eq!(
        updates(table(), &[event("c", r#"{"x":"Infinity"}"#, 1)])?,
        [Some(One { x: Some(f64::INFINITY) })]
    );
    Ok(())
}

#[test]
fn flattened_rows_without_a_schema_use_declared_types() -> Outcome {
    let table_with_types = table()
        .flattened()
        .column_types(&[("x", "org.apache.kafka.connect.data.Decimal(12,2)")])?;
    let values = [
        r#"{"x":"JwY="}"#,
        r#"{"x":null,"__deleted":"true"}"#,
        r#"{"schema":null,"payload":null}"#,
    ];
    assert_eq!(
        updates(table_with_types, &values)?,
        [Some(One { x: "99.90".to_owned() }), None, None]
    );
    assert_fails(table::<Key>().column_types(&[("id", "money")]), "unknown type");
    Ok(())
}

#[tokio::test]
async fn flattened_tables_join_on_several_partitions() -> Outcome {
    let (cluster, builder, state) = (
        MemoryCluster::new(),
        StreamsBuilder::like_kafka_streams(),
        tempfile::tempdir()?,
    );
    cluster.create_topics(&["orders", "customers", "out"], 4)?;
    let [orders, customers] = ["orders", "customers"].map(|topic| {
        let rows = (0..40).map(|id| (Key { id }, One { x: 39 - id }));
        cluster.write(topic, json::<Key>(), json::<One<i64>>(), rows).unwrap();
        DebeziumTable::<i64, One<i64>>::named(topic, topic, I64Serde)
            .flattened()
            .keep_unchanged_columns()
            .build(&builder)
    });
    orders
        .join_on(&customers, |order| order.x, |_, customer| customer.x)
        .to_stream()
        .to("out");
    let app = KafkaStreams::builder("app")
        .state_dir(state.path())
        .start_on(cluster.clone(), builder.build()?)
        .await?;
    app.until_caught_up(seconds(60)).await?;
    app.close(CloseOptions::default()).await?;
    // A foreign-key join may emit a row more than once.
    let joined = BTreeMap::from_iter(cluster.read("out", I64Serde, OptionSerde::new(I64Serde))?);
    assert_eq!(joined, BTreeMap::from_iter((0..40).map(|id| (id, Some(id)))));
    Ok(())
}

#[test]
fn avro_events_have_the_same_columns_as_json() -> Outcome {
    let envelope = r#"{"type":"record","name":"Envelope","namespace":"pg-main.public.t","fields":[
        {"name":"before","type":["null",{"type":"record","name":"Value","fields":[
            {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":12,"scale":2}},
            {"name":"at","type":["null",{"type":"long","connect.name":"io.debezium.time.MicroTimestamp"}]}]}]},
        {"name":"after","type":["null","Value"]},
        {"name":"source","type":{"type":"record","name":"Source","fields":[{"name":"ts_ms","type":"long"}]}},
        {"name":"op","type":"string"}]}"#;
    let registry = SchemaRegistry::in_memory();
    let id = registry.register("t-value", &schema(envelope))?;
    let events = [
        framed(id, &[0, 2, 4, 4, 226, 2, 2, 10, 2, b'c']),
        framed(id, &[0, 0, 12, 2, b'd']),
    ];
    let row = Some(json!({"price": "12.50", "at": "1970-01-01T00:00:00.000001Z"}));
    assert_eq!(debezium::<Value>().avro(&registry).deserialize(&events[0])?.after, row);
    assert_eq!(updates::<Value>(table().avro(&registry), &events)?, [row, None]);
    Ok(())
}

/// Internal topic names contain generated operator names, so existing applications depend on this exact topology.
#[test]
fn the_default_topology_is_stable() -> Outcome {
    let (ours, expected) = (
        StreamsBuilder::like_kafka_streams(),
        StreamsBuilder::like_kafka_streams(),
    );
    let _ = ours.debezium_table::<i64, i64>("t", I64Serde);
    let rows = expected
        .stream::<i64, i64>("t")
        .flat_map(|key, value| [(*key, Some(*value))]);
    let _ = rows.to_table_opt_with(Materialized::new().with(I64Serde, I64Serde));
    assert_eq!(ours.build()?.fingerprint(), expected.build()?.fingerprint());
    Ok(())
}

#[test]
fn a_named_table_needs_no_generated_names() -> Outcome {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.require_explicit_names();
    let rows = DebeziumTable::<i64, Key>::named("rows", "t", I64Serde);
    let _ = rows.keep_unchanged_columns().build(&builder);
    let topology = builder.build()?;
    assert_eq!(topology.warnings(), [""; 0]);
    let driver = TopologyTestDriver::new(&topology)?;
    driver.input("t", StringSerde, StringSerde)?.pipe("1", postgres(4))?;
    let store = driver.key_value_store("rows", I64Serde, json::<Key>())?;
    assert_eq!(store.get(&1)?, Some(Key { id: 1 }));
    Ok(())
}

#[test]
fn repartitioned_change_events_give_the_same_rows() -> Outcome {
    let (rows, events) = (|| table::<Value>().keep_unchanged_columns(), [4, 5, 6].map(postgres));
    assert_eq!(updates(rows().repartition(), &events)?, updates(rows(), &events)?);
    Ok(())
}

#[test]
fn an_exact_table_accepts_any_partition_and_a_ttl_but_no_truncation() -> Outcome {
    let builder = StreamsBuilder::exact();
    let rows = DebeziumTable::<i64, Key>::named("rows", "t", I64Serde).materialized(|store| store.ttl(hours(1)));
    let rows = rows.consumed(|source| source.sort_within(seconds(0)));
    let _ = rows.keep_unchanged_columns().repartition().build(&builder);
    let topology = builder.build()?;
    assert_eq!(topology.plan().placed_inputs().count(), 0);
    let driver = TopologyTestDriver::new(&topology)?;
    let pipe = |value: Option<&str>| {
        driver.pipe_bytes("t", Some(br#"{"id":1}"#), value.map(str::as_bytes), 1, &Headers::new())
    };
    let store = driver.key_value_store("rows", I64Serde, json::<Key>())?;
    pipe(Some(&event("c", r#"{"id":1}"#, 0)))?;
    assert_eq!(store.get(&1)?, Some(Key { id: 1 }));
    pipe(None)?;
    assert_eq!(store.get(&1)?, None);
    assert!(pipe(Some(&event("t", "null", 0))).is_err_and(|error| error.to_string().contains("truncated")));
    Ok(())
}
