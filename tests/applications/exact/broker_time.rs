//! The wait of strict order, with timestamps from the brokers and from the producers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use millstream::{
    cluster::{Admin, Cluster, GroupAdmin, Result, memory::RequestKind},
    internal::cluster::{ClassicMember, Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Waker},
    prelude::*,
};

use crate::support::forwarding::{AdminWrapper, Forwarding};
use crate::support::{
    RawWriter, running_app, set_topic_config,
    site::{TestEnv, now_ms},
};

/// Passes all values through one partition of a repartition topic.
fn topology(builder: StreamsBuilder, source: Consumed<String, i64>) -> Topology {
    builder.event_time(EventTime::ordered());
    builder
        .stream(source)
        .select_key(|_, _| "all".to_owned())
        .repartition()
        .to("out");
    builder.build().unwrap()
}

async fn start(timestamp_type: &str, topology: Topology) -> (TestEnv, KafkaStreams) {
    let mut env = TestEnv::new(&["in", "out"], 4);
    env.deadline += minutes(1);
    set_topic_config(&env.cluster, "in", "message.timestamp.type", timestamp_type);
    let app = env
        .start(env.app().stream_threads(2).commit_when_idle(true), topology)
        .await;
    (env, app)
}

/// Writes a record whose value is its timestamp, and returns how long its result took.
async fn round_trip(env: &TestEnv, partition: i32, time: i64) -> Duration {
    let (mut writer, start) = (RawWriter::new(&env.cluster, "in"), Instant::now());
    let results = env.read("out").len();
    writer.send(partition, Some(b"card"), Some(&time.to_be_bytes()), Some(time));
    writer.flush();
    env.until("the result arrives", || env.read("out").len() > results)
        .await;
    start.elapsed()
}

async fn expect_usual_delay(env: &TestEnv, app: KafkaStreams) {
    for _ in 0..2 {
        assert!(round_trip(env, 0, now_ms()).await >= millis(990));
    }
    env.close(app).await.unwrap();
}

/// Returns the administrative requests and commits of an idle application, during two seconds.
async fn idle_requests(env: &TestEnv) -> u64 {
    tokio::time::sleep(millis(600)).await;
    let count = || env.cluster.requests(RequestKind::Admin) + env.cluster.requests(RequestKind::EndTransaction);
    let before = count();
    tokio::time::sleep(seconds(2)).await;
    count() - before
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_timestamps_shorten_the_wait_and_need_no_requests_while_idle() {
    let (env, app) = start(
        "LogAppendTime",
        topology(StreamsBuilder::exact(), Consumed::topic("in")),
    )
    .await;
    // With the usual delay no result is this quick, so the deadline of the test would pass.
    while round_trip(&env, 0, now_ms()).await >= seconds(1) {}
    // The periodic refreshes may fall into that time.
    let requests = idle_requests(&env).await;
    assert!(requests < 10, "{requests} requests");
    assert_eq!(app.metrics().records_out_of_order, 0);
    env.close(app).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn other_timestamps_and_other_builders_keep_the_usual_delay() {
    let source = || Consumed::<String, i64>::topic("in");
    let check = async |timestamp_type, topology| {
        let (env, app) = start(timestamp_type, topology).await;
        expect_usual_delay(&env, app).await;
    };
    tokio::join!(
        check("CreateTime", topology(StreamsBuilder::exact(), source())),
        check(
            "LogAppendTime",
            topology(StreamsBuilder::exact(), source().event_time(|time: &i64| *time))
        ),
        check(
            "LogAppendTime",
            topology(StreamsBuilder::like_kafka_streams(), source())
        ),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_break_a_promise_are_counted() {
    let (env, app) = start("CreateTime", topology(StreamsBuilder::exact(), Consumed::topic("in"))).await;
    let time = now_ms();
    for (partition, time) in [(2, time), (0, time - 5), (1, time), (3, time + 1)] {
        round_trip(&env, partition, time).await;
    }
    assert_eq!(app.metrics().records_out_of_order, 2);
    env.close(app).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_that_recompress_keep_the_usual_delay() {
    let check = async |codec| {
        let (env, app) = start(
            "LogAppendTime",
            topology(StreamsBuilder::exact(), Consumed::topic("in")),
        )
        .await;
        set_topic_config(&env.cluster, "in", "compression.type", codec);
        expect_usual_delay(&env, app).await;
    };
    tokio::join!(check("gzip"), check("uncompressed"));
}

/// The in-process cluster, or its admin client, under another cluster ID and optionally without a setting.
#[derive(Clone)]
struct OtherProduct<T> {
    inner: T,
    id: &'static str,
    unknown_setting: &'static str,
}

impl Cluster for OtherProduct<MemoryCluster> {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        self.inner.consumer(config, waker)
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Producer>> {
        self.inner.producer(config, waker)
    }
    fn group(&self, client: &str, group: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn GroupClient>> {
        self.inner.group(client, group, waker)
    }
    fn admin(&self, client: &str) -> Result<Box<dyn Admin>> {
        let (inner, id, unknown_setting) = (self.inner.admin(client)?, self.id, self.unknown_setting);
        Ok(Box::new(Forwarding(OtherProduct {
            inner,
            id,
            unknown_setting,
        })))
    }
    fn classic_member(&self, client: &str, group: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn ClassicMember>> {
        self.inner.classic_member(client, group, waker)
    }
    fn group_admin(&self, client: &str) -> Result<Box<dyn GroupAdmin>> {
        self.inner.group_admin(client)
    }
}

impl AdminWrapper for OtherProduct<Box<dyn Admin>> {
    fn inner(&self) -> &dyn Admin {
        &*self.inner
    }
    fn inner_mut(&mut self) -> &mut dyn Admin {
        &mut *self.inner
    }
    fn cluster_id(&mut self, _: Duration) -> Result<Option<String>> {
        Ok(Some(self.id.to_owned()))
    }
    fn topic_setting(&mut self, topics: &[String], name: &str, timeout: Duration) -> Result<Vec<Option<String>>> {
        let values = self.inner.topic_setting(topics, name, timeout)?.into_iter();
        Ok(values
            .map(|value| value.filter(|_| name != self.unknown_setting))
            .collect())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_apache_kafka_gets_the_short_delay() {
    const KAFKA_ID: &str = "bWlsbHN0cmVhbS10ZXN0IQ";
    let start = async |id, unknown_setting| {
        let mut env = TestEnv::new(&["in", "out"], 4);
        env.deadline += minutes(1);
        set_topic_config(&env.cluster, "in", "message.timestamp.type", "LogAppendTime");
        let cluster = OtherProduct {
            inner: env.cluster.clone(),
            id,
            unknown_setting,
        };
        let topology = topology(StreamsBuilder::exact(), Consumed::topic("in"));
        let app = running_app(env.app().commit_when_idle(true), &cluster, topology).await;
        (env, app)
    };
    let other = async |id, unknown_setting| {
        let (env, app) = start(id, unknown_setting).await;
        expect_usual_delay(&env, app).await;
    };
    let kafka = async {
        let (env, app) = start(KAFKA_ID, "").await;
        while round_trip(&env, 0, now_ms()).await >= millis(900) {}
        env.close(app).await.unwrap();
    };
    tokio::join!(
        kafka,
        other("redpanda.5f0c1c52-8a5e-4d5b-9c53-3a1f0d0b7e11", ""),
        other(KAFKA_ID, "index.interval.bytes"),
    );
}
