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
        site.promote("v1").await;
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
    use std::time::Duration;

    use super::*;

    /// Longer than a promotion may be without progress.
    const BOUND: Duration = Duration::from_secs(10);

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
        let (site, paid) = (Site::new(2), std::cell::Cell::new(0));
        site.write("labels", CARDS.map(|card| (card, 2, ago(HOUR))));
        let traffic = async {
            loop {
                site.write("payments", CARDS.map(|card| (card, paid.get(), now_ms())));
                paid.update(|count| count + 1);
                tokio::time::sleep(millis(50)).await;
            }
        };
        let deployments = async {
            let old = site.start(site.first(), converted()).await;
            let new = site.start(site.second(), converted()).await;
            site.until("there are results", || !site.read("decisions").is_empty())
                .await;
            // The table's clock now stands until it has been idle for the bound.
            site.write("labels", CARDS.map(|card| (card, 2, now_ms())));
            tokio::time::sleep(seconds(1)).await;
            site.promote("v2").await;
            (old, new)
        };
        let (_old, new) = tokio::select! {
            () = traffic => unreachable!(),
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
    async fn a_promotion_waits_for_a_partition_that_has_just_gone_quiet_until_its_timeout() {
        let (site, first) = (Site::new(2), ago(DAY));
        let _old = site.up(site.first(), gaps(25)).await;
        let new = site.up(site.second(), gaps(25)).await;
        // One partition passes the bound, and the other keeps its records until it has been idle for that long.
        site.write("payments", CARDS.map(|card| (card, 0, first)));
        site.write("payments", [1_000, 30_000].map(|time| ("a", time, first + time)));
        site.until("there are results", || site.values("decisions", "a").len() == 2)
            .await;
        let cluster = site.cluster.clone();
        let hurried = tokio::task::spawn_blocking(move || Promotion::of("v2").timeout(seconds(9)).run(&cluster));
        assert_says(
            &hurried.await.unwrap().unwrap_err().to_string(),
            "with a longer timeout",
        );
        site.promote("v2").await;
        new.finish(TIMEOUT).await.unwrap();
        assert_eq!(site.values("decisions", "a"), [0, 1_000, 29_000]);
        assert_eq!(site.read("decisions").len(), CARDS.len() + 2);
    }
}
