//! Switches between versions, as callers and consumers see them.
use millstream::versions::InDoubt;

use super::*;
use crate::support::drain;

#[tokio::test]
async fn a_rollback_finds_the_feature_that_the_next_version_had_renamed() {
    let site = Site::new(1);
    site.write("payments", [("a", 900, ago(2 * DAY))]);
    let old = site.up(site.first(), service(1)).await;
    site.expire("payments");
    let new = site.up(site.second(), service(10)).await;
    site.promote("v2").await;
    // Both keep their stored roles, although their settings say otherwise.
    drain(old).await;
    drain(new).await;
    let _both = (
        site.up(site.second(), service(10)).await,
        site.up(site.first(), service(1)).await,
    );
    assert_eq!(site.pay("b", "1", 5).await, 50);
    site.promote("v1").await;
    assert_eq!(site.pay("a", "2", 1).await, 901);
    assert_eq!((site.pay("b", "1", 5).await, site.pay("b", "3", 1).await), (50, 6));
    assert_eq!(site.values("decisions", "b"), [50, 6]);
}

#[tokio::test]
async fn a_retry_gets_its_first_reply_from_a_version_with_a_repartition_and_a_call() {
    let site = Site::new(3);
    let _old = site.up(site.first(), service(1)).await;
    let scored = exact(|builder| {
        let payments = builder.requests(Consumed::topic("payments").repartition(), "verdicts");
        echo(&totals(&payments, 30, 10)).reply();
    });
    let _new = site.up(site.second(), scored).await;
    let pay_all = async |id| futures::future::join_all(CARDS.map(|card| site.pay(card, id, 100))).await;
    assert_eq!(pay_all("1").await, [100; 8]);
    site.promote("v2").await;
    assert_eq!((pay_all("1").await, pay_all("2").await), (vec![100; 8], vec![2_000; 8]));
    site.promote("v1").await;
    assert_eq!((pay_all("2").await, pay_all("3").await), (vec![2_000; 8], vec![300; 8]));
}

/// The memory limit holds a few hundred records. The second version has other tokens, and other replies for half of the requests.
#[tokio::test]
async fn a_retry_gets_its_first_reply_if_the_stored_replies_exceed_the_memory() {
    let replying = |source: Consumed<String, i64>, factor: i64| {
        exact(|builder| {
            let requests = builder.requests(source, "verdicts");
            requests.map_values(move |n| n + factor * (n % 2)).reply();
        })
    };
    let (site, limit) = (Site::new(2), 64 << 10);
    let client = site.cluster.requester::<String, i64, i64>("payments", "verdicts");
    let client = client.unwrap().timeout(TIMEOUT);
    let check = async |numbers: std::ops::Range<i64>, factor: i64| {
        let ask = async |n: i64| client.request(n.to_string(), n).id("1").await.unwrap();
        let replies = futures::future::join_all(numbers.clone().map(ask)).await;
        assert_eq!(replies, Vec::from_iter(numbers.map(|n| n + factor * (n % 2))));
    };
    let up = async |n, source, factor| {
        site.up(site.v(n).uncommitted_bytes(limit), replying(source, factor))
            .await
    };
    let _first = up(1, Consumed::topic("payments"), 0).await;
    check(0..600, 0).await;
    let _second = up(2, Consumed::topic("payments"), 10_000).await;
    site.promote("v2").await;
    check(600..900, 10_000).await;
    let _third = up(3, Consumed::topic("payments").repartition(), 20_000).await;
    site.promote("v3").await;
    check(0..600, 0).await;
    check(600..900, 10_000).await;
    check(900..902, 20_000).await;
}

#[tokio::test]
async fn partitions_that_are_added_under_traffic_need_only_a_follower() {
    let site = Site::new(2);
    site.write("payments", CARDS.map(|card| (card, 100, ago(DAY))));
    drain(site.up(site.first(), service(1)).await).await;
    site.expire("payments");
    site.write("payments", CARDS.map(|card| (card, 10, ago(2 * HOUR))));
    site.cluster.add_partitions("payments", 5).unwrap();
    site.write("payments", CARDS.map(|card| (card, 1, ago(HOUR))));
    assert_says(&site.rejection(site.first(), service(1)).await, "start a follower");
    assert_says(
        &site.rejection(site.second(), service(1)).await,
        "Consumed::repartition()",
    );
    let grown = service_of(Consumed::topic("payments").repartition(), 30, 1);
    let new = site.second().start_on(site.cluster.clone(), grown).await.unwrap();
    assert_says(
        &site.try_promote(Promotion::of("v2")).await.unwrap_err(),
        "force the promotion",
    );
    let promoted = site
        .try_promote(Promotion::of("v2").force(InDoubt::Repeat))
        .await
        .unwrap();
    drain(new).await;
    assert_eq!(promoted.in_doubt, None);
    for card in CARDS {
        assert_eq!(site.values("decisions", card), [100, 110, 111]);
    }
}

#[tokio::test]
async fn a_forced_promotion_reports_the_results_that_a_crashing_version_has_left() {
    for (in_doubt, expected) in [(InDoubt::Repeat, [1, 13, 2].as_slice()), (InDoubt::Omit, &[1, 2])] {
        let (site, time) = (Site::new(1), ago(HOUR));
        let failing_on = |amount: i64| {
            exact(|builder| {
                let payments = builder.stream(Consumed::<String, i64>::topic("payments").repartition());
                payments
                    .try_map_values(move |cents| (*cents != amount).then_some(*cents).ok_or("no score"))
                    .to("decisions");
            })
        };
        site.write("payments", [("a", 1, time - 10)]);
        let old = site.up(site.first(), failing_on(13)).await;
        site.write("payments", [("a", 13, time)]);
        crate::support::error_of(&old).await;
        drop(old);
        let new = site.up(site.second(), failing_on(0)).await;
        let promoted = site.try_promote(Promotion::of("v2").force(in_doubt)).await.unwrap();
        assert_eq!(promoted.in_doubt, Some(time..=time));
        site.write("payments", [("a", 2, time + 10)]);
        drain(new).await;
        assert_eq!(site.values("decisions", "a"), expected);
        assert_says(&site.rejection(site.first(), failing_on(13)).await, "v1 is retired");
    }
}

#[tokio::test]
async fn a_rejected_deployment_names_the_procedure_that_makes_its_change() {
    let (site, time) = (Site::new(1), ago(HOUR));
    let counts = |size| {
        exact(|builder| {
            let cards = builder.stream::<String, i64>("payments").group_by_key();
            unwindowed(
                &cards
                    .windowed_by(TimeWindows::of(minutes(size)).grace(seconds(0)))
                    .count_with("counts"),
            )
            .to("decisions");
        })
    };
    site.write("payments", [("a", 1, time)]);
    drain(site.up(site.plain("v1"), counts(1)).await).await;
    let plan = site
        .plain("v1")
        .dry_run_on(site.cluster.clone(), counts(5))
        .await
        .unwrap();
    assert_says(&plan.to_string(), "docs/versions.md");
    assert_says(&site.rejection(site.plain("v1"), counts(5)).await, "docs/versions.md");
    let (_old, new) = (
        site.up(site.first(), counts(1)).await,
        site.up(site.second(), counts(5)).await,
    );
    site.promote("v2").await;
    site.write("payments", [("a", 1, time + 2 * MINUTE)]);
    drain(new).await;
    assert_eq!(site.values("decisions", "a"), [1, 2]);
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn a_live_version_that_cannot_keep_up_is_replaced() {
        let (site, time) = (Site::new(1), ago(HOUR));
        let taking = |ms: u64| {
            exact(|builder| {
                let payments = builder.stream::<String, i64>("payments");
                payments
                    .peek(move |_, _| std::thread::sleep(millis(ms)))
                    .to("decisions");
            })
        };
        let (_old, new) = (
            site.up(site.first(), taking(50)).await,
            site.up(site.second(), taking(0)).await,
        );
        site.write("payments", (0..250).map(|n| ("a", n, time + n)));
        site.promote("v2").await;
        drain(new).await;
        assert_eq!(site.values("decisions", "a"), Vec::from_iter(0..250));
    }
}
