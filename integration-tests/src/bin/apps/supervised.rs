//! Counts records per key, to test the files in `deploy/`. It has the same options and service setup as the examples.
use std::time::Duration;

use clap::Args;
use millstream::prelude::*;
use millstream_examples::setup::{CommonArguments, StateDir, connect, serve};

#[derive(Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    common: CommonArguments,
    /// 2 adds a stateless operator, 3 also a store, and 4 also a global table.
    #[arg(long)]
    revision: u32,
}

pub(super) async fn run(arguments: Arguments) -> Result<(), BoxError> {
    let Arguments { common, revision } = arguments;
    let trigger = common.state_dir.clone().unwrap_or_default().join("hang");
    let builder = StreamsBuilder::like_kafka_streams();
    let mut input = builder.stream::<String, String>("in").peek(move |_, _| {
        if std::fs::remove_file(&trigger).is_ok() {
            std::thread::sleep(Duration::from_secs(600));
        }
    });
    if revision >= 2 {
        input = input.filter(|key, _| !key.is_empty());
    }
    input
        .group_by_key()
        .count_with(Materialized::named("counts").caching(false))
        .to_stream()
        .to("out");
    if revision >= 3 {
        drop(input.group_by_key().count_with("added"));
    }
    if revision >= 4 {
        drop(builder.global_table::<String, String>("global"));
    }
    serve(
        "supervised",
        builder.build()?,
        &connect(&common)?,
        &common,
        &StateDir::of(&common)?,
    )
    .await
}
