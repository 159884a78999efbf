//! A topic policy refuses settings.

use millstream::replay::MemoryInput;

use super::*;

const PRICES: &str = "v1-prices-changelog";

#[tokio::test]
async fn a_repartition_starts_on_msk_serverless_in_both_kinds_of_group() {
    for protocol in [GroupProtocol::Classic, GroupProtocol::Streams] {
        let site = Site::new(SERVERLESS, &["prices", "orders", "bills"]);
        site.write("prices", &[("tea", 3, ago(2 * HOUR))]);
        site.write("orders", &[("tea", 10, ago(HOUR))]);
        site.run(site.app("v1").group_protocol(protocol), bills(false, true))
            .await
            .unwrap();
        assert_eq!(site.values("bills"), [30]);
        assert_eq!(
            site.setting("v1-ordered-orders-input-repartition", "segment.bytes"),
            None
        );
    }
}

#[tokio::test]
async fn a_version_is_promoted_on_msk_serverless() {
    let site = Site::new(SERVERLESS, &["in"]);
    site.topic("out", &[("cleanup.policy", "compact")]);
    site.write("in", &[("a", 100, ago(HOUR))]);
    let _old = site.up(site.app("v1").journal(days(35)), totals()).await.unwrap();
    let new = site
        .up(site.app("v2").journal(days(35)).follow("v1"), totals())
        .await
        .unwrap();
    site.promote("v2").await.unwrap();
    site.write("in", &[("a", 1, ago(0))]);
    stop(new).await.unwrap();
    assert_eq!(site.values("out"), [100, 101]);
}

#[tokio::test]
async fn a_warm_start_gives_up_only_the_setting_that_is_refused() {
    let allows = |name: &str, _: &str| name != "segment.bytes";
    let site = Site::new(Rules { allows, ..FREE }, &["in", "out"]);
    let topology = exact(|builder| {
        let payments = builder.stream(Consumed::<String, i64>::topic("in").history_before(ago(HOUR)));
        payments.group_by_key().count().to_stream().to("out");
    });
    site.write("in", &[("a", 1, ago(0))]);
    let history = MemoryInput::new(vec![("a".to_owned(), 1_i64, ago(DAY))]);
    site.run(site.app("v1").history("in", history), topology).await.unwrap();
    assert_eq!(site.values("out").pop(), Some(2));
    assert!(site.setting("v1-millstream-positions", "segment.ms").is_some());
}

#[tokio::test]
async fn a_journal_starts_if_its_source_has_the_highest_allowed_record_size() {
    let site = Site::new(SERVERLESS, &["out"]);
    site.topic("in", &[("max.message.bytes", "8388608")]);
    let app = || site.app("v1").journal(days(35));
    site.run(app(), totals()).await.unwrap();
    assert_eq!(
        site.setting("v1-millstream-journal-in", "max.message.bytes").unwrap(),
        "8388608"
    );
    let plan = app().dry_run_on(site.client(), totals()).await.unwrap().to_string();
    assert!(plan.contains("no room for the largest records"), "{plan}");
}

#[tokio::test]
async fn a_refused_requirement_is_named_before_a_record_is_written() {
    let site = Site::new(SERVERLESS, &["prices", "orders", "bills"]);
    let app = || site.app("v1").journal(days(35));
    assert_refused(
        site.run(app(), bills(false, false)).await,
        "min.compaction.lag.ms=3024000000",
    );
    assert!(site.cluster.committed_offsets("v1").is_empty());
    assert!(!site.cluster.topics().contains(&"v1-millstream-manifest".to_owned()));

    site.run(site.app("v1"), bills(false, false)).await.unwrap();
    site.topic("v1-millstream-journal-prices", &[("retention.ms", "-1")]);
    site.run(app(), bills(false, false)).await.unwrap();
}

/// Stores two prices, loses the local state, and bills an order from the time of the first price.
async fn billed_after_a_restore(site: &Site, compacts: bool) -> Result<Vec<i64>, String> {
    site.write("prices", &[("tea", 3, ago(4 * HOUR)), ("tea", 5, ago(2 * HOUR))]);
    site.run(site.app("v1"), bills(true, false)).await.unwrap();
    if compacts {
        site.clean_logs().await;
    }
    site.app("v1").clean_up().unwrap();
    site.write("orders", &[("tea", 10, ago(3 * HOUR))]);
    site.run(site.app("v1"), bills(true, false)).await?;
    Ok(site.values("bills"))
}

#[tokio::test]
async fn a_versioned_table_without_its_lag_is_restored_only_while_it_is_whole() {
    let site = |rules| Site::new(rules, &["prices", "orders", "bills"]);
    assert_eq!(billed_after_a_restore(&site(FREE), true).await.unwrap(), [30]);
    assert_eq!(billed_after_a_restore(&site(SERVERLESS), false).await.unwrap(), [30]);

    let mut site = site(SERVERLESS);
    assert_refused(billed_after_a_restore(&site, true).await, "min.compaction.lag.ms");
    // The repair brings no version back.
    site.rules = FREE;
    for _ in 0..2 {
        assert_refused(
            site.run(site.app("v1"), bills(true, false)).await,
            "min.compaction.lag.ms",
        );
        assert!(site.setting(PRICES, "min.compaction.lag.ms").is_some());
    }
    assert_eq!(site.values("bills"), [0; 0]);
}

#[tokio::test]
async fn a_follower_that_may_not_write_an_output_is_not_promoted() {
    let mut site = Site::new(FREE, &["in", "out"]);
    let old = site.up(site.app("v1").journal(days(1)), totals()).await.unwrap();
    site.rules.may_write = false;
    let _new = site
        .up(site.app("v2").journal(days(1)).follow("v1"), totals())
        .await
        .unwrap();
    assert_refused(site.promote("v2").await, "v2 lacks the ACL WRITE on out");
    site.write("in", &[("a", 1, now_ms())]);
    stop(old).await.unwrap();
    assert_eq!(site.values("out"), [1]);
}
