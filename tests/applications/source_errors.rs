//! Tests error handlers and dead-letter topics that are set per source, and async calls whose errors are not retried.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use millstream::{
    dsl::engine::{ErrorContext, ProcessError, Response},
    prelude::*,
};

fn lenient(consumed: Consumed<String, String>) -> Consumed<String, String> {
    consumed.on_error(LogAndContinue).dead_letters("bad")
}

fn parse(stream: &KStream<String, String>) {
    stream.try_map_values(|text| text.parse::<i64>()).to("out");
}

fn pipe(driver: &TopologyTestDriver, topic: &str, value: &str) -> bool {
    driver.pipe(topic, "key".to_owned(), value.to_owned()).is_ok()
}

#[test]
fn each_source_of_a_shared_operator_has_its_own_handler_and_topic() {
    for consumed in [Consumed::topic("clicks"), Consumed::pattern("cl.*")] {
        let builder = StreamsBuilder::like_kafka_streams();
        parse(&builder.stream(lenient(consumed)).merge(&builder.stream("payments")));
        let handlers = Handlers {
            processing: Arc::new(LogAndContinue),
            dead_letter_topic: Some("others".into()),
            ..Handlers::default()
        };
        let topology = builder.build().unwrap();
        let driver = TopologyTestDriver::builder(&topology)
            .handlers(handlers)
            .build()
            .unwrap();
        assert!(pipe(&driver, "clicks", "click"));
        assert!(pipe(&driver, "payments", "payment"));
        let strict = TopologyTestDriver::new(&topology).unwrap();
        assert!(pipe(&strict, "clicks", "click") && !pipe(&strict, "payments", "payment"));
        for (topic, value) in [("bad", "click"), ("others", "payment")] {
            let letters = driver.read::<String, String>(topic).unwrap();
            assert_eq!(letters, [("key".to_owned(), value.to_owned())]);
        }
    }
}

#[test]
fn a_repartition_topic_keeps_the_handler_of_its_only_source() {
    for is_shared in [false, true] {
        let builder = StreamsBuilder::like_kafka_streams();
        let mut stream = builder.stream(lenient(Consumed::topic("clicks")));
        if is_shared {
            stream = stream.merge(&builder.stream("payments"));
        }
        parse(&stream.repartition().repartition());
        let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
        assert_eq!(pipe(&driver, "clicks", "click"), !is_shared);
    }
}

#[test]
fn strict_source_handler_overrides_a_lenient_application_handler() {
    let builder = StreamsBuilder::like_kafka_streams();
    let strict = |context: &ErrorContext<'_>, _: &ProcessError| match context.source_value {
        Some(b"harmless") => Response::Continue,
        _ => Response::Fail,
    };
    let limits = Consumed::<String, i64>::topic("limits").value_serde(json());
    builder.table(limits.on_error(strict)).to_stream().to("out");
    let handlers = Handlers {
        deserialization: Arc::new(LogAndContinue),
        ..Handlers::default()
    };
    let topology = builder.build().unwrap();
    let driver = TopologyTestDriver::builder(&topology)
        .handlers(handlers)
        .build()
        .unwrap();
    assert!(pipe(&driver, "limits", "harmless"));
    assert!(!pipe(&driver, "limits", "other"));
}

#[test]
fn handler_on_the_second_stream_of_a_topic_is_a_build_error() {
    let builder = StreamsBuilder::like_kafka_streams();
    parse(&builder.stream("clicks"));
    parse(&builder.stream(lenient(Consumed::topic("clicks"))));
    assert!(builder.build().unwrap_err().to_string().contains("on the first stream"));
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_of_an_application_are_counted_and_shortened() {
    let builder = StreamsBuilder::like_kafka_streams();
    parse(&builder.stream(lenient(Consumed::topic("clicks"))));
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir().unwrap());
    cluster.create_topics(&["clicks", "out"], 1).unwrap();
    cluster
        .create_topic("bad", 1, &[("max.message.bytes", "2000")])
        .unwrap();
    let large = "x".repeat(5_000);
    let records = [("a", "small"), ("b", &*large), ("c", "1")];
    cluster.write("clicks", StringSerde, StringSerde, records).unwrap();
    let config = StreamsConfig::new("app").processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    let app = KafkaStreams::with_config(config.state_dir(dir.path()));
    let app = app.start_on(cluster.clone(), builder.build().unwrap()).await.unwrap();
    app.until_caught_up(seconds(60)).await.unwrap();
    assert_eq!((app.metrics().dead_letters, app.metrics().aborts), (2, 0));
    app.close(CloseOptions::default()).await.unwrap();
    let letters = cluster.read("bad", StringSerde, OptionSerde::new(StringSerde)).unwrap();
    assert_eq!(
        letters,
        [("a".to_owned(), Some("small".to_owned())), ("b".to_owned(), None)]
    );
    assert_eq!(cluster.read("out", StringSerde, I64Serde).unwrap().len(), 1);
}

#[test]
fn a_permanent_error_of_a_call_is_not_retried() {
    let (builder, attempts) = (StreamsBuilder::like_kafka_streams(), Arc::new(AtomicU32::new(0)));
    let counted = attempts.clone();
    let call = move |call: Call<String, String>| {
        counted.fetch_add(1, SeqCst);
        let error = std::io::Error::other("declined");
        std::future::ready(Err::<bool, BoxError>(match call.value.as_str() {
            "permanent" => CallError::permanent(error),
            _ => error.into(),
        }))
    };
    let is_own =
        |_: &String, _: &String, error: &CallError| matches!(error, CallError::Failed(e) if e.is::<std::io::Error>());
    let calls = Async::named("call").retries(3).or_else(is_own);
    let results = builder.stream::<String, String>("in").map_values_async(call, calls);
    results.map_values(ToString::to_string).to("out");
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    for (value, expected) in [("permanent", 1), ("transient", 4)] {
        assert!(pipe(&driver, "in", value));
        (0..4).for_each(|_| driver.advance_wall_clock(seconds(5)).unwrap());
        assert_eq!(attempts.swap(0, SeqCst), expected);
        assert_eq!(driver.read::<String, String>("out").unwrap()[0].1, "true");
    }
}
