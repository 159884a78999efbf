//! A serde must match the type of the data.
use millstream_dsl::prelude::*;

fn main() {
    let builder = StreamsBuilder::like_kafka_streams();
    let _ = builder.stream(Consumed::<String, i64>::topic("in").with(StringSerde, StringSerde));
}
