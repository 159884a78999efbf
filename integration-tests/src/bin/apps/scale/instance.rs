//! The measured application: one repartition, and an uncached table that forwards each value.
use std::path::PathBuf;

use millstream::prelude::*;

/// Live values share this many keys. A negative value has its own, which makes the state large.
pub(super) const KEYS: i64 = 97;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    bootstrap: String,
    /// The application ID. The topology is exact if it starts with `exact`.
    id: String,
    state_dir: PathBuf,
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), BoxError> {
    let id = &arguments.id;
    let builder = match id.starts_with("exact") {
        true => StreamsBuilder::exact(),
        false => StreamsBuilder::like_kafka_streams(),
    };
    let values = builder.stream::<i64, i64>(format!("{id}.in"));
    let groups = values.group_by(|_, value| if *value < 0 { *value } else { value % KEYS });
    let latest = groups.reduce_with(|_, value| *value, Materialized::named("latest").caching(false));
    latest.to_stream().to(format!("{id}.out"));
    let app = KafkaStreams::builder(id)
        .bootstrap_servers(&arguments.bootstrap)
        .client_id("scale")
        .state_dir(&arguments.state_dir)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        // The records of the repartition topic are counted afterwards.
        .repartition_purge_interval(hours(1));
    Ok(app.run(builder.build()?, CloseOptions::default()).await?)
}
