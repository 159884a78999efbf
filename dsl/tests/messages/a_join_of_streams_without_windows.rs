//! A stream-stream join needs windows.
use millstream_dsl::prelude::*;

fn main() {
    let builder = StreamsBuilder::like_kafka_streams();
    let other = builder.stream::<String, String>("other");
    builder.stream::<String, String>("in").join(&other, |a, b| format!("{a}{b}")).to("out");
}
