//! A value is not serialized again if its JSON is known, unless that JSON comes from a topic.
use std::cell::Cell;

use millstream_dsl::{json_serde, prelude::*};

use crate::support::{TestResult, text};

thread_local!(static SERIALIZATIONS: Cell<usize> = const { Cell::new(0) });

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Payment {
    #[serde(serialize_with = "counted")]
    shop: String,
    #[serde(default)]
    cents: i64,
}
json_serde!(Payment);

fn counted<S: serde::Serializer>(shop: &str, to: S) -> Result<S::Ok, S::Error> {
    SERIALIZATIONS.set(SERIALIZATIONS.get() + 1);
    to.serialize_str(shop)
}

const INPUT: &[u8] = br#"{"shop": "s1", "card_number": "4111"}"#;

#[test]
fn a_rekeyed_record_has_only_the_fields_of_its_type() -> TestResult {
    let builder = StreamsBuilder::exact();
    let payments = builder.stream::<String, Payment>("in");
    let by_shop = payments.select_key(|_, payment| payment.shop.clone());
    let by_shop = by_shop.repartition_with(Repartitioned::named("by-shop"));
    by_shop.to("same");
    by_shop
        .map_values(|old| Payment {
            cents: 7,
            ..old.clone()
        })
        .to("changed");
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    SERIALIZATIONS.set(0);
    driver.pipe_bytes("in", Some(b"p1"), Some(INPUT), 0, &Headers::new())?;
    for (topic, cents) in [("same", 0), ("changed", 7)] {
        let values = driver.output(topic, StringSerde, StringSerde)?.read_values()?;
        assert_eq!(values, [format!(r#"{{"shop":"s1","cents":{cents}}}"#)]);
    }
    assert_eq!(SERIALIZATIONS.get(), 3, "once for each topic");
    Ok(())
}

#[test]
fn a_foreign_key_join_serializes_a_row_only_to_store_it() -> TestResult {
    let builder = StreamsBuilder::like_kafka_streams();
    let (payments, shops) = (
        builder.table::<String, Payment>("in"),
        builder.table::<String, String>("shops"),
    );
    let names = payments.join_on(&shops, |payment| payment.shop.clone(), |_, name| name.clone());
    names.to_stream().to("out");
    let driver = TopologyTestDriver::builder(&builder.build()?)
        .cache_bytes(1 << 20)
        .build()?;
    SERIALIZATIONS.set(0);
    driver.pipe_bytes("in", Some(b"p1"), Some(INPUT), 0, &Headers::new())?;
    for name in ["Books", "Maps"] {
        driver.pipe("shops", text("s1"), Some(text(name)))?;
        assert_eq!(
            driver.read::<String, Option<String>>("out")?,
            [(text("p1"), Some(text(name)))]
        );
    }
    assert_eq!(SERIALIZATIONS.get(), 1);
    Ok(())
}
