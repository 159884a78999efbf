//! The builder for new applications counts a backlog. The doc tests of `StreamsBuilder` show that it has no `new`.
use std::collections::BTreeMap;

use millstream::{
    prelude::*,
    testing::{Faults, Simulator},
};

use super::{build, card};
use crate::support::site::SECOND;

/// Three instances count 6,000 old payments by merchant and minute. Nothing fails. Returns the total for each of eight seeds.
fn counted_backlog(builder: StreamsBuilder) -> [i64; 8] {
    let topology = build(builder, |b| {
        let merchants = b
            .stream::<String, i64>("payments")
            .group_by_with(|_, merchant| merchant.to_string(), "merchants");
        let counts = merchants
            .windowed_by(TimeWindows::of(minutes(1)).grace(seconds(10)))
            .count_with("counts")
            .to_stream();
        counts.to_keyed_by(Produced::topic("out").named("out"), |minute| {
            format!("{}@{}", minute.key, minute.window.start)
        });
    });
    let simulator = Simulator::new(StreamsConfig::new("shop"), topology.unwrap())
        .instances(3)
        .faults(Faults::none());
    let payments = (0..6_000).map(|n| (card(n), n % 7, 1_600_000_000_000 + n * SECOND));
    let simulator =
        simulator
            .topic("payments", 6)
            .topic("out", 6)
            .timed_records("payments", StringSerde, I64Serde, payments);
    std::array::from_fn(|seed| {
        let counts = simulator
            .run(seed as u64)
            .unwrap()
            .read("out", StringSerde, I64Serde)
            .unwrap();
        BTreeMap::from_iter(counts).values().sum()
    })
}

#[test]
fn an_exact_builder_counts_a_backlog() {
    assert_eq!(counted_backlog(StreamsBuilder::exact()), [6_000; 8]);
}
