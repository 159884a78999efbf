//! One deployment moves rows between partitions, and shortens a grace period so that unemitted results expire.
use std::time::Duration;

use millstream::{
    prelude::*,
    testing::{Faults, Simulator},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::site::{HOUR, MINUTE, TestEnv, ago, topology};

const MERCHANTS: i64 = 20;
const WINDOWS: i64 = 10;
/// The start of the first simulated window. It is late enough for the old version to commit an emit position.
const ORIGIN: i64 = 2 * HOUR;

#[derive(Clone, Serialize, Deserialize)]
struct OldMerchant {
    id: i64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Merchant {
    id: i64,
    #[serde(default)]
    region: Option<String>,
}

/// Writes the final count of each merchant and minute to `out`, as `merchant@start`.
fn final_counts<K>(grace: Duration, key: fn(i64) -> K, id: fn(&K) -> i64) -> Topology
where
    K: Clone + Serialize + DeserializeOwned + Send + Sync + 'static,
{
    topology(|builder| {
        builder
            .stream::<String, i64>("in")
            .group_by_with(move |_, id| key(*id), Grouped::named("by-merchant").key_serde(json()))
            .windowed_by(TimeWindows::of(minutes(1)).grace(grace))
            .emit(EmitStrategy::OnWindowClose)
            .count_with("counts")
            .to_stream()
            .map(move |w, count| (format!("{}@{}", id(&w.key), w.window.start), count.unwrap_or(-1)))
            .to("out");
    })
}

fn old() -> Topology {
    final_counts(hours(1), |id| OldMerchant { id }, |key| key.id)
}

fn new() -> Topology {
    final_counts(Duration::ZERO, |id| Merchant { id, region: None }, |key| key.id)
}

/// One payment per merchant. They share an input partition, so that none is late.
fn payments(time: i64) -> impl Iterator<Item = (&'static str, i64, i64)> {
    (0..MERCHANTS).map(move |id| ("card", id, time))
}

/// Asserts that each merchant has exactly one result for each `(window start, count)`.
fn assert_results(mut found: Vec<(String, i64)>, windows: impl Iterator<Item = (i64, i64)>, case: &str) {
    let results = |(start, count)| (0..MERCHANTS).map(move |id| (format!("{id}@{start}"), count));
    let mut expected = Vec::from_iter(windows.flat_map(results));
    expected.sort();
    found.sort();
    assert_eq!(found, expected, "{case}");
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_results_are_emitted_once_and_open_windows_move() {
    for guarantee in [ProcessingGuarantee::ExactlyOnce, ProcessingGuarantee::AtLeastOnce] {
        let (env, t) = (TestEnv::new(&["in", "out"], 3), ago(6 * HOUR));
        let app = || env.app().processing_guarantee(guarantee);
        let (starts, open) = ((0..=WINDOWS).map(|n| t + n * MINUTE), t + WINDOWS * MINUTE);
        env.write("in", starts.clone().flat_map(payments));
        env.run_as(app(), old()).await.unwrap();
        assert_eq!(env.read("out"), []);
        env.write("in", payments(open));
        env.run_as(app(), new()).await.unwrap();
        env.finish(app(), new()).await;
        let windows = starts.map(|start| (start, if start == open { 2 } else { 1 }));
        assert_results(env.read("out"), windows, &format!("{guarantee:?}"));
    }
}

#[test]
fn expired_results_and_the_move_survive_faults() {
    let starts = (0..=WINDOWS).map(|n| ORIGIN + n * MINUTE);
    for protocol in super::PROTOCOLS {
        let config = StreamsConfig::new("app").processing_guarantee(ProcessingGuarantee::ExactlyOnce);
        let records = starts
            .clone()
            .flat_map(payments)
            .map(|(card, id, time)| (card.to_owned(), id, time));
        let simulator = Simulator::new(config.group_protocol(protocol), old())
            .faults(Faults::all())
            .topic("in", 3)
            .topic("out", 3)
            .lasting(seconds(30))
            .deploy(seconds(20), new())
            .timed_records("in", StringSerde, I64Serde, records);
        for seed in 0..20 {
            let run = simulator.run(seed).unwrap_or_else(|failure| panic!("{failure}"));
            let closed = starts.clone().rev().skip(1).map(|start| (start, 1));
            let found = run.read("out", StringSerde, I64Serde).unwrap();
            assert_results(found, closed, &format!("{protocol:?}, seed {seed}"));
        }
    }
}
