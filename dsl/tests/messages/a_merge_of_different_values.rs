//! Merged streams must have the same value type.
use millstream_dsl::prelude::*;

fn main() {
    let builder = StreamsBuilder::like_kafka_streams();
    let numbers = builder.stream::<String, i64>("numbers");
    builder.stream::<String, String>("in").merge(&numbers).to("out");
}
