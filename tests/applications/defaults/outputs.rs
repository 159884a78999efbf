//! Results that their topic would not keep, and topics that records choose.

use millstream::{
    ErrorKind,
    cluster::{Cluster, Isolation},
    internal::memory::hide_settings,
    prelude::*,
};

use super::{DAY, Outcome, Site, card, exact, now};
use crate::support::{records_in, skip_rejected};

fn configure(site: &Site, topic: &str, name: &str, value: &str) {
    let (mut admin, setting) = (site.cluster.admin("test").unwrap(), (name.to_owned(), value.to_owned()));
    admin.set_topic_configs(topic, &[setting], seconds(1)).unwrap();
}

/// Has a payment of each age in days, and an output that keeps a week.
fn site_with(ages: &[i64]) -> Site {
    let site = Site::new(1);
    configure(&site, "out", "retention.ms", "604800000");
    site.write("payments", ages.iter().map(|age| (card(0), *age, now() - age * DAY)));
    site
}

fn rekeyed_copy() -> Outcome<Topology> {
    exact(|b| b.stream::<String, i64>("payments").repartition().to("out"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_that_retention_would_delete_stops_until_one_of_its_remedies_is_applied() {
    type Remedy = fn(&Site) -> KafkaStreamsBuilder;
    let remedies: [(&str, Remedy); 3] = [
        ("raise retention.ms of out", |site| {
            configure(site, "out", "retention.ms", "-1");
            site.app()
        }),
        ("message.timestamp.type=LogAppendTime", |site| {
            configure(site, "out", "message.timestamp.type", "LogAppendTime");
            site.app()
        }),
        ("accept_expired_results=out", |site| {
            site.app().accept_expired_results("out")
        }),
    ];
    for (advice, apply) in remedies {
        let site = site_with(&[30, 29, 0]);
        let lenient = site.app().handlers(skip_rejected(Some("other")));
        let error = site.run_as(lenient, rekeyed_copy()).await.unwrap_err();
        assert!(error.contains(advice) && !error.contains("DESCRIBE_CONFIGS"), "{error}");
        site.run_as(apply(&site), rekeyed_copy()).await.unwrap();
        assert_eq!(site.output(), [30, 29, 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_late_record_stops_nothing() {
    let site = site_with(&[1, 30, 0]);
    let copy = exact(|b| b.stream::<String, i64>("payments").to("out"));
    site.run(copy).await.unwrap();
    assert_eq!(site.output(), [1, 30, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_old_records_after_a_current_one_are_a_backfill_unless_a_current_result_protects_them() {
    for is_protected in [true, false] {
        let site = site_with(&[&[0], &[30; 150][..]].concat());
        let topology = exact(|b| {
            let payments = b.stream::<String, i64>("payments");
            payments.filter(move |_, age| is_protected || *age > 0).to("out");
        });
        let app = site.start(site.app(), topology).await.unwrap();
        let error = app.finish(super::TIMEOUT).await.err().map(|error| error.to_string());
        app.close(CloseOptions::default()).await.ok();
        assert_eq!(
            error.map(|error| error.contains("raise retention.ms")),
            (!is_protected).then_some(true)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_current_record_may_end_the_windows_and_timers_from_before_a_quiet_spell() {
    let site = site_with(&[]);
    let old = (0..150).map(|n| (n.to_string(), 1, now() - 8 * DAY));
    site.write("payments", old.chain([(card(0), 1, now())]));
    let topology = exact(|b| {
        let payments = b.stream::<String, i64>("payments");
        let windows = TimeWindows::of(minutes(1)).grace(seconds(0));
        let counts = payments
            .group_by_key()
            .windowed_by(windows)
            .emit(EmitStrategy::OnWindowClose)
            .count();
        let alerts = payments.process_keyed("due", |_: &mut bool, event, out| match event {
            KeyedEvent::Record(_) => out.timer_in("due", minutes(1)),
            _ => out.emit(1_i64),
        });
        counts.updates().to_keyed_by("out", |window| window.key.clone());
        alerts.to("other");
    });
    configure(&site, "other", "retention.ms", "604800000");
    site.run(topology).await.unwrap();
    assert_eq!([site.output().len(), site.read("other").len()], [151, 150]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_retention_counts_as_a_week() {
    for (age, is_refused) in [(6, false), (8, true)] {
        let site = site_with(&[age]);
        configure(&site, "out", "retention.ms", "-1");
        hide_settings(&site.cluster, "out", true);
        let error = site.run(rekeyed_copy()).await.err();
        assert_eq!(
            error.map(|error| error.contains("DESCRIBE_CONFIGS")),
            is_refused.then_some(true)
        );
    }
}

/// Routes the second of three payments to `topic`.
async fn route(topic: &'static str, handlers: Handlers) -> (Site, Option<millstream::Error>) {
    let site = site_with(&[0]);
    site.write("payments", [1, 0].map(|n| (card(0), n, now())));
    let choose = move |_: &String, n: &i64| if *n == 1 { topic } else { "out" }.to_owned();
    let topology = exact(|b| b.stream::<String, i64>("payments").to_dynamic(choose));
    let app = site.start(site.app().handlers(handlers), topology).await.unwrap();
    let error = app.finish(super::TIMEOUT).await.err().and_then(|_| app.error());
    app.close(CloseOptions::default()).await.ok();
    (site, error)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_topic_name_is_an_error_of_its_record() {
    for name in ["two words", "", "__consumer_offsets"] {
        let (site, error) = route(name, skip_rejected(None)).await;
        assert_eq!(
            (site.output(), error.map(|error| error.to_string())),
            (vec![0, 0], None)
        );
    }
    let error = route("two words", Handlers::default()).await.1.unwrap();
    assert_eq!((error.kind(), error.context().offset), (ErrorKind::Production, Some(1)));
    let error = error.to_string();
    assert!(
        error.contains("production_handler=continue") && !error.contains("two words"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_for_a_missing_topic_is_skipped_only_as_a_dead_letter() {
    let (site, error) = route("missing", skip_rejected(Some("other"))).await;
    assert_eq!(
        (site.output(), error.map(|error| error.to_string())),
        (vec![0, 0], None)
    );
    assert_eq!(records_in(&site.cluster, "other", Isolation::ReadCommitted), 1);
    let error = route("missing", skip_rejected(None)).await.1.unwrap();
    assert_eq!(error.context().offset, Some(1), "{error}");
    assert!(
        error.to_string().contains("only if a dead-letter topic is set"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_fails_if_the_dead_letter_topic_stays_missing() {
    let site = site_with(&[]);
    let of_source = exact(|b| {
        b.stream(Consumed::<String, i64>::topic("payments").dead_letters("forgotten"))
            .to("out")
    });
    for (topology, topic) in [(rekeyed_copy(), Some("forgotten")), (of_source, None)] {
        let app = site.app().handlers(skip_rejected(topic));
        let error = site
            .start(app.missing_topic_timeout(millis(200)), topology)
            .await
            .unwrap_err();
        assert!(
            error.contains("dead-letter topics are missing or not authorized: forgotten"),
            "{error}"
        );
    }
}
