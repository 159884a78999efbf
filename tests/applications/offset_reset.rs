//! The start position of an application without committed offsets.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use crate::support::forwarding::{ConsumerWrapper, Forwarding};
use crate::support::{self, PARTITIONS, RawWriter, TIMEOUT, close, running_app, site::now_ms, visit};
use millstream::{
    KafkaStreams,
    cluster::{
        Admin, Cluster, ClusterError, ErrorClass, GroupAdmin, Isolation, Result as ClusterResult, TopicPartition,
        memory::MemoryCluster,
    },
    dsl::prelude::*,
    internal::cluster::{
        ClassicMember, Consumer, ConsumerConfig, Fetched, GroupClient, Producer, ProducerConfig, Waker,
    },
};

/// Writes a record to the only partition of `clicks`, with a timestamp that is `age` in the past.
fn send_with_age(clicks: &mut RawWriter, value: &str, age: Duration) {
    let timestamp = now_ms() - i64::try_from(age.as_millis()).unwrap();
    clicks.send(0, None, Some(value.as_bytes()), Some(timestamp));
    clicks.flush();
}

fn output(cluster: &MemoryCluster) -> Vec<String> {
    let mut values = Vec::new();
    visit(cluster, "out", Isolation::ReadUncommitted, |_, value| {
        values.push(String::from_utf8_lossy(value).into_owned());
    });
    values
}

async fn until_output_is(cluster: &MemoryCluster, expected: &[&str]) {
    let start = Instant::now();
    while output(cluster) != expected {
        assert!(
            start.elapsed() < TIMEOUT,
            "{:?} instead of {expected:?}",
            output(cluster)
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn cluster() -> (MemoryCluster, RawWriter) {
    support::init_logging();
    let cluster = MemoryCluster::new();
    cluster.create_topic("clicks", 1, &[]).unwrap();
    cluster.create_topic("out", PARTITIONS, &[]).unwrap();
    let clicks = RawWriter::new(&cluster, "clicks");
    (cluster, clicks)
}

async fn start(cluster: &MemoryCluster, dir: &std::path::Path) -> KafkaStreams {
    let builder = StreamsBuilder::like_kafka_streams();
    let recent = Consumed::topic("clicks").offset_reset(OffsetReset::by_duration(hours(1)));
    builder.stream::<Option<String>, String>(recent).to("out");
    let app = KafkaStreams::builder("recent")
        .processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce)
        .commit_interval(Duration::from_millis(30))
        .state_dir(dir);
    running_app(app, cluster, builder.build().unwrap()).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reset_by_duration_skips_older_records() {
    let (cluster, mut clicks) = cluster();
    for (value, age) in [("old", hours(2)), ("young", minutes(30)), ("late", hours(3))] {
        send_with_age(&mut clicks, value, age);
    }
    let dir = tempfile::tempdir().unwrap();
    let app = start(&cluster, dir.path()).await;
    // Reading starts at the first recent record. Later records are read regardless of their timestamps.
    until_output_is(&cluster, &["young", "late"]).await;
    close(app).await;

    // A committed offset takes precedence over the reset policy.
    send_with_age(&mut clicks, "very late", hours(4));
    let app = start(&cluster, dir.path()).await;
    until_output_is(&cluster, &["young", "late", "very late"]).await;
    close(app).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reset_by_duration_starts_at_the_end_if_all_records_are_older() {
    let (cluster, mut clicks) = cluster();
    send_with_age(&mut clicks, "old", hours(2));
    let dir = tempfile::tempdir().unwrap();
    let app = start(&cluster, dir.path()).await;
    send_with_age(&mut clicks, "new", Duration::ZERO);
    until_output_is(&cluster, &["new"]).await;
    close(app).await;
}

/// A cluster whose consumer returns some records and then fails once with "offset out of range", although the offset is
/// valid. The flag is set when that error has been returned.
struct SpuriousErrorCluster(MemoryCluster, Arc<AtomicBool>);

struct SpuriousErrorConsumer {
    inner: Box<dyn Consumer>,
    admin: Box<dyn Admin>,
    has_returned_records: bool,
    has_failed: Arc<AtomicBool>,
}

impl Cluster for SpuriousErrorCluster {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> ClusterResult<Box<dyn Consumer>> {
        Ok(Box::new(Forwarding(SpuriousErrorConsumer {
            inner: self.0.consumer(config, waker)?,
            admin: self.0.admin("bounds")?,
            has_returned_records: false,
            has_failed: self.1.clone(),
        })))
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> ClusterResult<Box<dyn Producer>> {
        self.0.producer(config, waker)
    }
    fn group(&self, client: &str, group: &str, waker: Arc<dyn Waker>) -> ClusterResult<Box<dyn GroupClient>> {
        self.0.group(client, group, waker)
    }
    fn admin(&self, client: &str) -> ClusterResult<Box<dyn Admin>> {
        self.0.admin(client)
    }
    fn classic_member(
        &self,
        client: &str,
        group: &str,
        waker: Arc<dyn Waker>,
    ) -> ClusterResult<Box<dyn ClassicMember>> {
        self.0.classic_member(client, group, waker)
    }
    fn group_admin(&self, client: &str) -> ClusterResult<Box<dyn GroupAdmin>> {
        self.0.group_admin(client)
    }
}

impl ConsumerWrapper for SpuriousErrorConsumer {
    fn inner(&self) -> &dyn Consumer {
        &*self.inner
    }
    fn inner_mut(&mut self) -> &mut dyn Consumer {
        &mut *self.inner
    }
    fn fetch(&mut self, partition: &TopicPartition, max_records: usize) -> ClusterResult<Fetched> {
        if self.has_returned_records && !self.has_failed.swap(true, SeqCst) {
            let error = ClusterError::new(ErrorClass::Corrupted, 1, "the offset is out of range");
            return Err(error.at(partition.clone()));
        }
        let fetched = self.inner.fetch(partition, max_records)?;
        self.has_returned_records |= matches!(fetched, Fetched::Records(_));
        Ok(fetched)
    }
    fn bounds(&mut self, partition: &TopicPartition) -> ClusterResult<Option<(i64, i64)>> {
        let partition = std::slice::from_ref(partition);
        let bounds = self
            .admin
            .offsets(partition, Isolation::ReadUncommitted, Duration::ZERO)?;
        Ok(bounds.first().copied())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spurious_out_of_range_error_does_not_reset_the_offset() {
    let (cluster, mut clicks) = cluster();
    for value in ["one", "two"] {
        send_with_age(&mut clicks, value, Duration::ZERO);
    }
    let dir = tempfile::tempdir().unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<Option<String>, String>("clicks").to("out");
    let has_failed = Arc::new(AtomicBool::new(false));
    let app = KafkaStreams::builder("all")
        .processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce)
        .state_dir(dir.path())
        .start_on(
            SpuriousErrorCluster(cluster.clone(), has_failed.clone()),
            builder.build().unwrap(),
        )
        .await
        .unwrap();
    until_output_is(&cluster, &["one", "two"]).await;
    send_with_age(&mut clicks, "three", Duration::ZERO);
    // A reset to the beginning would deliver these records again.
    until_output_is(&cluster, &["one", "two", "three"]).await;
    assert!(has_failed.load(SeqCst));
    close(app).await;
    assert_eq!(output(&cluster), ["one", "two", "three"]);
}
