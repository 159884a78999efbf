//! Brokers without topic IDs, and the upgrade that introduces them.

use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use millstream::{
    cluster::{Admin, GroupAdmin, Result, TopicId},
    internal::cluster::{ClassicMember, Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Waker},
};

use super::{
    stores::{assert_state_after_reset, reset_leaving_stale_state},
    *,
};
use crate::support::forwarding::{AdminWrapper, ConsumerWrapper, Forwarding};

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

    fn wrap<T>(&self, inner: T) -> Box<Forwarding<WithoutTopicIds<T>>> {
        Box::new(Forwarding(WithoutTopicIds {
            inner,
            upgraded: self.upgraded.clone(),
        }))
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
    fn classic_member(&self, client: &str, group: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn ClassicMember>> {
        self.inner.classic_member(client, group, waker)
    }
    fn group_admin(&self, client: &str) -> Result<Box<dyn GroupAdmin>> {
        self.inner.group_admin(client)
    }
}

impl ConsumerWrapper for WithoutTopicIds<Box<dyn Consumer>> {
    fn inner(&self) -> &dyn Consumer {
        &*self.inner
    }
    fn inner_mut(&mut self) -> &mut dyn Consumer {
        &mut *self.inner
    }
    fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.inner.topic_id(partition).filter(|_| self.upgraded.load(SeqCst))
    }
}

impl AdminWrapper for WithoutTopicIds<Box<dyn Admin>> {
    fn inner(&self) -> &dyn Admin {
        &*self.inner
    }
    fn inner_mut(&mut self) -> &mut dyn Admin {
        &mut *self.inner
    }
    fn topic_ids(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<Option<TopicId>>> {
        let ids = self.inner.topic_ids(topics, timeout)?.into_iter();
        Ok(ids.map(|id| id.filter(|_| self.upgraded.load(SeqCst))).collect())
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
