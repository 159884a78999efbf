//! A record that is ahead of its Kafka timestamp, while its neighbours are not, delays only itself.
use millstream::replay::{MemoryInput, Replay, RowOrder};

use super::*;

/// Counts 1,200 payments of yesterday, `step` apart. The event time of one further payment is `ahead` of its arrival.
async fn with_one_ahead(site: &Site, source: Consumed<String, i64>, step: i64, ahead: i64) -> i64 {
    let time = |n| now() / DAY * DAY - DAY + n * step;
    site.write(
        "payments",
        (0..1_201).map(|n| (card(n), time(n) + if n == 100 { ahead } else { 0 }, time(n))),
    );
    let app = site
        .start(exact(|b| {
            site.count(&b.stream(source), millis(20 * step.unsigned_abs()))
        }))
        .await;
    site.counted(app).await
}

#[tokio::test]
async fn one_fast_terminal_does_not_make_a_sorted_partition_late() {
    let site = Site::new("fast", 3);
    let counted = with_one_ahead(&site, site.source("payments").sort_within(seconds(5)), 50, 40 * SECOND).await;
    assert_eq!(counted, 1_201);
}

#[tokio::test]
async fn a_bound_that_covers_the_fast_terminal() {
    let site = Site::new("covered", 3);
    let counted = with_one_ahead(&site, site.source("payments").sort_within(seconds(45)), 50, 40 * SECOND).await;
    assert_eq!(counted, 1_201);
}

/// One terminal sends its local time, two hours ahead. On live input, the default `max_ahead` rejects that payment.
#[tokio::test]
async fn the_default_max_ahead_protects_a_backlog_too() {
    let site = Site::new("zone", 3);
    let source = site.source("payments").sort_within(seconds(5)).on_error(LogAndContinue);
    let counted = with_one_ahead(&site, source, 10 * SECOND, 2 * HOUR).await;
    assert!(counted >= 1_200, "{counted} of the 1,200 correct payments are counted");
}

#[tokio::test]
async fn the_same_max_ahead_when_it_is_set() {
    let site = Site::new("explicit", 3);
    let source = site
        .source("payments")
        .sort_within(seconds(5))
        .on_error(LogAndContinue)
        .max_ahead(minutes(1));
    assert_eq!(with_one_ahead(&site, source, 10 * SECOND, 2 * HOUR).await, 1_200);
}

/// One of five live payments is 50 s ahead of the wall clock.
async fn with_a_fast_record(site: &Site, source: Consumed<String, i64>, ahead: i64) -> i64 {
    let app = site.start(exact(|b| site.count(&b.stream(source), seconds(1)))).await;
    let time = now();
    site.write(
        "payments",
        [-2_000, ahead, -1_000, -500, 0].map(|ms| (card(0), time + ms, time)),
    );
    site.counted(app).await
}

#[tokio::test]
async fn a_fast_record_drops_no_live_record_of_a_sorted_source() {
    let site = Site::new("hidden", 1);
    assert_eq!(
        with_a_fast_record(&site, site.source("payments").sort_within(seconds(5)), 50_000).await,
        5
    );
}

#[tokio::test]
async fn a_fast_record_drops_no_live_record_of_an_unsorted_source() {
    let site = Site::new("unsorted", 1);
    assert_eq!(with_a_fast_record(&site, site.source("payments"), 50_000).await, 5);
}

#[tokio::test]
async fn no_record_is_fast() {
    let site = Site::new("punctual", 1);
    assert_eq!(with_a_fast_record(&site, site.source("payments"), -1_500).await, 5);
}

/// Returns the final counts for each second, of a source that has no bound and needs no repartition.
fn by_second(site: &Site) -> Topology {
    exact(|b| {
        let windows = TimeWindows::of(seconds(1)).grace(Duration::ZERO);
        let counts = b
            .stream(site.source("payments"))
            .group_by_key()
            .windowed_by(windows)
            .count();
        counts
            .to_stream()
            .to_keyed_by(site.topic("out"), |window| window.window.start.to_string());
    })
}

/// 300 payments of one card, 100 ms apart. Those in `fast` have a clock that is 10 s ahead.
fn payments(fast: std::ops::Range<i64>) -> Vec<(String, i64, i64)> {
    let arrival = |n| now() / DAY * DAY - DAY + 100 * n;
    Vec::from_iter((0..300).map(|n| {
        (
            card(0),
            arrival(n) + if fast.contains(&n) { 10 * SECOND } else { 0 },
            arrival(n),
        )
    }))
}

fn total(counts: Vec<(String, i64)>) -> i64 {
    std::collections::BTreeMap::from_iter(counts).values().sum()
}

#[tokio::test]
async fn a_burst_of_fast_records_survives_restarts_and_closes_no_window() {
    let (site, records) = (Site::new("burst", 1), payments(50..55));
    let start = || site.run(site.app("app"), by_second(&site));
    // With a longer `max_delay` than this test takes, the pauses of its input do not release the records.
    for (part, processed) in [(0..52, 50), (52..100, 45)] {
        site.write("payments", records[part].to_vec());
        let topology = exact(|b| {
            b.event_time(EventTime::default().max_delay(minutes(10)));
            let windows = TimeWindows::of(seconds(1)).grace(Duration::ZERO);
            let counts = b
                .stream(site.source("payments"))
                .group_by_key()
                .windowed_by(windows)
                .count();
            counts
                .to_stream()
                .to_keyed_by(site.topic("out"), |window| window.window.start.to_string());
        });
        let app = site.start(topology).await;
        assert!(within(TIMEOUT, || app.metrics().records_processed >= processed).await);
        app.close(CloseOptions::default()).await.unwrap();
    }
    site.write("payments", records[100..].to_vec());
    let app = start().await;
    app.finish(TIMEOUT).await.unwrap();
    assert_eq!(
        (app.metrics().records_dropped, app.metrics().records_out_of_order),
        (0, 0)
    );
    assert_eq!(
        total(site.cluster.read(&site.topic("out"), StringSerde, I64Serde).unwrap()),
        300
    );
    assert!(!site.log("each waits alone").is_empty());
}

#[test]
fn the_driver_and_a_replay_hold_the_same_records() {
    let (site, records) = (Site::new("offline", 1), payments(50..55));
    let (topology, topic) = (by_second(&site), site.topic("payments"));
    let driver = TopologyTestDriver::new(&topology).unwrap();
    for (key, time, arrival) in records.clone() {
        driver.pipe_at(&topic, key, time, arrival).unwrap();
    }
    assert_eq!(total(driver.read(&site.topic("out")).unwrap()), 300);
    let input = MemoryInput::new(records).row_order(RowOrder::Arrival);
    let report = Replay::new(&topology)
        .state_in_memory(true)
        .input(&topic, input)
        .run()
        .unwrap();
    assert_eq!((report.out_of_order, driver.out_of_order_records()), (0, 0));
}

/// For 15 s, only a device whose clock is 10 s ahead sends.
#[tokio::test]
async fn a_long_run_of_fast_records_makes_no_other_record_late() {
    let (site, records) = (Site::new("night", 1), payments(50..200));
    let (topology, topic) = (by_second(&site), site.topic("payments"));
    let driver = TopologyTestDriver::new(&topology).unwrap();
    for (key, time, arrival) in records.clone() {
        driver.pipe_at(&topic, key, time, arrival).unwrap();
    }
    assert_eq!(total(driver.read(&site.topic("out")).unwrap()), 300);
    let input = MemoryInput::new(records.clone()).row_order(RowOrder::Arrival);
    let replay = Replay::new(&topology).state_in_memory(true).input(&topic, input);
    assert_eq!(replay.run().unwrap().out_of_order, 0);
    site.write("payments", records);
    site.start(topology).await.finish(TIMEOUT).await.unwrap();
    let counts = site.cluster.read(&site.topic("out"), StringSerde, I64Serde);
    assert_eq!(total(counts.unwrap()), 300);
}

#[tokio::test]
async fn a_fast_record_delays_no_other_while_a_partition_is_idle() {
    let (site, time) = (Site::new("alone", 2), now());
    let source = site.source("payments").sort_within(seconds(1));
    let _app = site.start(exact(|b| site.list(&b.stream(source)))).await;
    site.write("payments", [-2, 59_000, -1].map(|ms| (card(0), time + ms, time)));
    assert!(within(TIMEOUT, || !site.log("it waits alone until its time").is_empty()).await);
    assert!(within(TIMEOUT, || site.output().len() >= 2).await);
    assert_eq!(site.output(), [time - 2, time - 1]);
}

#[test]
fn records_that_are_all_ahead_do_not_wait() {
    let site = Site::new("ahead", 1);
    let driver = TopologyTestDriver::new(&by_second(&site)).unwrap();
    for (key, time, arrival) in payments(0..300) {
        driver.pipe_at(&site.topic("payments"), key, time, arrival).unwrap();
        assert_eq!(driver.read::<String, i64>(&site.topic("out")).unwrap().len(), 1);
    }
}

#[tokio::test]
async fn a_tombstone_deletes_the_fast_row_before_it() {
    let (site, time) = (Site::new("deleted", 1), now() - HOUR);
    let writer =
        site.cluster
            .writer::<String, Option<i64>>(&site.topic("customers"), StringSerde, OptionSerde::new(I64Serde));
    let mut writer = writer.unwrap();
    for (key, row, arrival) in [
        (1, Some(time), time),
        (2, Some(time + 40_000), time + 1),
        (2, None, time + 2),
    ] {
        writer.send_at(card(key), row, arrival).unwrap();
    }
    writer.flush().unwrap();
    let rows = site
        .source("customers")
        .tombstone_time(|t| t.timestamp.max(t.partition_time));
    let topology = exact(|b| {
        let updates = b.table(rows.sort_within(seconds(5))).to_stream();
        updates
            .map_values(move |row| row.map_or(-1, |ms| ms - time))
            .to(site.topic("out"));
    });
    site.start(topology).await.finish(TIMEOUT).await.unwrap();
    assert_eq!(site.output(), [0, 40_000, -1]);
}
