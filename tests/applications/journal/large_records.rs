//! Records for which the journal has no room.
use std::sync::Arc;

use millstream::{
    cluster::Cluster,
    dsl::engine::{Handlers, LogAndContinue},
};

use super::*;

const JOURNAL: &str = "v1-millstream-journal-labels";

fn total_length(is_sorted: bool) -> Topology {
    exact(|builder| {
        let source = Consumed::<String, String>::topic("labels");
        let source = if is_sorted {
            source.sort_within(millis(50))
        } else {
            source
        };
        let lengths = builder.stream(source).map_values(|text| text.len() as i64);
        let store = Materialized::named("totals").caching(false);
        let totals = lengths.group_by_key().reduce_with(|sum, length| sum + length, store);
        totals.to_stream().to("decisions");
    })
}

impl Site {
    fn limit_journal(&self, bytes: &str) {
        let limit = [("max.message.bytes".to_owned(), bytes.to_owned())];
        let mut admin = self.cluster.admin("test").unwrap();
        admin.set_topic_configs(JOURNAL, &limit, TIMEOUT).unwrap();
    }

    fn write_lengths(&self, lengths: &[usize]) {
        let records = lengths.iter().map(|length| ("a", "x".repeat(*length)));
        self.cluster.write("labels", StringSerde, StringSerde, records).unwrap();
    }

    /// Returns all totals, after one more from a promoted follower.
    async fn totals_after_a_promotion(&self, is_sorted: bool) -> Vec<i64> {
        let follower = self.up(self.second(), total_length(is_sorted)).await;
        self.promote("v2").await;
        self.write_lengths(&[1]);
        follower.until_caught_up(TIMEOUT).await.unwrap();
        let totals = self.cluster.read::<String, i64>("decisions", StringSerde, I64Serde);
        totals.unwrap().into_iter().map(|(_, total)| total).collect()
    }
}

#[tokio::test]
async fn a_record_without_room_goes_to_the_handler_and_counts_in_no_version() {
    for is_sorted in [false, true] {
        let site = Site::new(1);
        let handlers = Handlers {
            deserialization: Arc::new(LogAndContinue),
            dead_letter_topic: Some("verdicts".into()),
            ..Handlers::default()
        };
        let live = site.up(site.first().handlers(handlers), total_length(is_sorted)).await;
        site.limit_journal("2000");
        // The second record would fit without the trailer.
        site.write_lengths(&[10, 1_990, 1_900]);
        live.until_caught_up(TIMEOUT).await.unwrap();
        assert_eq!(site.totals_after_a_promotion(is_sorted).await, [10, 1_910, 1_911]);
        let letters = site
            .cluster
            .read::<String, String>("verdicts", StringSerde, StringSerde);
        assert_eq!(letters.unwrap(), [("a".to_owned(), "x".repeat(1_990))]);
    }
}

#[tokio::test]
async fn by_default_it_stops_the_instance_until_the_limit_is_raised() {
    for is_sorted in [false, true] {
        let site = Site::new(1);
        let live = site.up(site.first(), total_length(is_sorted)).await;
        site.limit_journal("2000");
        site.write_lengths(&[1_990]);
        let error = live.until_caught_up(TIMEOUT).await.unwrap_err().to_string();
        assert_says(&error, JOURNAL);
        assert_says(&error, "max.message.bytes");
        live.close(CloseOptions::default()).await.ok();
        site.limit_journal("4000");
        let _live = site.up(site.first(), total_length(is_sorted)).await;
        assert_eq!(site.totals_after_a_promotion(is_sorted).await, [1_990, 1_991]);
    }
}

/// The trailers make the record larger than `max.request.size` in the journals and in the follower's results.
#[tokio::test]
async fn the_largest_record_of_a_producer_is_journaled_copied_and_withheld() {
    let site = Site::new(1);
    let copy = || exact(|builder| builder.stream::<String, String>("labels").to("decisions"));
    site.write_lengths(&[(1 << 20) - 1]);
    let _live = site.up(site.first(), copy()).await;
    let _follower = site.up(site.second(), copy()).await;
    for topic in [JOURNAL, "v2-millstream-journal-labels", "v2-millstream-results"] {
        let records = site.cluster.read::<Vec<u8>, Vec<u8>>(topic, BytesSerde, BytesSerde);
        assert!(
            records.unwrap().iter().any(|(_, value)| value.len() > 1 << 20),
            "{topic}"
        );
    }
}
