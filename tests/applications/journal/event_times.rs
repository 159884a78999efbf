//! Versions that take the event time from different places. A value is a time before its Kafka timestamp.
use std::time::Duration;

use millstream::versions::InDoubt;
use millstream_core::internal::task::order::version::VersionMarks;

use super::*;
use crate::support::drain;

fn timed(by_value: bool) -> Consumed<String, i64> {
    match by_value {
        true => Consumed::topic("payments").event_time(|time: &i64| *time),
        false => Consumed::topic("payments"),
    }
}

fn copying(source: Consumed<String, i64>) -> Topology {
    exact(|builder| builder.stream(source).repartition().to("decisions"))
}

#[tokio::test]
async fn a_promotion_to_the_time_in_the_value_makes_no_record_late() {
    promote_to_the_time_in_the_value(timed(false)).await;
}

#[tokio::test]
async fn another_function_of_event_time_is_detected_and_makes_no_record_late() {
    promote_to_the_time_in_the_value(timed(false).event_time(|time: &i64| time + 10 * MINUTE)).await;
}

/// Writes the minute of each window of payments and labels.
fn counting(source: Consumed<String, i64>, output: &str, max_delay: Duration) -> Topology {
    exact(|builder| {
        builder.event_time(EventTime::ordered().max_delay(max_delay));
        let cards = builder.stream(source).merge(&builder.stream("labels")).group_by_key();
        let windows = cards.windowed_by(TimeWindows::of(minutes(1)).grace(minutes(1)));
        let counts = windows.emit(EmitStrategy::OnWindowClose).count_with("counts");
        let minutes = (counts.to_stream()).map(|w, _| (w.key.clone(), w.window.start % HOUR / MINUTE));
        minutes.to(output);
    })
}

/// The value of a payment is ten minutes before its Kafka timestamp.
fn pay(site: &Site, start: i64, minutes: impl Iterator<Item = i64>) {
    site.write(
        "payments",
        minutes.map(|n| ("a", start + n * MINUTE, start + (n + 10) * MINUTE)),
    );
}

async fn promote_to_the_time_in_the_value(old: Consumed<String, i64>) {
    let (site, start) = (Site::new(2), ago(5 * HOUR));
    pay(&site, start, 0..5);
    let _old = site.up(site.v(1), counting(old, "decisions", millis(100))).await;
    let new = (site.up(site.v(2), counting(timed(true), "decisions2", millis(100)))).await;
    let rejection = site.try_promote(Promotion::of("v2")).await.unwrap_err();
    assert_says(&rejection, "different event times for payments");
    site.try_promote(Promotion::of("v2").accept_doubt()).await.unwrap();
    pay(&site, start, (5..20).chain([50]));
    drain(new).await;
    assert_eq!(site.values("decisions2", "a"), Vec::from_iter(3..20));
}

#[tokio::test]
async fn a_forced_promotion_does_not_take_over_the_clock_of_records_that_were_only_fetched() {
    let (site, start) = (Site::new(1), ago(5 * HOUR));
    pay(&site, start, 0..5);
    let later = timed(false).event_time(|time: &i64| time + 10 * MINUTE);
    // The payments wait for the labels.
    let old = site
        .v(1)
        .start_on(site.cluster.clone(), counting(later, "decisions", hours(1)));
    let old = old.await.unwrap();
    let has_fetched = || {
        let offsets = site.cluster.committed_offsets("v1");
        (offsets.iter()).any(|own| VersionMarks::of_offset(&own.metadata).clock_ms > start)
    };
    site.until("the old version has a clock", has_fetched).await;
    old.close(CloseOptions::default()).await.unwrap();
    let new = site
        .v(2)
        .start_on(site.cluster.clone(), counting(timed(true), "decisions2", millis(100)));
    let new = new.await.unwrap();
    let forced = site.try_promote(Promotion::of("v2").force(InDoubt::Repeat)).await;
    pay(&site, start, (5..20).chain([50]));
    drain(new).await;
    assert_eq!(site.values("decisions2", "a"), Vec::from_iter(0..20));
    assert_says(&forced.unwrap().caveats[0], "different event times for payments");
}

#[tokio::test]
async fn functions_that_differ_for_one_earlier_record_put_windows_in_doubt() {
    let (site, start) = (Site::new(2), ago(5 * HOUR));
    let payments = (0..700).map(|n| ("a", start + n, start));
    site.write("payments", payments);
    let counting = |source| counting(source, "decisions", millis(100));
    let _old = site.up(site.v(1), counting(timed(true))).await;
    let repaired = timed(false).event_time(move |time: &i64| time - i64::from(*time == start + 450));
    let _new = site.up(site.v(2), counting(repaired)).await;
    let rejection = site.try_promote(Promotion::of("v2")).await.unwrap_err();
    assert_says(&rejection, "different event times for payments");
    let _same = site.up(site.follower("v3", "v1"), counting(timed(true))).await;
    site.promote("v3").await;
}

#[tokio::test]
async fn a_promotion_and_a_rollback_under_traffic_give_each_record_one_result() {
    switch_under_traffic(timed(false)).await;
}

#[tokio::test]
async fn a_function_with_later_event_times_does_not_stall_the_switch() {
    switch_under_traffic(timed(false).event_time(|time: &i64| time + MINUTE)).await;
}

async fn switch_under_traffic(new: Consumed<String, i64>) {
    let site = Site::new(2);
    let old = site.up(site.v(1), copying(timed(true))).await;
    let _new = site.up(site.v(2), copying(new)).await;
    let traffic = async {
        loop {
            site.write("payments", ["a", "d"].map(|card| (card, now_ms() - MINUTE, now_ms())));
            tokio::time::sleep(millis(10)).await;
        }
    };
    let promotions = async {
        for id in ["v2", "v1"] {
            let before = site.read("decisions").len();
            site.until("there are results", || site.read("decisions").len() > before + 20)
                .await;
            // On an overloaded machine, the follower can lag or the switch can time out.
            let mut attempts = 0..3;
            while let Err(rejection) = site.try_promote(Promotion::of(id)).await {
                assert!(attempts.next().is_some(), "{rejection}");
            }
        }
    };
    tokio::select! { () = traffic => {}, () = promotions => {} }
    drain(old).await;
    for card in ["a", "d"] {
        assert_eq!(site.values("decisions", card), site.values("payments", card));
    }
}

#[tokio::test]
async fn sorting_or_forcing_puts_every_output_in_doubt() {
    let site = Site::new(1);
    let sorted = |by_value| copying(timed(by_value).sort_within(millis(50)));
    let _both = (
        site.up(site.v(1), sorted(true)).await,
        site.up(site.v(2), sorted(false)).await,
    );
    assert_says(
        &site.try_promote(Promotion::of("v2")).await.unwrap_err(),
        "decisions is in doubt",
    );
    let forced = site.try_promote(Promotion::of("v2").force(InDoubt::Repeat)).await;
    assert_says(&forced.unwrap().caveats[0], "decisions is in doubt");
}
