//! A drain lets a deployment change the repartition topics while the producers continue.
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread::JoinHandle,
    time::Instant,
};

use futures::future::join_all;
use millstream::{ErrorKind, TopologyChanges, prelude::*};

use super::site::*;
use crate::support::write_timed;

const WINDOW_MS: i64 = 200;

/// Sums the orders of each of seven customers, after a join with the customer's row and a re-key on either side of it.
fn totals(builder: &StreamsBuilder) {
    let customers = builder.table_with::<String, i64>("customers", "customers");
    let orders = builder.stream::<String, i64>("in");
    let priced = orders
        .select_key(|_, n| format!("c{}", n % 7))
        .join(&customers, |n, factor| n * factor);
    let regions = priced.group_by(|customer, _| format!("region of {customer}"));
    regions.reduce_with(|a, b| a + b, "totals").to_stream().to("out");
}

/// Sums final window results, so that the clock writes to the repartition topic. The source is sorted.
fn window_totals(builder: &StreamsBuilder) {
    let orders = builder.stream::<String, i64>(Consumed::topic("in").sort_within(millis(300)));
    let windows = TimeWindows::of(millis(WINDOW_MS as u64)).grace(seconds(0));
    let windowed = orders.group_by_key().windowed_by(windows);
    let sums = windowed
        .emit(EmitStrategy::OnWindowClose)
        .reduce_with(|a, b| a + b, "sums");
    let all = sums.to_stream().filter_map(|_, sum| Some(("all".to_owned(), (*sum)?)));
    all.group_by_key()
        .reduce_with(|a, b| a + b, "totals")
        .to_stream()
        .to("out");
}

fn built(builder: StreamsBuilder, define: fn(&StreamsBuilder)) -> Topology {
    define(&builder);
    builder.build().unwrap()
}

/// Writes the numbers from 1 on to `in`, about a thousand a second.
struct Traffic(Arc<AtomicBool>, JoinHandle<i64>);

impl Traffic {
    fn start(env: &TestEnv) -> Self {
        let (cluster, stop) = (env.cluster.clone(), Arc::new(AtomicBool::new(false)));
        let (is_stopped, deadline) = (stop.clone(), env.deadline);
        let write = move || {
            let mut last = 0;
            while !is_stopped.load(SeqCst) && Instant::now() < deadline {
                let orders = (last + 1..=last + 5).map(|n| (format!("o{}", n % 11), n, now_ms()));
                write_timed(&cluster, "in", orders);
                last += 5;
                std::thread::sleep(millis(5));
            }
            last
        };
        Self(stop, std::thread::spawn(write))
    }

    /// Returns the last number.
    fn stop(self) -> i64 {
        self.0.store(true, SeqCst);
        self.1.join().unwrap()
    }
}

fn test_env() -> TestEnv {
    let mut env = TestEnv::new(&["in", "customers", "out"], 3);
    env.deadline = Instant::now() + minutes(2);
    env.write("customers", (0..7).map(|n| (format!("c{n}"), n + 1, ago(HOUR))));
    env
}

/// Starts two instances, and waits until each has processed records.
async fn start_two(
    env: &TestEnv,
    app: impl Fn() -> KafkaStreamsBuilder,
    version: impl Fn() -> Topology,
) -> Vec<KafkaStreams> {
    let start = |dir| env.start(app().state_dir(env.dir.path().join(dir)), version());
    let instances = join_all(["a", "b"].map(start)).await;
    let (written, is_busy) = (env.read("out").len(), |app: &KafkaStreams| {
        app.metrics().records_processed > 50
    });
    env.until("both process records", || {
        instances.iter().all(is_busy) && env.read("out").len() > written
    })
    .await;
    instances
}

async fn close_all(instances: Vec<KafkaStreams>, options: CloseOptions) {
    for result in join_all(instances.into_iter().map(|app| app.close(options))).await {
        result.unwrap();
    }
}

fn expected_totals(last: i64) -> BTreeMap<String, i64> {
    let mut totals = BTreeMap::new();
    for n in 1..=last {
        *totals.entry(format!("region of c{}", n % 7)).or_default() += n * (n % 7 + 1);
    }
    totals
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_goes_to_exact_and_back_while_its_producers_continue() {
    let env = test_env();
    let traffic = Traffic::start(&env);
    let like_java = || built(StreamsBuilder::like_kafka_streams(), totals);
    let exact = || built(StreamsBuilder::exact(), totals);
    let instances = start_two(&env, || env.app(), like_java).await;
    close_all(instances, CloseOptions::default().drain()).await;
    let instances = start_two(&env, || env.app().drain_on_close(seconds(40)), exact).await;
    close_all(instances, CloseOptions::default()).await;
    // This setting also accepts unprocessed records, so only the totals show whether there were any.
    let instances = start_two(&env, || env.app().topology_changes(TopologyChanges::Always), like_java).await;
    let last = traffic.stop();
    instances[0].until_caught_up(env.time_left()).await.unwrap();
    assert_eq!(BTreeMap::from_iter(env.read("out")), expected_totals(last));
    close_all(instances, CloseOptions::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_closes_no_window_early_and_makes_no_record_late() {
    let env = test_env();
    let traffic = Traffic::start(&env);
    let version = || built(StreamsBuilder::exact(), window_totals);
    for _ in 0..2 {
        close_all(
            start_two(&env, || env.app(), version).await,
            CloseOptions::default().drain(),
        )
        .await;
    }
    let last = traffic.stop();
    env.finish(env.app(), version()).await;
    assert_eq!(env.values("out", "all").last(), Some(&(last * (last + 1) / 2)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_says_that_it_has_failed_while_another_instance_continues() {
    let env = test_env();
    let traffic = Traffic::start(&env);
    let version = || built(StreamsBuilder::exact(), totals);
    let mut instances = start_two(&env, || env.app(), version).await;
    let closing = instances
        .remove(0)
        .close(CloseOptions::default().drain().timeout(seconds(6)));
    let error = closing.await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert!(error.to_string().contains("could not drain"), "{error}");
    let last = traffic.stop();
    instances[0].until_caught_up(env.time_left()).await.unwrap();
    assert_eq!(BTreeMap::from_iter(env.read("out")), expected_totals(last));
    close_all(instances, CloseOptions::default()).await;
}
