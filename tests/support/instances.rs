//! Starts and stops application instances. Each function panics on an error.
use std::{path::Path, time::Duration};

use millstream::{cluster::Cluster, prelude::*};

use super::TIMEOUT;

pub fn exactly_once_app(id: &str, dir: &Path, commit_interval: Duration) -> KafkaStreamsBuilder {
    KafkaStreams::builder(id)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .commit_interval(commit_interval)
        .state_dir(dir)
}

/// Starts an instance without waiting for its tasks.
pub async fn start_app(
    app: KafkaStreamsBuilder,
    cluster: &(impl Cluster + Clone + 'static),
    topology: Topology,
) -> KafkaStreams {
    app.start_on(cluster.clone(), topology).await.unwrap()
}

/// Starts an instance and waits until its tasks are running.
pub async fn running_app(
    app: KafkaStreamsBuilder,
    cluster: &(impl Cluster + Clone + 'static),
    topology: Topology,
) -> KafkaStreams {
    let app = start_app(app, cluster, topology).await;
    app.until_running(TIMEOUT).await.unwrap();
    app
}

/// Starts an instance and waits until all input is committed.
pub async fn caught_up_app(app: KafkaStreamsBuilder, cluster: &MemoryCluster, topology: Topology) -> KafkaStreams {
    let app = start_app(app, cluster, topology).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    app
}

/// Starts an instance, processes all input, and closes it.
pub async fn run_app(app: KafkaStreamsBuilder, cluster: &MemoryCluster, topology: Topology) {
    drain(start_app(app, cluster, topology).await).await;
}

/// Waits until all input is committed, and closes the instance.
pub async fn drain(app: KafkaStreams) {
    app.until_caught_up(TIMEOUT).await.unwrap();
    close(app).await;
}

pub async fn close(app: KafkaStreams) {
    app.close(CloseOptions::default()).await.unwrap();
}
