//! Promotions that would be wrong although the versions have the same delays.
use millstream::versions::{Correction, InDoubt};

use super::{
    delays::Minutes,
    tables::{Database, summing},
    *,
};
use crate::support::{drain, set_topic_config, skip_failed};

impl Site {
    async fn assert_needs(&self, id: &str, flag: &str, cause: &str) {
        let rejection = self.try_promote(Promotion::of(id)).await.unwrap_err();
        assert_says(&rejection, flag);
        assert_says(&rejection, cause);
    }
}

/// Counts each minute, and waits five more for the card `slow`.
fn by_two_routes(slow: &'static str) -> Topology {
    exact(|builder| {
        let payments = builder.stream::<String, i64>("payments");
        for (name, grace) in [("fast", 0), ("slow", 5)] {
            let own = payments
                .filter(move |card, _| (card == slow) == (grace > 0))
                .group_by_key();
            let windows = own.windowed_by(TimeWindows::of(minutes(1)).grace(minutes(grace)));
            let counts = windows.emit(EmitStrategy::OnWindowClose).count_with(name).to_stream();
            counts.map(|w, n| (w.key.clone(), n.unwrap_or(0))).to("decisions");
        }
    })
}

#[tokio::test]
async fn a_filter_that_chooses_between_two_delays_is_in_doubt() {
    let run = Minutes::new(by_two_routes("a"), by_two_routes("b")).await;
    (run.site.assert_needs("v2", "--accept-doubt", "through another delay")).await;
}

#[tokio::test]
async fn a_sink_that_is_added_to_a_table_with_expired_rows_is_incomplete() {
    let site = Site::new(1);
    set_topic_config(&site.cluster, "table", "cleanup.policy", "compact,delete");
    set_topic_config(&site.cluster, "table", "retention.ms", &(30 * DAY).to_string());
    site.write("payments", [("a", 5, ago(20 * DAY))]);
    let _old = site.up(site.v(1), summing("payments", 1, "table")).await;
    site.expire("table");
    let with_sink = site.v(2).sink("table", Database::default());
    let _new = site.up(with_sink, summing("payments", 1, "table")).await;
    site.assert_needs("v2", "--accept-incomplete", "would never get").await;
}

#[tokio::test]
async fn an_erasure_from_a_sink_without_offsets_is_in_doubt() {
    let (site, database) = (Site::new(1), Database::default());
    let app = |n| site.v(n).sink("decisions", database.clone());
    site.write("payments", [("a", 5, ago(DAY))]);
    let _old = site.up(app(1), summing("payments", 1, "decisions")).await;
    let source = Consumed::topic("payments").correct(|_: &String, _, _| Correction::Drop);
    let _new = site.up(app(2), summing(source, 1, "decisions")).await;
    site.assert_needs("v2", "--accept-doubt", "stores no offset").await;
}

#[tokio::test]
async fn a_longer_ttl_puts_a_table_in_doubt_whose_expiries_another_output_gets() {
    let expiring = |ttl| {
        exact(|builder| {
            let cards = builder.stream::<String, i64>("payments").group_by_key();
            let last = cards.reduce_with(|_, n| *n, Materialized::named("last").ttl(minutes(ttl)));
            last.to_stream().to("table");
            last.to_stream().map_values(|n| n.unwrap_or(-1)).to("decisions");
        })
    };
    let run = Minutes::new(expiring(1), expiring(5)).await;
    (run.site.assert_needs("v2", "--accept-doubt", "table is in doubt")).await;
}

#[tokio::test]
async fn calls_that_a_dead_version_holds_for_longer_are_incomplete() {
    let alerting = |grace| {
        exact(|builder| {
            let cards = builder.stream::<String, i64>("payments").group_by_key();
            let windows = cards.windowed_by(TimeWindows::of(minutes(1)).grace(minutes(grace)));
            let counts = windows.emit(EmitStrategy::OnWindowClose).count_with("counts");
            counts
                .to_stream()
                .map(|w, n| (w.key.clone(), n.unwrap_or(0)))
                .for_each(|_, _| ());
        })
    };
    let mut run = Minutes::new(alerting(5), alerting(0)).await;
    drain(run.apps.remove(0)).await;
    let forced = run.site.try_promote(Promotion::of("v2").force(InDoubt::Repeat));
    assert_says(&forced.await.unwrap_err(), "--accept-incomplete");
}

#[tokio::test]
async fn a_dead_letter_from_before_the_journal_makes_a_total_incomplete() {
    let site = Site::new(1);
    let handlers = || Handlers {
        dead_letter_topic: Some("labels".into()),
        ..skip_failed()
    };
    let failing_on = |bad| {
        exact(|builder| {
            let payments = builder.stream::<String, i64>("payments");
            sums(&payments.try_map_values(move |n| (*n != bad).then_some(*n).ok_or("a bug"))).to("decisions");
        })
    };
    site.write("payments", [("a", 1, ago(HOUR)), ("a", 10, ago(HOUR))]);
    drain(site.up(site.plain("v1").handlers(handlers()), failing_on(10)).await).await;
    let _old = site.up(site.v(1).handlers(handlers()), failing_on(0)).await;
    let _new = site.up(site.v(2).handlers(handlers()), failing_on(0)).await;
    site.assert_needs("v2", "--accept-incomplete", "counts both").await;
}

#[tokio::test]
async fn a_follower_of_a_recreated_journal_is_incomplete() {
    let site = Site::new(1);
    site.write("payments", [("a", 5, ago(HOUR))]);
    drain(site.up(site.v(1), summing("payments", 1, "decisions")).await).await;
    site.delete("v1-millstream-journal-payments");
    site.write("payments", [("a", 1, now_ms())]);
    let _old = site.up(site.v(1), summing("payments", 1, "decisions")).await;
    let _new = site.up(site.v(2), summing("payments", 1, "decisions")).await;
    (site.assert_needs("v2", "--accept-incomplete", "lacks the records of payments")).await;
}

#[tokio::test]
async fn a_row_with_a_recent_broker_timestamp_and_older_input_than_the_journal_stays() {
    let site = Site::new(1);
    set_topic_config(&site.cluster, "table", "message.timestamp.type", "LogAppendTime");
    let copying = |factor| {
        exact(|builder| {
            let payments = builder.stream::<String, i64>("payments");
            payments.map_values(move |n| n * factor).to("table");
        })
    };
    site.write("payments", [("old", 5, ago(20 * DAY))]);
    let (_first, second) = (
        site.up(site.v(1), copying(1)).await,
        site.up(site.v(2), copying(2)).await,
    );
    site.expire("v2-millstream-journal-payments");
    site.write("payments", [("new", 1, now_ms())]);
    settle(&second).await;
    site.promote("v2").await;
    let _third = site.up(site.v(3), copying(2)).await;
    site.assert_needs("v3", "--accept-doubt", "the brokers' timestamps")
        .await;
    site.try_promote(Promotion::of("v3").accept_doubt()).await.unwrap();
    assert_eq!(site.table(), rows([("new", 2), ("old", 10)]));
}

#[tokio::test]
async fn timers_are_in_doubt_while_a_source_of_only_the_old_version_is_ahead() {
    let site = Site::new(1);
    site.write("payments", [("a", 1, ago(2 * HOUR))]);
    site.write("labels", [("a", 1, ago(HOUR))]);
    let old = exact(|builder| {
        builder.stream::<String, i64>("payments").to("decisions2");
        sums(&builder.stream::<String, i64>("labels").repartition()).to("decisions");
    });
    let new = exact(|builder| unconfirmed_payments(&builder.stream("payments")).to("verdicts"));
    let _apps = (site.up(site.v(1), old).await, site.up(site.v(2), new).await);
    site.assert_needs("v2", "--accept-doubt", "v1 also reads labels").await;
}
