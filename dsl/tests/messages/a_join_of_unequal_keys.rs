//! Both sides of a join must have the same key type.
use millstream_dsl::prelude::*;

fn main() {
    let builder = StreamsBuilder::like_kafka_streams();
    let names = builder.table::<i64, String>("names");
    builder.stream::<String, String>("in").join(&names, |v, name| format!("{v}{name}")).to("out");
}
