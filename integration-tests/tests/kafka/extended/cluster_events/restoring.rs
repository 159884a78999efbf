//! Checks that an instance reports changelogs and global topics that it cannot read during start-up.
use std::path::Path;

use millstream::prelude::*;
use millstream_integration_tests::proxy::{Action, Rule, Side, api};
use tokio::runtime::Runtime;

use super::kraft::Kafka;
use crate::support::{TIMEOUT, until};

/// The ID of the application whose changelog cannot be fetched.
const FETCHING: &str = "fetching";
/// The ID of the application whose ListOffsets requests for the changelog fail.
const LISTING: &str = "listing";
/// The ID of the application whose global topic cannot be fetched.
const GLOBAL: &str = "global";

fn application(kafka: &Kafka, id: &str, input: &str, state: &Path) -> (KafkaStreamsBuilder, Topology) {
    let builder = StreamsBuilder::like_kafka_streams();
    if id == GLOBAL {
        let _ = builder.global_table::<String, String>(input);
    } else {
        let _ = builder
            .stream::<String, String>(input)
            .group_by_key()
            .count_with(Materialized::named("counts"));
    }
    let app = KafkaStreams::builder(id)
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .bootstrap_servers(kafka.proxy.bootstrap());
    (app.state_dir(state).startup_timeout(TIMEOUT), builder.build().unwrap())
}

pub(crate) fn fill_changelogs(kafka: &Kafka, input: &str) {
    let (runtime, state) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    for id in [FETCHING, LISTING] {
        let (app, topology) = application(kafka, id, input, state.path());
        runtime.block_on(async {
            let app = app.start(topology).await.unwrap();
            app.handle().caught_up(TIMEOUT).await.unwrap();
            app.close(CloseOptions::default()).await.unwrap();
        });
    }
}

/// Starts the applications with empty state directories, and waits until each reports its topic as unreadable. The
/// caller must make every Fetch request fail.
pub(crate) fn assert_unreadable_topics_are_reported(kafka: &Kafka, input: &str) {
    let (state, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let rule = Rule::new(api::LIST_OFFSETS, Side::Response, Action::Rewrite(5));
    let _leaderless = kafka.proxy.arm(rule.client(LISTING).after_start_up().times(u64::MAX));
    let started = [LISTING, FETCHING, GLOBAL].map(|id| {
        let (app, topology) = application(kafka, id, input, state.path());
        (app.handle(), runtime.spawn(app.start(topology)))
    });
    let expected = [
        ("listing-counts-changelog", "LEADER_NOT_AVAILABLE"),
        ("fetching-counts-changelog", "KAFKA_STORAGE_ERROR"),
        (input, "KAFKA_STORAGE_ERROR"),
    ];
    for ((handle, _), (topic, error)) in started.iter().zip(expected) {
        until(&format!("{topic} is reported"), || {
            assert_eq!(handle.liveness_failure(), None);
            let unreadable = handle
                .metrics()
                .map(|metrics| metrics.report().unreadable)
                .unwrap_or_default();
            unreadable
                .iter()
                .any(|one| *one.partition.topic == *topic && one.last_error.contains(error))
        });
    }
}
