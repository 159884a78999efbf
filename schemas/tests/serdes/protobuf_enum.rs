//! Several Protobuf messages in one topic.
use millstream::prelude::*;
use millstream_schemas::{ProtobufEnum, SchemaRegistry};

use crate::shop::{Customer, PROTOBUF, Place, Purchase, purchase};
use crate::support::*;

#[derive(Clone, Debug, PartialEq)]
enum Event {
    Customer(Customer),
    Place(Place),
    Purchase(Purchase),
}

fn events(registry: &SchemaRegistry) -> Outcome<ProtobufEnum<Event>> {
    Ok(ProtobufEnum::default()
        .variant(registry.protobuf(PROTOBUF)?, Event::Customer, |event| match event {
            Event::Customer(customer) => Some(customer),
            _ => None,
        })
        .variant(
            registry.protobuf(PROTOBUF)?.id_in_header(),
            Event::Place,
            |event| match event {
                Event::Place(place) => Some(place),
                _ => None,
            },
        ))
}

#[test]
fn messages_with_equal_payloads_keep_their_variant_in_topics_and_state() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    let builder = StreamsBuilder::like_kafka_streams();
    let table = builder.table(Consumed::topic("in").with(StringSerde, events(&registry)?));
    let joined = builder
        .stream::<String, i64>("ask")
        .join(&table, |_, event| event.clone());
    joined.to(Produced::topic("out").with(StringSerde, events(&registry)?));
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    let input = driver.input("in", StringSerde, events(&registry)?)?;
    let output = driver.output("out", StringSerde, events(&registry)?)?;
    let customer = Event::Customer(Customer {
        name: "a".into(),
        address: None,
    });
    let place = Event::Place(Place {
        city: "a".into(),
        floor: 0,
    });
    for event in [place.clone(), customer.clone(), place, customer] {
        input.pipe("k", event.clone())?;
        driver.pipe("ask", "k".to_owned(), 0_i64)?;
        assert_eq!(output.read_values()?, [event]);
    }
    Ok(())
}

#[test]
fn a_message_without_a_variant_is_an_error_in_both_directions() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    let (events, bytes) = (events(&registry)?, write(&registry.protobuf(PROTOBUF)?, &purchase())?);
    assert_fails(events.deserialize(&bytes), "fits no variant");
    assert!((0..bytes.len()).all(|length| events.deserialize(&bytes[..length]).is_err()));
    assert_fails(write(&events, &Event::Purchase(purchase())), "ProtobufEnum::variant");
    Ok(())
}

#[test]
fn a_message_without_a_variant_can_be_ignored() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    let bytes = write(&registry.protobuf(PROTOBUF)?, &purchase())?;
    assert_fails(read_from("out", &events(&registry)?, &bytes), "`ignore_other_types()`");
    assert_eq!(
        read_from("out", &events(&registry)?.ignore_other_types(), &bytes)?,
        None
    );
    let (places, purchases) = (registry.protobuf::<Place>(PROTOBUF)?, registry.protobuf(PROTOBUF)?);
    assert_eq!(read_from("out", &places.ignore_other_types(), &bytes)?, None);
    assert_eq!(
        read_from("out", &purchases.ignore_other_types(), &bytes)?,
        Some(purchase())
    );
    Ok(())
}
