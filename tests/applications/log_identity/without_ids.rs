//! Brokers without topic IDs, and the upgrade that introduces them.

use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use millstream::cluster::{
    Admin, Consumer, ConsumerConfig, Fetched, GroupClient, Producer, ProducerConfig, Result, StartOffset, TopicId,
    TopicInfo, Waker,
};

use super::{
    stores::{assert_state_after_reset, reset_leaving_stale_state},
    *,
};

/// Wraps a cluster or one of its clients, and hides topic IDs while `upgraded` is false.
#[derive(Clone)]
struct WithoutTopicIds<T> {
    inner: T,
    upgraded: Arc<AtomicBool>,
}

impl WithoutTopicIds<MemoryCluster> {
    fn new(cluster: &MemoryCluster) -> Self {
        Self {
            inner: cluster.clone(),
            upgraded: Arc::default(),
        }
    }

    fn wrap<T>(&self, inner: T) -> Box<WithoutTopicIds<T>> {
        Box::new(WithoutTopicIds {
            inner,
            upgraded: self.upgraded.clone(),
        })
    }
}

impl Cluster for WithoutTopicIds<MemoryCluster> {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        Ok(self.wrap(self.inner.consumer(config, waker)?))
    }
    fn admin(&self, client: &str) -> Result<Box<dyn Admin>> {
        Ok(self.wrap(self.inner.admin(client)?))
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Producer>> {
        self.inner.producer(config, waker)
    }
    fn group(&self, client: &str, group: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn GroupClient>> {
        self.inner.group(client, group, waker)
    }
}

impl Consumer for WithoutTopicIds<Box<dyn Consumer>> {
    fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.inner.topic_id(partition).filter(|_| self.upgraded.load(SeqCst))
    }
    fn assign(&mut self, partition: &TopicPartition, start: StartOffset) -> Result<()> {
        self.inner.assign(partition, start)
    }
    fn unassign(&mut self, partition: &TopicPartition) {
        self.inner.unassign(partition);
    }
    fn seek(&mut self, partition: &TopicPartition, offset: i64) -> Result<()> {
        self.inner.seek(partition, offset)
    }
    fn fetch(&mut self, partition: &TopicPartition, max: usize) -> Result<Fetched> {
        self.inner.fetch(partition, max)
    }
    fn serve(&mut self) -> Result<()> {
        self.inner.serve()
    }
    fn bounds(&mut self, partition: &TopicPartition) -> Result<Option<(i64, i64)>> {
        self.inner.bounds(partition)
    }
}

impl Admin for WithoutTopicIds<Box<dyn Admin>> {
    fn topic_ids(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<Option<TopicId>>> {
        let ids = self.inner.topic_ids(topics, timeout)?.into_iter();
        Ok(ids.map(|id| id.filter(|_| self.upgraded.load(SeqCst))).collect())
    }
    fn partition_counts(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<(String, i32)>> {
        self.inner.partition_counts(topics, timeout)
    }
    fn create_topics(&mut self, topics: &[TopicInfo], timeout: Duration) -> Result<()> {
        self.inner.create_topics(topics, timeout)
    }
    fn delete_topics(&mut self, topics: &[String], timeout: Duration) -> Result<()> {
        self.inner.delete_topics(topics, timeout)
    }
    fn offsets(&mut self, of: &[TopicPartition], isolation: Isolation, timeout: Duration) -> Result<Vec<(i64, i64)>> {
        self.inner.offsets(of, isolation, timeout)
    }
    fn offsets_since(&mut self, of: &[TopicPartition], ms: i64, timeout: Duration) -> Result<Vec<Option<i64>>> {
        self.inner.offsets_since(of, ms, timeout)
    }
    fn delete_records(&mut self, below: &[(TopicPartition, i64)], timeout: Duration) -> Result<()> {
        self.inner.delete_records(below, timeout)
    }
}

#[tokio::test]
async fn topic_ids_may_appear_and_disappear_without_data_loss() {
    let (cluster, dir) = setup(4);
    let old = WithoutTopicIds::new(&cluster);
    let first = start(app(&dir), &old, sums()).await;
    for upgraded in [false, true, false, true] {
        old.upgraded.store(upgraded, SeqCst);
        write_ones(&cluster, "in", 25);
        first.until_caught_up(TIMEOUT).await.unwrap();
    }
    drain(first).await;
    assert_eq!(total(&cluster), 100);
    recreate_topic(&cluster, "in", 4);
    write_ones(&cluster, "in", 200);
    let second = start(app(&dir), &old, sums()).await;
    assert_eq!(second.metrics().records_restored == 0, cfg!(feature = "rocksdb"));
    assert_eq!(total(&cluster), 300);
    drain(second).await;
}

#[tokio::test]
async fn state_from_before_a_reset_is_not_continued() {
    let ((cluster, stale), other) = (setup(1), tempdir().unwrap());
    let old = WithoutTopicIds::new(&cluster);
    drain(reset_leaving_stale_state(&stale, app(&other), &cluster, &old).await).await;
    assert_state_after_reset(&cluster, start(app(&stale), &old, sums()).await).await;
}

#[tokio::test]
async fn recreated_topic_without_offsets_is_not_read_from_the_old_position() {
    let (cluster, dir) = setup(1);
    write_ones(&cluster, "in", 10);
    let app = start(app(&dir), &WithoutTopicIds::new(&cluster), sums()).await;
    delete_topic(&cluster, "in");
    tokio::time::sleep(millis(1500)).await;
    cluster.expire_offsets("shop", &[TopicPartition::new("in", 0)]);
    cluster.create_topics(&["in"], 1).unwrap();
    write_ones(&cluster, "in", 25);
    // There is a race. If the task sees the new topic while it is still empty, it reads all of it instead of failing.
    until("it stops or has read the new topic", || {
        app.state().is_final() || total(&cluster) == 35
    })
    .await;
    assert!(app.error().is_none_or(|error| error.kind() == ErrorKind::OffsetsLost));
}
