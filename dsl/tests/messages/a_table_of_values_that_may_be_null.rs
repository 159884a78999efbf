//! Table values cannot be optional, because null deletes a row.
use millstream_dsl::prelude::*;

fn main() {
    let builder = StreamsBuilder::like_kafka_streams();
    let table: KTable<String, String> = builder.stream::<String, Option<String>>("in").to_table();
    table.to_stream().to("out");
}
