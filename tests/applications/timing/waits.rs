//! Results wait for each source as long as it says, and the log names the cause.
use super::*;

/// Returns the first explanation of why a payment has no result, while two partitions are empty.
async fn explanation(site: &Site, topology: Topology) -> String {
    let _app = site.start(topology).await;
    site.write("payments", [(card(0), now(), now())]);
    assert!(within(TIMEOUT, || !site.log("results wait").is_empty()).await);
    site.log("results wait").remove(0)
}

#[tokio::test]
async fn the_log_says_that_a_record_waits_for_sort_within() {
    let site = Site::new("sorting", 3);
    let line = explanation(
        &site,
        exact(|b| site.list(&b.stream(site.source("payments").sort_within(minutes(10))))),
    )
    .await;
    assert!(
        line.contains("sort_within") && line.contains(file!().trim_end_matches("waits.rs")),
        "{line}"
    );
}

#[tokio::test]
async fn the_log_says_that_a_record_waits_for_max_delay() {
    let site = Site::new("delaying", 3);
    let topology = exact(|b| {
        b.event_time(EventTime::default().max_delay(minutes(10)));
        site.list(&b.stream(site.source("payments")));
    });
    let line = explanation(&site, topology).await;
    assert!(line.contains("max_delay (600s)"), "{line}");
}

/// Payments arrive live. A job then writes records of last year, an hour of them in each second.
async fn continues_during_a_backfill(site: &Site, topic: &str) {
    let _app = site
        .start(exact(|b| {
            site.list(
                &b.stream(site.source("payments"))
                    .merge(&b.stream(site.source("refunds"))),
            )
        }))
        .await;
    let pay = || {
        site.write("payments", (0..9).map(|n| (card(n), now(), now())));
        site.output().into_iter().max()
    };
    assert!(within(TIMEOUT, || pay().is_some()).await);
    let start = now();
    let has_continued = within(seconds(45), || {
        site.write(
            topic,
            (0..9).map(|n| (card(n), start - 365 * DAY + 3_600 * (now() - start), now())),
        );
        pay() > Some(start + 4 * SECOND)
    });
    assert!(has_continued.await, "no live payment has had a result for 40 s");
    assert_eq!(site.log(".max_delay("), Vec::<String>::new());
}

#[tokio::test]
async fn a_backfill_of_a_quiet_topic_does_not_stop_the_live_results() {
    continues_during_a_backfill(&Site::new("backfill", 3), "refunds").await;
}

#[tokio::test]
async fn a_backfill_of_the_live_topic() {
    continues_during_a_backfill(&Site::new("mixed", 3), "payments").await;
}

fn joined(site: &Site, customers: Consumed<String, i64>) -> Topology {
    exact(|b| {
        let (payments, customers) = (b.stream::<String, i64>(site.topic("payments")), b.table(customers));
        payments
            .left_join(&customers, |time, row| time - row.unwrap_or(&0))
            .to(site.topic("out"));
    })
}

#[tokio::test]
async fn a_source_is_awaited_for_its_own_max_delay() {
    let site = Site::new("mirror", 1);
    let mirror = Consumed::topic(site.topic("customers")).max_delay(minutes(10));
    let (app, time) = (site.start(joined(&site, mirror)).await, now());
    site.write("payments", [(card(0), 7, time)]);
    assert!(within(TIMEOUT, || !site.log("max_delay of its source (600s)").is_empty()).await);
    site.write("customers", [(card(0), 2, time - 1), (card(1), 0, now())]);
    assert!(within(TIMEOUT, || site.output() == [5]).await);
    let report = || app.metrics_handle().report().tasks.remove(0).partitions;
    let has_delay = || {
        report()
            .iter()
            .any(|own| own.topic.contains("customers") && own.delay_seconds >= Some(2.0))
    };
    assert!(within(TIMEOUT, has_delay).await);
}

#[tokio::test]
async fn a_quiet_table_with_a_short_max_delay_does_not_wait_for_the_usual_one() {
    let site = Site::new("prompt", 1);
    let topology = exact(|b| {
        b.event_time(EventTime::default().max_delay(minutes(10)));
        let customers = b.table(Consumed::<String, i64>::topic(site.topic("customers")).max_delay(millis(20)));
        b.stream::<String, i64>(site.topic("payments"))
            .left_join(&customers, |n, _| *n)
            .to(site.topic("out"));
    });
    let _app = site.start(topology).await;
    site.write("payments", [(card(0), 7, now())]);
    assert!(within(TIMEOUT, || site.output() == [7]).await);
}

#[tokio::test]
async fn the_log_says_once_which_quiet_source_delays_results_and_what_its_producers_allow() {
    let site = Site::new("advised", 1);
    let app = site
        .start(joined(&site, Consumed::topic(site.topic("customers"))))
        .await;
    sleep(seconds(1)).await;
    site.write("customers", [(card(0), 0, now())]);
    let is_logged = || {
        site.write("payments", [(card(0), 1, now())]);
        !site.log("a quiet source").is_empty()
    };
    assert!(within(TIMEOUT, is_logged).await);
    let lines = site.log("a quiet source");
    assert!(
        lines.len() == 1 && lines[0].contains("customers-0") && lines[0].contains("allows `.max_delay("),
        "{lines:#?}"
    );
    assert_eq!((site.log(" WARN "), app.stall()), (Vec::new(), None));
}
