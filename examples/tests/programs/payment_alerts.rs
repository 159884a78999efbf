//! Tests each alert of the `payment_alerts` topology, in the test driver and from a backlog on several partitions.
use millstream::prelude::*;
use millstream_examples::payment_alerts::{self, Velocity};
use serde_json::json as value;

type TestResult = Result<(), Box<dyn std::error::Error>>;
const MINUTE: i64 = 60_000;

/// Builds the topology with a scorer that flags only the exact features of the fourth payment of the card `busy`.
pub(crate) fn topology() -> Result<Topology, BuildError> {
    payment_alerts::topology(|Velocity(counts, sums)| async move {
        Ok(f64::from(u8::from((counts, sums) == ([1, 2, 3], [8, 12, 14]))))
    })
}

pub(crate) fn payment(card: &str, cents: i64, declined: bool, at_ms: i64) -> String {
    value!({"card": card, "cents": cents, "declined": declined, "at_ms": at_ms}).to_string()
}

/// Returns (time, topic, payment ID, value) in time order.
fn history(start_ms: i64) -> Vec<(i64, &'static str, String, String)> {
    let mut events = Vec::new();
    let mut pay = |card: &str, minute: i64, cents, declined, confirmed_after: Option<i64>| {
        let (id, at_ms) = (format!("{card}-{minute}"), start_ms + minute * MINUTE);
        events.push((at_ms, "payments", id.clone(), payment(card, cents, declined, at_ms)));
        events.extend(confirmed_after.map(|after| (at_ms + after * MINUTE, "confirmations", id, String::new())));
    };
    for (minute, cents) in [(0, 1), (1_400, 2), (1_470, 4), (1_500, 8)] {
        pay("busy", minute, cents, false, Some(1));
    }
    for (card, declines, success) in [("guessed", 3, 3), ("typo", 2, 3), ("expired", 3, 10)] {
        (0..declines).for_each(|minute| pay(card, minute, 100, true, None));
        pay(card, success, 100, false, Some(1));
        pay(card, success + 1, 100, false, Some(1));
    }
    for (card, after) in [
        ("early", Some(-1)),
        ("in-time", Some(14)),
        ("late", Some(16)),
        ("never", None),
    ] {
        pay(card, 20, 100, false, after);
    }
    pay("last", 1_502, 100, false, None);
    events.sort();
    events
}

const ALERTS: [&str; 5] = [
    "busy: risk 1",
    "guessed: success after 3 declines",
    "last: payment last-1502 is not confirmed",
    "late: payment late-20 is not confirmed",
    "never: payment never-20 is not confirmed",
];

fn sorted(mut alerts: Vec<(String, String)>) -> Vec<String> {
    alerts.sort();
    alerts.iter().map(|(card, alert)| format!("{card}: {alert}")).collect()
}

#[test]
fn each_rule_alerts_in_the_driver() -> TestResult {
    let driver = TopologyTestDriver::builder(&topology()?)
        .initial_wall_clock_ms(1_502 * MINUTE)
        .build()?;
    for (at_ms, topic, id, value) in history(0) {
        driver.pipe_at(topic, id, value, at_ms)?;
    }
    driver.advance_stream_time(1_520 * MINUTE)?;
    assert_eq!(sorted(driver.read("alerts")?), ALERTS);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_gives_the_same_alerts() -> Result<(), BoxError> {
    use clap::Parser;
    use millstream_examples::{fraud::Arguments, setup};

    let common = Arguments::parse_from(["alerts", "--exactly-once"]).common;
    let (cluster, state) = (setup::connect(&common)?, setup::StateDir::of(&common)?);
    cluster.create_topics(&["payments", "confirmations", "alerts"], 4)?;
    let now_ms = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
    let mut events = history(now_ms - 1_600 * MINUTE);
    // Later records advance stream time and fire the last timers, so the test need not wait for the idle timeout.
    for id in ["last-1502", "late-20", "never-20"] {
        events.push((now_ms, "confirmations", id.to_owned(), String::new()));
    }
    for (at_ms, topic, id, value) in events {
        let mut writer = cluster.writer(topic, StringSerde, StringSerde)?;
        writer.send_at(id, value, at_ms)?;
        writer.flush()?;
    }
    let app = setup::start("alerts", topology()?, &cluster, &common, &state).await?;
    app.until_caught_up(seconds(120)).await?;
    assert_eq!(sorted(cluster.read("alerts", StringSerde, StringSerde)?), ALERTS);
    Ok(app.close(CloseOptions::default()).await?)
}

#[test]
fn the_topology_has_at_most_80_lines_and_the_cookbook_quotes_tested_code() {
    let source = include_str!("../../src/payment_alerts.rs");
    assert!(source.lines().count() <= 80);
    let sink = r#"app.sink("recommendations", Redis::keys(url, "recommendations:"))"#;
    assert!(include_str!("../../pipelines/src/main.rs").contains(sink));
    for code in [source.split_once('\n').map_or(source, |(_, code)| code), sink] {
        assert!(
            include_str!("../../../docs/cookbook.md").contains(code),
            "the cookbook lacks:\n{code}"
        );
    }
}
