//! Tests store rows that the key migration cannot move to other partitions. The rows stay where an earlier release put
//! them, and new records must still be routed to them.
use std::collections::BTreeMap;

use millstream::prelude::*;

use super::{
    migration::{directory, recorded},
    recording::{self, Format, T0, append, rename_customer},
    repartitioned::{catch_up, instance},
    tied::{IDS, STREAMS, send, topology},
    tied_through_stores,
};
use crate::support::Outcome;

/// Asserts that every key has the expected results after `round` rounds of input, and that its customer is `name`.
fn assert_results(cluster: &MemoryCluster, round: usize, name: &str) -> Outcome {
    let mut results = BTreeMap::<String, Vec<String>>::new();
    for (key, value) in cluster.read("out", StringSerde, StringSerde)? {
        results.entry(key).or_default().push(value);
    }
    for id in IDS {
        let values = |label: &str| results.get(&format!("{label} {id}")).cloned().unwrap_or_default();
        let counts: Vec<_> = (2..round + 2).map(|count| format!("Some({count})")).collect();
        assert_eq!(values("name"), vec!["row"; round], "key {id}");
        assert_eq!(values("price"), vec!["row"; round], "key {id}");
        assert_eq!(values("count"), counts, "key {id}");
        assert_eq!(values("visit"), counts, "key {id}");
        assert_eq!(
            values("order").last(),
            Some(&format!("Some({})", 2 * round + 2)),
            "key {id}"
        );
        assert_eq!(values("customer").last(), Some(&format!("Some({name})")), "key {id}");
    }
    Ok(())
}

#[tokio::test]
async fn joins_with_another_producers_topic_continue_after_the_upgrade_and_after_restarts() -> Outcome {
    let (snapshot, [(_, format), _]) = (recorded("tied")?, Format::all());
    for guarantee in [ProcessingGuarantee::AtLeastOnce, ProcessingGuarantee::ExactlyOnce] {
        let (cluster, dir) = (snapshot.cluster(), directory("tied", true)?);
        // The first run has no input, so only the key migration can store the decision that the rows stay.
        for (round, name) in ["Ann", "Bea", "Cat", "Dot"].into_iter().enumerate() {
            let builder = instance(dir.path()).processing_guarantee(guarantee);
            let app = builder.start_on(cluster.clone(), topology(&format)).await?;
            app.until_running(seconds(120)).await?;
            if round > 0 {
                send(&cluster, &format, &STREAMS, "c");
                catch_up(&app).await;
                rename_customer(&cluster, name);
                catch_up(&app).await;
                assert_results(&cluster, round, name)?;
            }
            app.close(CloseOptions::default()).await?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn joins_downstream_of_a_store_or_topic_continue_after_the_upgrade() -> Outcome {
    let snapshot = recorded("tied-through-stores")?;
    let [(_, format), _] = Format::all();
    for (guarantee, has_state) in [
        (ProcessingGuarantee::AtLeastOnce, true),
        (ProcessingGuarantee::ExactlyOnce, false),
    ] {
        let (cluster, dir) = (snapshot.cluster(), directory("tied-through-stores", has_state)?);
        for (minute, name) in (0..).zip(["Ann", "Bea", "Cat"]) {
            let builder = recording::application(dir.path()).processing_guarantee(guarantee);
            let topology = tied_through_stores::topology(&format);
            let app = builder.start_on(cluster.clone(), topology).await?;
            app.until_running(seconds(120)).await?;
            if minute > 0 {
                tied_through_stores::send_minute(&cluster, &format, minute);
                rename_customer(&cluster, name);
                catch_up(&app).await;
                assert_results_are_joined(&cluster, minute, name)?;
            }
            app.close(CloseOptions::default()).await?;
        }
    }
    Ok(())
}

/// Asserts that every result was joined with its row in `names`, and builds on the state from before the upgrade.
fn assert_results_are_joined(cluster: &MemoryCluster, minute: i64, customer: &str) -> Outcome {
    let results = cluster.read("out", StringSerde, StringSerde)?;
    assert!(
        results.iter().all(|(_, value)| value.ends_with("Some(row))")),
        "{results:?}"
    );
    for id in tied_through_stores::IDS {
        let values = |label: &str| {
            let found = results.iter().filter(|(key, _)| *key == format!("{label} {id}"));
            Vec::from_iter(found.map(|(_, value)| value.replace(", Some(row))", "").replace('(', "")))
        };
        let count = (minute + 1).to_string();
        assert_eq!(
            [values("count").last(), values("visit").last()],
            [Some(&count); 2],
            "key {id}"
        );
        assert!(!values("held").is_empty(), "key {id}");
        assert_eq!(values("price"), vec!["9"; minute as usize], "key {id}");
        assert_eq!(
            values("alone"),
            Vec::from_iter((0..minute).map(|n| n.to_string())),
            "key {id}"
        );
        assert_eq!(values("order").last().map(String::as_str), Some(customer), "key {id}");
    }
    Ok(())
}

#[tokio::test]
async fn a_new_application_partitions_by_its_own_encoding_also_after_a_restart() -> Outcome {
    let ([(_, format), _], cluster, dir) = (Format::all(), MemoryCluster::new(), tempfile::tempdir()?);
    cluster.create_topics(&[&STREAMS[..], &["names", "prices", "customers", "out"]].concat(), 3)?;
    // Only one key is sent, so the other tasks process nothing and commit only their start offsets.
    for encoding in 1..6 {
        let app = instance(dir.path())
            .start_on(cluster.clone(), topology(&format))
            .await?;
        let row = (Some(format.key(0, encoding)), Some("c".into()), T0, Vec::new());
        append(&cluster, "visits", 0, &[row]);
        catch_up(&app).await;
        app.close(CloseOptions::default()).await?;
    }
    let results = cluster.read("out", StringSerde, StringSerde)?;
    assert_eq!(results.last(), Some(&("visit 0".to_owned(), "Some(5)".to_owned())));
    Ok(())
}
