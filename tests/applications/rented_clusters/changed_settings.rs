//! An administrator changes the settings of topics that are in use.

use millstream::TopologyChanges;

use super::*;
use crate::support::{set_topic_config, site::topology};

const ALL: &str = "v1-all-repartition";
const MANIFEST: &str = "v1-millstream-manifest";

/// Counts the records in windows, after a repartition.
fn counts(window: Duration, gate: &Gate) -> Topology {
    counts_with(EventTime::default(), window, gate)
}

fn counts_with(event_time: EventTime, window: Duration, gate: &Gate) -> Topology {
    let gate = gate.clone();
    topology(|builder| {
        builder.event_time(event_time);
        let input = builder.stream::<String, i64>("in").peek(move |_, _| gate.pass());
        let windows = (input.repartition_with(Repartitioned::named("all")).group_by_key())
            .windowed_by(TimeWindows::of(window).grace(days(1)));
        let counts = windows.count_with("counts").to_stream();
        counts
            .map(|window, count| (window.key.clone(), count.unwrap_or(0)))
            .to("out");
    })
}

#[tokio::test]
async fn the_brokers_timestamps_in_a_repartition_topic_stop_a_running_application() {
    for rules in [FREE, BLIND] {
        let (site, time) = (Site::new(rules, &["in", "out"]), ago(3 * HOUR));
        let topology = || counts(hours(1), &Gate::default());
        site.write("in", &[("a", 1, time)]);
        let app = site.up(site.app("v1"), topology()).await.unwrap();
        set_topic_config(&site.cluster, ALL, "message.timestamp.type", "LogAppendTime");
        site.write("in", &[("a", 1, time)]);
        assert_refused(stop(app).await, "LogAppendTime");
        assert_eq!(site.values("out"), [1]);
    }
}

#[tokio::test]
async fn records_with_the_brokers_timestamps_are_refused_after_the_repair_until_their_loss_is_accepted() {
    let (site, topology) = (Site::new(FREE, &["in", "out"]), || counts(hours(1), &Gate::default()));
    site.topic(
        ALL,
        &[("retention.ms", "-1"), ("message.timestamp.type", "LogAppendTime")],
    );
    site.write(ALL, &[("a", 1, ago(3 * HOUR))]);
    assert_refused(site.run(site.app("v1"), topology()).await, "LogAppendTime");
    let accepting = site.app("v1").topology_changes(TopologyChanges::Always);
    site.run(accepting, topology()).await.unwrap();
    site.run(site.app("v1"), topology()).await.unwrap();
    assert_eq!(site.values("out"), [1]);
}

#[tokio::test]
async fn compaction_of_a_repartition_topic_stops_a_running_application() {
    for rules in [FREE, BLIND] {
        let (site, gate, time) = (Site::new(rules, &["in", "out"]), Gate::default(), ago(HOUR));
        let app = site.up(site.app("v1"), counts(hours(1), &gate)).await.unwrap();
        let closed = gate.catch(|| site.write("in", &[("b", 1, time)])).await;
        site.write(ALL, &[("a", 1, time), ("a", 1, time)]);
        set_topic_config(&site.cluster, ALL, "cleanup.policy", "compact");
        site.clean_logs().await;
        set_topic_config(&site.cluster, ALL, "cleanup.policy", "delete");
        drop(closed);
        assert_refused(stop(app).await, "may have been compacted");
    }
}

#[tokio::test]
async fn a_running_task_stops_if_retention_overtakes_it_in_a_repartition_topic() {
    for rules in [FREE, BLIND] {
        let (site, gate, time) = (Site::new(rules, &["in", "out"]), Gate::default(), ago(HOUR));
        site.write("in", &[("a", 1, time)]);
        let app = site.up(site.app("v1"), counts(hours(1), &gate)).await.unwrap();
        let closed = gate.catch(|| site.write("in", &[("b", 1, time)])).await;
        site.write(ALL, &[("a", 1, time), ("a", 1, time)]);
        set_topic_config(&site.cluster, ALL, "retention.ms", "1");
        site.clean_logs().await;
        set_topic_config(&site.cluster, ALL, "retention.ms", "-1");
        drop(closed);
        assert_refused(stop(app).await, "unprocessed offsets");
    }
}

#[tokio::test]
async fn only_a_first_start_needs_to_read_the_settings_of_its_topics() {
    let site = Site::new(BLIND, &["in", "out"]);
    let strict = || site.app("v1").accept_unchecked_topics(false);
    site.write("in", &[("a", 1, ago(0))]);
    for remedy in ["grant DESCRIBE_CONFIGS", "accept_unchecked_topics=true"] {
        assert_refused(site.run(strict(), totals()).await, remedy);
    }
    let plan = strict().dry_run_on(site.client(), totals()).await.unwrap();
    assert_eq!(plan.rejections().len(), 1, "{plan}");
    site.run(site.app("v1"), totals()).await.unwrap();
    site.write("in", &[("a", 1, ago(0))]);
    site.run(strict(), totals()).await.unwrap();
    assert_eq!(site.values("out"), [1, 2]);
}

#[tokio::test]
async fn after_the_manifest_has_expired_only_the_previous_version_starts() {
    let (site, time) = (Site::new(FIXED, &["in", "out"]), ago(3 * HOUR));
    let app = || site.app("v1").group_protocol(GroupProtocol::Classic);
    let topology = |window| counts_with(EventTime::ordered(), hours(window), &Gate::default());
    site.write("in", &[("a", 1, time)]);
    site.run(app(), topology(1)).await.unwrap();
    set_topic_config(&site.cluster, MANIFEST, "cleanup.policy", "delete");
    set_topic_config(&site.cluster, MANIFEST, "retention.ms", "1");
    site.clean_logs().await;
    app().clean_up().unwrap();
    site.write("in", &[("a", 1, time)]);
    assert_refused(site.run(app(), topology(2)).await, "retention has deleted the manifest");
    site.run(app(), topology(1)).await.unwrap();
    assert_eq!(site.values("out"), [1, 2]);
    assert_refused(site.run(app(), topology(2)).await, "window size");

    site.clean_logs().await;
    (site
        .run(app().topology_changes(TopologyChanges::Always), topology(2))
        .await)
        .unwrap();
    site.clean_logs().await;
    site.run(app(), topology(2)).await.unwrap();
}

#[tokio::test]
async fn a_journal_follows_a_raised_record_size_of_its_source() {
    let site = Site::new(FREE, &["out"]);
    site.topic("in", &[("max.message.bytes", "2000")]);
    let app = || site.app("v1").journal(days(35));
    let topology = || {
        exact(|builder| {
            let texts = builder.stream::<String, String>("in");
            texts.map_values(|text| text.len() as i64).to("out");
        })
    };
    let limit = || site.setting("v1-millstream-journal-in", "max.message.bytes").unwrap();
    site.run(app(), topology()).await.unwrap();
    set_topic_config(&site.cluster, "in", "max.message.bytes", "10000");
    let running = site.up(app(), topology()).await.unwrap();
    assert_eq!(limit(), "11024");

    set_topic_config(&site.cluster, "in", "max.message.bytes", "50000");
    let large = [("a".to_owned(), "x".repeat(40_000))];
    site.cluster.write("in", StringSerde, StringSerde, large).unwrap();
    stop(running).await.unwrap();
    assert_eq!((site.values("out"), &*limit()), (vec![40_000], "51024"));
}

mod extended {
    use super::*;

    /// Its gaps are usual, so only the setting shows the loss.
    #[tokio::test]
    async fn a_follower_stops_if_the_journal_of_a_table_loses_its_compaction_lag() {
        let (site, gate) = (Site::new(FREE, &["prices", "orders", "bills"]), Gate::default());
        let version = |id| site.app(id).journal(days(35)).metadata_max_age(millis(100));
        let live = site.up(version("v1"), bills(false, false)).await.unwrap();
        let own = gate.clone();
        let gated = exact(|builder| {
            let prices = builder.table_with::<String, i64>("prices", "prices");
            let orders = builder.stream::<String, i64>("orders").peek(move |_, _| own.pass());
            orders.join(&prices, |pieces, price| pieces * price).to("bills");
        });
        let follower = site.up(version("v2").follow("v1"), gated).await.unwrap();
        let closed = gate.catch(|| site.write("orders", &[("tea", 1, ago(0))])).await;
        site.write("prices", &[("tea", 3, ago(0)), ("tea", 5, ago(0))]);
        live.until_caught_up(WAIT).await.unwrap();
        set_topic_config(
            &site.cluster,
            "v1-millstream-journal-prices",
            "min.compaction.lag.ms",
            "0",
        );
        site.clean_logs().await;
        drop(closed);
        until("the follower to stop", || {
            site.write("prices", &[("tea", 7, ago(0))]);
            follower.error().is_some()
        })
        .await;
        assert!(
            follower
                .error()
                .unwrap()
                .to_string()
                .contains("min.compaction.lag.ms=0")
        );
    }
}
