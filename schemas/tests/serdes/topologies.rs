//! Records from Java producers are joined and counted, and keep their Java encoding.
use millstream::prelude::*;
use millstream::testing::TopologyTestDriver;
use millstream_schemas::SchemaRegistry;

use crate::shop::{AVRO, Order, PROTOBUF, Purchase, State, order, purchase};

#[test]
fn formats_can_be_mixed_in_joins_and_state() {
    let registry = SchemaRegistry::in_memory();
    let orders = || registry.avro_of::<Order>(AVRO).unwrap();
    let purchases = || registry.protobuf::<Purchase>(PROTOBUF).unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    let known = builder.table(Consumed::topic("purchases").with(StringSerde, purchases()));
    builder
        .stream(Consumed::topic("orders").with(StringSerde, orders()))
        .join(&known, |order, purchase| Order {
            tags: purchase.tags.clone(),
            ..order.clone()
        })
        .group_by_key_with(Grouped::new().with(StringSerde, orders()))
        .reduce(|first, next| Order {
            weight: first.weight + next.weight,
            ..next.clone()
        })
        .to_stream()
        .to(Produced::topic("sums").with(StringSerde, OptionSerde::new(orders())));

    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    driver
        .input("purchases", StringSerde, purchases())
        .unwrap()
        .pipe("a", purchase())
        .unwrap();
    let input = driver.input("orders", StringSerde, orders()).unwrap();
    for state in [State::Open, State::Paid] {
        input.pipe("a", Order { state, ..order() }).unwrap();
    }
    let sums = driver
        .output("sums", StringSerde, orders())
        .unwrap()
        .read_values()
        .unwrap();
    let last = Order {
        tags: vec!["a".into()],
        weight: 0.5,
        ..order()
    };
    assert_eq!(sums.last(), Some(&last));
    for subject in [
        "orders-value",
        "purchases-value",
        "sums-value",
        "com.shop.Order",
        "shop/money.proto",
    ] {
        assert!(registry.latest_version(subject).is_ok(), "{subject}");
    }
}

#[test]
fn input_schema_id_header_is_not_forwarded() {
    let registry = SchemaRegistry::in_memory();
    let orders = || registry.avro_of::<Order>(AVRO).unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream(Consumed::topic("in").with(StringSerde, orders()))
        .to(Produced::topic("out").with(StringSerde, orders()));
    let driver = TopologyTestDriver::new(&builder.build().unwrap()).unwrap();
    let input = driver.input("in", StringSerde, orders().id_in_header()).unwrap();
    input.pipe("a", order()).unwrap();
    let out = driver.output("out", StringSerde, orders()).unwrap();
    assert_eq!(out.read_values().unwrap(), [order()]);
}
