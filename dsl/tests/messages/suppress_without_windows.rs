//! Suppression until window close needs a windowed table.
use millstream_dsl::prelude::*;

fn main() {
    let builder = StreamsBuilder::like_kafka_streams();
    let counts = builder.stream::<String, String>("in").group_by_key().count();
    let _ = counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded()));
}
