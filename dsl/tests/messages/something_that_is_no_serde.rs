//! An argument that does not implement `Serde` is rejected.
use millstream_dsl::prelude::*;

struct Payment;

fn main() {
    let builder = StreamsBuilder::like_kafka_streams();
    let _ = builder.stream(Consumed::<String, Payment>::topic("in").with(StringSerde, Payment));
}
