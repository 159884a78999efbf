//! Tests that the partitioning rules of a repartition topic follow the name that ordering gives it.
use millstream_dsl::{internal::changes, prelude::*};

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Key {
    id: i64,
}
millstream_dsl::json_serde!(Key);

fn repartitioned(event_time: EventTime) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(event_time);
    builder.stream::<Key, i64>("in").repartition().to("out");
    builder.build()
}

#[test]
fn a_route_has_the_final_name_of_its_topic() {
    for event_time in [EventTime::default(), EventTime::ordered()] {
        let topology = repartitioned(event_time).unwrap();
        let reader = &topology.subtopologies()[1];
        let routes = changes::input_routes(&topology, reader, "app");
        assert_eq!(routes[0].1.topic, reader.sources[0].full_name("app"));
    }
}

#[test]
fn only_an_unordered_topic_can_be_partitioned_by_input_bytes() {
    for (event_time, expected) in [(EventTime::default(), 1), (EventTime::ordered(), 0)] {
        let topology = repartitioned(event_time).unwrap();
        let inputs = changes::inputs_with_source_keys(&topology, &topology.subtopologies()[1]);
        assert_eq!(inputs.len(), expected);
    }
}
