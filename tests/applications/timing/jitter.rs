//! Health tells the jitter of producers from faults, and one record does not decide the advice.
use super::*;

/// Writes records that are this far behind the first. Returns the line about them, all records out of order, and the faults.
async fn disorder(site: &Site, source: Consumed<String, i64>, behind_ms: &[i64]) -> (String, u64, u64) {
    let time = now();
    site.write(
        "payments",
        [0].iter().chain(behind_ms).map(|ms| (card(0), time - ms, time - ms)),
    );
    let app = site
        .catch_up(exact(|b| {
            drop(b.stream(source).group_by_key().reduce_with(|_, last| *last, "last"))
        }))
        .await;
    assert!(within(TIMEOUT, || !site.log("behind their partition").is_empty()).await);
    let (line, counts) = (site.log("behind their partition").remove(0), app.metrics());
    (line, counts.records_out_of_order, counts.records_misordered)
}

#[tokio::test]
async fn jitter_is_counted_but_is_no_fault() {
    for (name, bound) in [("jitter", None), ("short", Some(millis(10)))] {
        let site = Site::new(name, 1);
        let source = bound
            .into_iter()
            .fold(Consumed::topic(site.topic("payments")), Consumed::sort_within);
        let (line, all, faults) = disorder(&site, source, &[80; 1_000]).await;
        assert!(
            line.contains(" INFO ") && line.contains("sort_within(millis(120))"),
            "{line}"
        );
        assert_eq!((all, faults), (1_000, 0));
    }
}

#[tokio::test]
async fn the_same_disorder_of_event_times_is_a_fault() {
    let site = Site::new("devices", 1);
    let (line, all, faults) = disorder(&site, site.source("payments").sort_within(Duration::ZERO), &[80; 1_000]).await;
    assert!(line.contains(" WARN "), "{line}");
    assert_eq!((all, faults), (1_000, 1_000));
}

#[tokio::test]
async fn one_old_record_does_not_decide_the_advised_bound() {
    for (name, old_ms) in [("month", 30 * DAY), ("hours", 2 * HOUR)] {
        let (site, mut behind_ms) = (Site::new(name, 1), vec![80; 1_000]);
        behind_ms[0] = old_ms;
        let (line, all, faults) = disorder(&site, Consumed::topic(site.topic("payments")), &behind_ms).await;
        let parts = [
            " WARN ",
            "sort_within(millis(120))",
            "payments-0 offset 1 at 20",
            "behind offset 0",
        ];
        assert!(parts.iter().all(|part| line.contains(part)), "{line}");
        assert!(line.split_whitespace().any(|word| word == "count=1"), "{line}");
        assert_eq!((all, faults), (1_000, 1));
    }
}

#[tokio::test]
async fn a_timestamp_in_seconds_is_named_and_gets_no_bound() {
    let site = Site::new("unit", 1);
    let (line, ..) = disorder(&site, Consumed::topic(site.topic("payments")), &[now() - now() / 1_000]).await;
    assert!(line.contains("in seconds") && !line.contains("sort_within"), "{line}");
}
