//! Followers and promotions that would not be exact.
use millstream::internal::versions;

use super::*;
use crate::support::{drain, error_of};

#[tokio::test]
async fn a_start_that_cannot_be_a_version_says_why_and_writes_nothing() {
    let site = Site::new(1);
    let inexact = topology(|builder| builder.stream::<String, i64>("payments").to("decisions"));
    assert_says(&site.rejection(site.first(), inexact).await, "StreamsBuilder::exact()");
    assert_says(
        &site.rejection(site.plain("v2").follow("v1"), service(1)).await,
        "with journal",
    );
    assert_says(&site.rejection(site.second(), service(1)).await, "it has no journal");
    site.write("payments", [("a", 1, ago(HOUR))]);
    drain(site.up(site.first(), service(1)).await).await;
    assert_says(&site.rejection(site.plain("v1"), service(1)).await, "needs journal()");
    let after_call = exact(|builder| totals(&echo(&builder.stream("payments")), 30, 1).to("decisions"));
    assert_says(
        &site.rejection(site.second(), after_call).await,
        "Async::with_history()",
    );
    assert!(site.cluster.topics().iter().all(|topic| !topic.starts_with("v2-")));
    drain(site.up(site.plain("v2"), service(1)).await).await;
    assert_says(&site.rejection(site.second(), service(1)).await, "has processed input");
}

#[tokio::test]
async fn a_horizon_that_the_journal_does_not_cover_needs_consent() {
    let site = Site::new(1);
    site.write("payments", [("a", 900, ago(40 * DAY)), ("a", 50, ago(DAY))]);
    let marking = || {
        exact(|builder| {
            let mut features = Rolling::<i64>::named("card");
            let [sum] = features.sum("cents", [days(30)], |cents| *cents);
            let cards = builder.requests::<String, i64>("payments", "verdicts").group_by_key();
            cards
                .rolling(features, move |_, r| if r.is_complete(sum) { r[sum] } else { -r[sum] })
                .reply();
        })
    };
    let _first = site.up(site.first(), marking()).await;
    site.expire("payments");
    let _second = site.up(site.second(), marking()).await;
    site.promote("v2").await;
    assert_eq!(site.pay("a", "1", 1).await, 51);
    site.expire("v2-millstream-journal-payments");
    let _third = site.up(site.follower("v3", "v2"), marking()).await;
    assert_says(
        &site.try_promote(Promotion::of("v3")).await.unwrap_err(),
        "the store card depends",
    );
    assert_eq!(site.pay("a", "2", 1).await, 52);
    site.try_promote(Promotion::of("v3").accept_incomplete()).await.unwrap();
    assert_eq!(site.pay("a", "3", 1).await, -2);
}

#[tokio::test]
async fn a_follower_that_retention_overtakes_stops() {
    let site = Site::new(1);
    let _live = site.up(site.first(), service(1)).await;
    drain(site.up(site.second(), service(1)).await).await;
    assert_says(
        &site.try_promote(Promotion::of("v2")).await.unwrap_err(),
        "no running instance",
    );
    site.pay("a", "1", 1).await;
    site.expire("v1-millstream-journal-payments");
    let error = match site.second().start_on(site.cluster.clone(), service(1)).await {
        Ok(follower) => error_of(&follower).await,
        Err(error) => error,
    };
    assert_says(&error.to_string(), "retention has overtaken");
}

#[tokio::test]
async fn a_follower_that_lags_is_refused_and_excludes_another_promotion_meanwhile() {
    let site = Site::new(1);
    let _live = site.up(site.first(), service(1)).await;
    let (slow, _other) = (
        site.up(site.second(), service(10)).await,
        site.up(site.follower("v3", "v1"), service(100)).await,
    );
    slow.handle().pause().unwrap();
    site.pay("a", "1", 1).await;
    let second = async {
        site.until("the request", || {
            versions::service(&site.cluster, "v1").unwrap().switch.is_some()
        })
        .await;
        (site.try_promote(Promotion::of("v3")).await, site.pay("a", "2", 1).await)
    };
    let (first, (second, total)) = tokio::join!(site.try_promote(Promotion::of("v2")), second);
    assert_says(&first.unwrap_err(), "v2 lags");
    assert_says(&second.unwrap_err(), "the promotion of v2 is in progress");
    site.promote("v3").await;
    assert_eq!((total, site.pay("a", "3", 1).await), (2, 300));
    assert_says(
        &site.try_promote(Promotion::of("v2")).await.unwrap_err(),
        "does not follow the live version",
    );
    assert_says(
        &versions::retire(&site.cluster, "v1").unwrap_err().to_string(),
        "v2 follows v1",
    );
    versions::retire(&site.cluster, "v2").unwrap();
    assert_says(&error_of(&slow).await.to_string(), "v2 is retired");
}

#[tokio::test]
async fn an_instance_from_before_the_journal_stops_at_a_task_that_has_had_one() {
    let (site, dir) = (Site::new(2), tempfile::tempdir().unwrap());
    let copy = || exact(|builder| builder.stream::<String, i64>("payments").to("decisions"));
    site.write("payments", CARDS.map(|card| (card, 1, ago(HOUR))));
    let earlier = site.up(site.plain("v1").state_dir(dir.path()), copy()).await;
    let later = site.up(site.first(), copy()).await;
    let entries = || {
        crate::support::records_in(
            &site.cluster,
            "v1-millstream-journal-payments",
            Isolation::ReadCommitted,
        )
    };
    site.until("a task with a journal", || entries() > 0).await;
    let _next = site.second().start_on(site.cluster.clone(), copy()).await.unwrap();
    let forced = site
        .try_promote(Promotion::of("v2").force(millstream::versions::InDoubt::Omit))
        .await;
    assert_says(&forced.unwrap_err(), "has last run without journal()");
    drain(later).await;
    assert_says(&error_of(&earlier).await.to_string(), "needs journal()");
}
