//! `windowed_by` needs a grouped stream.
use millstream_dsl::prelude::*;

fn main() {
    let builder = StreamsBuilder::like_kafka_streams();
    let _ = builder.stream::<String, String>("in").windowed_by(TimeWindows::of(seconds(1))).count();
}
