//! A service continues soon after an instance dies.

use std::time::Duration;

use millstream::{
    cluster::{Cluster, GroupKind},
    prelude::*,
};

use crate::support::{TIMEOUT, close, cluster_with, running_app, set_topic_config, until};

fn totals() -> Topology {
    let builder = StreamsBuilder::exact();
    let amounts = builder.requests::<i64, i64>("in", "out").group_by_key();
    amounts.reduce(|a, b| a + b).to_stream().reply();
    builder.build().unwrap()
}

/// Neither the default session timeout of 45 s nor the transaction ends within the timeout of the requests.
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_instance_loses_its_tasks_and_its_open_transaction() {
    let (cluster, root) = (cluster_with(&["in", "out"], 4), tempfile::tempdir().unwrap());
    set_topic_config(&cluster, "in", "message.timestamp.type", "LogAppendTime");
    let start = |dir: &str, interval| {
        let app = KafkaStreams::builder("totals")
            .state_dir(root.path().join(dir))
            .standby_replicas(1);
        let app = app.transaction_timeout(minutes(5)).commit_interval(interval);
        running_app(app, &cluster, totals())
    };
    let (survivor, victim) = tokio::join!(start("a", millis(30)), start("b", minutes(4)));
    let mut groups = cluster.group_admin("test").unwrap();
    assert_eq!(groups.protocol("totals", TIMEOUT).unwrap(), Some(GroupKind::Classic));
    until("the victim has tasks", || victim.metrics().tasks_restored > 0).await;

    let client = cluster
        .requester::<i64, i64, i64>("in", "out")
        .unwrap()
        .timeout(TIMEOUT);
    let replies = futures::future::try_join_all((0..20).map(|key| client.request(key, key + 1).into_future()));
    let kill = async {
        until("the victim has uncommitted work", || {
            victim.metrics().records_processed > 0
        })
        .await;
        victim
            .close(CloseOptions::default().timeout(Duration::ZERO))
            .await
            .unwrap_err();
    };
    assert_eq!(tokio::join!(replies, kill).0, Ok(Vec::from_iter(1..=20)));
    close(survivor).await;
}
