//! Aborted transactions, and the restoration of stores under at-least-once.

use millstream::{cluster::Isolation, prelude::*};
use tempfile::tempdir;

use super::site::*;
use crate::support::{RawWriter, bounds, optimized_builder};

#[tokio::test]
async fn a_source_table_is_restored_with_the_aborted_records_that_it_has_processed() {
    let (env, empty) = (TestEnv::new(&["rates", "in", "out"], 1), tempdir().unwrap());
    let mut aborted = RawWriter::in_transaction(&env.cluster, "rates", minutes(1));
    aborted.send(0, Some(b"ann"), Some(&7_i64.to_be_bytes()), Some(ago(HOUR)));
    aborted.flush();
    aborted.abort();
    for dir in [env.dir.path(), empty.path()] {
        let builder = optimized_builder();
        let rates = builder.table_with::<String, i64>("rates", "rates");
        let input = builder.stream::<String, i64>("in");
        input.left_join(&rates, |_, rate| rate.copied().unwrap_or(0)).to("out");
        env.write("in", [("ann", 1, now_ms())]);
        let app = env.app().processing_guarantee(ProcessingGuarantee::AtLeastOnce);
        env.run_as(app.read_committed(false).state_dir(dir), builder.build().unwrap())
            .await
            .unwrap();
    }
    assert!(!env.cluster.topics().contains(&"shop-rates-changelog".to_owned()));
    assert_eq!(env.values("out", "ann"), [7, 7]);
}

/// An exactly-once application aborts an update, then changes to at-least-once and loses its disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aborted_updates_are_not_restored_under_at_least_once() {
    let (env, t, empty) = (TestEnv::new(&["in", "out"], 1), ago(HOUR), tempdir().unwrap());
    let version = |limit: i64| {
        topology(|builder| {
            let amounts = builder
                .stream::<String, i64>("in")
                .filter(move |_, amount| *amount < limit);
            let checked = amounts.peek(|_, amount| assert!(*amount < i64::MAX / 2, "an impossible amount"));
            let totals = Materialized::named("totals").caching(false);
            checked
                .group_by_key()
                .reduce_with(|sum, amount| sum + amount, totals)
                .to_stream()
                .to("out");
        })
    };
    env.write("in", [("ann", 5, t)]);
    env.run(version(i64::MAX)).await.unwrap();
    let app = env.app().transaction_timeout(minutes(5)).commit_interval(minutes(1));
    let app = env.start(app, version(i64::MAX)).await;
    app.until_running(env.time_left()).await.unwrap();
    env.write("in", [("ann", 1_000_000, t + 1)]);
    let end = |isolation| bounds(&env.cluster, "shop-totals-changelog", isolation)[0].1;
    env.until("the update is sent", || {
        end(Isolation::ReadUncommitted) > end(Isolation::ReadCommitted)
    })
    .await;
    env.write("in", [("bob", i64::MAX - 1, t + 2)]);
    env.until("the instance fails", || app.error().is_some()).await;
    env.close(app).await.ok();
    env.run(version(1_000)).await.unwrap();

    env.write("in", [("ann", 1, t + 3)]);
    let guarantee = ProcessingGuarantee::AtLeastOnce;
    env.run_as(
        env.app().state_dir(empty.path()).processing_guarantee(guarantee),
        version(1_000),
    )
    .await
    .unwrap();
    assert_eq!(env.values("out", "ann"), [5, 6]);
}
