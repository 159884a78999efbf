//! A follower knows what it lacks, and for how long that matters.
use millstream::replay::MemoryInput;

use super::*;
use crate::support::drain;

fn with_limits() -> Topology {
    exact(|builder| {
        let (limits, payments) = (
            builder.table::<String, i64>("labels"),
            builder.stream::<String, i64>("payments"),
        );
        limits.to_stream().to("table");
        (payments.left_join(&limits, |_, limit| limit.copied().unwrap_or(-1))).to("decisions");
    })
}

#[tokio::test]
async fn a_late_journal_lacks_the_rows_that_the_topic_of_a_table_has_deleted() {
    for has_expired in [false, true] {
        let site = Site::new(2);
        site.write("labels", [("a", 5, ago(20 * DAY)), ("b", 6, ago(20 * DAY))]);
        drain(site.up(site.plain("v1"), with_limits()).await).await;
        if has_expired {
            site.expire("labels");
        }
        let (old, new) = (
            site.up(site.v(1), with_limits()).await,
            site.up(site.v(2), with_limits()).await,
        );
        match site.try_promote(Promotion::of("v2")).await {
            Ok(_) => assert!(!has_expired),
            Err(rejection) => assert!(
                has_expired && rejection.contains("lacks the records of labels"),
                "{rejection}"
            ),
        }
        site.write("payments", [("a", 1, now_ms())]);
        settle(if has_expired { &old } else { &new }).await;
        assert_eq!(
            (site.values("decisions", "a"), site.table()),
            (vec![5], rows([("a", 5), ("b", 6)]))
        );
    }
}

#[tokio::test]
async fn an_aggregate_after_a_join_depends_on_the_old_updates_of_the_table() {
    let billing = || {
        exact(|builder| {
            let (prices, orders) = (
                builder.table::<String, i64>("labels"),
                builder.stream::<String, i64>("payments"),
            );
            sums(&orders.join(&prices, |pieces, price| pieces * price)).to("decisions");
        })
    };
    let site = Site::new(1);
    site.write("labels", [("a", 3, ago(4 * HOUR))]);
    site.write("payments", [("a", 10, ago(3 * HOUR))]);
    let old = site.up(site.v(1), billing()).await;
    // As compaction would, once the key has a later update.
    site.expire("v1-millstream-journal-labels");
    site.write("labels", [("a", 5, ago(2 * HOUR))]);
    settle(&old).await;
    let _new = site.up(site.v(2), billing()).await;
    let rejection = site.try_promote(Promotion::of("v2")).await.unwrap_err();
    assert_says(
        &rejection,
        "decisions is incomplete: the journal lacks the records of labels",
    );
    assert_says(&rejection, "the store sums depends for ever");
}

/// Whether a payment counts depends on earlier ones, and those on still earlier ones.
#[tokio::test]
async fn count_only_if_depends_on_records_beyond_its_horizon() {
    for is_conditional in [false, true] {
        let approving = || {
            exact(|builder| {
                let mut features = Rolling::<i64>::named("card").grace(seconds(0));
                let [sum] = features.sum("cents", [millis(10)], |cents| *cents);
                let cards = builder.stream::<String, i64>("payments").group_by_key();
                let (totals, names) = (
                    cards.rolling_with(features, move |_, r| r[sum]),
                    is_conditional.then_some("cents"),
                );
                totals
                    .count_only_if(names, |total| *total <= 1_000)
                    .into_stream()
                    .to("decisions");
            })
        };
        let site = Site::new(1);
        site.write("payments", [("a", 900, ago(HOUR))]);
        let _old = site.up(site.v(1), approving()).await;
        site.expire("v1-millstream-journal-payments");
        let _new = site.up(site.v(2), approving()).await;
        tokio::time::sleep(millis(100)).await;
        match site.try_promote(Promotion::of("v2")).await {
            Ok(_) => assert!(!is_conditional),
            Err(rejection) => assert!(
                is_conditional && rejection.contains("through count_only_if"),
                "{rejection}"
            ),
        }
    }
}

#[tokio::test]
async fn a_source_that_a_follower_gains_in_place_lacks_what_its_topic_has_deleted() {
    let reading = |has_labels: bool| {
        exact(|builder| {
            builder.stream::<String, i64>("payments").to("verdicts");
            if has_labels {
                sums(&builder.stream("labels")).to("decisions");
            }
        })
    };
    let site = Site::new(1);
    site.write("labels", [("a", 900, ago(20 * DAY))]);
    let _old = site.up(site.v(1), reading(true)).await;
    site.expire("labels");
    drain(site.up(site.v(2), reading(false)).await).await;
    let _new = site.up(site.v(2), reading(true)).await;
    let rejection = site.try_promote(Promotion::of("v2")).await.unwrap_err();
    assert_says(&rejection, "lacks the records of labels");
}

/// The reply is the total, negated if it is incomplete. The follower lacks the 900 of the history.
#[tokio::test]
async fn a_total_is_incomplete_if_one_of_two_sources_has_lost_its_history() {
    let (site, oldest, cut_over) = (Site::new(1), ago(32 * DAY), ago(HOUR));
    let up = async |mut app: KafkaStreamsBuilder, with_history: &[&'static str]| {
        let [payments, labels] = ["payments", "labels"].map(|topic| match with_history.contains(&topic) {
            true => Consumed::<String, i64>::topic(topic).history_before(cut_over),
            false => Consumed::topic(topic),
        });
        for topic in with_history {
            let file = [(7_i64, oldest), (900, cut_over - DAY), (0, cut_over)];
            app = app.history(
                *topic,
                MemoryInput::new(file.map(|(cents, time)| ("a".to_owned(), cents, time))),
            );
        }
        let marking = exact(|builder| {
            let _ = builder.stream(labels).group_by_key().count_with("chargebacks");
            let mut features = Rolling::<i64>::named("card");
            let [sum] = features.sum("cents", [days(30)], |cents| *cents);
            let cards = builder.requests(payments, "verdicts").group_by_key();
            (cards.rolling(features, move |_, r| if r.is_complete(sum) { r[sum] } else { -r[sum] })).reply();
        });
        site.up(app, marking).await
    };
    site.write("payments", [("a", 7, oldest)]);
    let first = up(site.plain("v1"), &["payments", "labels"]).await;
    assert_eq!(site.pay("a", "1", 5).await, 905);
    drain(first).await;
    site.delete("v1-millstream-manifest");
    let _both = (up(site.v(1), &["labels"]).await, up(site.v(2), &[]).await);
    site.try_promote(Promotion::of("v2").accept_incomplete()).await.unwrap();
    assert_eq!(site.pay("a", "2", 1).await, -6);
}

#[tokio::test]
async fn join_many_and_a_horizon_of_top_values_do_not_depend_on_expired_records() {
    let looking_up = || {
        exact(|builder| {
            let (prices, baskets) = (
                builder.table::<String, i64>("labels"),
                builder.stream::<String, i64>("payments"),
            );
            let _ = (baskets.group_by_key()).top_values(Top::named("top", 2).horizon(millis(10)), |item| (*item, 1.0));
            let found = baskets.join_many(
                Joined::named("items"),
                &prices,
                |_, n| [n.to_string()],
                |_, rows| rows.len() as i64,
            );
            found.to("decisions");
        })
    };
    let site = Site::new(1);
    site.write("payments", [("a", 1, ago(40 * DAY))]);
    let _old = site.up(site.v(1), looking_up()).await;
    site.expire("v1-millstream-journal-payments");
    let _new = site.up(site.v(2), looking_up()).await;
    tokio::time::sleep(millis(100)).await;
    site.promote("v2").await;
}

/// The wall clock has passed the window, but event time has not.
#[tokio::test]
async fn an_open_window_depends_on_lost_records_until_event_time_has_closed_it() {
    let counting = || {
        exact(|builder| {
            let cards = builder.stream::<String, i64>("payments").group_by_key();
            let windows = cards.windowed_by(TimeWindows::of(millis(10)).grace(millis(10)));
            unwindowed(&windows.emit(EmitStrategy::OnWindowClose).count_with("counts")).to("decisions");
        })
    };
    let (site, start) = (Site::new(1), ago(HOUR));
    site.write("payments", [("a", 1, start)]);
    let old = site.up(site.v(1), counting()).await;
    site.expire("v1-millstream-journal-payments");
    let new = site.up(site.v(2), counting()).await;
    tokio::time::sleep(millis(100)).await;
    let rejection = site.try_promote(Promotion::of("v2")).await.unwrap_err();
    assert_says(&rejection, "until event time reaches");
    site.write("payments", [("b", 1, start + MINUTE)]);
    settle(&old).await;
    settle(&new).await;
    site.promote("v2").await;
    assert_eq!(site.values("decisions", "a"), [1]);
}
