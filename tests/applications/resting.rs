//! Tests in simulated time that a thread that has caught up works once for each commit, and that its results are no later.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use millstream::{
    internal::Stage,
    prelude::*,
    testing::{Faults, Simulator},
};

const RECORDS: usize = 500;
const GAP_MS: usize = 4;

type Define = fn(KStream<i64, i64>);

fn exactly_once() -> StreamsConfig {
    StreamsConfig::new("rest").processing_guarantee(ProcessingGuarantee::ExactlyOnce)
}

fn run<T>(config: StreamsConfig, topology: Topology, script: impl FnOnce(&mut Stage<'_>) -> T) -> T {
    let simulator = Simulator::new(config, topology).instances(1).faults(Faults::none());
    let mut result = None;
    let simulator = simulator.topic("in", 1).topic("rates", 1).topic("out", 1);
    let ran = simulator.script(1, false, |stage| {
        stage.advance(seconds(20))?;
        result = Some(script(stage));
        Ok(())
    });
    ran.unwrap();
    result.unwrap()
}

fn write(stage: &Stage<'_>, topic: &str, value: usize) {
    let record = [(0_i64, value as i64)];
    stage.cluster().write(topic, I64Serde, I64Serde, record).unwrap();
}

fn results(stage: &Stage<'_>) -> Vec<(i64, i64)> {
    stage.cluster().read("out", I64Serde, I64Serde).unwrap()
}

/// Writes records at a steady rate. Returns after how many of them the thread has worked, and their mean latency in ms.
fn steady_input(new_builder: fn() -> StreamsBuilder, config: StreamsConfig, define: Define) -> (usize, usize) {
    let (builder, seen) = (new_builder(), Arc::new(AtomicUsize::new(0)));
    let count = seen.clone();
    define(builder.stream("in").peek(move |_, _| _ = count.fetch_add(1, SeqCst)));
    run(config, builder.build().unwrap(), |stage| {
        let (mut wake_ups, mut waited_ms) = (0, 0);
        for step in 1..2 * RECORDS {
            let before = seen.load(SeqCst);
            if step <= RECORDS {
                write(stage, "in", step);
            }
            stage.advance(millis(GAP_MS as u64)).unwrap();
            wake_ups += usize::from(seen.load(SeqCst) > before);
            waited_ms += GAP_MS * (step.min(RECORDS) - results(stage).len());
        }
        assert_eq!(results(stage).len(), RECORDS);
        (wake_ups, waited_ms / RECORDS)
    })
}

#[test]
fn steady_input_is_processed_once_for_each_commit_and_is_visible_as_soon() {
    let rests: Define = |stream| stream.repartition().to("out");
    let never_rests: Define = |stream| {
        stream.for_each(|_, _| {});
        stream.repartition().to("out");
    };
    for new_builder in [StreamsBuilder::exact, StreamsBuilder::like_kafka_streams] {
        let (wake_ups, latency_ms) = steady_input(new_builder, exactly_once(), rests);
        let (all_wake_ups, least_ms) = steady_input(new_builder, exactly_once(), never_rests);
        assert!(
            wake_ups <= 25 && all_wake_ups >= RECORDS / 2,
            "{wake_ups} and {all_wake_ups}"
        );
        assert!(latency_ms <= least_ms + 10, "{latency_ms} and {least_ms} ms");
    }
}

#[test]
fn a_thread_does_not_rest_if_anyone_could_notice() {
    struct Commits;
    impl Processor<i64, i64, i64, i64> for Commits {
        fn process(
            &mut self,
            ctx: &ProcessorContext<'_, i64, i64>,
            record: Record<'_, i64, i64>,
        ) -> Result<(), BoxError> {
            ctx.commit();
            Ok(ctx.forward(record)?)
        }
    }
    let copy: Define = |stream| stream.to("out");
    let calls: Define = |stream| {
        let call = |call: Call<i64, i64>| async move { Ok::<_, BoxError>(call.value) };
        stream.map_values_async(call, Async::named("calls")).to("out");
    };
    let cases: [(&str, StreamsConfig, Define); 4] = [
        (
            "at-least-once",
            exactly_once().processing_guarantee(ProcessingGuarantee::AtLeastOnce),
            copy,
        ),
        ("commit_when_idle", exactly_once().commit_when_idle(true), copy),
        ("async calls", exactly_once(), calls),
        ("a processor's commits", exactly_once(), |stream| {
            stream.process(|| Commits).to("out")
        }),
    ];
    for (name, config, define) in cases {
        let (wake_ups, _) = steady_input(StreamsBuilder::like_kafka_streams, config, define);
        assert!(wake_ups >= RECORDS / 5, "{name}: {wake_ups}");
    }
}

#[test]
fn a_record_is_joined_with_the_row_that_was_written_just_before_it() {
    let builder = StreamsBuilder::like_kafka_streams();
    let rates = builder.table::<i64, i64>("rates");
    (builder
        .stream::<i64, i64>("in")
        .join(&rates, |value, rate| value - rate))
    .to("out");
    let differences = run(exactly_once(), builder.build().unwrap(), |stage| {
        for value in 0..100 {
            for topic in ["rates", "in"] {
                write(stage, topic, value);
                stage.advance(millis(7)).unwrap();
            }
        }
        stage.advance(seconds(1)).unwrap();
        results(stage)
    });
    assert_eq!(differences, [(0, 0); 100]);
}
