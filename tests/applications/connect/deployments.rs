//! Sources and sinks that are added, removed or renamed.

use millstream::internal::dsl::manifest;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn sources_and_sinks_keep_their_progress_by_name_and_do_not_change_the_manifest() {
    let (env, log, target) = (
        TestEnv::new(),
        Broker::new(Recovery::Position, 1),
        Target::with_offsets(),
    );
    let with_connectors = |name: &str| {
        let app = env.app("a").source("in", SourceOptions::new(log.clone()).named(name));
        app.sink("out", SinkOptions::new(target.clone()).named(name))
    };
    // The repartition is needed because only a topology with internal topics writes a manifest.
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, String>("in").repartition().to("out");
    let topology = builder.build().unwrap();
    let run = async |app: KafkaStreamsBuilder| {
        run_app(app, &env.cluster, topology.clone()).await;
    };
    let manifests = || {
        let (topic, serde) = (manifest::topic("app"), || OptionSerde::new(BytesSerde));
        env.cluster.read(&topic, serde(), serde()).unwrap().len()
    };
    env.write(0..10);
    run(env.app("a")).await;
    assert_eq!(manifests(), 1);

    log.publish((10..20).map(message));
    run(with_connectors("first")).await;
    assert_eq!(target.numbers(), up_to(20), "an added sink starts at the beginning");

    log.publish((30..40).map(message));
    env.write(20..30);
    run(env.app("a")).await;
    assert_eq!((env.numbers("out"), target.numbers()), (up_to(30), up_to(20)));
    run(with_connectors("first")).await;
    assert_eq!(target.numbers(), up_to(40), "both continue after their removal");

    target.lock().values.clear();
    run(with_connectors("second")).await;
    assert_eq!(target.numbers(), sorted((0..40).chain(10..20).chain(30..40)));
    assert_eq!(manifests(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_deployment_adds_and_removes_a_source_that_holds_back_event_time() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(event_time::ordered());
    builder.stream::<String, String>("in").repartition().to("out");
    let (topology, env, queue) = (builder.build().unwrap(), TestEnv::new(), Broker::queue());
    let start = async |app: KafkaStreamsBuilder| app.start_on(env.cluster.clone(), topology.clone()).await.unwrap();
    let old = start(env.app("a")).await;
    let source = SourceOptions::new(queue.clone()).max_disorder(millis(100));
    let new = start(env.app("b").source("in", source)).await;
    queue.publish((0..20).map(message));
    close(old).await;
    new.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(env.numbers("out"), up_to(20));

    // The last position of the removed source stays in the positions topic. It must not hold back event time.
    let without = start(env.app("a")).await;
    close(new).await;
    env.write(20..22);
    without.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(env.numbers("out"), up_to(22));
}
