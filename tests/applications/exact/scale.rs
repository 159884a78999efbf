//! The progress topic and back-pressure: costs stay in proportion to the job, and no fault of the topic changes a result.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use millstream::{
    cluster::{self, Admin, Cluster, ClusterError, ErrorClass, GroupAdmin, Isolation, memory::RequestKind},
    internal::cluster::{
        Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Waker, classic::ClassicMember,
    },
    prelude::*,
};
use tempfile::{TempDir, tempdir};

use crate::support::{RawWriter, TIMEOUT, bounds, close, cluster_with, delete_topic, running_app, until, visit};

const PROGRESS: &str = "shop-millstream-progress";
/// More partitions than get markers.
const MANY: i32 = 24;

struct Shop {
    cluster: MemoryCluster,
    dir: TempDir,
}

impl Shop {
    fn new(partitions: i32) -> Self {
        Self {
            cluster: cluster_with(&["payments", "sales"], partitions),
            dir: tempdir().unwrap(),
        }
    }

    /// Starts an instance that gives all payments one key, so that the output shows their order.
    async fn start_on(&self, cluster: impl Cluster + Clone + 'static, name: &str) -> KafkaStreams {
        let builder = StreamsBuilder::exact();
        let payments = builder
            .stream::<i64, String>("payments")
            .select_key(|_, _| 0_i64)
            .repartition();
        payments
            .map_values(|text| text.trim().parse::<i64>().unwrap())
            .to("sales");
        let app = KafkaStreams::builder("shop").state_dir(self.dir.path().join(name));
        let app = app.session_timeout(seconds(120)).repartition_purge_interval(hours(1));
        // Back-pressure acts between two turns of a task, and this bounds a turn on any machine.
        let app = app.buffered_records_per_partition(100);
        running_app(app, &cluster, builder.build().unwrap()).await
    }

    async fn start(&self, name: &str) -> KafkaStreams {
        self.start_on(self.cluster.clone(), name).await
    }

    fn pay(&self, payments: Range<i64>, bytes: usize) {
        let mut writer = self
            .cluster
            .writer::<i64, String>("payments", I64Serde, StringSerde)
            .unwrap();
        for n in payments {
            writer
                .send_at(n, n.to_string() + &" ".repeat(bytes), 1_000 + n)
                .unwrap();
        }
        writer.flush().unwrap();
    }

    fn sales(&self) -> Vec<i64> {
        let sales = self.cluster.read::<i64, i64>("sales", I64Serde, I64Serde).unwrap();
        sales.into_iter().map(|(_, n)| n).collect()
    }

    async fn assert_sorted(&self, count: i64) {
        until("all payments have a result", || self.sales().len() as i64 >= count).await;
        assert!(self.sales().into_iter().eq(0..count), "the results are out of order");
    }

    fn repartitioned_offsets(&self) -> i64 {
        let topic = self
            .cluster
            .topics()
            .into_iter()
            .find(|topic| topic.ends_with("-repartition"));
        let bounds = bounds(&self.cluster, &topic.unwrap(), Isolation::ReadUncommitted);
        bounds.into_iter().map(|(_, end)| end).sum()
    }

    /// Sends payments one at a time, until one takes fewer offsets than a single writer's markers would.
    async fn await_payment_without_markers(&self) {
        let (first, mut costs) = (self.sales().len() as i64, Vec::new());
        for n in first..first + 10 {
            let before = self.repartitioned_offsets();
            self.pay(n..n + 1, 0);
            self.assert_sorted(n + 1).await;
            if *costs.push_mut(self.repartitioned_offsets() - before) < MANY.into() {
                return;
            }
        }
        panic!("the payments took {costs:?} offsets");
    }
}

async fn until_both_write(apps: [&KafkaStreams; 2], tasks_each: usize) {
    let writers = |app: &KafkaStreams| {
        let tasks = app.metrics_handle().report().tasks;
        tasks
            .iter()
            .filter(|task| task.is_running && task.task.starts_with("0_"))
            .count()
    };
    until("the tasks are balanced", || apps.map(writers) == [tasks_each; 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_promises_of_removed_threads_hold_nothing() {
    let shop = Shop::new(MANY);
    let app = shop.start("a").await;
    for (round, threads) in (0..).zip([3, 2, 1]) {
        app.handle().set_stream_threads(threads).unwrap();
        let tasks = || app.metrics_handle().report().tasks;
        let are_spread = || BTreeSet::from_iter(tasks().iter().map(|task| task.thread)).len() == threads;
        until("the tasks have moved", || are_spread() && app.handle().is_ready()).await;
        shop.pay(200 * round..200 * (round + 1), 1);
        shop.assert_sorted(200 * (round + 1)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_partitions_need_no_markers_and_survive_the_deletion_of_the_topic() {
    let shop = Shop::new(MANY);
    shop.pay(0..500, 0);
    let (one, two) = (shop.start("one").await, shop.start("two").await);
    until_both_write([&one, &two], MANY as usize / 2).await;
    shop.assert_sorted(500).await;
    shop.await_payment_without_markers().await;
    delete_topic(&shop.cluster, PROGRESS);
    shop.await_payment_without_markers().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_instance_does_not_poll_all_offsets() {
    let shop = Shop::new(4);
    shop.pay(0..20, 0);
    let _app = shop.start("one").await;
    shop.assert_sorted(20).await;
    tokio::time::sleep(seconds(2)).await;
    let before = shop.cluster.requests(RequestKind::FetchOffsets);
    tokio::time::sleep(seconds(5)).await;
    let fetches = shop.cluster.requests(RequestKind::FetchOffsets) - before;
    assert!(fetches <= 5, "{fetches} offset fetches");
}

/// Half of 100 MB arrive for the instance that runs. None of it can have a result yet, so all beyond 32 MiB should stay in its topic.
/// Returns how many records an instance has processed when it has paused at the limit.
async fn until_paused(app: &KafkaStreams) -> u64 {
    until("the limit is near", || app.metrics().records_processed > 3_000).await;
    let mut processed = 0;
    while processed != app.metrics().records_processed {
        processed = app.metrics().records_processed;
        tokio::time::sleep(seconds(2)).await;
    }
    processed
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_that_is_away_pauses_its_writer() {
    let shop = Shop::new(1);
    let apps = [shop.start("one").await, shop.start("two").await];
    let tasks = |app: &KafkaStreams| app.metrics_handle().report().tasks;
    until("each has one task", || apps.iter().all(|app| tasks(app).len() == 1)).await;
    shop.pay(0..1, 0);
    shop.assert_sorted(1).await;
    let (writers, readers): (Vec<_>, Vec<_>) = apps.into_iter().partition(|app| &*tasks(app)[0].task == "0_0");
    for reader in readers {
        reader.close(CloseOptions::default().remain_in_group()).await.unwrap();
    }
    tokio::time::sleep(seconds(1)).await;
    shop.pay(1..6_000, 10_000);
    let processed = until_paused(&writers[0]).await;
    assert!(processed <= 4_200, "{processed} records of 10 kB were sent ahead");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_instance_pauses_the_writers_of_the_others() {
    let shop = Shop::new(4);
    let (one, two) = (shop.start("one").await, shop.start("two").await);
    until_both_write([&one, &two], 2).await;
    for app in [&one, &two] {
        app.handle().pause().unwrap();
    }
    tokio::time::sleep(seconds(1)).await;
    shop.pay(0..10_000, 10_000);
    one.handle().resume().unwrap();
    let processed = until_paused(&one).await;
    assert!(processed <= 4_200, "{processed} records of 10 kB were sent ahead");
    two.handle().resume().unwrap();
    // Only a stall may time out, however long a busy machine needs for 100 MB. Each payment is processed twice.
    for step in (0..=20_000).step_by(1_000) {
        let processed = || one.metrics().records_processed + two.metrics().records_processed;
        until("processing continues", || processed() >= step).await;
    }
    shop.assert_sorted(10_000).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mirrored_reports_and_other_records_release_nothing() {
    let (primary, mirror) = (Shop::new(MANY), Shop::new(MANY));
    primary.pay(0..500, 0);
    let _primary = primary.start("one").await;
    primary.assert_sorted(500).await;
    mirror
        .cluster
        .create_topic(PROGRESS, 3, &[("cleanup.policy", "compact")])
        .unwrap();
    let app = mirror.start("one").await;
    mirror.await_payment_without_markers().await;
    // An open transaction stalls one writer, so any result would come from a promise of the other cluster.
    let mut open = RawWriter::in_transaction(&mirror.cluster, "payments", TIMEOUT);
    open.send(0, None, None, Some(1_000));
    open.flush();
    let released = mirror.sales().len();
    mirror.pay(released as i64..500, 0);
    let mut copies = RawWriter::new(&mirror.cluster, PROGRESS);
    copies.send(0, Some(b"key"), Some(b"not a report"), None);
    visit(&primary.cluster, PROGRESS, Isolation::ReadUncommitted, |key, value| {
        copies.send(0, Some(key), Some(value), None);
    });
    copies.flush();
    tokio::time::sleep(seconds(2)).await;
    assert_eq!(mirror.sales().len(), released);
    open.abort();
    mirror.assert_sorted(500).await;
    close(app).await;
}

/// This is also how a rolling upgrade and its rollback look to an instance that reports.
#[tokio::test(flavor = "multi_thread")]
async fn an_instance_without_the_topic_works_beside_one_with_it() {
    let shop = Shop::new(MANY);
    let one = shop.start("one").await;
    shop.await_payment_without_markers().await;
    let two = shop.start_on(WithoutReports(shop.cluster.clone()), "two").await;
    until_both_write([&one, &two], MANY as usize / 2).await;
    shop.pay(shop.sales().len() as i64..500, 0);
    shop.assert_sorted(500).await;
    close(two).await;
    shop.await_payment_without_markers().await;
}

#[derive(Clone)]
struct WithoutReports(MemoryCluster);

impl Cluster for WithoutReports {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> cluster::Result<Box<dyn Consumer>> {
        match config.client_id.ends_with("-reports") {
            true => Err(ClusterError::new(ErrorClass::Fatal, 29, "TOPIC_AUTHORIZATION_FAILED")),
            false => self.0.consumer(config, waker),
        }
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> cluster::Result<Box<dyn Producer>> {
        self.0.producer(config, waker)
    }
    fn group(&self, client: &str, group: &str, waker: Arc<dyn Waker>) -> cluster::Result<Box<dyn GroupClient>> {
        self.0.group(client, group, waker)
    }
    fn classic_member(
        &self,
        client: &str,
        group: &str,
        waker: Arc<dyn Waker>,
    ) -> cluster::Result<Box<dyn ClassicMember>> {
        self.0.classic_member(client, group, waker)
    }
    fn admin(&self, client: &str) -> cluster::Result<Box<dyn Admin>> {
        self.0.admin(client)
    }
    fn group_admin(&self, client: &str) -> cluster::Result<Box<dyn GroupAdmin>> {
        self.0.group_admin(client)
    }
}
