//! Tombstones in the journal of a table.
use super::*;
use crate::support::{drain, set_topic_config, visit_records};

const JOURNALS: [&str; 2] = ["v1-millstream-journal-table", "v2-millstream-journal-table"];

/// Runs two versions over a deleted row, and returns which journals have its key after all retentions.
async fn journals_with_the_key(site: &Site) -> [bool; 2] {
    let copying = || exact(|builder| builder.table::<String, i64>("table").to_stream().to("decisions"));
    let apps = [site.up(site.v(1), copying()).await, site.up(site.v(2), copying()).await];
    let writer = site
        .cluster
        .writer::<String, Option<i64>>("table", StringSerde, OptionSerde::new(I64Serde));
    let (mut writer, sent) = (writer.unwrap(), Headers::new());
    sent.add("trace", Some(b"1"));
    for (key, value) in [("erased", Some(1)), ("erased", None), ("a", Some(2))] {
        writer.send_with_headers(key, value, None, &sent).unwrap();
        writer.flush().unwrap();
        settle(&apps[1]).await;
    }
    for app in apps {
        drain(app).await;
    }
    let mut results = Vec::new();
    visit_records(
        &site.cluster,
        "v2-millstream-results",
        Isolation::ReadCommitted,
        |result| {
            let headers = Headers::new();
            result.headers.read_into(&headers);
            results.push(headers);
        },
    );
    assert_eq!(results, vec![sent; 3]);
    for journal in JOURNALS {
        for name in ["min.compaction.lag.ms", "delete.retention.ms", "segment.ms"] {
            set_topic_config(&site.cluster, journal, name, "1");
        }
    }
    for _ in 0..3 {
        tokio::time::sleep(millis(50)).await;
        site.cluster.clean_logs();
    }
    JOURNALS.map(|journal| {
        let mut has_key = false;
        visit_records(&site.cluster, journal, Isolation::ReadCommitted, |entry| {
            has_key |= entry.key == Some(b"erased")
        });
        has_key
    })
}

#[tokio::test]
async fn the_journal_of_a_table_forgets_a_deleted_key() {
    assert_eq!(journals_with_the_key(&Site::new(1)).await, [false, false]);
}

/// Release 06cfba37 creates such a journal.
#[tokio::test]
async fn a_journal_keeps_the_key_if_a_follower_could_miss_its_tombstone() {
    let (site, lag) = (Site::new(1), (35 * DAY).to_string());
    let settings = [("cleanup.policy", "compact"), ("min.compaction.lag.ms", &lag)];
    site.cluster.create_topic(JOURNALS[0], 1, &settings).unwrap();
    assert_eq!(journals_with_the_key(&site).await, [true, false]);
}
