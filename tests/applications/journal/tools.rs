//! Replays of a journal, and what the web UI knows about a version.
use millstream::replay::{JournalInput, MemoryInput, MemoryOutput, Replay};

use super::*;
use crate::support::drain;

fn replay(site: &Site, topology: &Topology) -> millstream::Result<Vec<(String, i64)>> {
    let decisions = MemoryOutput::<String, i64>::new();
    Replay::new(topology)
        .partitions(2)
        .input("payments", JournalInput::open(&site.cluster, "v1", "payments")?)
        .output("decisions", decisions.clone())
        .run()?;
    let mut rows = decisions.take();
    rows.sort_by_key(|row| row.partition);
    Ok(rows
        .into_iter()
        .map(|row| (row.key.unwrap(), row.value.unwrap()))
        .collect())
}

#[tokio::test]
async fn a_replay_of_the_journal_equals_the_live_output() {
    let (site, start) = (Site::new(2), ago(DAY));
    site.write(
        "payments",
        (0..1_500_i64).map(|n| (CARDS[n as usize % 8], n, start + n - n % 3 * 20)),
    );
    let live = site.up(site.first(), service(1)).await;
    for id in ["1", "2", "1"] {
        site.pay("a", id, 100).await;
    }
    drain(live).await;
    site.expire("payments");
    let decisions = site.read("decisions");
    assert!(decisions.len() > 500);
    assert_eq!(replay(&site, &service(1)).unwrap(), decisions);
}

#[tokio::test]
async fn a_replay_of_a_journal_with_a_gap_needs_consent() {
    let summing = |accepts_gap: bool| {
        exact(|builder| {
            if accepts_gap {
                builder.accept(Risk::MissingHistory);
            }
            let cards = builder.stream::<String, i64>("payments").group_by_key();
            cards
                .reduce_with(|sum, cents| sum + cents, "sums")
                .to_stream()
                .to("decisions");
        })
    };
    let site = Site::new(2);
    site.write("payments", [("a", 1, ago(HOUR))]);
    drain(site.up(site.plain("v1"), summing(false)).await).await;
    site.write("payments", [("a", 20, ago(MINUTE))]);
    drain(site.up(site.first(), summing(false)).await).await;
    let error = replay(&site, &summing(false)).unwrap_err().to_string();
    assert_says(&error, "lacks records below source offset 1");
    assert_eq!(replay(&site, &summing(true)).unwrap(), [("a".to_owned(), 20)]);
}

#[tokio::test]
async fn a_replay_includes_the_history_and_locates_a_failed_record() {
    let site = Site::new(2);
    assert_says(
        &replay(&site, &service(1)).unwrap_err().to_string(),
        "there is no journal",
    );
    site.write("payments", [("a", 7, ago(DAY))]);
    let history = MemoryInput::new(vec![("a".to_owned(), 900_i64, ago(20 * DAY))]);
    let warm = service_of(Consumed::topic("payments").history_before(ago(5 * DAY)), 30, 1);
    drain(site.up(site.first().history("payments", history), warm).await).await;
    assert_eq!(
        replay(&site, &service(1)).unwrap(),
        [("a".to_owned(), 900), ("a".to_owned(), 907)]
    );

    let mistyped = exact(|builder| {
        builder
            .stream::<String, i32>("payments")
            .map_values(|_| 0_i64)
            .to("decisions")
    });
    assert_says(
        &replay(&site, &mistyped).unwrap_err().to_string(),
        "v1-millstream-journal-payments-",
    );
    site.write("v1-millstream-journal-payments", [("a", 1, now_ms())]);
    assert_says(&replay(&site, &service(1)).unwrap_err().to_string(), "corrupt");
}

#[cfg(feature = "http")]
#[tokio::test(flavor = "multi_thread")]
async fn the_web_ui_gets_the_role_and_the_progress() {
    use serde_json::{Value, json};

    use crate::http::{free_port, get, serve};

    let site = Site::new(1);
    site.write("payments", [("a", 7, ago(DAY))]);
    let _live = site.up(site.first(), service(1)).await;
    let (next, port) = (site.up(site.second(), service(1)).await, free_port());
    serve(&next, port).await;
    let overview: Value = serde_json::from_str(&get(port, "/page/overview", "").await.1).unwrap();
    assert_eq!(overview["local"]["version"], json!({"follows": "v1", "phase": null}));
    assert_eq!(overview["brokers"]["inputs"][0]["lag"], 0);
    site.promote("v2").await;
    site.pay("a", "1", 1).await;
    let status: Value = serde_json::from_str(&get(port, "/status", "").await.1).unwrap();
    assert_eq!(status["version"], json!({"follows": null, "phase": null}));
}
