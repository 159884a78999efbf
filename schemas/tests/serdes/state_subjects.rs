//! Tests the schema registry subjects that running applications use for their state stores.
use millstream::prelude::*;
use millstream_schemas::SchemaRegistry;

use crate::support::*;

/// Runs the application `id`, and returns its count of key 7. Only the store, not the topic, has Avro keys.
async fn count(
    id: &str,
    registry: &SchemaRegistry,
    cluster: &MemoryCluster,
    subject: Option<&str>,
) -> Outcome<Option<i64>> {
    let mut keys = registry.avro_of::<Key>(KEY)?;
    if let Some(subject) = subject {
        keys = keys.state_subject(subject);
    }
    let builder = StreamsBuilder::like_kafka_streams();
    let _ = builder
        .stream(Consumed::topic("in").with(json::<Key>(), I64Serde))
        .group_by_key()
        .count_with(Materialized::named("counts").with(keys, I64Serde));
    let state = tempfile::tempdir()?;
    let app = KafkaStreams::builder(id)
        .state_dir(state.path())
        .commit_interval(std::time::Duration::from_millis(20));
    let app = app.start_on(cluster.clone(), builder.build()?).await?;
    app.until_running(seconds(60)).await?;
    app.until_caught_up(seconds(60)).await?;
    let count = app.local(&app.store::<Key, i64>("counts")?)?.get(&Key { id: 7 })?.value;
    app.close(CloseOptions::default()).await?;
    Ok(count)
}

fn send(cluster: &MemoryCluster) -> Outcome {
    Ok(cluster.write("in", json::<Key>(), I64Serde, (0..20).map(|id| (Key { id }, id)))?)
}

#[tokio::test]
async fn first_query_or_write_registers_a_state_subject_per_application() -> Outcome {
    let (registry, cluster) = (SchemaRegistry::in_memory(), MemoryCluster::new());
    cluster.create_topics(&["in"], 4)?;
    assert_eq!(count("queried", &registry, &cluster, None).await?, None);
    send(&cluster)?;
    assert_eq!(count("written", &registry, &cluster, None).await?, Some(1));
    for subject in ["queried-shop.Key-state", "written-shop.Key-state"] {
        assert_eq!(registry.latest_version(subject)?.text, KEY);
    }
    assert!(registry.latest_version("shop.Key").is_err());
    Ok(())
}

#[tokio::test]
async fn state_subject_of_earlier_releases_is_reused() -> Outcome {
    let (registry, cluster) = (SchemaRegistry::in_memory(), MemoryCluster::new());
    cluster.create_topics(&["in"], 4)?;
    for (subject, expected) in [(Some("shop.Key"), 1), (None, 2)] {
        send(&cluster)?;
        assert_eq!(count("app", &registry, &cluster, subject).await?, Some(expected));
    }
    assert!(registry.latest_version("app-shop.Key-state").is_err());
    Ok(())
}
