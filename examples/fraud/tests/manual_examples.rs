//! Tests the code that `README.md` and `docs/fraud.md` quote. Those pages must be updated together with this file.
use std::path::Path;

use millstream::cluster::{Cluster, TopicInfo};
use millstream::{prelude::*, replay::Replay};
use millstream_files::{FileInput, FileOutput};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Payment {
    cents: i64,
}
#[derive(Clone, Serialize, Deserialize)]
struct Decision {
    approved: bool,
    cents_30d: i64,
}
millstream::json_serde!(Payment, Decision);

fn topology(payments: Consumed<String, Payment>, limit: i64) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::exact();
    let mut features = Rolling::<Payment>::named("card");
    let [burst] = features.count("payments", [minutes(1)]);
    let [month] = features.sum("cents", [days(30)], |payment| payment.cents);

    let payments = builder.requests(payments, "verdicts");
    let decisions = payments.group_by_key().rolling(features, move |_, recent| Decision {
        approved: recent[burst] <= 5 && recent[month] <= limit,
        cents_30d: recent[month],
    });
    decisions.reply();
    decisions.to(Produced::topic("decisions").with_history());
    builder.build()
}

fn history(file: &Path) -> FileInput<Payment> {
    let rows = FileInput::<Payment>::open(file).key_column("card");
    rows.time_column("time").sort()
}

fn back_test(payments: &Path, decisions: &Path) -> Result<(), BoxError> {
    let output = FileOutput::<Decision>::create(decisions).key_column("card");
    Replay::new(&topology(Consumed::topic("payments"), 100_000)?)
        .input("payments", history(payments))
        .output("decisions", output)
        .run()?;
    Ok(())
}

fn create_topics(cluster: &impl Cluster) -> Result<(), BoxError> {
    let decisions = TopicInfo {
        name: "decisions".to_owned(),
        partitions: 3,
        configs: vec![("cleanup.policy".to_owned(), "compact".to_owned())],
        ..TopicInfo::default()
    };
    cluster.admin("setup")?.create_topics(&[decisions], seconds(30))?;
    cluster.create_request_topics(&["payments"], 3)?;
    Ok(cluster.create_topics(&["verdicts"], 3)?)
}

fn version(id: &str, data: &Path) -> KafkaStreamsBuilder {
    KafkaStreams::builder(id)
        .journal(days(65))
        .commit_when_idle(true) // faster replies
        .state_dir(data.join("state"))
}

async fn start(
    cluster: impl Cluster + 'static,
    data: &Path,
    cut_over_ms: i64,
    limit: i64,
) -> Result<KafkaStreams, BoxError> {
    let topology = topology(Consumed::topic("payments").history_before(cut_over_ms), limit)?;
    let app = version("fraud-1", data)
        .history("payments", history(&data.join("payments.csv")))
        .start_on(cluster, topology)
        .await?;
    app.until_ready(minutes(10)).await?;
    Ok(app)
}

async fn follow(cluster: impl Cluster + 'static, data: &Path, limit: i64) -> Result<KafkaStreams, BoxError> {
    let topology = topology(Consumed::topic("payments"), limit)?;
    let app = version("fraud-2", data).follow("fraud-1");
    Ok(app.start_on(cluster, topology).await?)
}

#[cfg(feature = "http")]
mod program {
    #![allow(dead_code, reason = "it needs a broker, so it is only compiled")]
    use super::*;

    #[tokio::main]
    async fn main() -> Result<(), BoxError> {
        let (command, data) = (std::env::args().nth(1).unwrap_or_default(), Path::new("."));
        if command == "back-test" {
            return back_test(Path::new("payments.csv"), Path::new("decisions.csv"));
        }
        let cluster = KafkaCluster::connect("localhost:9092", &[])?;
        let (app, port) = match command.as_str() {
            "topics" => return create_topics(&cluster),
            "v1" => {
                let cut_over_ms = std::fs::read_to_string("cut-over")?.trim().parse()?;
                (start(cluster.clone(), data, cut_over_ms, 100_000).await?, 8081)
            }
            "v2" => (follow(cluster.clone(), data, 120_000).await?, 8082),
            _ => return Err("expected back-test, topics, v1 or v2".into()),
        };
        let client = cluster.requester::<String, Payment, Decision>("payments", "verdicts")?;
        let http = millstream::http::HttpService::new(app.handle()).requests(client);
        tokio::select! {
            result = http.serve(port) => result?,
            result = app.until_stopped() => result?,
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promoted_version_knows_the_file_and_the_requests_and_can_be_rolled_back() -> Result<(), BoxError> {
    use millstream::versions::Promotion;

    let (cluster, folder) = (MemoryCluster::new(), tempfile::tempdir()?);
    let cut_over_ms = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())? - 1_000;
    let rows = format!("card,time,cents\nann,{},90000\n", cut_over_ms - 86_400_000);
    std::fs::write(folder.path().join("payments.csv"), rows)?;
    create_topics(&cluster)?;
    let old = start(cluster.clone(), folder.path(), cut_over_ms, 100_000).await?;
    let client = cluster.requester::<String, Payment, Decision>("payments", "verdicts")?;
    let pay = |id: &str, cents| client.request("ann", Payment { cents }).id(id).timeout(seconds(30));
    let fields = |decision: Decision| (decision.approved, decision.cents_30d);
    assert_eq!(fields(pay("p1", 8_000).await?), (true, 98_000));
    assert_eq!(fields(pay("p2", 8_000).await?), (false, 106_000));

    let new = follow(cluster.clone(), folder.path(), 120_000).await?;
    new.until_caught_up(minutes(1)).await?;
    Promotion::of("fraud-2").run(&cluster)?;
    assert_eq!(fields(pay("p3", 8_000).await?), (true, 114_000));
    assert_eq!(fields(pay("p2", 8_000).await?), (false, 106_000));

    old.until_caught_up(minutes(1)).await?;
    Promotion::of("fraud-1").run(&cluster)?;
    assert_eq!(fields(pay("p4", 1).await?), (false, 114_001));
    new.close(CloseOptions::default()).await?;
    Ok(old.close(CloseOptions::default()).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_is_back_tested_starts_warm_decides_and_keeps_its_state_in_a_new_version() -> Result<(), BoxError> {
    let folder = tempfile::tempdir()?;
    let data = folder.path();
    let cut_over_ms = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())? - 3_600_000;
    let [first, second, third] = [20, 10, 9].map(|days| cut_over_ms - days * 86_400_000);
    let rows = format!("card,time,cents\nann,{second},30000\nbob,{third},250000\nann,{first},60000\n");
    std::fs::write(data.join("payments.csv"), rows)?;

    back_test(&data.join("payments.csv"), &data.join("decisions.csv"))?;
    let decisions = std::fs::read_to_string(data.join("decisions.csv"))?;
    assert_eq!(
        decisions,
        "card,approved,cents_30d\nann,true,60000\nann,true,90000\nbob,false,250000\n"
    );

    let cluster = MemoryCluster::new();
    cluster.create_request_topics(&["payments"], 3)?;
    cluster.create_topics(&["verdicts", "decisions"], 3)?;
    let app = start(cluster.clone(), data, cut_over_ms, 100_000).await?;

    let client = cluster.requester::<String, Payment, Decision>("payments", "verdicts")?;
    let pay = |id: &str, cents| client.request("ann", Payment { cents }).id(id).timeout(seconds(30));

    // The limit is 100,000 cents, and the file has 90,000 for this card.
    assert!(pay("p1", 8_000).await?.approved);
    assert!(pay("p1", 8_000).await?.approved, "a retry is not counted");
    assert!(pay("p1", 999_999).await.is_err(), "the ID belongs to another amount");
    assert!(!pay("p2", 8_000).await?.approved);

    app.close(CloseOptions::default()).await?;
    let app = start(cluster.clone(), data, cut_over_ms, 120_000).await?;
    assert!(pay("p3", 8_000).await?.approved);
    assert!(!pay("p4", 8_000).await?.approved, "the state was kept");

    app.until_caught_up(minutes(1)).await?;
    let logged = cluster.read("decisions", StringSerde, json::<Decision>())?;
    let of_ann = logged.iter().filter(|(card, _)| card == "ann");
    let totals: Vec<_> = of_ann.map(|(_, decision)| decision.cents_30d).collect();
    assert_eq!(totals, [60_000, 90_000, 98_000, 106_000, 114_000, 122_000]);

    assert!(pay("p5", i64::MAX).await.is_err(), "the total overflows");
    assert_eq!(pay("p6", 1).await?.cents_30d, 122_001, "the service continues");
    Ok(app.close(CloseOptions::default()).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_back_test_and_the_service_agree_on_disordered_payments() -> Result<(), BoxError> {
    let (cluster, folder) = (MemoryCluster::new(), tempfile::tempdir()?);
    let (payments, decisions) = (folder.path().join("payments.csv"), folder.path().join("decisions.csv"));
    let cut_over_ms = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())? - 3_600_000;
    let header = "card,time,cents\n";
    std::fs::write(&payments, format!("{header}eve,{},1\n", cut_over_ms - 1))?;
    create_topics(&cluster)?;
    let app = start(cluster.clone(), folder.path(), cut_over_ms, 100_000).await?;

    // Terminals deliver the payments of six minutes in another order than they have recorded them.
    let recorded_ms = |cents: i64| cut_over_ms + cents / 500 * 11 % 36 * 10_000;
    let mut terminals = cluster.writer("payments", StringSerde, json::<Payment>())?;
    for (card, cents) in ["ann", "bob", "cem"].into_iter().cycle().zip((1..=36).map(|n| 500 * n)) {
        terminals.send_at(card.to_owned(), Payment { cents }, recorded_ms(cents))?;
        terminals.flush()?;
        // A file cannot tell the order of two payments with one time.
        tokio::time::sleep(millis(2)).await;
    }
    app.until_caught_up(minutes(1)).await?;
    let logged = cluster.read("decisions", StringSerde, json::<Decision>())?.into_iter();
    let logged = logged.filter(|(card, _)| card != "eve");
    let mut live = Vec::from_iter(logged.map(|(card, made)| format!("{card},{},{}", made.approved, made.cents_30d)));
    live.sort();
    assert_eq!(live.len(), 36);

    let mut arrived = Vec::new();
    (cluster.reader("payments", StringSerde, json::<Payment>(), StartOffset::Earliest)?)
        .read_to_end(|record| arrived.push((record.key, record.timestamp_ms, record.value.cents)))?;
    arrived.sort_by_key(|(.., cents)| recorded_ms(*cents));
    let back_tested = |by_arrival: bool| -> Result<Vec<String>, BoxError> {
        let rows = arrived.iter().map(|(card, arrived_ms, cents)| {
            let time = if by_arrival { *arrived_ms } else { recorded_ms(*cents) };
            format!("{card},{time},{cents}\n")
        });
        std::fs::write(&payments, header.to_owned() + &String::from_iter(rows))?;
        back_test(&payments, &decisions)?;
        let mut rows = Vec::from_iter(std::fs::read_to_string(&decisions)?.lines().skip(1).map(str::to_owned));
        std::fs::remove_file(&decisions)?;
        rows.sort();
        Ok(rows)
    };
    assert_eq!(back_tested(true)?, live);
    assert_ne!(back_tested(false)?, live, "the order of these payments matters");
    Ok(app.close(CloseOptions::default()).await?)
}

fn card_testing() -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::exact(); // the same alerts live and on a backlog
    let mut features = Rolling::<i64>::named("small-payments");
    let [recent] = features.count("count", [minutes(5)]);
    builder
        .stream::<String, i64>("payments")
        .filter(|_card, cents| *cents < 200)
        .group_by_key()
        .rolling(features, move |_cents, features| features[recent])
        .filter(|_card, count| *count >= 3)
        .to("alerts");
    builder.build()
}

#[test]
fn the_readme_topology_has_no_warning_and_flags_a_burst_across_a_window_boundary() -> Result<(), BoxError> {
    let topology = card_testing()?;
    assert!(topology.warnings().is_empty(), "{:?}", topology.warnings());
    let driver = TopologyTestDriver::builder(&topology)
        .initial_wall_clock_ms(420_000)
        .build()?;
    for minute in 4..7 {
        driver.pipe_at("payments", "stolen".to_owned(), 100_i64, minute * 60_000)?;
        driver.pipe_at("payments", "honest".to_owned(), 4_500_i64, minute * 60_000)?;
    }
    assert_eq!(driver.read::<String, i64>("alerts")?, [("stolen".to_owned(), 3)]);
    Ok(())
}

#[test]
fn the_pages_quote_this_file() {
    let unindented = |text: &str| text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let source = unindented(include_str!("manual_examples.rs"));
    for (page, start, end) in [
        (include_str!("../../../docs/fraud.md"), "```rust\n", "```"),
        (
            include_str!("../../../README.md"),
            "```rust,no_run\nuse millstream::prelude::*;\n",
            "#[tokio::main]",
        ),
    ] {
        let blocks = page.split(start).skip(1).filter_map(|rest| rest.split(end).next());
        let blocks: Vec<_> = blocks.map(unindented).collect();
        assert!(!blocks.is_empty());
        for block in blocks {
            assert!(source.contains(&block), "this file lacks:\n{block}");
        }
    }
}
