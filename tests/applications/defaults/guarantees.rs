//! Every topology has exactly-once and reads only committed input, unless a setting says otherwise.
use millstream::{dsl::topology::TopologyBuilder, prelude::*, testing::Simulator};

use super::{Outcome, Site, build, card, now};
use crate::support::RawWriter;

fn copy(builder: StreamsBuilder) -> Outcome<Topology> {
    build(builder, |b| b.stream::<String, i64>("payments").to("out"))
}

fn at_least_once(app: KafkaStreamsBuilder) -> KafkaStreamsBuilder {
    app.processing_guarantee(ProcessingGuarantee::AtLeastOnce)
}

/// A payment of 900 is aborted, and one of 5 is made.
async fn copied_payments(
    topology: Outcome<Topology>,
    set: fn(KafkaStreamsBuilder) -> KafkaStreamsBuilder,
) -> Outcome<Vec<i64>> {
    let site = Site::new(1);
    let mut aborted = RawWriter::in_transaction(&site.cluster, "payments", minutes(1));
    aborted.send(0, Some(card(0).as_bytes()), Some(&900_i64.to_be_bytes()), None);
    aborted.flush();
    aborted.abort();
    site.write("payments", [(card(0), 5, now())]);
    site.run_as(set(site.app()), topology).await?;
    Ok(site.output())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_builder_ignores_an_aborted_payment() {
    let mut low_level = TopologyBuilder::new();
    low_level.add_source::<String, i64>("source", "payments");
    low_level.add_sink::<String, i64>("sink", "out", &["source"]);
    let low_level = low_level.build().map_err(|error| error.to_string());
    for topology in [
        copy(StreamsBuilder::exact()),
        copy(StreamsBuilder::like_kafka_streams()),
        low_level,
    ] {
        assert_eq!(copied_payments(topology, |app| app).await, Ok(vec![5]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn at_least_once_reads_an_aborted_payment_only_if_configured_to() {
    let topology = || copy(StreamsBuilder::like_kafka_streams());
    assert_eq!(copied_payments(topology(), at_least_once).await, Ok(vec![5]));
    let uncommitted = |app| at_least_once(app).read_committed(false);
    assert_eq!(copied_payments(topology(), uncommitted).await, Ok(vec![900, 5]));
}

fn counts() -> Outcome<Topology> {
    build(StreamsBuilder::like_kafka_streams(), |b| {
        let all = b.stream::<String, i64>("payments").group_by(|_, _| "all".to_owned());
        all.count().to_stream().to("out");
    })
}

#[test]
fn a_crash_counts_no_payment_twice() {
    let simulator = Simulator::new(StreamsConfig::new("shop"), counts().unwrap()).instances(2);
    let payments = (0..200).map(|n| (card(n), n, 1_600_000_000_000 + n));
    let simulator = simulator.topic("payments", 3).topic("out", 1);
    let simulator = simulator.timed_records("payments", StringSerde, I64Serde, payments);
    for seed in 0..6 {
        let counts = simulator.run(seed).unwrap().read("out", StringSerde, I64Serde).unwrap();
        assert_eq!(counts.last(), Some(&("all".to_owned(), 200)), "{seed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn state_of_at_least_once_continues_with_the_default() {
    let site = Site::new(3);
    let pay = || site.write("payments", (0..10).map(|n| (card(n), n, now())));
    pay();
    site.run_as(at_least_once(site.app()), counts()).await.unwrap();
    pay();
    site.run(counts()).await.unwrap();
    assert_eq!(site.output().last(), Some(&20));
}
