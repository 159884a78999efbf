//! Versions whose source has `sort_within`.
use super::*;

/// Writes the time since the card's previous payment. The value of a payment is its time.
fn gaps(bound_s: u64) -> Topology {
    exact(|builder| {
        let payments = builder.stream(Consumed::<String, i64>::from("payments").sort_within(seconds(bound_s)));
        let gaps = payments.process_keyed("previous", |previous: &mut i64, event, out| {
            if let KeyedEvent::Record(time) = event {
                out.emit(time - std::mem::replace(previous, *time));
            }
        });
        gaps.to("decisions");
    })
}

#[tokio::test]
async fn promotions_and_restarts_keep_the_order() {
    let (site, first, rounds) = (Site::new(2), ago(DAY), std::cell::Cell::new(0));
    // Each card pays every 100 ms, and each four payments arrive in reverse order.
    let pay = || {
        let round = rounds.replace(rounds.get() + 1);
        let times = (1..=4).rev().map(|n| 100 * (4 * round + n));
        site.write(
            "payments",
            times.flat_map(|time| CARDS.map(|card| (card, time, first + time))),
        );
    };
    let traffic = async {
        loop {
            pay();
            tokio::time::sleep(millis(50)).await;
        }
    };
    let progress = async || {
        let before = site.read("decisions").len();
        site.until("there are results", || site.read("decisions").len() > before + 400)
            .await;
    };
    let deployments = async {
        let old = site.start(site.first(), gaps(3)).await;
        progress().await;
        let new = site.start(site.second(), gaps(2)).await;
        progress().await;
        site.close(new).await.unwrap();
        let new = site.start(site.second(), gaps(2)).await;
        site.promote("v2").await;
        site.close(old).await.unwrap();
        site.close(new).await.unwrap();
        let (old, new) = (
            site.start(site.first(), gaps(3)).await,
            site.start(site.second(), gaps(2)).await,
        );
        progress().await;
        // It has the longer bound, which this input does not need.
        assert_says(
            &site.try_promote(Promotion::of("v1")).await.unwrap_err(),
            "v1 waits 1000 ms longer",
        );
        site.try_promote(Promotion::of("v1").accept_doubt()).await.unwrap();
        progress().await;
        (old, new)
    };
    let (old, new) = tokio::select! {
        () = traffic => unreachable!(),
        apps = deployments => apps,
    };
    old.until_caught_up(TIMEOUT).await.unwrap();
    for card in CARDS {
        assert_eq!(site.values("decisions", card), vec![100; 4 * rounds.get() as usize]);
    }
    assert_eq!([old, new].map(|app| app.metrics().records_out_of_order), [0, 0]);
}

#[tokio::test]
async fn a_journal_must_keep_the_records_that_wait() {
    let (site, hour_s) = (Site::new(1), 3_600);
    let first = |retention| site.plain("v1").journal(retention);
    let own = site.rejection(first(minutes(119)), gaps(hour_s)).await;
    assert_says(&own, "give v1 a journal of at least 7200s");
    assert!(site.cluster.topics().iter().all(|topic| !topic.starts_with("v1-")));

    let _live = site.start(first(hours(2)), gaps(hour_s)).await;
    let followed = site.rejection(site.second(), gaps(hour_s + 1)).await;
    assert_says(&followed, "give v1 a journal of at least 7202s");
    let _follower = site.start(site.second(), gaps(hour_s)).await;
}

mod extended {
    use std::{
        cell::Cell,
        time::{Duration, Instant},
    };

    use super::*;

    /// Longer than a promotion may be without progress.
    const BOUND: Duration = Duration::from_secs(10);

    /// Writes a record for each card every 50 ms, dated `behind_ms` ago, whose value is the number of the round.
    async fn traffic(site: &Site, topic: &str, behind_ms: i64, rounds: &Cell<i64>) {
        loop {
            site.write(topic, CARDS.map(|card| (card, rounds.get(), now_ms() - behind_ms)));
            rounds.update(|count| count + 1);
            tokio::time::sleep(millis(50)).await;
        }
    }

    /// Multiplies each payment by the rate of its card, after a repartition.
    fn converted() -> Topology {
        exact(|builder| {
            let rates = builder.table(Consumed::<String, i64>::from("labels").sort_within(BOUND));
            let payments = builder.stream(Consumed::<String, i64>::from("payments").sort_within(BOUND));
            let by_card = payments.select_key(|card, _| card.to_lowercase());
            by_card.join(&rates, |cents, rate| cents * rate).to("decisions");
        })
    }

    #[tokio::test]
    async fn records_that_wait_for_a_quiet_table_are_no_lag() {
        let (site, paid) = (Site::new(2), Cell::new(0));
        site.write("labels", CARDS.map(|card| (card, 2, ago(HOUR))));
        let deployments = async {
            let old = site.start(site.first(), converted()).await;
            let new = site.start(site.second(), converted()).await;
            site.until("there are results", || !site.read("decisions").is_empty())
                .await;
            // The table's clock now stands until it has been idle for the bound.
            site.write("labels", CARDS.map(|card| (card, 2, now_ms())));
            tokio::time::sleep(seconds(1)).await;
            site.promote_within(Promotion::of("v2"), minutes(1)).await.unwrap();
            (old, new)
        };
        let (_old, new) = tokio::select! {
            () = traffic(&site, "payments", 0, &paid) => unreachable!(),
            apps = deployments => apps,
        };
        new.finish(TIMEOUT).await.unwrap();
        for card in CARDS {
            assert_eq!(
                site.values("decisions", card),
                Vec::from_iter((0..paid.get()).map(|n| 2 * n))
            );
        }
    }

    #[tokio::test]
    async fn a_promotion_waits_for_a_partition_that_has_just_gone_quiet_if_its_timeout_allows() {
        let (site, first) = (Site::new(2), ago(DAY));
        let _old = site.up(site.first(), gaps(15)).await;
        let new = site.up(site.second(), gaps(15)).await;
        // One partition passes the bound, and the other keeps its records until it has been idle for that long.
        site.write("payments", CARDS.map(|card| (card, 0, first)));
        site.write("payments", [1_000, 20_000].map(|time| ("a", time, first + time)));
        site.until("there are results", || site.values("decisions", "a").len() == 2)
            .await;
        assert_says(
            &site.promote_within(Promotion::of("v2"), seconds(30)).await.unwrap_err(),
            "can take 30 s",
        );
        site.promote_within(Promotion::of("v2"), minutes(1)).await.unwrap();
        new.finish(TIMEOUT).await.unwrap();
        assert_eq!(site.values("decisions", "a"), [0, 1_000, 19_000]);
        assert_eq!(site.read("decisions").len(), CARDS.len() + 2);
    }

    #[tokio::test]
    async fn a_follower_with_a_longer_bound_is_promoted() {
        let (site, paid) = (Site::new(2), Cell::new(0));
        let version = |bound| {
            exact(|builder| {
                builder
                    .stream(Consumed::<String, i64>::from("payments").sort_within(bound))
                    .to("decisions")
            })
        };
        let deployments = async {
            let old = site.start(site.first(), version(seconds(1))).await;
            let new = site.start(site.second(), version(BOUND)).await;
            tokio::time::sleep(BOUND + seconds(1)).await;
            site.promote_within(Promotion::of("v2"), minutes(1)).await.unwrap();
            (old, new)
        };
        let (_old, new) = tokio::select! {
            () = traffic(&site, "payments", 0, &paid) => unreachable!(),
            apps = deployments => apps,
        };
        new.finish(TIMEOUT).await.unwrap();
        for card in CARDS {
            assert_eq!(site.values("decisions", card), Vec::from_iter(0..paid.get()));
        }
    }

    #[tokio::test]
    async fn a_follower_that_does_not_sort_is_told_to() {
        let (site, paid) = (Site::new(2), Cell::new(0));
        let version = |payments: Consumed<String, i64>| exact(|builder| builder.stream(payments).to("decisions"));
        let payments = || Consumed::from("payments");
        let deployments = async {
            let _old = site
                .start(site.first(), version(payments().sort_within(seconds(2))))
                .await;
            let _new = site.start(site.second(), version(payments())).await;
            site.until("there are results", || !site.read("decisions").is_empty())
                .await;
            site.promote_within(Promotion::of("v2"), seconds(30)).await.unwrap_err()
        };
        tokio::select! {
            () = traffic(&site, "payments", 0, &paid) => unreachable!(),
            error = deployments => assert_says(&error, "v1 sorts payments"),
        }
    }

    #[tokio::test]
    async fn a_source_that_cannot_reach_the_switch_does_not_pause_the_service_until_the_timeout() {
        for is_written_by in [false, true] {
            let (site, rounds) = (Site::new(2), Cell::new(0));
            let labels = Consumed::<String, i64>::from("labels");
            let version = exact(|builder| {
                builder.stream::<String, i64>("payments").to("decisions");
                let labels = match is_written_by {
                    true => labels.written_by("absent"),
                    false => labels.sort_within(seconds(1)),
                };
                builder.stream(labels).to("decisions2");
            });
            let deployments = async {
                let _old = site
                    .start(
                        site.first(),
                        exact(|builder| builder.stream::<String, i64>("payments").to("decisions")),
                    )
                    .await;
                let _new = site.start(site.second(), version).await;
                site.until("there are results", || !site.read("decisions").is_empty())
                    .await;
                let began = Instant::now();
                let error = site.promote_within(Promotion::of("v2"), minutes(2)).await.unwrap_err();
                assert_says(&error, "the sorted source labels-");
                assert_says(
                    &error,
                    if is_written_by {
                        "close_when_idle"
                    } else {
                        "longer timeout"
                    },
                );
                assert!(began.elapsed() < minutes(1), "{:?}", began.elapsed());
            };
            let labels = async {
                match is_written_by {
                    true => std::future::pending().await,
                    false => traffic(&site, "labels", HOUR, &rounds).await,
                }
            };
            tokio::select! {
                _ = async { tokio::join!(traffic(&site, "payments", 0, &rounds), labels) } => unreachable!(),
                () = deployments => {}
            }
        }
    }
}

#[tokio::test]
async fn waiting_records_whose_event_time_has_changed_stop_the_application() {
    let (site, start) = (Site::new(1), ago(DAY));
    let copying = |shift_ms: i64| {
        let source = Consumed::<String, i64>::from("payments").event_time(move |ms| start + ms + shift_ms);
        exact(|builder| sums(&builder.stream(source.sort_within(hours(1)))).to("decisions"))
    };
    site.write("payments", [("a", 0, start), ("a", 2 * HOUR, start + 2 * HOUR)]);
    let app = site.start(site.plain("v1"), copying(0)).await;
    (site.until("the first record is processed", || site.read("decisions").len() == 1)).await;
    site.close(app).await.unwrap();
    let error = site.run_as(site.plain("v1"), copying(-3 * HOUR)).await.unwrap_err();
    assert_eq!(error.kind(), millstream::ErrorKind::OffsetsLost, "{error}");
    assert_says(&error.to_string(), "restore the event_time function");
    site.finish(site.plain("v1"), copying(0)).await;
    assert_eq!(site.values("decisions", "a"), [0, 2 * HOUR]);
}
