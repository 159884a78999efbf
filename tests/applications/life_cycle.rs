//! A start can be cancelled, and a runtime that is not driven does not go unnoticed.

use millstream::prelude::*;

use crate::support::{app, cluster_with, run_app, word_count};

#[tokio::test]
async fn a_cancelled_start_stops_and_releases_the_state_directory() {
    let (cluster, dir) = (cluster_with(&["counts"], 1), tempfile::tempdir().unwrap());
    let waiting = app(dir.path()).missing_topic_timeout(hours(1));
    let start = tokio::time::timeout(millis(500), waiting.start_on(cluster.clone(), word_count()));
    assert!(start.await.is_err(), "it waits for its topic");
    cluster.create_topics(&["lines"], 1).unwrap();
    run_app(app(dir.path()), &cluster, word_count()).await;
}

mod extended {
    use std::time::Instant;

    use super::*;

    /// A synchronous program uses a runtime only to start the application.
    #[test]
    fn calls_that_never_run_are_a_stall_until_they_run() {
        let (cluster, dir) = (cluster_with(&["in", "out"], 1), tempfile::tempdir().unwrap());
        let builder = StreamsBuilder::exact();
        let call = |call: Call<i64, i64>| async move { Ok::<_, BoxError>(call.value) };
        builder
            .stream::<i64, i64>("in")
            .map_values_async(call, Async::named("call").timeout(hours(1)))
            .to("out");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let start = app(dir.path()).start_on(cluster.clone(), builder.build().unwrap());
        let app = runtime.block_on(start).unwrap();
        cluster.write::<i64, i64>("in", I64Serde, I64Serde, [(1, 2)]).unwrap();
        let since = Instant::now();
        while app.stall().is_none() {
            assert!(since.elapsed() < minutes(2), "no stall was reported");
            std::thread::sleep(millis(250));
        }
        assert!(app.stall().unwrap().to_string().contains("tokio runtime"));
        runtime.block_on(app.until_caught_up(minutes(1))).unwrap();
        assert_eq!(app.stall(), None);
        assert_eq!(cluster.read::<i64, i64>("out", I64Serde, I64Serde).unwrap(), [(1, 2)]);
    }
}
