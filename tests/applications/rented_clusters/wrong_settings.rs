//! Internal topics exist with settings that lose records.

use millstream::{TopologyChanges, cluster::Isolation, replay::MemoryInput};

use super::{
    in_advance::{planned_topics, required},
    *,
};
use crate::support::{delete_topic, set_topic_config, visit_records};

pub(super) const TOTALS: &str = "v1-totals-changelog";
const VERSIONS: &str = "v1-millstream-versions";

/// Runs `totals` with a changelog that has the default policy, and lets its first record expire.
async fn with_expired_changelog(rules: Rules) -> Site {
    let site = Site::new(rules, &["in", "out"]);
    site.topic(TOTALS, &[("retention.ms", "1000")]);
    site.write("in", &[("a", 100, ago(HOUR))]);
    site.run(site.app("v1"), totals()).await.unwrap();
    site.clean_logs().await;
    site.write("in", &[("a", 1, ago(0))]);
    site
}

#[tokio::test]
async fn a_changelog_with_the_default_policy_is_repaired() {
    let site = with_expired_changelog(FREE).await;
    assert_eq!(site.setting(TOTALS, "cleanup.policy").unwrap(), "compact");
    site.app("v1").clean_up().unwrap();
    site.run(site.app("v1"), totals()).await.unwrap();
    assert_eq!(site.values("out"), [100, 101]);
}

#[tokio::test]
async fn a_changelog_whose_policy_is_fixed_gets_unlimited_retention() {
    let allows = |name: &str, value: &str| name != "cleanup.policy" || value != "compact";
    let site = Site::new(Rules { allows, ..FREE }, &["in", "out"]);
    site.topic("v1-millstream-manifest", &[("cleanup.policy", "compact")]);
    site.topic(TOTALS, &[]);
    site.run(site.app("v1"), totals()).await.unwrap();
    assert_eq!(site.setting(TOTALS, "retention.ms").unwrap(), "-1");
}

#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn local_state_continues_without_its_changelog() {
    let site = with_expired_changelog(FIXED).await;
    site.run(site.app("v1"), totals()).await.unwrap();
    assert_eq!(site.values("out"), [100, 101]);
}

#[tokio::test]
async fn a_restore_from_an_expired_changelog_is_refused_also_after_its_repair() {
    let mut site = with_expired_changelog(FIXED).await;
    site.app("v1").clean_up().unwrap();
    site.rules = FREE;
    drop(
        site.app("v1")
            .start_on(site.client(), totals())
            .await
            .unwrap()
            .close(CloseOptions::default())
            .await,
    );
    assert_eq!(site.setting(TOTALS, "cleanup.policy").unwrap(), "compact");
    assert_refused(site.run(site.app("v1"), totals()).await, "cleanup.policy=delete");
    assert_eq!(site.values("out"), [100]);

    let accepting = site.app("v1").topology_changes(TopologyChanges::Always);
    site.run(accepting, totals()).await.unwrap();
    site.app("v1").clean_up().unwrap();
    site.write("in", &[("a", 1, ago(0))]);
    site.run(site.app("v1"), totals()).await.unwrap();
    assert_eq!(site.values("out"), [100, 1, 2]);
}

#[tokio::test]
async fn a_restore_from_an_expired_changelog_is_refused_after_the_administrator_has_repaired_it() {
    let site = with_expired_changelog(FIXED).await;
    set_topic_config(&site.cluster, TOTALS, "cleanup.policy", "compact");
    site.app("v1").clean_up().unwrap();
    assert_refused(site.run(site.app("v1"), totals()).await, "cleanup.policy=delete");
}

pub(super) const SUMS: &str = "v1-sums-changelog";

pub(super) fn hourly_sums(grace: Duration, retention: Option<&str>) -> Topology {
    crate::support::site::topology(|builder| {
        let store = retention.into_iter().fold(Materialized::named("sums"), |store, ms| {
            store.topic_config("retention.ms", ms)
        });
        let windows = builder
            .stream::<String, i64>("in")
            .group_by_key()
            .windowed_by(TimeWindows::of(hours(1)).grace(grace));
        let sums = windows
            .reduce_with(|sum, cents| sum + cents, store.caching(false))
            .to_stream();
        sums.map(|window, sum| (window.key.clone(), sum.unwrap_or(0))).to("out");
    })
}

/// Sums 100 and 1 in one window. In between, retention runs with `retention_ms`, and `next` is deployed on a new disk.
async fn sum_after_a_deployment(
    rules: Rules,
    retention_ms: Option<&str>,
    next: Topology,
) -> Result<Option<i64>, String> {
    let (site, time) = (Site::new(rules, &["in", "out"]), ago(3 * HOUR));
    let app = || site.app("v1").group_protocol(GroupProtocol::Classic);
    site.write("in", &[("old", 1, ago(3 * DAY)), ("a", 100, time)]);
    site.run(app(), hourly_sums(hours(6), None)).await.unwrap();
    retention_ms
        .iter()
        .for_each(|ms| set_topic_config(&site.cluster, SUMS, "retention.ms", ms));
    let first_record = (millstream::cluster::TopicPartition::new(SUMS, 0), 1);
    crate::support::delete_records(&site.cluster, &[first_record]);
    site.clean_logs().await;
    app().clean_up().unwrap();
    site.write("in", &[("a", 1, time)]);
    site.run(app(), next).await.map(|()| site.values("out").pop())
}

#[tokio::test]
async fn a_deployment_that_needs_a_longer_retention_restores_what_the_old_one_kept() {
    let longer_grace = sum_after_a_deployment(FIXED, None, hourly_sums(hours(48), None));
    let own_setting = sum_after_a_deployment(FREE, None, hourly_sums(hours(6), Some("2592000000")));
    assert_eq!(tokio::join!(longer_grace, own_setting), (Ok(Some(101)), Ok(Some(101))));
}

#[tokio::test]
async fn a_deployment_does_not_hide_a_retention_that_was_too_short() {
    let sum = sum_after_a_deployment(FREE, Some("3600000"), hourly_sums(hours(7), None));
    assert_refused(sum.await, "retention.ms=3600000");
}

#[tokio::test]
async fn without_the_acl_for_settings_a_restore_of_windows_is_refused_only_if_one_is_missing() {
    let sum = |retention_ms| sum_after_a_deployment(BLIND, retention_ms, hourly_sums(hours(6), None));
    let (whole, expired) = tokio::join!(sum(None), sum(Some("3600000")));
    assert_eq!(whole, Ok(Some(101)));
    assert_refused(expired, "retention.ms");
}

#[tokio::test]
async fn a_retention_that_cannot_be_extended_is_harmful_only_once_it_can_have_deleted_a_window() {
    let site = Site::new(FIXED, &["in", "out"]);
    let (app, time) = (|| site.app("v1").group_protocol(GroupProtocol::Classic), ago(3 * HOUR));
    site.write("in", &[("old", 1, ago(3 * DAY)), ("a", 100, time)]);
    site.run(app(), hourly_sums(hours(6), None)).await.unwrap();
    site.clean_logs().await;
    for sum in [101, 102] {
        app().clean_up().unwrap();
        site.write("in", &[("a", 1, time)]);
        site.run(app(), hourly_sums(hours(48), None)).await.unwrap();
        assert_eq!(site.values("out").pop(), Some(sum));
    }
}

/// Sums 100 and 1 in a window that is `age` old. In between, a size limit deletes the first `deleted` records.
async fn sum_under_a_size_limit(age: i64, limit: &str, deleted: usize) -> Result<Option<i64>, String> {
    let (site, time) = (Site::new(FIXED, &["in", "out"]), ago(age));
    let topology = || hourly_sums(hours(6), None);
    let records = [
        ("old", 1, time - 3 * DAY),
        ("older", 1, time - 2 * DAY),
        ("a", 100, time),
        ("b", 1, time),
    ];
    site.write("in", &records);
    site.run(site.app("v1"), topology()).await.unwrap();
    set_topic_config(&site.cluster, SUMS, "retention.bytes", limit);
    let mut offsets = Vec::new();
    visit_records(&site.cluster, SUMS, Isolation::ReadCommitted, |record| {
        offsets.extend(record.value.map(|_| record.offset))
    });
    crate::support::delete_records(
        &site.cluster,
        &[(millstream::cluster::TopicPartition::new(SUMS, 0), offsets[deleted])],
    );
    site.app("v1").clean_up().unwrap();
    site.write("in", &[("a", 1, time)]);
    site.run(site.app("v1"), topology())
        .await
        .map(|()| site.values("out").pop())
}

#[tokio::test]
async fn a_size_limit_refuses_a_restore_unless_it_cannot_have_deleted_a_window() {
    let (large_records, backlog, expired, never_full) = tokio::join!(
        sum_under_a_size_limit(HOUR, "900000", 3),
        sum_under_a_size_limit(10 * DAY, "10", 3),
        sum_under_a_size_limit(10 * DAY, "10", 1),
        sum_under_a_size_limit(HOUR, "250000000000", 2),
    );
    assert_eq!([expired, never_full], [Ok(Some(101)), Ok(Some(101))]);
    assert_refused(large_records, "retention.bytes=900000");
    assert_refused(backlog, "retention.bytes=10");
}

#[tokio::test]
async fn a_versioned_table_without_its_lag_is_moved_only_while_it_is_whole() {
    for compacts in [false, true] {
        let site = Site::new(SERVERLESS, &["prices", "orders", "bills"]);
        site.write("prices", &[("tea", 3, ago(4 * HOUR)), ("tea", 5, ago(2 * HOUR))]);
        site.run(site.app("v1"), bills(true, false)).await.unwrap();
        if compacts {
            site.clean_logs().await;
        }
        for topic in ["prices", "orders"] {
            site.cluster.add_partitions(topic, 2).unwrap();
        }
        let moved = site.run(site.app("v2").move_state_from("v1"), bills(true, false)).await;
        match compacts {
            true => assert_refused(moved, "min.compaction.lag.ms"),
            false => moved.unwrap(),
        }
    }
}

#[tokio::test]
async fn a_task_does_not_skip_repartition_records_that_have_expired() {
    let site = Site::new(FIXED, &["in", "out"]);
    site.topic("v1-all-repartition", &[]);
    site.write("v1-all-repartition", &[("a", 100, ago(8 * DAY))]);
    site.clean_logs().await;
    let topology = crate::support::site::topology(|builder| {
        let all = builder
            .stream::<String, i64>("in")
            .repartition_with(Repartitioned::named("all"));
        all.group_by_key().count().to_stream().to("out");
    });
    site.write("in", &[("a", 1, ago(0))]);
    assert_refused(site.run(site.app("v1"), topology).await, "retention.ms=604800000");
}

#[tokio::test]
async fn a_restore_from_an_expired_changelog_is_refused_without_the_acl_for_settings() {
    let site = with_expired_changelog(BLIND).await;
    let plan = site
        .app("v1")
        .accept_unchecked_topics(false)
        .dry_run_on(site.client(), totals())
        .await
        .unwrap()
        .to_string();
    assert_eq!(plan.matches("cannot be read").count(), 1, "{plan}");
    site.app("v1").clean_up().unwrap();
    assert_refused(site.run(site.app("v1"), totals()).await, "DESCRIBE_CONFIGS");
}

#[tokio::test]
async fn an_expired_changelog_is_not_moved_to_more_partitions() {
    let site = with_expired_changelog(FIXED).await;
    site.cluster.add_partitions("in", 2).unwrap();
    let moved = site.run(site.app("v2").move_state_from("v1"), totals()).await;
    assert_refused(moved, "cleanup.policy=delete");
}

#[tokio::test]
async fn a_service_survives_the_expiry_of_all_but_its_last_record() {
    let site = Site::new(FIXED, &["in", "out"]);
    let (v1, v2) = (
        || site.app("v1").journal(days(35)),
        || site.app("v2").journal(days(35)).follow("v1"),
    );
    site.write("in", &[("a", 100, ago(HOUR))]);
    site.run(v1(), totals()).await.unwrap();
    site.run(v2(), totals()).await.unwrap();
    let first_record = |topic| (millstream::cluster::TopicPartition::new(topic, 0), 1);
    crate::support::delete_records(&site.cluster, &[VERSIONS, "v2-millstream-versions"].map(first_record));
    let _old = site.up(v1(), totals()).await.unwrap();
    let new = site.up(v2(), totals()).await.unwrap();
    site.promote("v2").await.unwrap();
    site.write("in", &[("a", 1, ago(0))]);
    stop(new).await.unwrap();
    assert_eq!(site.values("out"), [100, 101]);
}

#[tokio::test]
async fn a_service_whose_record_has_expired_starts_again_as_the_manual_says() {
    let site = Site::new(FREE, &["in", "out"]);
    let version = |id| site.app(id).journal(days(35));
    site.write("in", &[("a", 100, ago(HOUR))]);
    let old = site.up(version("v1"), totals()).await.unwrap();
    let new = site.up(version("v2").follow("v1"), totals()).await.unwrap();
    site.promote("v2").await.unwrap();
    stop(new).await.unwrap();
    stop(old).await.unwrap();
    set_topic_config(&site.cluster, VERSIONS, "retention.ms", "1");
    site.clean_logs().await;
    for id in ["v1", "v2"] {
        assert_refused(
            site.run(version(id), totals()).await,
            "retention has deleted the record",
        );
    }

    delete_topic(&site.cluster, "v2-millstream-versions");
    site.write("in", &[("a", 10, ago(0))]);
    let _live = site.up(version("v2"), totals()).await.unwrap();
    let next = site.up(version("v3").follow("v2"), totals()).await.unwrap();
    site.promote("v3").await.unwrap();
    site.write("in", &[("a", 1, ago(0))]);
    stop(next).await.unwrap();
    assert_eq!(site.values("out"), [100, 110, 111]);
}

/// Has a versioned table, a repartition, a total and a window. Both outputs are the sum of all bills.
fn shop() -> Topology {
    exact(|builder| {
        let prices = builder.table_with::<String, i64>("prices", Materialized::named("prices").versioned(days(1)));
        let bills = builder
            .stream::<String, i64>("orders")
            .join(&prices, |pieces, price| pieces * price);
        let all = bills.group_by_with(|_, _| "all".to_owned(), Grouped::named("all"));
        all.reduce_with(|sum, cents| sum + cents, "totals")
            .to_stream()
            .to("out");
        let century = all.windowed_by(TimeWindows::of(days(36_500)).grace(days(1)));
        let sums = century.reduce_with(|sum, cents| sum + cents, "sums").to_stream();
        sums.map(|window, sum| (window.key.clone(), sum.unwrap_or(0)))
            .to("sums");
    })
}

fn shop_site(rules: Rules) -> Site {
    let site = Site::new(rules, &["prices", "orders", "sums"]);
    site.topic("out", &[("cleanup.policy", "compact")]);
    site
}

/// Restores `shop`, follows it and promotes the follower, with retention and compaction before each step.
async fn restore_and_promote(site: &Site) -> Result<(), String> {
    let version = |id| site.app(id).journal(days(35));
    site.write("prices", &[("tea", 3, ago(4 * HOUR)), ("tea", 5, ago(2 * HOUR))]);
    site.write("orders", &[("tea", 10, ago(3 * HOUR))]);
    site.run(version("v1"), shop()).await?;
    site.clean_logs().await;
    version("v1").clean_up().unwrap();
    site.write("orders", &[("tea", 1, ago(3 * HOUR))]);
    let _old = site.up(version("v1"), shop()).await?;
    assert_eq!([site.values("out").pop(), site.values("sums").pop()], [Some(33); 2]);
    site.clean_logs().await;
    let new = site.up(version("v2").follow("v1"), shop()).await?;
    site.clean_logs().await;
    site.promote("v2").await?;
    assert_eq!(site.values("out").pop(), Some(33));
    site.write("orders", &[("tea", 100, ago(0))]);
    stop(new).await?;
    assert_eq!([site.values("out").pop(), site.values("sums").pop()], [Some(533); 2]);
    Ok(())
}

fn warm_counts(cut_over: i64, gate: &Gate) -> Topology {
    let gate = gate.clone();
    exact(|builder| {
        let input = builder.stream(Consumed::<String, i64>::topic("orders").history_before(cut_over));
        let windows =
            (input.peek(move |_, _| gate.pass()).group_by_key()).windowed_by(TimeWindows::of(days(1)).grace(days(3)));
        let counts = windows
            .count_with(Materialized::named("counts").caching(false))
            .to_stream();
        counts
            .map(|window, count| (window.key.clone(), count.unwrap_or(0)))
            .to("sums");
    })
}

/// Counts a history and one live record in one window. Retention and compaction run while a task is in that history.
async fn start_warm(site: &Site) -> Result<(), String> {
    const COUNT: i64 = 5_000;
    let (day, gate) = (ago(2 * DAY) / DAY * DAY, Gate::default());
    site.write("orders", &[("a", 1, day + 2 * HOUR)]);
    let history = MemoryInput::new(Vec::from_iter((0..COUNT).map(|n| ("a".to_owned(), 1_i64, day + n))));
    let (app, closed) = (site.app("v1").history("orders", history), gate.0.0.write().await);
    let app = app.start_on(site.client(), warm_counts(day + HOUR, &gate)).await;
    let app = app.map_err(|error| error.to_string())?;
    until("the first record", || gate.0.1.load(SeqCst) || app.error().is_some()).await;
    site.clean_logs().await;
    drop(closed);
    stop(app).await?;
    assert_eq!(site.values("sums").pop(), Some(COUNT + 1));
    Ok(())
}

/// Creates a topic as planned, but with one wrong setting. Results are right, or else there must be no way to repair it.
async fn check_wrong_setting(rules: Rules, (name, topic): (&str, &serde_json::Value), setting: &str) {
    let mut settings = required(topic);
    let policy = topic["required"]["cleanup.policy"].as_str().unwrap();
    settings.extend_from_slice(match setting {
        "cleanup.policy" if policy == "compact" => &[("cleanup.policy", "delete"), ("retention.ms", "1")],
        "cleanup.policy" => &[("cleanup.policy", "compact")],
        "retention.ms" => &[("retention.ms", "1")],
        "retention.bytes" => &[("retention.bytes", "1")],
        "min.compaction.lag.ms" => &[("min.compaction.lag.ms", "0")],
        "message.timestamp.type" => &[("message.timestamp.type", "LogAppendTime")],
        other => panic!("no wrong value for {other}"),
    });
    let site = shop_site(rules);
    site.topic(name, &settings);
    let outcome = match topic["kind"] == "history" {
        true => start_warm(&site).await,
        false => restore_and_promote(&site).await,
    };
    if let Err(error) = outcome {
        let causes = [setting, "retention has deleted", "the journal lacks", "compacted topic"];
        assert!(
            !rules.may_alter && causes.iter().any(|cause| error.contains(cause)),
            "{name}: {error}"
        );
    }
}

async fn check_wrong_settings(selects: fn(&str, &str) -> bool) {
    let site = shop_site(FREE);
    let mut topics = planned_topics(&site, site.app("v1").journal(days(35)), shop()).await;
    let warm = (site.app("v1")).history("orders", MemoryInput::new(Vec::<(String, i64, i64)>::new()));
    let of_warm_start = planned_topics(&site, warm, warm_counts(ago(HOUR), &Gate::default())).await;
    let history = of_warm_start.into_iter().find(|topic| topic["kind"] == "history");
    topics.push(history.unwrap());
    let mut checks = Vec::new();
    for topic in &topics {
        // Only the follower's rows and results are read.
        let is_followers = topic["kind"] == "rows" || topic["kind"] == "results";
        let name = topic["name"]
            .as_str()
            .unwrap()
            .replacen("v1", if is_followers { "v2" } else { "v1" }, 1);
        for (setting, _) in required(topic)
            .into_iter()
            .filter(|(setting, _)| selects(&name, setting))
        {
            checks.extend([FREE, FIXED].map(|rules| (rules, name.clone(), topic, setting)));
        }
    }
    assert!(!checks.is_empty());
    let checks = futures::stream::iter(&checks);
    futures::StreamExt::for_each_concurrent(checks, 8, |(rules, name, topic, setting)| {
        check_wrong_setting(*rules, (name, topic), setting)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_journal_that_is_compacted_at_once_gives_no_wrong_follower() {
    check_wrong_settings(|name, setting| name == "v1-millstream-journal-prices" && setting == "min.compaction.lag.ms")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gaps_reveal_a_compacted_journal_of_a_stream_without_its_settings() {
    let site = shop_site(BLIND);
    site.topic("v1-millstream-journal-orders", &[("cleanup.policy", "compact")]);
    assert_refused(restore_and_promote(&site).await, "includes compact");
}

mod extended {
    #[tokio::test(flavor = "multi_thread")]
    async fn no_wrong_setting_of_any_topic_gives_a_wrong_result() {
        super::check_wrong_settings(|_, _| true).await;
    }
}
