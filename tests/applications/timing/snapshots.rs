//! The snapshot of a table precedes all input, and a first start that needs one says so.
use millstream::replay::{MemoryInput, Replay};

use super::*;

fn row(key: String, time: i64) -> (String, i64, i64) {
    (key, time, time)
}

/// 31 customers have existed for years, and ten of them were updated yesterday. The payments cover the last week.
fn week(name: &'static str, is_compacted: bool) -> Site {
    let site = Site::new(name, 3);
    site.write("customers", (0..31).map(|n| row(card(n), now() - 1_000 * DAY)));
    site.write("customers", (0..10).map(|n| row(card(n), now() - DAY)));
    if is_compacted {
        site.cluster.clean_logs();
    }
    let first = now() - 7 * DAY;
    site.write("payments", (0..3_100).map(|n| row(card(n), first + 3 * MINUTE * n)));
    site
}

fn join(site: &Site, builder: &StreamsBuilder, snapshot_ms: Option<i64>) {
    let customers = Consumed::<String, i64>::topic(site.topic("customers"));
    let customers = builder.table(snapshot_ms.into_iter().fold(customers, Consumed::snapshot_until));
    let payments = builder.stream::<String, i64>(site.topic("payments"));
    payments.join(&customers, |time, _| *time).to(site.topic("out"));
}

/// Returns the time that the rejection advises.
async fn advised(site: &Site, snapshot_ms: Option<i64>, cause: &str) -> i64 {
    let start = site
        .app("app")
        .start_on(site.cluster.clone(), exact(|b| join(site, b, snapshot_ms)));
    let error = start.await.unwrap_err().to_string();
    assert!(
        error.contains(cause) && error.contains(file!()) && site.output().is_empty(),
        "{error}"
    );
    let (_, call) = error.split_once(".snapshot_until(").unwrap();
    call.split_once(')').unwrap().0.parse().unwrap()
}

#[tokio::test]
async fn a_backlog_that_a_compacted_table_cannot_serve_is_refused_and_the_printed_call_joins_it() {
    let site = week("cleaned", true);
    let time = advised(&site, None, "compaction").await;
    let app = site.catch_up(exact(|b| join(&site, b, Some(time)))).await;
    assert_eq!((site.output().len(), app.metrics().records_out_of_order), (3_100, 0));
    assert_eq!(site.log(" WARN "), Vec::<String>::new());
    app.close(CloseOptions::default()).await.unwrap();
    // With committed offsets, the option is no longer needed.
    let _app = site.catch_up(exact(|b| join(&site, b, None))).await;
}

#[tokio::test]
async fn a_snapshot_that_compaction_has_outdated_is_refused() {
    let site = week("outdated", false);
    site.write("customers", (0..10).map(|n| row(card(n), now() - HOUR)));
    site.cluster.clean_logs();
    site.write(
        "customers",
        (0..10).flat_map(|n| [50, 40].map(|ago| row(card(n), now() - ago * MINUTE))),
    );
    site.cluster.clean_logs();
    site.write(
        "customers",
        (11..20).flat_map(|n| [30, 20].map(|ago| row(card(n), now() - ago * MINUTE))),
    );
    site.cluster.clean_logs();
    assert!(advised(&site, Some(now() - 2 * DAY), "compaction").await > now() - HOUR);
}

#[tokio::test]
async fn a_snapshot_behind_a_later_row_is_refused() {
    let site = week("blocked", false);
    site.write("customers", (0..31).map(|n| row(card(n), now() - 3 * DAY)));
    advised(&site, Some(now() - 2 * DAY), "behind later ones").await;
}

#[tokio::test]
async fn neither_the_policy_nor_transaction_markers_stop_a_start() {
    let site = week("complete", false);
    let mut writer = crate::support::RawWriter::in_transaction(&site.cluster, &site.topic("customers"), minutes(5));
    writer.send(0, Some(b"aborted"), Some(&0_i64.to_be_bytes()), None);
    writer.flush();
    writer.abort();
    site.write("customers", (0..31).map(|n| row(card(n), now())));
    let _app = site.catch_up(exact(|b| join(&site, b, None))).await;
    assert_eq!(site.output().len(), 3_100);
    assert_eq!(site.log("stream time jumped"), Vec::<String>::new());
}

#[tokio::test]
async fn with_the_risk_a_metric_counts_the_records_without_a_row() {
    let site = week("accepted", true);
    let topology = exact(|b| {
        b.accept(Risk::MissingHistory);
        join(&site, b, None);
    });
    let app = site.catch_up(topology).await;
    let metrics = app.metrics_handle();
    let missed = 3_100 - site.output().len() as u64;
    let unmatched = || -> u64 {
        metrics
            .report()
            .tasks
            .iter()
            .flat_map(|task| &task.unmatched)
            .map(|(_, n)| n)
            .sum()
    };
    assert!(missed > 0 && within(TIMEOUT, || unmatched() == missed).await);
}

#[tokio::test]
async fn a_snapshot_that_is_still_arriving_is_awaited() {
    let (site, loaded_at) = (Site::new("arriving", 1), now() - HOUR);
    site.write("payments", (0..31).map(|n| row(card(n), now() - DAY)));
    let app = site.start(exact(|b| join(&site, b, Some(loaded_at)))).await;
    for n in 0..31 {
        site.write("customers", [row(card(n), loaded_at)]);
        sleep(millis(100)).await;
    }
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(site.output().len(), 31);
}

#[tokio::test]
async fn a_snapshot_that_arrives_one_partition_after_the_other_is_awaited() {
    let (site, loaded_at) = (Site::new("in-turn", 3), now() - HOUR);
    site.write("payments", (0..31).map(|n| row(card(n), now() - DAY)));
    let app = site.start(exact(|b| join(&site, b, Some(loaded_at)))).await;
    let mut cards = Vec::from_iter((0..31).map(card));
    cards.sort_by_key(|card| millstream::partition_of(card.as_bytes(), 3));
    for card in cards {
        site.write("customers", [row(card, loaded_at)]);
        sleep(millis(200)).await;
    }
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(site.output().len(), 31);
}

#[tokio::test]
async fn a_compacted_topic_that_is_converted_to_a_table_is_refused() {
    let site = week("converted", true);
    let topology = exact(|b| {
        let customers = b.stream::<String, i64>(site.topic("customers")).to_table();
        let payments = b.stream::<String, i64>(site.topic("payments"));
        payments.join(&customers, |time, _| *time).to(site.topic("out"));
    });
    let start = site.app("app").start_on(site.cluster.clone(), topology);
    let error = start.await.unwrap_err().to_string();
    assert!(
        error.contains("compaction") && error.contains("`builder.table`"),
        "{error}"
    );
}

#[tokio::test]
async fn a_warm_start_and_a_replay_see_the_snapshot() {
    let (site, cut_over) = (Site::new("warm", 3), now() - DAY);
    let customers = Vec::from_iter((0..31).map(|n| row(card(n), now() - HOUR)));
    let history = Vec::from_iter((-31..31).map(|n| row(card(n + 31), cut_over + n * MINUTE)));
    site.write("customers", customers.clone());
    site.write("payments", history[20..].to_vec());
    let topology = exact(|b| {
        let rows = b.table(Consumed::<String, i64>::topic(site.topic("customers")).snapshot_until(now() - MINUTE));
        let payments = b.stream(Consumed::<String, i64>::topic(site.topic("payments")).history_before(cut_over));
        (payments.join(&rows, |time, _| *time)).to(Produced::topic(site.topic("out")).with_history());
    });
    let app = site
        .app("app")
        .history(site.topic("payments"), MemoryInput::new(history.clone()));
    site.run(app, topology).await.finish(TIMEOUT).await.unwrap();
    assert_eq!(site.output().len(), 62);

    let topology = exact(|b| join(&site, b, Some(now())));
    let output = millstream::replay::MemoryOutput::<String, i64>::new();
    let replay = Replay::new(&topology).state_in_memory(true);
    let replay = replay.input(&site.topic("customers"), MemoryInput::new(customers));
    let replay = replay.input(&site.topic("payments"), MemoryInput::new(history));
    replay.output(&site.topic("out"), output.clone()).run().unwrap();
    assert_eq!(output.take().len(), 62);
}

#[test]
fn a_snapshot_needs_a_table_whose_rows_do_not_expire() {
    let error = |define: &dyn Fn(&StreamsBuilder, Consumed<String, i64>)| {
        let builder = StreamsBuilder::exact();
        define(&builder, Consumed::topic("rows").snapshot_until(5));
        builder.build().unwrap_err().to_string()
    };
    assert!(error(&|b, rows| b.stream(rows).to("out")).contains("only to tables"));
    assert!(error(&|b, rows| drop(b.table_with(rows, Materialized::named("rows").ttl(days(1))))).contains("TTL"));
    assert!(error(&|b, rows| drop(b.table(rows.history_before(5)))).contains("before the cut-over"));
}

/// A snapshot has 300 customers in the order of their keys, each with the time of its last update. Six of them were updated yesterday,
/// and the others years ago. Only those others have payments.
async fn joins_a_snapshot(site: &Site, customers: Consumed<String, i64>) {
    let (time, customer) = (now(), |n: i64| format!("customer-{}", n % 300));
    let updated = |n: i64| {
        if n % 50 == 7 {
            time - DAY
        } else {
            time - (1_000 - n) * DAY
        }
    };
    site.write("customers", (0..300).map(|n| (customer(n), updated(n), time - HOUR)));
    let payments = (0..3_000)
        .filter(|n| n % 50 != 7)
        .map(|n| (n, time - 7 * DAY + 3 * MINUTE * n));
    site.write("payments", payments.map(|(n, time)| (customer(n), time, time)));
    let topology = exact(|b| {
        let customers = customers.tombstone_time(|t| t.timestamp).sort_within(seconds(5));
        let customers = b.table_with(customers, Materialized::named("customers").versioned(days(30)));
        b.stream(site.source("payments"))
            .join(&customers, |time, _| *time)
            .to(site.topic("out"));
    });
    let _app = site.catch_up(topology).await;
    assert_eq!(site.output().len(), 2_940);
}

#[tokio::test]
async fn the_snapshot_of_a_versioned_table_can_have_any_order() {
    let site = Site::new("snapshot", 3);
    joins_a_snapshot(&site, site.source("customers").snapshot_until(now())).await;
}
