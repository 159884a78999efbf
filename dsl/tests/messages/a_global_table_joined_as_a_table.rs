//! A global table join needs a key selector.
use millstream_dsl::prelude::*;

fn main() {
    let builder = StreamsBuilder::like_kafka_streams();
    let names = builder.global_table::<String, String>("names");
    builder.stream::<String, String>("in").join(&names, |v, name| format!("{v}{name}")).to("out");
}
