//! Async operators in a running application: limits, restarts, queries, metrics and idle time. An async operator
//! *holds* each record until its call has completed.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use millstream::{metrics::CallMetrics, prelude::*};
use tokio::sync::Semaphore;

use crate::support::{
    TIMEOUT, close, cluster_with, drain, running_app, set_topic_config, skip_rejected, start_app, until, write_numbers,
};

type Stream = KStream<i64, i64>;

/// Returns a cluster whose topic `in` has the values 0, 1, 2 and so on. Each record's timestamp equals its value.
fn cluster(partitions: i32, keys: i64, records: i64) -> MemoryCluster {
    let cluster = cluster_with(&["in", "out", "dead"], partitions);
    write_numbers(&cluster, "in", (0..records).map(|n| (n % keys, n, n)));
    cluster
}

fn app(dir: &Path) -> KafkaStreamsBuilder {
    KafkaStreams::builder("app")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .commit_interval(millis(20))
        .state_dir(dir)
}

fn topology(time: EventTime, pipeline: impl FnOnce(Stream) -> Stream) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(time);
    pipeline(builder.stream("in")).to("out");
    builder.build().unwrap()
}

/// Adds an async operator whose calls each wait for one permit of `gate`.
fn with_gated_calls(stream: &Stream, gate: &Arc<Semaphore>, options: Async<i64, i64, i64>) -> Stream {
    let gate = gate.clone();
    let call = move |call: Call<i64, i64>| {
        let permit = gate.clone().acquire_owned();
        async move { permit.await.map(|permit| permit.forget()).map(|()| call.value) }
    };
    stream.map_values_async(call, options.timeout(hours(1)))
}

/// Emits the sum of each closed window of `size` ms under the key 0.
fn final_sums(stream: Stream, size: u64) -> Stream {
    let windows = stream
        .group_by_key()
        .windowed_by(TimeWindows::of(millis(size)))
        .emit(EmitStrategy::OnWindowClose);
    windows
        .reduce(|sum, n| sum + n)
        .to_stream()
        .map(|_, sum| (0i64, sum.unwrap()))
}

fn metrics(app: &KafkaStreams) -> CallMetrics {
    app.metrics_handle().report().calls.pop().unwrap_or_default()
}

fn values(cluster: &MemoryCluster, topic: &str) -> Vec<i64> {
    cluster
        .read(topic, I64Serde, I64Serde)
        .unwrap()
        .into_iter()
        .map(|(_, value)| value)
        .collect()
}

#[tokio::test]
async fn hanging_service_causes_backpressure_at_hold_and_concurrency_limits() {
    // Each case is (keys, hold limit of a task in records and bytes, expected held records, expected calls in flight).
    // The cases test the record limit, the byte limit, and one hot key.
    for (keys, hold, held, in_flight) in [
        (50, (10, 1 << 20), 40, 7),
        (50, (999, 5 * 16), 20, 7),
        (1, (10, 1 << 20), 10, 1),
    ] {
        let cluster = cluster(4, keys, 300);
        let dir = tempfile::tempdir().unwrap();
        let gate = Arc::new(Semaphore::new(0));
        let options = Async::named("a")
            .concurrency(7)
            .hold(hold.0, hold.1)
            .order(CallOrder::Key);
        let topology = topology(EventTime::default(), |s| with_gated_calls(&s, &gate, options));
        let app = start_app(app(dir.path()).stream_threads(2), &cluster, topology).await;
        until("the limits are reached", || {
            (metrics(&app).held, metrics(&app).in_flight) == (held, in_flight)
        })
        .await;
        tokio::time::sleep(millis(100)).await;
        assert_eq!((app.metrics().records_processed, app.lag().await.unwrap()), (held, 300));
        gate.add_permits(1_000);
        drain(app).await;
        assert_eq!(values(&cluster, "out").len(), 300);
    }
}

#[tokio::test]
async fn clean_restart_repeats_no_call_and_restores_more_records_than_the_hold_limit() {
    let (cluster, gate) = (cluster(1, 5, 100), Arc::new(Semaphore::new(0)));
    for (hold, permits, still_held) in [(100, 0, 100), (3, 40, 60), (3, 60, 0)] {
        let dir = tempfile::tempdir().unwrap();
        let topology = topology(EventTime::default(), |s| {
            with_gated_calls(&s, &gate, Async::named("a").concurrency(1).hold(hold, 1 << 20))
        });
        let app = start_app(app(dir.path()).commit_interval(hours(1)), &cluster, topology).await;
        gate.add_permits(permits);
        until("the permits are used", || {
            (metrics(&app).calls, metrics(&app).held) == (permits as u64, still_held)
        })
        .await;
        let handle = app.metrics_handle();
        close(app).await;
        until("closing cancels the calls", || handle.report().calls[0].in_flight == 0).await;
    }
    assert_eq!(values(&cluster, "out"), Vec::from_iter(0..100));
}

#[tokio::test]
async fn idle_time_and_ordered_readers_wait_for_held_records() {
    let cluster = cluster(3, 10, 200);
    let dir = tempfile::tempdir().unwrap();
    let gate = Arc::new(Semaphore::new(25));
    // Closed windows feed operator `b`, which is full with one record. Its results pass through a repartition topic.
    let topology = topology(
        EventTime::ordered().max_delay(millis(10)).close_when_idle(millis(10)),
        |s| {
            let first = final_sums(with_gated_calls(&s, &gate, Async::named("a")), 100);
            final_sums(with_gated_calls(&first, &gate, Async::named("b").hold(1, 1)), 1_000)
        },
    );
    let app = start_app(app(dir.path()), &cluster, topology).await;
    until("the input is held", || app.metrics().records_processed >= 200).await;
    for permits in [190, 1_000] {
        tokio::time::sleep(millis(700)).await;
        gate.add_permits(permits);
    }
    until("the last window closes", || !values(&cluster, "out").is_empty()).await;
    assert_eq!(app.metrics().records_dropped, 0);
    drain(app).await;
    assert_eq!(values(&cluster, "out"), [199 * 100]);
}

#[tokio::test]
async fn window_result_between_two_async_operators_is_not_late_after_an_idle_period() {
    let cluster = cluster_with(&["in", "out"], 1);
    write_numbers(&cluster, "in", [(0, 1, 0), (0, 2, 100)]);
    let dir = tempfile::tempdir().unwrap();
    let (first_gate, open_gate) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(10)));
    let time = EventTime::ordered().max_delay(millis(10)).close_when_idle(millis(10));
    let topology = topology(time, |s| {
        let first = final_sums(with_gated_calls(&s, &first_gate, Async::named("a").concurrency(1)), 100);
        final_sums(with_gated_calls(&first, &open_gate, Async::named("b")), 1_000)
    });
    let app = start_app(app(dir.path()), &cluster, topology).await;
    until("the input is held", || app.metrics().records_processed >= 2).await;
    // While the first window is still empty, the time of the idle input advances to the wall clock. The first result
    // then fills that window, which closes in the same round, because the next held record belongs to a later window.
    for _ in 0..2 {
        tokio::time::sleep(millis(700)).await;
        first_gate.add_permits(1);
    }
    let has_ended = || !values(&cluster, "out").is_empty() || app.metrics().records_dropped > 0;
    until("the last window closes", has_ended).await;
    assert_eq!(app.metrics().records_dropped, 0);
    drain(app).await;
    assert_eq!(values(&cluster, "out"), [3]);
}

/// Forwards its input. Its first wall-clock punctuation also forwards the value 10, with the timestamp 0.
struct PunctuateOnce(Arc<AtomicBool>);

impl Processor<i64, i64, i64, i64> for PunctuateOnce {
    fn init(&mut self, ctx: &ProcessorContext<'_, i64, i64>) -> Result<(), BoxError> {
        ctx.schedule(millis(700), PunctuationType::WallClock)?;
        Ok(())
    }

    fn process(&mut self, ctx: &ProcessorContext<'_, i64, i64>, record: Record<'_, i64, i64>) -> Result<(), BoxError> {
        Ok(ctx.forward(record)?)
    }

    fn punctuate(&mut self, ctx: &ProcessorContext<'_, i64, i64>, _: Punctuation) -> Result<(), BoxError> {
        if !self.0.swap(true, Relaxed) {
            ctx.forward(Record::new(&0, &10, 0, ctx.no_headers()))?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn punctuation_between_two_async_operators_does_not_make_held_records_late() {
    let cluster = cluster_with(&["in", "out"], 1);
    write_numbers(&cluster, "in", [(0, 1, 0), (0, 2, 100)]);
    let dir = tempfile::tempdir().unwrap();
    let (first_gate, open_gate) = (Arc::new(Semaphore::new(1)), Arc::new(Semaphore::new(10)));
    // Punctuations forward nothing until the first operator holds the input.
    let has_punctuated = Arc::new(AtomicBool::new(true));
    let time = EventTime::ordered().max_delay(millis(10)).close_when_idle(millis(10));
    let topology = topology(time, |s| {
        let flag = has_punctuated.clone();
        let first = with_gated_calls(&s, &first_gate, Async::named("a").concurrency(1));
        let first = first.process_with(move || PunctuateOnce(flag.clone()), Processing::new().hold(millis(0)));
        final_sums(with_gated_calls(&first, &open_gate, Async::named("b")), 1_000)
    });
    let app = start_app(app(dir.path()), &cluster, topology).await;
    until("the input is held", || app.metrics().records_processed >= 2).await;
    has_punctuated.store(false, Relaxed);
    until("the punctuation has run", || has_punctuated.load(Relaxed)).await;
    tokio::time::sleep(millis(300)).await;
    first_gate.add_permits(1);
    let has_ended = || !values(&cluster, "out").is_empty() || app.metrics().records_dropped > 0;
    until("the first window closes", has_ended).await;
    let metrics = app.metrics_handle();
    drain(app).await;
    assert_eq!(metrics.report().counters.records_dropped, 0);
    assert_eq!(values(&cluster, "out"), [13]);
}

/// Appends as many characters to its state as the record's value says, and emits the new length of the state.
struct Append;

#[async_trait]
impl AsyncProcessor<i64, i64> for Append {
    type State = String;
    type Out = i64;

    async fn process(&self, call: Call<i64, i64>, state: &mut Option<String>) -> Result<Vec<i64>, BoxError> {
        tokio::time::sleep(millis(1)).await;
        let text = state.get_or_insert_default();
        text.push_str(&"x".repeat(call.value as usize));
        Ok(vec![text.len() as i64])
    }
}

#[tokio::test]
async fn async_state_is_queryable_and_unchanged_by_a_rejected_update() {
    let (cluster, dir) = (cluster(1, 1, 0), tempfile::tempdir().unwrap());
    let handlers = skip_rejected(Some("dead"));
    let topology = topology(EventTime::default(), |s| s.process_async(Append, Async::named("texts")));
    let app = running_app(app(dir.path()).handlers(handlers), &cluster, topology).await;
    set_topic_config(&cluster, "app-texts-changelog", "max.message.bytes", "2000");
    cluster
        .write("in", I64Serde, I64Serde, [(7, 1), (7, 5_000), (7, 2), (7, 1)])
        .unwrap();
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(
        (values(&cluster, "out"), values(&cluster, "dead")),
        (vec![1, 3, 4], vec![5_000])
    );
    let texts = app.local(&app.store::<i64, String>("texts").unwrap()).unwrap();
    assert_eq!(texts.get(&7).unwrap().value.as_deref(), Some("xxxx"));
    assert!(
        app.metrics_handle()
            .report()
            .openmetrics()
            .contains("millstream_async_held_records{operator=\"texts\"} 0")
    );
    drain(app).await;
}

#[test]
fn a_runtime_that_shuts_down_stops_the_application() {
    let [first, second] = [(); 2].map(|()| tokio::runtime::Runtime::new().unwrap());
    let (dir, gate) = (tempfile::tempdir().unwrap(), Arc::new(Semaphore::new(0)));
    let topology = topology(EventTime::default(), |s| {
        with_gated_calls(&s, &gate, Async::named("a").or_else(|_, _, _| -1))
    });
    let app = first
        .block_on(app(dir.path()).start_on(cluster(1, 1, 1), topology))
        .unwrap();
    drop(first);
    second.block_on(until("the application fails", || app.error().is_some()));
    assert!(app.error().unwrap().to_string().contains("tokio runtime"));
}

#[test]
fn the_driver_waits_for_tokio_futures() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let driver = TopologyTestDriver::new(&topology(EventTime::default(), |s| {
        s.process_async(Append, Async::named("a"))
    }))
    .unwrap();
    (0..200).for_each(|_| driver.pipe("in", 0i64, 1i64).unwrap());
    assert_eq!(driver.read::<i64, i64>("out").unwrap().last(), Some(&(0, 200)));
}
