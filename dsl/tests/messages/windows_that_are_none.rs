//! `windowed_by` takes a window definition, not a duration.
use millstream_dsl::prelude::*;

fn main() {
    let builder = StreamsBuilder::like_kafka_streams();
    let _ = builder.stream::<String, String>("in").group_by_key().windowed_by(seconds(1));
}
