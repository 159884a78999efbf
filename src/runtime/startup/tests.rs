//! Interleaves the start-up of two instances.

use super::deployment::*;
use crate::{
    client::ClusterExt,
    cluster::{OffsetToCommit, TopicPartition, memory::MemoryCluster},
    dsl::prelude::{I64Serde, StreamsBuilder, StringSerde, TimeWindows},
};

fn deployment(cluster: &MemoryCluster, window_seconds: u64) -> Deployment {
    let builder = StreamsBuilder::new();
    let clicks = builder.stream::<String, i64>("in").group_by_key();
    drop(
        clicks
            .windowed_by(TimeWindows::of(Duration::from_secs(window_seconds)))
            .count_with("counts"),
    );
    let config = Arc::new(StreamsConfig::new("shop"));
    Deployment::new(&builder.build().unwrap(), &config, Arc::new(cluster.clone()))
}

fn complete(deployment: &mut Deployment) -> Result<()> {
    let mut groups = deployment.cluster.group_admin("test")?.unwrap();
    let mut admin = deployment.cluster.admin("test")?;
    let mut now = Now {
        elapsed: Duration::ZERO,
        wall_ms: 0,
    };
    loop {
        let (groups, admin) = (groups.as_mut(), admin.as_mut());
        let Some(pause) = deployment.step(ClusterAdmin { groups, topics: admin }, now)? else {
            return Ok(());
        };
        now.elapsed += pause;
    }
}

#[test]
fn concurrently_written_rows_reject_only_a_different_topology_version() {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["in", "shop-counts-changelog"], 1).unwrap();
    let mut first = deployment(&cluster, 1);
    complete(&mut first).unwrap();
    first.manifest.generation = 1;
    let [mut same, mut other] = [5, 9].map(|window_seconds| {
        let mut slow = deployment(&cluster, window_seconds);
        slow.stage = Stage::Review(Box::new(Review::new(
            &slow,
            StoredManifest::Manifest(first.manifest.clone()),
        )));
        slow
    });
    complete(&mut deployment(&cluster, 5)).unwrap();
    cluster
        .write(
            "shop-counts-changelog",
            StringSerde,
            I64Serde,
            [("ann".to_owned(), 1_i64)],
        )
        .unwrap();
    complete(&mut same).unwrap();
    let error = complete(&mut other).unwrap_err();
    assert!(error.to_string().contains("was 5000 ms and is 9000 ms"), "{error}");
}

#[test]
fn offsets_that_exceed_one_commit_are_restored_from_the_backup() {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["in"], 600).unwrap();
    let (mut groups, mut topics) = (
        cluster.group_admin("test").unwrap().unwrap(),
        cluster.admin("test").unwrap(),
    );
    let offset = |n| OffsetToCommit::new(TopicPartition::new("in", n), 0, "x".repeat(4_000));
    let (offsets, backup) = (
        Vec::from_iter((0..600).map(offset)),
        cluster_admin::backup_group("shop"),
    );
    assert!(groups.commit(&backup, &offsets, REQUEST_TIMEOUT).is_err());
    let (groups, topics) = (groups.as_mut(), topics.as_mut());
    let mut admin = ClusterAdmin { groups, topics };
    admin.commit(&backup, &offsets).unwrap();
    complete(&mut deployment(&cluster, 1)).unwrap();
    assert!(admin.committed("shop").unwrap() == offsets);
}
