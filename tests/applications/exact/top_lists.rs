//! A ranking that goes straight to a topic repartitions only the last list of a group in each commit.
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use millstream::{
    cluster::{Isolation, TopicPartition},
    internal::is_marker,
    prelude::*,
    testing::{Faults, Run, Simulator},
};

use crate::support::visit_partition;

type Ranking = KTable<i64, Vec<(i64, i64)>>;

const GROUPS: i64 = 2;

/// Scores that mostly rise, so that most updates change a list.
fn sales(count: i64) -> impl Iterator<Item = (i64, i64, i64)> {
    (0..count).map(|n| (n * 7 % 20, n - n % 3 * 20, 1_000 + n))
}

fn to_topic(ranking: &Ranking) {
    ranking.to_stream().to(Produced::topic("out").with(I64Serde, json()));
}

fn ranking(builder: StreamsBuilder, publish: impl FnOnce(&Ranking)) -> Topology {
    builder.default_serde::<Vec<(i64, i64)>>(json());
    let sold = builder.table_with::<i64, i64>("in", Materialized::named("sold"));
    publish(&sold.top_n("best", 3, |item, _| item % GROUPS, |sold| *sold));
    builder.build().unwrap()
}

fn config() -> StreamsConfig {
    StreamsConfig::new("shop").processing_guarantee(ProcessingGuarantee::ExactlyOnce)
}

fn simulator(config: StreamsConfig, topology: Topology, count: i64) -> Simulator {
    let simulator = Simulator::new(config, topology).topic("in", 3).topic("out", 1);
    simulator.timed_records("in", I64Serde, I64Serde, sales(count))
}

/// Also checks that no list of an ordered topic follows a higher stamp or promise of its writer.
fn count_lists(cluster: &MemoryCluster) -> usize {
    let mut topics = cluster.topics().into_iter();
    let topic = topics.find(|topic| topic.ends_with("-best-repartition")).unwrap();
    let mut lists = 0;
    for partition in (0..3).map(|n| TopicPartition::new(&*topic, n)) {
        let mut highest = BTreeMap::<Vec<u8>, Vec<u8>>::new();
        visit_partition(cluster, &partition, Isolation::ReadCommitted, |record| {
            lists += usize::from(!is_marker(record.value));
            if topic.contains("-ordered-") {
                let trailer = record.value.unwrap().last_chunk::<24>().unwrap();
                let (stamp, highest) = (&trailer[..16], highest.entry(trailer[16..20].to_vec()).or_default());
                assert!(
                    is_marker(record.value) || *stamp >= **highest,
                    "offset {}",
                    record.offset
                );
                *highest = stamp.max(highest).to_vec();
            }
        });
    }
    lists
}

/// Also returns the number of repartitioned lists.
fn without_faults(config: StreamsConfig, topology: Topology) -> (Run, usize) {
    let simulator = simulator(config.repartition_purge_interval(hours(1)), topology, 3_000);
    let lists = Arc::new(AtomicUsize::new(0));
    let counted = lists.clone();
    let simulator = simulator.check_cluster(move |cluster| {
        counted.store(count_lists(cluster), Relaxed);
        Ok(())
    });
    let run = simulator.faults(Faults::none()).lasting(seconds(5)).run(1).unwrap();
    (run, lists.load(Relaxed))
}

fn results(run: &Run) -> Vec<(i64, String)> {
    run.read("out", I64Serde, StringSerde).unwrap()
}

fn on_driver(topology: &Topology, count: i64) -> Vec<(i64, String)> {
    let driver = TopologyTestDriver::new(topology).unwrap();
    for (item, sold, time) in sales(count) {
        driver.pipe_at("in", item, sold, time).unwrap();
    }
    driver.read("out").unwrap()
}

fn by_group(mut results: Vec<(i64, String)>) -> Vec<(i64, String)> {
    results.sort_by_key(|(group, _)| *group);
    results
}

#[test]
fn an_exact_topology_sends_no_more_lists_than_a_compatible_one() {
    let [(compatible, limit), (exact, lists)] = [StreamsBuilder::like_kafka_streams(), StreamsBuilder::exact()]
        .map(|builder| without_faults(config(), ranking(builder, to_topic)));
    assert!(0 < lists && lists <= limit, "{lists} lists instead of {limit}");
    assert_eq!(
        BTreeMap::from_iter(results(&exact)),
        BTreeMap::from_iter(results(&compatible))
    );
}

#[test]
fn faults_change_no_last_list() {
    let topology = ranking(StreamsBuilder::exact(), to_topic);
    let expected = BTreeMap::from_iter(on_driver(&topology, 1_000));
    let simulator = simulator(config(), topology, 1_000).lasting(seconds(8));
    for seed in 0..6 {
        assert_eq!(BTreeMap::from_iter(results(&simulator.run(seed).unwrap())), expected);
    }
}

#[test]
fn promotions_change_no_last_list() {
    let topology = ranking(StreamsBuilder::exact(), to_topic);
    let expected = BTreeMap::from_iter(on_driver(&topology, 600));
    for seed in 0..4 {
        let simulator = simulator(config().journal(days(1)), topology.clone(), 600).faults(Faults::none());
        let simulator = simulator.with_follower(("shop-v2", topology.clone()), None, Vec::new());
        let run = simulator.run(seed).unwrap();
        assert!(!run.switches().is_empty());
        assert_eq!(BTreeMap::from_iter(results(&run)), expected);
    }
}

#[test]
fn every_list_is_sent_without_a_record_cache_or_if_an_operator_sees_it() {
    let filtered = |ranking: &Ranking| to_topic(&ranking.filter(|_, list| !list.is_empty()));
    let cases = [
        (
            config().record_cache_bytes(0),
            ranking(StreamsBuilder::exact(), to_topic),
        ),
        (config(), ranking(StreamsBuilder::exact(), filtered)),
    ];
    for (config, topology) in cases {
        let expected = by_group(on_driver(&topology, 3_000));
        assert!(by_group(results(&without_faults(config, topology).0)) == expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_that_has_caught_up_has_written_the_last_lists() {
    let (env, topology) = (super::backlog::cluster(), ranking(StreamsBuilder::exact(), to_topic));
    let mut writer = env.cluster.writer::<i64, i64>("in", I64Serde, I64Serde).unwrap();
    sales(1_000).for_each(|(item, sold, time)| writer.send_at(item, sold, time).unwrap());
    writer.flush().unwrap();
    super::backlog::catch_up(&env, &topology).await;
    let results = env.cluster.read("out", I64Serde, StringSerde).unwrap();
    assert_eq!(
        BTreeMap::from_iter(results),
        BTreeMap::from_iter(on_driver(&topology, 1_000))
    );
}
