//! Async operators in the test driver: order, limits, failures and event time.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking, and so does a faulty service"
)]
use std::{
    collections::BTreeSet,
    error::Error,
    future::{poll_fn, ready},
    sync::{Arc, Mutex},
    task::{Poll, Waker},
};

use millstream_dsl::{driver::DriverError, prelude::*};

use crate::support::{driver_with, with_dead_letters};

type Stream = KStream<i64, i64>;
type Options = Async<i64, i64, i64>;

/// A fake remote service. A call blocks until the test passes the call's value to `allow`, and then returns that value.
#[derive(Clone, Default)]
struct Service(Arc<Mutex<ServiceState>>);

#[derive(Default)]
struct ServiceState {
    calls: Vec<Call<i64, i64>>,
    allowed: Vec<i64>,
    wakers: Vec<Waker>,
}

impl Service {
    async fn call(self, call: Call<i64, i64>) -> Result<i64, BoxError> {
        let value = call.value;
        self.0.lock().unwrap().calls.push(call);
        poll_fn(|cx| {
            let mut state = self.0.lock().unwrap();
            state.wakers.push(cx.waker().clone());
            if state.allowed.contains(&value) {
                Poll::Ready(Ok(value))
            } else {
                Poll::Pending
            }
        })
        .await
    }

    fn call_for_each(&self, stream: &Stream, options: Options) -> Stream {
        let service = self.clone();
        stream.map_values_async(move |call| service.clone().call(call), options)
    }

    /// Completes the calls that have one of `values`, and returns the values that are new in the topic `out`.
    fn allow(&self, driver: &TopologyTestDriver, values: &[i64]) -> Vec<i64> {
        let mut state = self.0.lock().unwrap();
        state.allowed.extend(values);
        state.wakers.drain(..).for_each(Waker::wake);
        drop(state);
        driver.poll_calls().unwrap();
        output(driver)
    }

    fn calls<T>(&self, part: impl Fn(&Call<i64, i64>) -> T) -> Vec<T> {
        self.0.lock().unwrap().calls.iter().map(part).collect()
    }
}

#[async_trait]
impl AsyncProcessor<i64, i64> for Service {
    type State = i64;
    type Out = i64;

    async fn process(&self, call: Call<i64, i64>, sum: &mut Option<i64>) -> Result<Vec<i64>, BoxError> {
        *sum = Some(sum.unwrap_or(0) + call.value).filter(|sum| *sum != 0);
        self.clone().call(call).await?;
        Ok(Vec::from_iter(*sum))
    }
}

fn build(pipeline: impl FnOnce(Stream) -> Stream) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::like_kafka_streams();
    pipeline(builder.stream("in")).to("out");
    builder.build()
}

fn automatic_driver(pipeline: impl FnOnce(Stream) -> Stream) -> TopologyTestDriver {
    TopologyTestDriver::builder(&build(pipeline).unwrap())
        .cache_bytes(1 << 20)
        .build()
        .unwrap()
}

fn manual_driver(pipeline: impl FnOnce(Stream) -> Stream) -> TopologyTestDriver {
    TopologyTestDriver::builder(&build(pipeline).unwrap())
        .manual_calls()
        .build()
        .unwrap()
}

/// Pipes `(key, value)` records to the topic `in`. A record with the value 4 or -4 has the timestamp 4.
fn pipe(driver: &TopologyTestDriver, records: &[(i64, i64)]) {
    records
        .iter()
        .for_each(|(key, value)| driver.pipe_at("in", *key, *value, value.abs()).unwrap());
}

fn output(driver: &TopologyTestDriver) -> Vec<i64> {
    driver.output("out", I64Serde, I64Serde).unwrap().read_values().unwrap()
}

fn echo(stream: &Stream, options: Options) -> Stream {
    stream.map_values_async(|call| ready(Ok::<_, BoxError>(call.value)), options)
}

fn final_counts(stream: &Stream) -> Stream {
    let windows = stream.group_by_key().windowed_by(TimeWindows::of(millis(10)));
    windows
        .emit(EmitStrategy::OnWindowClose)
        .count()
        .to_stream()
        .map(|window, count| (window.key, count.unwrap()))
}

const NONE: [i64; 0] = [];

#[test]
fn a_call_reads_the_last_header_of_a_name() {
    let length = |call: Call<i64, i64>| {
        ready(Ok::<_, BoxError>(
            call.header("traceparent").map_or(-1, |id| id.len() as i64),
        ))
    };
    let builder = StreamsBuilder::exact();
    builder
        .stream("in")
        .map_values_async(length, Async::named("a"))
        .to("out");
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    let input = driver.input::<i64, i64>("in", I64Serde, I64Serde).unwrap();
    let traced = input.header("traceparent", "old").header("traceparent", "newer");
    traced.header("other", "x").pipe(0, 0).unwrap();
    input.header("other", "x").pipe(0, 0).unwrap();
    assert_eq!(output(&driver), [5, -1]);
}

#[test]
fn buffered_results_keep_input_order_and_do_not_count_towards_concurrency() {
    let service = Service::default();
    let driver = manual_driver(|s| service.call_for_each(&s, Async::named("a").concurrency(2)));
    pipe(&driver, &[(0, 1), (0, 2), (1, 3), (2, 4)]);
    assert_eq!(service.calls(|call| call.value), [1, 2]);
    assert_eq!(service.allow(&driver, &[2, 3, 4]), NONE);
    assert_eq!(service.calls(|call| call.value), [1, 2, 3, 4]);
    assert_eq!(service.allow(&driver, &[1]), [1, 2, 3, 4]);
    let changelog = driver.produced_to("app-a-held-records-changelog");
    assert_eq!(
        (changelog.len(), changelog.iter().filter(|r| r.value.is_none()).count()),
        (8, 4)
    );
}

#[test]
fn key_order_allows_one_call_in_flight_per_key_without_blocking_other_keys() {
    let service = Service::default();
    let driver = manual_driver(|s| service.call_for_each(&s, Async::named("a").order(CallOrder::Key)));
    pipe(&driver, &[(0, 1), (0, 2), (1, 3)]);
    assert_eq!(service.allow(&driver, &[2, 3]), [3]);
    assert_eq!(service.calls(|call| call.value), [1, 3]);
    assert_eq!(service.allow(&driver, &[1]), [1, 2]);
}

#[test]
fn a_fast_call_is_not_stored_and_keeps_timestamp_and_headers() {
    let driver = automatic_driver(|s| echo(&s, Async::named("a")));
    driver
        .input("in", I64Serde, I64Serde)
        .unwrap()
        .at_ms(7)
        .header("h", "v")
        .pipe(1, 2)
        .unwrap();
    let all = driver.produced();
    assert_eq!((all.len(), all[0].timestamp, all[0].headers.len()), (1, Some(7), 1));
}

#[test]
fn timed_out_call_is_retried_with_the_same_id_before_the_fallback_applies() {
    let service = Service::default();
    let options = Options::named("a").timeout(seconds(1)).retries(2).backoff(millis(100));
    let options = options.or_else(|_, value, error| {
        if matches!(error, CallError::Timeout(_)) {
            -value
        } else {
            0
        }
    });
    let driver = manual_driver(|s| service.call_for_each(&s, options));
    pipe(&driver, &[(0, 5)]);
    for (ms, attempts) in [(1_000, 1), (49, 1), (51, 2), (1_000, 2), (99, 2), (101, 3), (999, 3)] {
        driver.advance_wall_clock(millis(ms)).unwrap();
        assert_eq!(
            service.calls(|call| call.id.to_string()),
            vec!["app/a/in/0/0/0"; attempts]
        );
    }
    assert_eq!(output(&driver), NONE);
    driver.advance_wall_clock(millis(1)).unwrap();
    assert_eq!(service.allow(&driver, &[5]), [-5]);
}

#[test]
fn call_timeout_excludes_time_spent_in_the_queue() {
    let service = Service::default();
    let driver = manual_driver(|s| service.call_for_each(&s, Async::named("a").concurrency(1).or_else(|_, _, _| -1)));
    pipe(&driver, &[(0, 1), (0, 2)]);
    driver.advance_wall_clock(seconds(30)).unwrap();
    driver.advance_wall_clock(seconds(29)).unwrap();
    assert_eq!(service.allow(&driver, &[2]), [-1, 2]);
}

/// Calls a service that fails in a different way for each input value from 100 to 105. Larger values succeed.
fn call_faulty_service(stream: Stream) -> Stream {
    let call = |batch: Vec<Call<i64, i64>>| {
        assert!(batch[0].value != 0, "before the future");
        async move {
            match batch[0].value {
                1 => panic!("in the future"),
                2 => std::future::pending().await,
                3 => Ok(Vec::new()),
                4 => Ok(vec![Ok(1), Ok(2)]),
                5 => Err("down"),
                value => Ok(vec![Ok(value)]),
            }
        }
    };
    stream
        .map_values(|value| value - 100)
        .map_values_batched(call, Async::named("a").timeout(millis(2)).retries(1).backoff(hours(1)))
}

#[test]
fn a_faulty_service_gives_typed_errors_that_name_the_record() {
    let expected = [
        "panicked: before",
        "panicked: in",
        "timed out",
        "0 results for a batch of 1",
        "2 results",
        "failed: down",
    ];
    for (value, expected) in (100i64..).zip(expected) {
        let Err(DriverError::Process(error)) = automatic_driver(call_faulty_service).pipe("in", 0i64, value) else {
            panic!("the call for {value} should fail")
        };
        let cause: &CallError = error.source().unwrap().downcast_ref().unwrap();
        assert!(cause.to_string().contains(expected), "{cause}");
        assert_eq!(error.input_record(), Some(("in", 0, 0)));
    }
}

#[test]
fn failed_records_become_dead_letters_with_their_source_bytes() {
    let driver = driver_with(&build(call_faulty_service).unwrap(), with_dead_letters("dead"));
    let input: Vec<_> = (100..107).map(|value| (0, value)).collect();
    pipe(&driver, &input);
    assert_eq!(driver.read::<i64, i64>("dead").unwrap(), input[..6]);
    assert_eq!((output(&driver), driver.dropped_records()), (vec![6], 6));
}

#[test]
fn a_batch_is_sent_when_full_or_after_linger_and_only_failed_records_are_retried() {
    let (sender, batches) = std::sync::mpsc::channel();
    let call = move |batch: Vec<Call<i64, i64>>| {
        sender
            .send(batch.iter().map(|call| call.value).collect::<Vec<_>>())
            .unwrap();
        let result = |call: &Call<i64, i64>| {
            if call.value % 2 == 1 && call.attempt == 1 {
                Err("odd")
            } else {
                Ok(call.value)
            }
        };
        ready(Ok(batch.iter().map(result).collect()))
    };
    let driver = manual_driver(|s| s.map_values_batched(call, Async::named("a").batch(3, millis(5)).retries(1)));
    pipe(&driver, &[(0, 1), (0, 2), (0, 3), (0, 4)]);
    for (ms, batch) in [(4, vec![1, 2, 3]), (1, vec![4]), (100, vec![1, 3])] {
        driver.advance_wall_clock(millis(ms)).unwrap();
        assert_eq!(batches.try_iter().collect::<Vec<_>>(), [batch]);
    }
    assert_eq!(output(&driver), [1, 2, 3, 4]);
}

#[test]
fn state_changes_together_with_the_output_and_only_on_success() {
    let service = Service::default();
    let processor: Box<dyn AsyncProcessor<i64, i64, State = i64, Out = i64>> = Box::new(service.clone());
    let driver = manual_driver(|s| {
        s.select_key(|key, _| key % 2)
            .process_async(processor, Async::named("sums").or_else(|_, _, _| vec![-1]))
    });
    let sums = || {
        driver
            .key_value_store("sums", I64Serde, I64Serde)
            .unwrap()
            .all()
            .unwrap()
    };
    pipe(&driver, &[(0, 9), (1, 2), (3, 3), (2, 4), (2, -4)]);
    assert_eq!((service.allow(&driver, &[2, 3, 4, -4]), sums()), (vec![], vec![]));
    assert_eq!(service.calls(|call| call.value), [9, 2, 3]);
    driver.advance_wall_clock(seconds(30)).unwrap();
    assert_eq!((output(&driver), sums()), (vec![-1, 2, 5, 4], vec![(1, 5)]));
    assert_eq!(driver.produced_to("app-sums-repartition").len(), 5);
}

#[test]
fn calls_have_distinct_ids_after_fan_outs_caches_and_other_calls() {
    let service = Service::default();
    let driver = automatic_driver(|s| {
        let twice = s.flat_map_values(|value| [*value; 2]);
        let cached = s
            .group_by_key()
            .reduce(|_, value| *value)
            .to_stream()
            .map_values(|value| value.unwrap());
        service.call_for_each(
            &echo(&twice, Async::named("first")).merge(&cached).merge(&twice),
            Async::named("second"),
        )
    });
    service.allow(&driver, &[1]);
    pipe(&driver, &[(0, 1), (0, 1)]);
    assert_eq!(output(&driver).len(), 10);
    assert_eq!(BTreeSet::from_iter(service.calls(|call| call.id.to_string())).len(), 10);
}

#[test]
fn windows_stay_open_while_calls_are_in_flight() {
    let service = Service::default();
    let driver = manual_driver(|s| final_counts(&service.call_for_each(&s, Async::named("a"))));
    pipe(&driver, &[(0, 1), (0, 2)]);
    service.allow(&driver, &[1]);
    driver.advance_stream_time(1_000).unwrap();
    driver.finish().unwrap();
    assert_eq!(service.allow(&driver, &[2]), NONE);
    driver.advance_stream_time(1_000).unwrap();
    assert_eq!((output(&driver), driver.dropped_records()), (vec![2], 0));
}

/// Forwards the current stream time for each record. A punctuation at time 10 forwards -10, to tell the two apart.
struct TimeReporter;

impl Processor<i64, i64, i64, i64> for TimeReporter {
    fn init(&mut self, ctx: &ProcessorContext<'_, i64, i64>) -> Result<(), BoxError> {
        ctx.schedule(millis(10), PunctuationType::StreamTime)?;
        Ok(())
    }

    fn process(&mut self, ctx: &ProcessorContext<'_, i64, i64>, record: Record<'_, i64, i64>) -> Result<(), BoxError> {
        Ok(ctx.forward(record.with_value(&ctx.stream_time_ms()))?)
    }

    fn punctuate(&mut self, ctx: &ProcessorContext<'_, i64, i64>, punctuation: Punctuation) -> Result<(), BoxError> {
        Ok(ctx.forward(Record::new(&0, &-punctuation.timestamp, 0, ctx.no_headers()))?)
    }
}

#[test]
fn an_async_call_does_not_change_downstream_stream_time_or_punctuations() {
    let (service, input) = (Service::default(), [(0, 1), (0, 12), (0, 5), (0, 31)]);
    let (driver, plain) = (
        manual_driver(|s| service.call_for_each(&s, Async::named("a")).process(|| TimeReporter)),
        manual_driver(|s| s.process(|| TimeReporter)),
    );
    pipe(&driver, &input);
    pipe(&plain, &input);
    assert_eq!(service.allow(&driver, &[1, 12, 5, 31]), output(&plain));
}

#[test]
fn topologies_whose_results_would_depend_on_latency_are_rejected() {
    let pipelines: [fn(Stream, Options) -> Stream; 4] = [
        |s, o| final_counts(&echo(&s, o.order(CallOrder::Key))),
        |s, o| final_counts(&echo(&s, o.order(CallOrder::Key)).repartition()),
        |s, o| final_counts(&echo(&s, o).merge(&s)),
        |s, o| echo(&s, o).join_stream(&s, |a, b| a + b, JoinWindows::of(millis(5))),
    ];
    for pipeline in pipelines {
        let error = build(|s| pipeline(s, Async::named("a"))).err().unwrap().to_string();
        assert!(error.contains("allow_reordering"), "{error}");
        build(|s| pipeline(s, Async::named("a").allow_reordering())).unwrap();
    }
    let joined = build(|s| echo(&s, Async::named("a")).join(&s.to_table(), |a, b| a + b)).unwrap();
    assert!(joined.warnings().iter().any(|warning| warning.contains("join first")));
}

#[test]
fn invalid_settings_are_rejected_and_generated_names_do_not_shift() {
    let named = || Options::named("a");
    for options in [
        named().concurrency(0),
        named().timeout(millis(0)),
        named().hold(0, 1),
        named().batch(2, millis(1)),
        Async::named("a b"),
    ] {
        assert!(build(|s| echo(&s, options)).is_err());
    }
    assert!(build(|s| echo(&echo(&s, named()), named())).is_err());
    let topology = build(|s| {
        s.select_key(|key, _| *key)
            .process_async(Service::default(), Async::named("a"))
    });
    assert!(topology.unwrap().describe().contains("KSTREAM-SINK-0000000002"));
}
