//! Versions that take the event time from different places. A value is a time before its Kafka timestamp.
use millstream::versions::InDoubt;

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

async fn promote_to_the_time_in_the_value(old: Consumed<String, i64>) {
    let counting = |source: Consumed<String, i64>, output: &str| {
        exact(|builder| {
            let cards = builder.stream(source).group_by_key();
            let windows = cards.windowed_by(TimeWindows::of(minutes(1)).grace(minutes(1)));
            let counts = windows
                .emit(EmitStrategy::OnWindowClose)
                .count_with("counts")
                .to_stream();
            counts
                .map(|w, _| (w.key.clone(), w.window.start % HOUR / MINUTE))
                .to(output);
        })
    };
    let (site, start) = (Site::new(2), ago(5 * HOUR));
    let paid = |n: i64| ("a", start + n * MINUTE, start + (n + 10) * MINUTE);
    site.write("payments", (0..5).map(paid));
    let _old = site.up(site.v(1), counting(old, "decisions")).await;
    let new = site.up(site.v(2), counting(timed(true), "decisions2")).await;
    let rejection = site.try_promote(Promotion::of("v2")).await.unwrap_err();
    assert_says(&rejection, "different event times for payments");
    site.try_promote(Promotion::of("v2").accept_doubt()).await.unwrap();
    site.write("payments", (5..20).chain([50]).map(paid));
    drain(new).await;
    assert_eq!(site.values("decisions2", "a"), Vec::from_iter(3..20));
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
