//! Tests operator names, `describe()` and topology validation. The expected descriptions are from Kafka Streams 4.3.1.

use millstream_dsl::prelude::*;

use crate::support::TestResult;

#[test]
fn explicit_names_still_advance_the_generated_name_counter() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let source = builder.stream(Consumed::<String, String>::topic("in").named("my-source"));
    let mapped = source
        .filter_with(|_, _| true, "my-filter")
        .map_values(|v| v.to_uppercase());
    mapped.to(Produced::topic("out").named("my-sink"));
    mapped
        .peek(|_, _| ())
        .select_key_with(|_, v| v.clone(), "my-key")
        .to("out2");
    let expected = "\
Topologies:
   Sub-topology: 0
    Source: my-source (topics: [in])
      --> my-filter
    Processor: my-filter (stores: [])
      --> KSTREAM-MAPVALUES-0000000002
      <-- my-source
    Processor: KSTREAM-MAPVALUES-0000000002 (stores: [])
      --> KSTREAM-PEEK-0000000004, my-sink
      <-- my-filter
    Processor: KSTREAM-PEEK-0000000004 (stores: [])
      --> my-key
      <-- KSTREAM-MAPVALUES-0000000002
    Processor: my-key (stores: [])
      --> KSTREAM-SINK-0000000006
      <-- KSTREAM-PEEK-0000000004
    Sink: KSTREAM-SINK-0000000006 (topic: out2)
      <-- my-key
    Sink: my-sink (topic: out)
      <-- KSTREAM-MAPVALUES-0000000002

";
    assert_eq!(builder.build()?.describe(), expected);
    Ok(())
}

#[test]
fn adjacent_nodes_are_listed_in_java_set_order() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<String, String>("in");
    for topic in ["o0", "out", "o2"] {
        stream.map_values(Clone::clone).to(topic);
    }
    let text = builder.build()?.describe();
    let expected = "--> KSTREAM-MAPVALUES-0000000001, KSTREAM-MAPVALUES-0000000005, KSTREAM-MAPVALUES-0000000003";
    assert!(text.contains(expected), "{text}");
    Ok(())
}

#[test]
fn source_topics_are_listed_in_java_set_order() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream(Consumed::<String, String>::topics(["z", "a", "m"]));
    stream.to_dynamic_with(|_, v| v.clone(), Produced::options().named("dyn"));
    let topology = builder.build()?;
    let expected = "\
Topologies:
   Sub-topology: 0
    Source: KSTREAM-SOURCE-0000000000 (topics: [a, z, m])
      --> dyn
    Sink: dyn (extractor class: topic-fn)
      <-- KSTREAM-SOURCE-0000000000

";
    assert_eq!(topology.describe(), expected);
    assert!(topology.has_dynamic_sinks());
    let names: Vec<String> = topology.subtopologies()[0]
        .sources
        .iter()
        .map(|t| t.full_name("app"))
        .collect();
    assert_eq!(names, ["a", "m", "z"]);
    Ok(())
}

#[test]
fn a_repartition_topic_splits_the_topology() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<String, String>("in");
    stream
        .repartition_with(Repartitioned::named("again").partitions(1))
        .to("out");
    let topology = builder.build()?;
    let expected = "\
Topologies:
   Sub-topology: 0
    Source: KSTREAM-SOURCE-0000000000 (topics: [in])
      --> again-repartition-filter
    Processor: again-repartition-filter (stores: [])
      --> again-repartition-sink
      <-- KSTREAM-SOURCE-0000000000
    Sink: again-repartition-sink (topic: again-repartition)
      <-- again-repartition-filter

  Sub-topology: 1
    Source: again-repartition-source (topics: [again-repartition])
      --> KSTREAM-SINK-0000000004
    Sink: KSTREAM-SINK-0000000004 (topic: out)
      <-- again-repartition-source

";
    assert_eq!(topology.describe(), expected);
    assert_eq!(
        topology.subtopologies()[0].sinks[0].full_name("app"),
        "app-again-repartition"
    );
    Ok(())
}

#[test]
fn streams_of_the_same_topic_share_a_source_node() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, String>("in").to("a");
    builder.stream::<String, String>("in").to("b");
    let topology = builder.build()?;
    assert_eq!(topology.describe().matches("Source:").count(), 1);
    assert_eq!(topology.subtopologies().len(), 1);
    Ok(())
}

#[test]
fn build_error_lists_every_violation_with_its_operator() {
    struct Opaque;
    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<String, String>("in");
    stream.filter_with(|_, _| true, "same").to("a");
    stream.filter_with(|_, _| true, "same").to("b");
    stream.filter_with(|_, _| true, "not a name!").to("c");
    stream
        .map_values(|_| Opaque)
        .to(Produced::topic("d").named("opaque-sink"));
    stream.to("bad topic");
    let error = builder.build().expect_err("the build should fail");
    let text = error.to_string();
    for expected in [
        "same: there is already an operator",
        "not a name!: a name has only",
        "opaque-sink: no serde for",
        "topic `bad topic`",
    ] {
        assert!(text.contains(expected), "{expected} is missing in {text}");
    }
}

#[test]
fn fingerprint_changes_only_if_the_topology_changes() -> TestResult {
    let make = |extra: bool| {
        let builder = StreamsBuilder::like_kafka_streams();
        let stream = builder.stream::<String, String>("in");
        if extra {
            stream.filter(|_, _| true).to("out")
        } else {
            stream.to("out")
        }
        builder.build()
    };
    assert_eq!(make(false)?.fingerprint(), make(false)?.fingerprint());
    assert_ne!(make(false)?.fingerprint(), make(true)?.fingerprint());
    Ok(())
}

/// This topology has 2^125 paths. The description counts them, and the hints for prefetching take every branch.
#[test]
fn a_chain_of_branches_and_merges_runs_without_visiting_each_path() -> TestResult {
    let builder = StreamsBuilder::exact();
    let mut stream = builder.stream::<String, i64>("in");
    for rule in 0..125 {
        let matches = stream.filter(move |_, n| *n == rule).map_values(|n| n + 1);
        stream = matches.merge(&stream.filter(move |_, n| *n != rule));
    }
    stream.to("out");
    let runner = millstream_dsl::internal::testing::Runner::new(&builder.build()?)?;
    runner.pipe_at("in", String::from("ann"), 100_i64, 0)?;
    assert_eq!(crate::support::values::<i64>(&runner, "out"), [125]);
    Ok(())
}
