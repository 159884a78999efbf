//! Under at-least-once, a failure can lose the output of a record. The record is then processed again, and must produce
//! its output again. For example, restored state must not make an operator drop the record as a duplicate.

use std::collections::BTreeMap;

use millstream::prelude::*;

use crate::{
    shop::{HOUR, Shop, ago, topology},
    support::{start_app, until},
};

type Stream = KStream<String, i64>;

/// Sends the values 1 to 100, a second apart, through `operators`, and counts the results. The application fails while
/// the count is still in the record cache. Returns the count after a restart: [state directory kept, directory lost].
async fn results_after_a_failure(operators: fn(&Stream) -> Stream) -> [i64; 2] {
    let version = |is_fixed: bool| {
        topology(|builder| {
            let input: Stream = builder.stream("in");
            let valid = input.try_map_values(move |n| if *n > 0 || is_fixed { Ok(*n) } else { Err("negative") });
            let results = operators(&valid.filter(|_, n| *n > 0));
            results.group_by_key().count_with("results").to_stream().to("out");
        })
    };
    let mut counts = [0; 2];
    for (keeps_directory, count) in [true, false].into_iter().zip(&mut counts) {
        let (mut shop, t) = (Shop::new(&["in", "out"], 1), ago(HOUR) / 1_000 * 1_000);
        shop.write("in", (1..=100).map(|n| ("ann", n, t + n * 1_000)));
        let app = shop.app().commit_interval(hours(1));
        let app = start_app(app, &shop.cluster, version(false)).await;
        until("the input is processed", || app.metrics().records_processed >= 100).await;
        // Give the producer time to deliver the records that were sent to it.
        tokio::time::sleep(millis(300)).await;
        shop.write("in", [("ann", -1, t)]);
        until("the application fails", || app.error().is_some()).await;
        app.close(CloseOptions::default()).await.ok();
        if !keeps_directory {
            shop.dir = tempfile::tempdir().unwrap();
        }
        shop.run(version(true)).await;
        *count = BTreeMap::from_iter(shop.output()).get("ann").copied().unwrap_or(0);
    }
    counts
}

async fn assert_no_loss(results: i64, operators: fn(&Stream) -> Stream) {
    let counts = results_after_a_failure(operators).await;
    assert!(counts.iter().all(|count| *count >= results), "{counts:?} of {results}");
}

#[tokio::test]
async fn deduplicate_does_not_drop_records_reprocessed_after_a_failure() {
    assert_no_loss(100, |input| input.deduplicate_with(|_, id| *id, hours(1), "once")).await;
}

struct RunningMaximum;

impl FixedKeyProcessor<String, i64, i64> for RunningMaximum {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, String, i64>,
        record: FixedKeyRecord<'_, String, i64>,
    ) -> Result<(), BoxError> {
        let store: KeyValueStore<String, i64> = ctx.store("maximum")?;
        if store.get(record.key())? < Some(*record.value()) {
            store.put(record.key(), record.value())?;
            ctx.forward(record)?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn processor_output_is_not_lost_after_a_failure() {
    assert_no_loss(100, |input| {
        let store = Store::<String, i64>::key_value("maximum").caching(false);
        input.process_values_with(|| RunningMaximum, Processing::new().with_store(store))
    })
    .await;
}

#[tokio::test]
async fn keyed_function_output_is_not_lost_after_a_failure() {
    assert_no_loss(100, |input| {
        input.process_keyed("maximum", |maximum: &mut i64, event, out| {
            if let KeyedEvent::Record(n) = event
                && *n > *maximum
            {
                *maximum = *n;
                out.emit(*n);
            }
        })
    })
    .await;
}

#[tokio::test]
async fn count_threshold_result_is_not_lost_after_a_failure() {
    assert_no_loss(1, |input| {
        let counts = input.group_by_key().count_with(Materialized::named("n").caching(false));
        counts.to_stream().map_values(|n| n.unwrap_or(0)).filter(|_, n| *n == 3)
    })
    .await;
}

#[tokio::test]
async fn rolling_threshold_result_is_not_lost_after_a_failure() {
    assert_no_loss(1, |input| {
        let mut features = Rolling::<i64>::named("recent").grace(hours(1));
        let [count] = features.count("count", [hours(1)]);
        let counts = input.group_by_key().rolling(features, move |_, result| result[count]);
        counts.filter(|_, n| *n == 1)
    })
    .await;
}

#[tokio::test]
async fn stream_join_results_are_not_lost_after_a_failure() {
    assert_no_loss(100, |input| {
        input.join_stream(&input.map_values(|n| *n), |n, _| *n, JoinWindows::of(millis(100)))
    })
    .await;
}

#[tokio::test]
async fn versioned_table_updates_are_not_lost_after_a_failure() {
    assert_no_loss(100, |input| {
        let table = input.to_table_with(Materialized::named("versions").versioned(seconds(1)));
        table.to_stream().map_values(|n| n.unwrap_or(0))
    })
    .await;
}

/// The table's changelog must be written without waiting for a commit. Otherwise the table would be restored without
/// its row, and the reprocessed updates would add their values to the sum a second time.
#[tokio::test]
async fn idle_thread_writes_a_changelog_once_the_output_is_acknowledged() {
    let version = |is_fixed: bool| {
        topology(|builder| {
            let input: Stream = builder.stream("in");
            let valid = input.try_map_values(move |n| if *n > 0 || is_fixed { Ok(*n) } else { Err("negative") });
            let rows = valid
                .filter(|_, n| *n > 0)
                .to_table_with(Materialized::named("rows").caching(false));
            let all = rows.group_by(|_, n| ("all".to_owned(), *n));
            all.reduce(|sum, n| sum + n, |sum, n| sum - n).to_stream().to("out");
        })
    };
    let (shop, t) = (Shop::new(&["in", "out"], 1), ago(HOUR));
    shop.write("in", (1..=100).map(|n| ("ann", n, t)));
    let app = shop.app().commit_interval(hours(1));
    let app = start_app(app, &shop.cluster, version(false)).await;
    let logged = || shop.cluster.read("shop-rows-changelog", StringSerde, BytesSerde);
    until("the table is logged", || logged().is_ok_and(|rows| rows.len() == 100)).await;
    shop.write("in", [("ann", -1, t)]);
    until("the application fails", || app.error().is_some()).await;
    app.close(CloseOptions::default()).await.ok();
    shop.run(version(true)).await;
    assert_eq!(shop.output().last(), Some(&("all".to_owned(), 100)));
}

/// The first run does not cache the table, so `top_n` ranks the row ("tea", 9). Then that run fails. In the second run,
/// the record cache replaces ("tea", 9) with ("tea", 1), which the filter removes. The table's changelog had neither
/// value at the restart. `top_n` must still delete the row from its ranking.
#[tokio::test]
async fn a_ranking_deletes_a_row_that_only_the_failed_run_has_seen() {
    type Table = KTable<String, i64>;
    let operators: [fn(&Table) -> Table; 3] = [
        |sold| sold.filter(|_, n| *n > 5),
        |sold| sold.filter_with(|_, n| *n > 5, Materialized::named("many").caching(false)),
        |sold| sold.filter(|_, n| *n > 5).map_values(|n| n + 1),
    ];
    for operator in operators {
        let version = |is_fixed: bool| {
            topology(|builder| {
                let input: Stream = builder.stream("in");
                let valid = input.try_map_values(move |n| if *n > 0 || is_fixed { Ok(*n) } else { Err("negative") });
                let sold = valid.to_table_with(Materialized::named("sold").caching(is_fixed));
                // The record cache of this downstream count delays the changelog records of `sold` until the commit.
                let _ = sold.to_stream().group_by_key().count_with("updates");
                let best = operator(&sold).top_n("best", 9, |_, _| "all".to_owned(), |n| *n);
                let lengths = best
                    .to_stream()
                    .map_values(|list| list.as_ref().map_or(0, |list| list.len() as i64));
                lengths.to("out");
            })
        };
        let (shop, t) = (Shop::new(&["in", "out"], 1), ago(HOUR));
        shop.write("in", [("tea", 9, t)]);
        let app = shop.app().commit_interval(hours(1));
        let app = start_app(app, &shop.cluster, version(false)).await;
        until("the list is merged", || app.metrics().records_processed >= 2).await;
        shop.write("in", [("oil", -1, t), ("tea", 1, t), ("jam", 7, t)]);
        until("the application fails", || app.error().is_some()).await;
        app.close(CloseOptions::default()).await.ok();
        shop.run(version(true)).await;
        assert_eq!(shop.output().last(), Some(&("all".to_owned(), 1)));
    }
}
