//! Tests that a new application treats equal keys and values as equal, although their bytes differ.
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use millstream::{dsl::serde::SerdeError, prelude::*};
use millstream_schemas::{SchemaRegistry, connect_json};
use serde::{Deserialize, Serialize};

use super::recording::{Format, Key, application};
use crate::support::Outcome;

#[test]
fn stores_and_joins_find_the_keys_of_other_producers() -> Outcome {
    for (_, format) in Format::all() {
        let driver = TopologyTestDriver::new(&format.topology())?;
        let pipe = |topic, encoding, value: &str| {
            driver
                .input(topic, BytesSerde, StringSerde)?
                .pipe(format.key(7, encoding), value)
        };
        pipe("names", 1, "Ann")?;
        pipe("regions", 1, "north")?;
        pipe("views", 1, "view")?;
        pipe("clicks", 2, "click")?;
        let results = driver.output("out", StringSerde, StringSerde)?.read_values()?;
        assert_eq!(results, ["Ann", "north", "true"]);
        pipe("clicks", 1, "click")?;
        let key = Key { id: 7 };
        assert_eq!(
            driver.key_value_store("counts", format.serde(0), I64Serde)?.get(&key)?,
            Some(2)
        );
        let name = driver
            .key_value_store("names", format.serde(0), StringSerde)?
            .get(&key)?;
        assert_eq!(name.as_deref(), Some("Ann"));
    }
    Ok(())
}

#[test]
fn the_sides_of_a_join_may_have_different_key_serdes() -> Outcome {
    let serdes: [SharedSerde<String>; 2] = [Arc::new(StringSerde), Arc::new(json())];
    for (left, right) in [(&serdes[0], &serdes[1]), (&serdes[1], &serdes[0])] {
        let builder = StreamsBuilder::like_kafka_streams();
        let table = |name, key: &SharedSerde<String>| builder.table(Consumed::topic(name).with(key.clone(), I64Serde));
        table("left", left)
            .join(&table("right", right), |a, b| a + b)
            .to_stream()
            .to("out");
        let driver = TopologyTestDriver::new(&builder.build()?)?;
        driver.input("right", right.clone(), I64Serde)?.pipe("a", 1)?;
        driver.input("left", left.clone(), I64Serde)?.pipe("a", 2)?;
        assert_eq!(driver.output("out", left.clone(), I64Serde)?.read_values()?, [3]);
    }
    Ok(())
}

#[tokio::test]
async fn a_join_after_select_key_finds_the_rows_of_another_producer() -> Outcome {
    for (_, format) in Format::all() {
        let (cluster, dir, builder) = (
            MemoryCluster::new(),
            tempfile::tempdir()?,
            StreamsBuilder::like_kafka_streams(),
        );
        cluster.create_topics(&["customers", "orders", "out"], 1)?;
        let customers = builder.table(Consumed::topic("customers").with(format.serde(0), StringSerde));
        builder
            .stream::<String, i64>("orders")
            .select_key(|_, id| Key { id: *id })
            .repartition_with(Repartitioned::named("by-customer").with(format.serde(0), I64Serde))
            .join(&customers, |_, name| name.clone())
            .to("out");
        cluster.write(
            "customers",
            BytesSerde,
            StringSerde,
            (0..40).map(|id| (format.key(id, 1), "Ann")),
        )?;
        let app = application(dir.path())
            .start_on(cluster.clone(), builder.build()?)
            .await?;
        app.until_caught_up(seconds(60)).await?;
        cluster.write("orders", StringSerde, I64Serde, (0..40_i64).map(|id| ("order", id)))?;
        app.until_caught_up(seconds(60)).await?;
        app.close(CloseOptions::default()).await?;
        assert_eq!(cluster.read("out", format.serde(0), StringSerde)?.len(), 40);
    }
    Ok(())
}

#[tokio::test]
async fn repartitioning_sends_all_encodings_of_a_key_to_one_partition() -> Outcome {
    for (_, format) in Format::all() {
        let (cluster, dir, builder) = (
            MemoryCluster::new(),
            tempfile::tempdir()?,
            StreamsBuilder::like_kafka_streams(),
        );
        cluster.create_topics(&["in"], 5)?;
        let clicks = builder.stream(Consumed::topic("in").with(format.serde(0), StringSerde));
        let _ = clicks.repartition().group_by_key().count_with("counts");
        let keys = (0..3).flat_map(|encoding| (0..40).map(move |id| (id, encoding)));
        cluster.write(
            "in",
            BytesSerde,
            StringSerde,
            keys.map(|(id, encoding)| (format.key(id, encoding), "click")),
        )?;
        let app = application(dir.path())
            .start_on(cluster.clone(), builder.build()?)
            .await?;
        app.until_caught_up(seconds(60)).await?;
        let counts = app.local(&app.store::<Key, i64>("counts")?)?;
        for id in 0..40 {
            assert_eq!(counts.get(&Key { id })?.value, Some(3));
        }
        app.close(CloseOptions::default()).await?;
    }
    Ok(())
}

#[derive(Clone, Serialize, Deserialize)]
struct Labels {
    owner: String,
    map: HashMap<String, i64>,
    set: HashSet<i64>,
}

fn labels(owner: &str) -> Labels {
    Labels {
        owner: owner.into(),
        map: (0..5).map(|n| (format!("a{n}"), n)).collect(),
        set: (0..5).collect(),
    }
}

/// A custom serde that writes maps in iteration order.
struct UnorderedMapSerde;
impl Serde<Labels> for UnorderedMapSerde {
    fn serialize(&self, value: &Labels, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        serde_json::to_writer(out, value).map_err(|_| SerdeError::new("not JSON"))
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Labels, SerdeError> {
        json().deserialize(bytes)
    }
}

#[test]
fn a_foreign_key_join_keeps_rows_that_contain_a_hash_map() -> Outcome {
    let serdes: [SharedSerde<Labels>; 2] = [Arc::new(json()), Arc::new(UnorderedMapSerde)];
    for (serde, derived) in serdes.iter().flat_map(|serde| [(serde, false), (serde, true)]) {
        let builder = StreamsBuilder::like_kafka_streams();
        builder.default_serde(serde.clone());
        let mut orders = builder.table(Consumed::topic("orders").with(StringSerde, serde.clone()));
        if derived {
            orders = orders.map_values(|order| labels(&order.owner));
        }
        let customers = builder.table::<String, String>("customers");
        let owner = |order: &Labels| Some(order.owner.clone()).filter(|owner| !owner.is_empty());
        orders
            .join_on(&customers, owner, |_, name| name.clone())
            .to_stream()
            .to("out");
        let driver = TopologyTestDriver::new(&builder.build()?)?;
        let input = driver.input("orders", StringSerde, json::<Labels>())?;
        let output = driver.output("out", StringSerde, OptionSerde::new(StringSerde))?;
        driver.pipe("customers", "c".to_owned(), "Ann".to_owned())?;
        (0..100).try_for_each(|n| input.pipe(format!("o{n}"), labels("c")))?;
        let results = output.read_all()?;
        assert_eq!(results.len(), 100);
        assert!(results.iter().all(|result| result.headers.is_empty()));
        driver.pipe("customers", "c".to_owned(), "Bea".to_owned())?;
        assert_eq!(output.read_values()?, vec![Some("Bea".to_owned()); 100]);
        input.pipe("o1", labels(""))?;
        input.pipe("o2", labels("unknown"))?;
        assert_eq!(output.read_values()?, [None, None]);
    }
    Ok(())
}

#[test]
fn responses_for_earlier_versions_of_a_row_are_dropped() -> Outcome {
    let builder = StreamsBuilder::like_kafka_streams();
    let orders = builder.stream::<String, String>("orders").flat_map_values(|_| {
        [
            labels("a"),
            Labels {
                set: HashSet::new(),
                ..labels("b")
            },
            labels("b"),
        ]
    });
    let orders = orders.to_table_with(Materialized::named("rows").value_serde(json()).caching(false));
    let customers = builder.table::<String, String>("customers");
    let joined = orders.join_on(&customers, |order| order.owner.clone(), |_, name| name.clone());
    joined.to_stream().to("out");
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    for (topic, key, value) in [
        ("customers", "a", "Ann"),
        ("customers", "b", "Bea"),
        ("orders", "o", ""),
    ] {
        driver.pipe(topic, key.to_owned(), value.to_owned())?;
    }
    assert_eq!(driver.output("out", StringSerde, StringSerde)?.read_values()?, ["Bea"]);
    Ok(())
}

#[test]
fn a_key_may_contain_a_hash_map_and_a_hash_set() -> Outcome {
    let schema = r#"{"type":"record","name":"Labels","fields":[{"name":"owner","type":"string"},
        {"name":"map","type":{"type":"map","values":"long"}},{"name":"set","type":{"type":"array","items":"long"}}]}"#;
    let registry = SchemaRegistry::in_memory();
    let serdes: [SharedSerde<Labels>; 4] = [
        Arc::new(json()),
        Arc::new(connect_json()),
        Arc::new(registry.json("{}")?),
        Arc::new(registry.avro_of(schema)?),
    ];
    for serde in serdes {
        let builder = StreamsBuilder::like_kafka_streams();
        builder.default_serde(serde.clone());
        let grouped = builder
            .stream::<String, String>("in")
            .group_by(|_, owner| labels(owner));
        grouped.count_with("counts").to_stream().to("out");
        let driver = TopologyTestDriver::new(&builder.build()?)?;
        (0..20).try_for_each(|_| driver.pipe("in", String::new(), "a".to_owned()))?;
        assert_eq!(
            driver.key_value_store("counts", serde, I64Serde)?.get(&labels("a"))?,
            Some(20)
        );
        let written = driver.output("out", BytesSerde, I64Serde)?.read_all()?;
        assert_eq!(
            written
                .into_iter()
                .map(|record| record.key)
                .collect::<BTreeSet<_>>()
                .len(),
            1
        );
    }
    Ok(())
}

#[test]
fn json_rejects_numbers_that_it_would_write_as_null() {
    for number in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
        let value = BTreeMap::from([(1, vec![Ok::<_, ()>((0, Some(number)))])]);
        let error = json().serialize(&value, &mut Vec::new()).unwrap_err();
        assert!(error.to_string().contains("NaN"), "{error}");
    }
    assert!(json().serialize(&f32::NAN, &mut Vec::new()).is_err());
}
