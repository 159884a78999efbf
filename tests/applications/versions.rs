//! Topology changes between releases of a stateful application.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use crate::support::forwarding::{Forwarding, GroupAdminWrapper};
use crate::support::{
    self, Lines, TIMEOUT, app, close, cluster, commit_offsets, running_app, start_app, until, wait_for_counts,
};
use millstream::{
    CloseOptions, Error, ErrorKind, KafkaStreams, TopologyChanges,
    cluster::{
        Admin, Cluster, ClusterError, ErrorClass, GroupAdmin, GroupDescription, Isolation, OffsetToCommit,
        memory::MemoryCluster,
    },
    dsl::{prelude::*, topology::Topology},
    internal::cluster::{ClassicMember, Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Waker},
};

type ClusterResult<T> = Result<T, ClusterError>;

/// Counts words, with generated store and topic names. `filtered` adds an upstream filter, which changes those names.
fn unnamed_count(filtered: bool) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let mut words = builder.stream::<Option<String>, String>("lines");
    if filtered {
        words = words.filter(|_, word| !word.is_empty());
    }
    words.group_by(|_, word| word.clone()).count().to_stream().to("counts");
    builder.build().unwrap()
}

/// The operators that a release adds to the count.
#[derive(Clone, Copy, PartialEq)]
enum Addition {
    Nothing,
    /// An upstream filter.
    Filter,
    /// A store.
    Store,
    /// Another count, declared before the first.
    Count,
}

struct NoopProcessor;

impl Processor<Option<String>, String, (), ()> for NoopProcessor {
    fn process(
        &mut self,
        _: &ProcessorContext<'_, (), ()>,
        _: Record<'_, Option<String>, String>,
    ) -> Result<(), BoxError> {
        Ok(())
    }
}

/// Counts words, with explicit names for all stores and internal topics.
fn named_count(addition: Addition) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let mut words = builder.stream::<Option<String>, String>("lines");
    match addition {
        Addition::Nothing => {}
        Addition::Filter => words = words.filter(|_, word| !word.is_empty()),
        Addition::Store => {
            let store = Processing::new().with_store(Store::<String, i64>::key_value("extra"));
            let _ = words.process_with(|| NoopProcessor, store);
        }
        Addition::Count => {
            let grouped = words.group_by_with(|_, word| word.len().to_string(), Grouped::named("lengths"));
            let _ = grouped.count_with("per-length");
        }
    }
    let grouped = words.group_by_with(|_, word| word.clone(), Grouped::named("words"));
    grouped.count_with("per-word").to_stream().to("counts");
    builder.build().unwrap()
}

/// Runs a version until all lines are counted, then stops it.
async fn try_run(cluster: &MemoryCluster, dir: &Path, topology: Topology, lines: &mut Lines) -> Result<(), Error> {
    let app = app(dir).start_on(cluster.clone(), topology).await?;
    lines.send_all(&["oak", "elm", "oak", "fir", "oak"]);
    wait_for_counts(cluster, &lines.words).await;
    app.close(CloseOptions::default()).await
}

async fn run(cluster: &MemoryCluster, dir: &Path, topology: Topology, lines: &mut Lines) {
    try_run(cluster, dir, topology, lines).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn named_operators_keep_their_state_when_others_are_added() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let mut lines = Lines::new(&cluster);
    for addition in [
        Addition::Nothing,
        Addition::Filter,
        Addition::Store,
        Addition::Nothing,
        Addition::Count,
    ] {
        run(&cluster, dir.path(), named_count(addition), &mut lines).await;
    }
    lines.assert_counted_once(&cluster).await;
    assert!(cluster.committed_offsets("word-count-topology-change").is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn version_that_would_lose_state_is_rejected_and_names_it() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let mut lines = Lines::new(&cluster);
    run(&cluster, dir.path(), unnamed_count(false), &mut lines).await;
    let error = try_run(&cluster, dir.path(), unnamed_count(true), &mut lines)
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TopologyChanged);
    let abandoned = "word-count-KSTREAM-AGGREGATE-STATE-STORE-0000000002-changelog";
    let text = error.to_string();
    assert!(
        text.contains(&format!("the rows in {abandoned} would be given up")),
        "{text}"
    );
    // The previous version is unaffected, and the new one starts if the loss is accepted.
    run(&cluster, dir.path(), unnamed_count(false), &mut lines).await;
    lines.assert_counted_once(&cluster).await;
    let accepting = app(dir.path()).topology_changes(TopologyChanges::Always);
    let accepting = running_app(accepting, &cluster, unnamed_count(true)).await;
    close(accepting).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_topology_change_is_accepted_before_there_is_state() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    for filtered in [false, true] {
        let app = running_app(app(dir.path()), &cluster, unnamed_count(filtered)).await;
        close(app).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn longer_store_retention_updates_the_changelog_config() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let per_minute = |retention_period: Duration| {
        let builder = StreamsBuilder::like_kafka_streams();
        let _ = builder
            .stream::<String, String>("lines")
            .group_by_key()
            .windowed_by(TimeWindows::of(minutes(1)))
            .count_with(Materialized::named("per-minute").retention(retention_period));
        builder.build().unwrap()
    };
    let retention = || {
        let configs = cluster.topic_configs("word-count-per-minute-changelog").unwrap();
        let found = configs.into_iter().find(|(name, _)| name == "retention.ms").unwrap().1;
        found.parse::<i64>().unwrap()
    };
    let mut seen = Vec::new();
    for retention_period in [hours(1), hours(2)] {
        let app = running_app(app(dir.path()), &cluster, per_minute(retention_period)).await;
        close(app).await;
        seen.push(retention());
    }
    assert_eq!(seen[1] - seen[0], 3_600_000, "{seen:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topology_change_is_rejected_while_the_previous_version_runs() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let mut lines = Lines::new(&cluster);
    let old = start_app(app(dir.path()), &cluster, named_count(Addition::Nothing)).await;
    let other_dir = tempfile::tempdir().unwrap();
    let new = app(other_dir.path()).startup_timeout(Duration::from_secs(1));
    let error = new
        .start_on(cluster.clone(), named_count(Addition::Store))
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TopologyChanged);
    assert!(error.message().contains("still members"), "{error}");
    lines.send_all(&["oak", "elm", "oak"]);
    lines.assert_counted_once(&cluster).await;
    close(old).await;
}

/// A cluster that becomes permanently unreachable for an instance during a deployment.
#[derive(Clone)]
struct DisconnectingCluster {
    cluster: MemoryCluster,
    /// The number of group requests that still succeed.
    remaining_requests: Arc<AtomicU32>,
}

struct DisconnectingGroupAdmin(Box<dyn GroupAdmin>, Arc<AtomicU32>);

impl DisconnectingGroupAdmin {
    fn admit_request(&mut self) -> ClusterResult<&mut dyn GroupAdmin> {
        let gone = |_| ClusterError::new(ErrorClass::Fatal, 0, "killed");
        let remaining_requests = self.1.try_update(SeqCst, SeqCst, |count| count.checked_sub(1));
        remaining_requests.map_err(gone)?;
        Ok(&mut *self.0)
    }
}

impl GroupAdminWrapper for DisconnectingGroupAdmin {
    fn inner(&self) -> &dyn GroupAdmin {
        &*self.0
    }
    fn inner_mut(&mut self) -> &mut dyn GroupAdmin {
        &mut *self.0
    }
    fn describe(&mut self, group: &str, timeout: Duration) -> ClusterResult<Option<GroupDescription>> {
        self.admit_request()?.describe(group, timeout)
    }
    fn committed(&mut self, group: &str, timeout: Duration) -> ClusterResult<Vec<OffsetToCommit>> {
        self.admit_request()?.committed(group, timeout)
    }
    fn commit(&mut self, group: &str, offsets: &[OffsetToCommit], timeout: Duration) -> ClusterResult<()> {
        self.admit_request()?.commit(group, offsets, timeout)
    }
    fn delete(&mut self, group: &str, timeout: Duration) -> ClusterResult<()> {
        self.admit_request()?.delete(group, timeout)
    }
}

impl Cluster for DisconnectingCluster {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> ClusterResult<Box<dyn Consumer>> {
        self.cluster.consumer(config, waker)
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> ClusterResult<Box<dyn Producer>> {
        self.cluster.producer(config, waker)
    }
    fn group(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> ClusterResult<Box<dyn GroupClient>> {
        self.cluster.group(client_id, group_id, waker)
    }
    fn admin(&self, client_id: &str) -> ClusterResult<Box<dyn Admin>> {
        self.cluster.admin(client_id)
    }
    fn group_admin(&self, client_id: &str) -> ClusterResult<Box<dyn GroupAdmin>> {
        let groups = self.cluster.group_admin(client_id)?;
        Ok(Box::new(Forwarding(DisconnectingGroupAdmin(
            groups,
            self.remaining_requests.clone(),
        ))))
    }
    fn classic_member(
        &self,
        client: &str,
        group: &str,
        waker: Arc<dyn Waker>,
    ) -> ClusterResult<Box<dyn ClassicMember>> {
        self.cluster.classic_member(client, group, waker)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_deployment_is_completed_by_the_next_start() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let mut lines = Lines::new(&cluster);
    run(&cluster, dir.path(), named_count(Addition::Nothing), &mut lines).await;
    let mut interrupted = 0;
    for requests in 0.. {
        let addition = [Addition::Store, Addition::Nothing][requests as usize % 2];
        let disconnecting = DisconnectingCluster {
            cluster: cluster.clone(),
            remaining_requests: Arc::new(AtomicU32::new(requests)),
        };
        let started = app(dir.path()).start_on(disconnecting, named_count(addition)).await;
        let succeeded = match started {
            Ok(app) => app.close(CloseOptions::default()).await.is_ok(),
            Err(_) => false,
        };
        run(&cluster, dir.path(), named_count(addition), &mut lines).await;
        if succeeded {
            break;
        }
        interrupted += 1;
    }
    assert!(interrupted > 8, "{interrupted}");
    lines.assert_counted_once(&cluster).await;
    assert!(cluster.committed_offsets("word-count-topology-change").is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_counted_twice_after_the_group_was_deleted() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let mut lines = Lines::new(&cluster);
    run(&cluster, dir.path(), named_count(Addition::Nothing), &mut lines).await;
    let offsets = cluster.committed_offsets("word-count");
    cluster.delete_group("word-count").unwrap();
    let error = try_run(&cluster, dir.path(), named_count(Addition::Nothing), &mut lines)
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OffsetsLost);
    assert!(error.message().contains("word-count-per-word-changelog"), "{error}");

    // First remedy: restore the group's offsets.
    commit_offsets(&cluster, "word-count", &offsets);
    run(&cluster, dir.path(), named_count(Addition::Nothing), &mut lines).await;
    lines.assert_counted_once(&cluster).await;

    // Second remedy: delete the application's internal topics and state, and count everything again.
    cluster.delete_group("word-count").unwrap();
    let internal = cluster
        .topics()
        .into_iter()
        .filter(|name| name.starts_with("word-count-"));
    let mut admin = cluster.admin("operator").unwrap();
    admin.delete_topics(&internal.collect::<Vec<_>>(), TIMEOUT).unwrap();
    app(dir.path()).clean_up().unwrap();
    let app = start_app(app(dir.path()), &cluster, named_count(Addition::Nothing)).await;
    let counts = || support::committed(&cluster, "counts");
    let has_restarted = || counts()["oak"].iter().filter(|n| **n == 1).count() >= 2;
    until("counting starts again", has_restarted).await;
    close(app).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn application_that_failed_before_its_first_commit_can_restart() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let topology = support::word_count_failing(1);
    let app = || {
        KafkaStreams::builder("word-count")
            .processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce)
            .commit_interval(TIMEOUT)
            .record_cache_bytes(0)
            .state_dir(dir.path())
    };
    let running = start_app(app(), &cluster, topology.clone()).await;
    let mut lines = Lines::new(&cluster);
    lines.send_many(30);
    let logged = || support::records_in(&cluster, "word-count-counts-changelog", Isolation::ReadUncommitted);
    until("a count is logged", || logged() > 0).await;
    lines.send_all(&["flaky"]);
    support::wait_until_stopped(&running).await;
    running.close(CloseOptions::default()).await.unwrap_err();
    // A real broker runs this cleanup within ten minutes.
    cluster.clean_logs();
    let running = running_app(app(), &cluster, topology).await;
    close(running).await;
}
