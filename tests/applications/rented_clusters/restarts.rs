//! A restart on topics that have lost records: whole local state continues, and an incomplete restore is refused.

use millstream::{
    cluster::{Isolation, TopicPartition},
    replay::MemoryInput,
};

use super::{
    wrong_settings::{SUMS, TOTALS, hourly_sums},
    *,
};
use crate::support::{bounds, delete_records, set_topic_config, site::topology, visit_records};

const ALL: &str = "v1-all-repartition";

impl Site {
    /// Adds `cents` to the key `a`, and returns the last result.
    async fn add(&self, cents: i64, time: i64, topology: Topology) -> Result<Option<i64>, String> {
        self.write("in", &[("a", cents, time)]);
        self.run(self.app("v1"), topology).await?;
        Ok(self.values("out").pop())
    }

    fn lose_disk(&self) {
        self.app("v1").clean_up().unwrap();
    }

    /// Kafka deletes whole segments, with their transaction markers.
    fn expire(&self, topic: &str) {
        let (_, end) = bounds(&self.cluster, topic, Isolation::ReadUncommitted)[0];
        delete_records(&self.cluster, &[(TopicPartition::new(topic, 0), end)]);
    }
}

fn repartitioned_totals(builder: &StreamsBuilder, fails: bool) {
    let all = builder
        .stream::<String, i64>("in")
        .repartition_with(Repartitioned::named("all"));
    let all = all.try_map_values(move |cents: &i64| if fails { Err("an outage") } else { Ok(*cents) });
    let totals = Materialized::named("totals").caching(false);
    all.group_by_key()
        .reduce_with(|sum, cents| sum + cents, totals)
        .to_stream()
        .to("out");
}

#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn whole_state_continues_after_its_changelog_has_expired_completely() {
    let site = Site::new(FIXED, &["in", "out"]);
    site.topic(TOTALS, &[]);
    site.add(100, ago(HOUR), totals()).await.unwrap();
    site.expire(TOTALS);
    assert_eq!(site.add(1, ago(0), totals()).await, Ok(Some(101)));
}

#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn whole_state_continues_with_the_brokers_timestamps_in_its_changelog() {
    let site = Site::new(FIXED, &["in", "out"]);
    site.topic(
        TOTALS,
        &[
            ("cleanup.policy", "compact"),
            ("message.timestamp.type", "LogAppendTime"),
        ],
    );
    site.add(100, ago(HOUR), totals()).await.unwrap();
    assert_eq!(site.add(1, ago(0), totals()).await, Ok(Some(101)));
    site.lose_disk();
    assert_refused(site.add(1, ago(0), totals()).await, "LogAppendTime");
}

#[cfg(feature = "rocksdb")]
#[tokio::test]
async fn old_state_is_not_wiped_for_a_restore_that_would_be_refused() {
    let site = Site::new(FIXED, &["in", "out"]);
    site.topic(TOTALS, &[("retention.ms", "1800000"), ("delete.retention.ms", "1")]);
    site.add(100, ago(HOUR), totals()).await.unwrap();
    site.clean_logs().await;
    let mut aborted = crate::support::RawWriter::in_transaction(&site.cluster, TOTALS, WAIT);
    aborted.send(0, Some(b"b"), Some(&[0; 8]), Some(ago(0)));
    aborted.flush();
    aborted.abort();
    assert_refused(site.add(1, ago(0), totals()).await, "cleanup.policy=delete");
    set_topic_config(&site.cluster, TOTALS, "delete.retention.ms", "86400000");
    assert_eq!(site.add(10, ago(0), totals()).await, Ok(Some(111)));
}

#[tokio::test]
async fn a_changelog_is_repaired_without_an_acl_on_the_progress_topic() {
    let site = Site::new(
        Rules {
            sees_progress: false,
            ..FREE
        },
        &["in", "out"],
    );
    let topology = || exact(|builder| repartitioned_totals(builder, false));
    site.topic(TOTALS, &[("retention.ms", "1000")]);
    site.add(100, ago(HOUR), topology()).await.unwrap();
    site.clean_logs().await;
    site.lose_disk();
    assert_eq!(site.add(1, ago(0), topology()).await, Ok(Some(101)));
}

#[tokio::test]
async fn unread_repartition_records_are_not_skipped_whatever_the_settings_are_now() {
    let site = Site::new(BLIND, &["in", "out"]);
    let topology = |fails| topology(|builder| repartitioned_totals(builder, fails));
    let app = || site.app("v1").processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    site.write("in", &[("a", 10, ago(0))]);
    site.run(app(), topology(false)).await.unwrap();
    site.write("in", &[("a", 100, ago(0))]);
    let failing = app().start_on(site.client(), topology(true)).await.unwrap();
    crate::support::wait_until_stopped(&failing).await;
    drop(failing.close(CloseOptions::default()).await);
    site.expire(ALL);
    assert_refused(site.run(app(), topology(false)).await, "retention.ms=-1");
}

#[tokio::test]
async fn a_loss_is_not_forgotten_when_the_manifest_expires_too() {
    let (site, topics) = (Site::new(FIXED, &["in", "out"]), [TOTALS, "v1-millstream-manifest"]);
    for topic in topics {
        site.topic(topic, &[("retention.ms", "1")]);
    }
    site.add(100, ago(HOUR), totals()).await.unwrap();
    site.clean_logs().await;
    for topic in topics {
        set_topic_config(&site.cluster, topic, "cleanup.policy", "compact");
    }
    site.lose_disk();
    assert_refused(site.add(1, ago(0), totals()).await, "cleanup.policy=delete");
}

#[tokio::test]
async fn a_retention_without_the_extra_day_is_too_short_for_an_application_that_is_behind() {
    let (site, time) = (Site::new(FIXED, &["in", "out"]), ago(10 * HOUR));
    site.topic(
        SUMS,
        &[("cleanup.policy", "compact,delete"), ("retention.ms", "28800000")],
    );
    site.add(100, time, hourly_sums(hours(6), None)).await.unwrap();
    site.clean_logs().await;
    site.lose_disk();
    assert_refused(
        site.add(1, time, hourly_sums(hours(6), None)).await,
        "retention.ms=28800000",
    );
}

#[tokio::test]
async fn a_late_first_record_does_not_hide_what_a_size_limit_has_deleted() {
    let (site, topology) = (Site::new(FIXED, &["in", "out"]), || hourly_sums(days(10), None));
    let now = ago(0);
    site.write(
        "in",
        &[("a", 100, now - 5 * DAY), ("late", 1, now - 14 * DAY), ("b", 1, now)],
    );
    site.run(site.app("v1"), topology()).await.unwrap();
    set_topic_config(&site.cluster, SUMS, "retention.bytes", "10");
    let mut offsets = Vec::new();
    visit_records(&site.cluster, SUMS, Isolation::ReadCommitted, |record| {
        offsets.extend(record.value.map(|_| record.offset))
    });
    delete_records(&site.cluster, &[(TopicPartition::new(SUMS, 0), offsets[1])]);
    site.lose_disk();
    assert_refused(site.add(1, now - 5 * DAY, topology()).await, "retention.bytes=10");
}

#[tokio::test]
async fn a_finished_warm_start_does_not_need_its_position() {
    const POSITIONS: &str = "v1-millstream-positions";
    let (site, cut_over) = (Site::new(FIXED, &["in", "out"]), ago(HOUR));
    site.topic(POSITIONS, &[]);
    let add = async |cents| {
        site.write("in", &[("a", cents, ago(0))]);
        let history = MemoryInput::new(vec![("a".to_owned(), 100_i64, cut_over - DAY)]);
        let topology = exact(|builder| {
            let cents = builder.stream(Consumed::<String, i64>::topic("in").history_before(cut_over));
            let totals = cents.group_by_key().reduce_with(|sum, cents| sum + cents, "totals");
            totals.to_stream().to("out");
        });
        site.run(site.app("v1").history("in", history), topology).await.unwrap();
        site.values("out").pop()
    };
    assert_eq!(add(10).await, Some(110));
    site.expire(POSITIONS);
    assert_eq!(add(1).await, Some(111));
}

#[tokio::test]
async fn the_brokers_timestamps_are_refused_in_a_changelog_whose_updates_feed_windows() {
    let (site, time) = (Site::new(FIXED, &["in", "out"]), ago(5 * HOUR));
    let windows_of_totals = || {
        topology(|builder| {
            builder.event_time(EventTime::ordered());
            let cents = builder.stream::<String, i64>("in").group_by_key();
            let updates = cents.reduce_with(|sum, cents| sum + cents, "totals").to_stream();
            let windows = (updates.group_by_key()).windowed_by(TimeWindows::of(hours(1)).grace(hours(1)));
            let counts = windows.count().to_stream();
            counts
                .map(|window, count| (window.key.clone(), count.unwrap_or(0)))
                .to("out");
        })
    };
    site.topic(
        TOTALS,
        &[
            ("cleanup.policy", "compact"),
            ("message.timestamp.type", "LogAppendTime"),
        ],
    );
    assert_eq!(site.add(1, time, windows_of_totals()).await, Ok(Some(1)));
    site.lose_disk();
    assert_refused(site.add(1, time, windows_of_totals()).await, "LogAppendTime");
}
