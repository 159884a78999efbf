//! The time of a stream thread is attributed to what it does or waits for.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Instant,
};

use millstream::{
    cluster::{self, Admin, Cluster, GroupAdmin},
    internal::cluster::{
        Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, ProducerRecord, Sent, Waker,
        classic::ClassicMember,
    },
    prelude::*,
};

use crate::support::{
    TIMEOUT, close,
    end_txn::EndTxnGate,
    forwarding::{Forwarding, ProducerWrapper},
    running_app,
    site::{TestEnv, now_ms},
    until,
};

type Stream = KStream<String, i64>;

fn exact(define: impl FnOnce(&StreamsBuilder) -> Stream) -> Topology {
    let builder = StreamsBuilder::exact();
    define(&builder).to("out");
    builder.build().unwrap()
}

fn write(env: &TestEnv, records: i64) {
    env.write("in", (0..records).map(|n| (n.to_string(), n, now_ms())));
}

/// Waits for 300 ms of which `activity` has over 80 %. Checks that all activities add up to the wall time.
async fn assert_mostly(app: &KafkaStreams, activity: &str) {
    let read = || {
        let (before, mut report) = (Instant::now(), app.metrics_handle().report());
        (before, report.threads.remove(0).seconds, Instant::now())
    };
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let (first, earlier, second) = read();
        tokio::time::sleep(millis(300)).await;
        let (third, later, fourth) = read();
        let spent = Vec::from_iter(later.iter().zip(earlier).map(|(b, a)| (b.0, b.1 - a.1)));
        let total: f64 = spent.iter().map(|(_, seconds)| seconds).sum();
        let wall_time = (third - second).as_secs_f64() - 1e-3..(fourth - first).as_secs_f64() + 1e-3;
        assert!(wall_time.contains(&total), "{spent:?} in {wall_time:?}");
        if spent
            .iter()
            .any(|(name, time)| *name == activity && *time > 0.8 * total)
        {
            return;
        }
        assert!(fourth < deadline, "not mostly {activity}: {spent:?}");
    }
}

#[tokio::test]
async fn a_thread_waits_for_input_or_is_paused() {
    let env = TestEnv::new(&["in", "out"], 2);
    let app = running_app(env.app(), &env.cluster, exact(|builder| builder.stream("in"))).await;
    assert_mostly(&app, "input").await;
    app.handle().pause().unwrap();
    assert_mostly(&app, "other").await;
    let sample = r#"millstream_thread_time_seconds_total{thread="1",activity="input"} "#;
    assert!(app.metrics_handle().report().openmetrics().contains(sample));
    close(app).await;
}

#[tokio::test]
async fn a_function_counts_as_processing_before_it_returns() {
    let (env, gate) = (TestEnv::new(&["in", "out"], 1), Arc::new(tokio::sync::RwLock::new(())));
    let held = gate.clone().write_owned().await;
    let topology = exact(|builder| builder.stream("in").peek(move |_, _| drop(gate.blocking_read())));
    let app = running_app(env.app(), &env.cluster, topology).await;
    write(&env, 1);
    assert_mostly(&app, "processing").await;
    drop(held);
    assert_mostly(&app, "input").await;
    close(app).await;
}

#[tokio::test]
async fn flushing_a_cache_counts_as_committing() {
    let (env, gate) = (TestEnv::new(&["in", "out"], 1), Arc::new(tokio::sync::RwLock::new(())));
    let (held, builder) = (gate.clone().write_owned().await, StreamsBuilder::like_kafka_streams());
    let counts = builder.stream::<String, i64>("in").group_by_key().count_with("counts");
    counts.to_stream().for_each(move |_, _| drop(gate.blocking_read()));
    let app = running_app(env.app(), &env.cluster, builder.build().unwrap()).await;
    write(&env, 1);
    assert_mostly(&app, "committing").await;
    drop(held);
    close(app).await;
}

#[tokio::test]
async fn a_record_that_waits_for_an_idle_partition_counts_as_order() {
    let env = TestEnv::new(&["in", "idle", "out"], 1);
    let topology = exact(|builder| {
        builder.event_time(EventTime::ordered().max_delay(hours(1)));
        let both = builder.stream::<String, i64>("in").merge(&builder.stream("idle"));
        both.group_by_key()
            .reduce(|_, last| *last)
            .to_stream()
            .map_values(|_| 1)
    });
    let app = running_app(env.app(), &env.cluster, topology).await;
    assert_mostly(&app, "input").await;
    write(&env, 1);
    assert_mostly(&app, "order").await;
    close(app).await;
}

#[tokio::test]
async fn a_full_async_operator_counts_as_calls() {
    let env = TestEnv::new(&["in", "out"], 1);
    let never = |_: Call<String, i64>| std::future::pending::<Result<i64, std::io::Error>>();
    let options = Async::named("lookup").hold(2, 1 << 20).timeout(hours(1));
    let topology = exact(|builder| builder.stream("in").map_values_async(never, options));
    let app = running_app(env.app(), &env.cluster, topology).await;
    write(&env, 10);
    assert_mostly(&app, "calls").await;
    close(app).await;
}

#[tokio::test]
async fn a_slow_commit_counts_as_producer_unless_the_thread_processes_meanwhile() {
    let (env, gate) = (TestEnv::new(&["in", "out"], 1), Arc::new(EndTxnGate::default()));
    let (builder, function) = (
        StreamsBuilder::like_kafka_streams(),
        Arc::new(tokio::sync::RwLock::new(())),
    );
    let own = function.clone();
    let padding = builder.stream::<String, i64>("in").map_values(move |_| {
        drop(own.blocking_read());
        "x".repeat(1 << 10)
    });
    padding.to("out");
    let app = env.app().transaction_timeout(minutes(10)).uncommitted_bytes(128 << 10);
    let app = running_app(app, &env.cluster.through(gate.clone()), builder.build().unwrap()).await;
    gate.arm();
    write(&env, 1);
    let mut commit = gate.request().await;
    assert_mostly(&app, "producer").await;
    let held = function.write().await;
    write(&env, 140);
    assert_mostly(&app, "processing").await;
    drop(held);
    assert_mostly(&app, "producer").await;
    assert_eq!(app.metrics().commits, 0);
    commit.arrive().unwrap();
    commit.answer();
    until("all is processed", || app.metrics().records_processed == 141).await;
    close(app).await;
}

#[tokio::test]
async fn a_full_buffer_counts_as_producer_in_the_middle_of_a_record() {
    let (env, is_full) = (TestEnv::new(&["in", "out"], 1), Arc::new(AtomicBool::new(false)));
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, i64>("in").to("out");
    let cluster = Congested(env.cluster.clone(), is_full.clone());
    let app = running_app(env.app(), &cluster, builder.build().unwrap()).await;
    is_full.store(true, SeqCst);
    write(&env, 1);
    assert_mostly(&app, "producer").await;
    is_full.store(false, SeqCst);
    assert_mostly(&app, "input").await;
    close(app).await;
}

/// A cluster or a producer whose buffers are full while the flag is set.
#[derive(Clone)]
struct Congested<T>(T, Arc<AtomicBool>);

impl ProducerWrapper for Congested<Box<dyn Producer>> {
    fn inner(&self) -> &dyn Producer {
        &*self.0
    }
    fn inner_mut(&mut self) -> &mut dyn Producer {
        &mut *self.0
    }
    fn send(&mut self, record: &ProducerRecord<'_>) -> cluster::Result<Sent> {
        match self.1.load(SeqCst) {
            true => Ok(Sent::Full),
            false => self.0.send(record),
        }
    }
}

impl Cluster for Congested<MemoryCluster> {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> cluster::Result<Box<dyn Consumer>> {
        self.0.consumer(config, waker)
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> cluster::Result<Box<dyn Producer>> {
        let producer = Congested(self.0.producer(config, waker)?, self.1.clone());
        Ok(Box::new(Forwarding(producer)))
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
