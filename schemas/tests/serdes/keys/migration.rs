//! Tests the upgrade from state that commit cd8736c wrote. That release stored keys as other producers had encoded
//! them, so this version must migrate them. `recording.rs` defines the application and its key encodings.
use std::path::{Path, PathBuf};

use millstream::{ErrorKind, prelude::*};
use tempfile::TempDir;

use super::recording::{Format, IDS, Key, Row, Snapshot, T0, application, copy_state, rename_customer};
use crate::support::Outcome;

fn folder(name: &str) -> PathBuf {
    Path::new("tests/files/keys-cd8736c").join(name)
}

/// Returns the topics and offsets of a recording in `files/keys-cd8736c/`.
pub(super) fn recorded(name: &str) -> Outcome<Snapshot> {
    Ok(serde_json::from_slice(&std::fs::read(
        folder(name).join("topics.json"),
    )?)?)
}

/// Returns a state directory that is empty, or has a copy of the recording's local state.
pub(super) fn directory(name: &str, with_state: bool) -> Outcome<TempDir> {
    let dir = tempfile::tempdir()?;
    if with_state {
        copy_state(&folder(name).join("state"), dir.path());
    }
    Ok(dir)
}

const AGGREGATES: [&str; 7] = [
    "counts",
    "held-store",
    "recent",
    "unlogged",
    "versions",
    "windows",
    "sessions",
];

/// Builds the topology with a function that sums the rows of equal keys, for all aggregates but the store `except`.
fn topology_with_merge(format: &Format, except: &str) -> Topology {
    let stores = AGGREGATES.into_iter().filter(|store| *store != except);
    stores.fold(format.topology(), |topology, store| {
        topology.merge_equal_keys(store, |a: i64, b| a + b).unwrap()
    })
}

async fn start(builder: KafkaStreamsBuilder, cluster: &MemoryCluster, format: &Format) -> Outcome<KafkaStreams> {
    let app = builder
        .start_on(cluster.clone(), topology_with_merge(format, ""))
        .await?;
    app.until_running(seconds(60)).await?;
    app.until_caught_up(seconds(60)).await?;
    Ok(app)
}

/// Returns the number of clicks of a key in the recording.
fn old_clicks(id: i64) -> i64 {
    if id == 0 { 3 } else { 1 }
}

fn get<V: 'static>(app: &KafkaStreams, store: &str, id: i64) -> Outcome<Option<V>> {
    Ok(app.local(&app.store::<Key, V>(store)?)?.get(&Key { id })?.value)
}

/// Sends a click and a view for each key in encoding 2, which is new to all keys but 0. Checks all stores and results.
async fn assert_processing_continues(app: &KafkaStreams, cluster: &MemoryCluster, format: &Format) -> Outcome {
    rename_customer(cluster, "Bea");
    for id in IDS {
        format.send(cluster, "clicks", (id, 2), "click", 1_000);
        format.send(cluster, "views", (id, 2), "view", 2_000);
    }
    app.until_caught_up(seconds(60)).await?;
    for id in IDS {
        for store in ["counts", "recent", "versions"] {
            assert_eq!(get(app, store, id)?, Some(old_clicks(id) + 1), "{store} {id}");
        }
        for store in ["windows", "sessions"] {
            let windows = app.local(&app.handle().windows::<Key, i64>(store)?)?;
            let found = windows.fetch(&Key { id }, T0 - 60_000, T0 + 60_000)?.value;
            assert_eq!(
                found.iter().map(|(_, count)| *count).collect::<Vec<_>>(),
                [old_clicks(id) + 1],
                "{store} {id}"
            );
        }
    }
    for store in ["names", "regions"] {
        assert_eq!(
            app.local(&app.store::<Key, String>(store)?)?.all().count(),
            IDS.count(),
            "{store}"
        );
    }
    // Advance stream time in both partitions, so that the buffered records are emitted.
    (10..12).for_each(|id| format.send(cluster, "clicks", (id, 1), "click", 40_000));
    app.until_caught_up(seconds(60)).await?;
    let output = cluster.read("out", StringSerde, StringSerde)?;
    for id in IDS {
        let clicks = usize::try_from(old_clicks(id))? + 1;
        let [name, region, price] = if id == 0 {
            ["newest", "newest", "third"]
        } else {
            ["old", "north", "ancient"]
        };
        let held = format!("Some({clicks})");
        for (label, expected) in [
            ("name", vec![name]),
            ("region", vec![region]),
            ("price", vec![price; clicks]),
            ("view", vec!["true"; clicks]),
            ("held", vec![&*held]),
            ("order", vec!["Some(Bea)"]),
        ] {
            let key = format!("{label} {id}");
            let found: Vec<&str> = output
                .iter()
                .filter(|(k, _)| *k == key)
                .map(|(_, value)| &**value)
                .collect();
            assert_eq!(found, expected, "{key}");
        }
    }
    Ok(())
}

fn assert_price_history(app: &KafkaStreams) -> Outcome {
    let prices = app.local(&app.store::<Key, String>("prices")?)?;
    for (before_ms, price) in [
        (40, Some("ancient")),
        (25, Some("first")),
        (17, Some("second")),
        (12, None),
    ] {
        let found = prices.get_as_of(&Key { id: 0 }, T0 - before_ms)?.value;
        assert_eq!(found.map(|version| version.value).as_deref(), price);
    }
    Ok(())
}

#[tokio::test]
async fn state_is_migrated_from_local_stores_or_from_changelogs() -> Outcome {
    for (name, format) in Format::all() {
        for guarantee in [ProcessingGuarantee::AtLeastOnce, ProcessingGuarantee::ExactlyOnce] {
            for with_state in [true, false] {
                let (cluster, dir) = (recorded(name)?.cluster(), directory(name, with_state)?);
                let app = start(
                    application(dir.path()).processing_guarantee(guarantee),
                    &cluster,
                    &format,
                )
                .await?;
                assert_processing_continues(&app, &cluster, &format).await?;
                assert_price_history(&app)?;
                let uses_rocksdb = dir.path().join("keys/0_0/LOCK").exists();
                assert_eq!(
                    get(&app, "unlogged", 0)?,
                    Some(if with_state && uses_rocksdb { 4_i64 } else { 1 })
                );
                app.close(CloseOptions::default()).await?;
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn backlog_is_processed_after_the_migration() -> Outcome {
    let [(name, format), _] = Format::all();
    let (cluster, dir) = (recorded(name)?.cluster(), directory(name, true)?);
    rename_customer(&cluster, "Bea");
    format.send(&cluster, "clicks", (1, 2), "click", 1_000);
    let app = start(application(dir.path()), &cluster, &format).await?;
    let output = cluster.read("out", StringSerde, StringSerde)?;
    for (key, value) in [("name 1", "old"), ("order 1", "Some(Bea)")] {
        assert!(output.contains(&(key.to_owned(), value.to_owned())), "{output:?}");
    }
    Ok(app.close(CloseOptions::default()).await?)
}

async fn snapshot_after_migration(name: &str, format: &Format) -> Outcome<Snapshot> {
    let (cluster, dir) = (recorded(name)?.cluster(), directory(name, true)?);
    start(application(dir.path()), &cluster, format)
        .await?
        .close(CloseOptions::default())
        .await?;
    Ok(Snapshot::capture(&cluster))
}

/// Simulates log compaction: keeps the last record of each key, unless that record is a tombstone.
fn compact(rows: &mut Vec<Row>) {
    for index in 0..rows.len() {
        if rows[index].1.is_none() || rows[index + 1..].iter().any(|later| later.0 == rows[index].0) {
            rows[index].0 = None;
        }
    }
    rows.retain(|row| row.0.is_some());
}

/// Without transactions, a killed process may have written any prefix of its records to each changelog. Tries the
/// prefixes whose lengths are multiples of `step`.
async fn assert_killed_migration_resumes(step: usize) -> Outcome {
    let [(name, format), _] = Format::all();
    let (before, after) = (recorded(name)?, snapshot_after_migration(name, &format).await?);
    for written in (step..).step_by(step) {
        for compacted in [false, true] {
            let (mut killed, mut is_complete) = (before.clone(), true);
            for (topic, kept) in killed
                .topics
                .iter_mut()
                .filter(|(topic, _)| topic.ends_with("-changelog"))
            {
                for (rows, all) in kept.partitions.iter_mut().zip(&after.topics[topic].partitions) {
                    *rows = all.iter().take(rows.len() + written).cloned().collect();
                    is_complete &= rows.len() == all.len();
                    if compacted {
                        compact(rows);
                    }
                }
            }
            let (cluster, dir) = (killed.cluster(), directory(name, !compacted)?);
            let app = start(application(dir.path()), &cluster, &format).await?;
            assert_processing_continues(&app, &cluster, &format).await?;
            if !compacted {
                assert_price_history(&app)?;
            }
            app.close(CloseOptions::default()).await?;
            if is_complete && compacted {
                assert!(written > 8, "only {written} records were written");
                return Ok(());
            }
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_killed_migration_resumes() -> Outcome {
    assert_killed_migration_resumes(5).await
}

mod extended {
    #[tokio::test]
    async fn a_migration_may_be_killed_after_any_changelog_record() -> super::Outcome {
        super::assert_killed_migration_resumes(1).await
    }
}

#[tokio::test]
async fn completed_migration_is_not_repeated_by_another_instance() -> Outcome {
    for (name, format) in Format::all() {
        let after = snapshot_after_migration(name, &format).await?;
        for with_state in [true, false] {
            let (cluster, dir) = (after.cluster(), directory(name, with_state)?);
            let app = start(application(dir.path()), &cluster, &format).await?;
            for (topic, now) in Snapshot::capture(&cluster).topics {
                assert_eq!(now.partitions, after.topics[&topic].partitions, "{topic}");
            }
            assert_processing_continues(&app, &cluster, &format).await?;
            assert_price_history(&app)?;
            app.close(CloseOptions::default()).await?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn standby_replicas_are_migrated_and_promoted() -> Outcome {
    let [_, (name, format)] = Format::all();
    let (cluster, dirs) = (
        recorded(name)?.cluster(),
        [directory(name, true)?, directory(name, true)?],
    );
    std::fs::remove_file(dirs[1].path().join("keys/kafka-streams-process-metadata"))?;
    let first = start(application(dirs[0].path()).standby_replicas(1), &cluster, &format).await?;
    // Delete two rows of an optimised source table. The second directory still has them under their old key bytes.
    format.send(&cluster, "names", (1, 2), "", -1);
    format.send(&cluster, "names", (2, 2), "", -1);
    first.until_caught_up(seconds(60)).await?;
    let second = start(application(dirs[1].path()).standby_replicas(1), &cluster, &format).await?;
    let names = second.local(&second.store::<Key, String>("names")?)?.with_standbys();
    let counts = second.local(&second.store::<Key, i64>("counts")?)?.with_standbys();
    let is_current = |id| {
        counts
            .get(&Key { id })
            .is_ok_and(|count| count.value == Some(old_clicks(id)))
            && names
                .get(&Key { id })
                .is_ok_and(|name| name.is_none() == (1..3).contains(&id))
    };
    let caught_up = async {
        while !(0..IDS.end).all(is_current) {
            tokio::time::sleep(millis(20)).await;
        }
    };
    tokio::time::timeout(seconds(60), caught_up).await?;
    first.close(CloseOptions::default()).await?;
    (1..3).for_each(|id| format.send(&cluster, "names", (id, 1), "old", -1));
    second.until_caught_up(seconds(60)).await?;
    assert_processing_continues(&second, &cluster, &format).await?;
    Ok(second.close(CloseOptions::default()).await?)
}

#[tokio::test]
async fn aggregates_with_equal_keys_are_reported_and_kept() -> Outcome {
    let [(name, format), _] = Format::all();
    assert!(format.topology().merge_equal_keys("counts", |a: String, _| a).is_err());
    for store in ["counts", "held-store", "versions", "windows", "sessions"] {
        let (cluster, dir) = (recorded(name)?.cluster(), directory(name, true)?);
        let app = application(dir.path())
            .start_on(cluster.clone(), topology_with_merge(&format, store))
            .await?;
        let error = tokio::time::timeout(seconds(60), app.until_stopped())
            .await?
            .unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TopologyChanged);
        assert!(
            error.message().contains(store) && error.advice().contains("merge_equal_keys"),
            "{error}"
        );
        let app = start(application(dir.path()), &cluster, &format).await?;
        assert_processing_continues(&app, &cluster, &format).await?;
        app.close(CloseOptions::default()).await?;
    }
    Ok(())
}
