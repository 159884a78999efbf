//! Several event types in one topic: a reader gets only its own, and each variant is written under its own subject.
use std::sync::Arc;

use millstream::dsl::serde::SerdeContext;
use millstream::prelude::*;
use millstream_schemas::{Avro, SchemaRegistry, SchemaSerde, SubjectName};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::support::*;

const CREATED: &str = r#"{"type": "record", "name": "Created", "namespace": "shop",
    "fields": [{"name": "order", "type": "string"}, {"name": "items", "type": "long"}]}"#;
const PAID: &str =
    r#"{"type": "record", "name": "Paid", "namespace": "shop", "fields": [{"name": "order", "type": "string"}]}"#;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Created {
    order: String,
    items: i64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Paid {
    order: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Created(Created),
    Paid(Paid),
}

fn created() -> Created {
    let order = "2".into();
    Created { order, items: 3 }
}

fn paid() -> Paid {
    Paid { order: "1".into() }
}

fn union() -> String {
    format!("[{CREATED}, {PAID}]")
}

/// The serde of a program that has `TopicRecordNameStrategy`.
fn by_record<T: TestValue>(registry: &SchemaRegistry, schema: &str) -> SchemaSerde<Avro<T>> {
    registry.avro_of(schema).unwrap().subject(SubjectName::TopicRecord)
}

/// Pipes one event of each type, and returns the orders that a reader of `Paid` ships, and the number of dead letters.
fn shipped(registry: &SchemaRegistry, serde: impl Serde<Paid> + 'static) -> Outcome<(Vec<String>, usize)> {
    let builder = StreamsBuilder::exact();
    let payments = builder.stream(Consumed::topic("events").with(StringSerde, serde));
    payments.map_values(|paid| paid.order.clone()).to("ship");
    let handlers = Handlers {
        deserialization: Arc::new(LogAndContinue),
        dead_letter_topic: Some("dead".into()),
        ..Handlers::default()
    };
    let driver = TopologyTestDriver::builder(&builder.build()?)
        .handlers(handlers)
        .build()?;
    let (first, second) = (
        by_record::<Created>(registry, CREATED),
        by_record::<Paid>(registry, PAID),
    );
    driver.input("events", StringSerde, first)?.pipe("2", created())?;
    driver.input("events", StringSerde, second)?.pipe("1", paid())?;
    let orders = driver.output("ship", StringSerde, StringSerde)?.read_values()?;
    Ok((
        orders,
        driver.output("dead", StringSerde, BytesSerde)?.read_values()?.len(),
    ))
}

#[test]
fn record_of_another_type_is_not_read_as_a_payment() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    assert_eq!(shipped(&registry, by_record(&registry, PAID))?, (vec!["1".into()], 1));
    Ok(())
}

#[test]
fn subjects_of_the_producers_reveal_another_type_to_a_default_reader() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    // Neither another topic nor a store says anything about this topic.
    registry.register("created-value", &schema(CREATED))?;
    registry.register("app-shop.Created-state", &schema(CREATED))?;
    assert_eq!(shipped(&registry, registry.avro_of(PAID)?)?, (vec!["1".into()], 1));
    Ok(())
}

#[test]
fn another_name_is_read_only_where_it_may_be_a_renamed_type() -> Outcome {
    for (subjects, is_read) in [
        (&["events-value"][..], true),
        (&["events-value", "events-shop.Created"], true),
        (&["mirrored-value"], true),
        (&["mirrored-value", "shop.Created"], false),
        (&["shop.Created"], false),
        (
            &[
                "mirrored-shop.Created",
                "app-shop.Created-state",
                "app-x-repartition-value",
            ],
            false,
        ),
    ] {
        let registry = SchemaRegistry::in_memory();
        for subject in subjects {
            registry.register(subject, &schema(CREATED))?;
        }
        let read = read_from("events", &registry.avro_of::<Paid>(PAID)?, &framed(1, b"\x022\x06"));
        assert_eq!(read.is_ok(), is_read, "{subjects:?}");
    }
    Ok(())
}

#[test]
fn aliases_namespaces_keys_stores_and_internal_topics_accept_another_name() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    let bytes = write(&by_record(&registry, CREATED), &created())?;
    let serde = by_record::<Paid>(&registry, PAID);
    assert_fails(read_from("out", &serde, &bytes), "is a `shop.Created`");
    assert_eq!(serde.deserialize(&bytes)?.order, "2");
    assert_eq!(read_from("app-x-repartition", &serde, &bytes)?.order, "2");
    serde.deserialize_at(&bytes, &SerdeContext::key("out", &Headers::new()), &mut None)?;
    assert_fails(read_from("out", &serde, &bytes), "is a `shop.Created`");
    for own in [
        PAID.replace(r#""Paid","#, r#""Paid", "aliases": ["Created"],"#),
        PAID.replace("Paid", "Created").replace("shop", "other"),
    ] {
        assert_eq!(
            read_from("out", &by_record::<Paid>(&registry, &own), &bytes)?.order,
            "2"
        );
    }
    let optional = by_record::<Option<Paid>>(&registry, &format!(r#"["null", {PAID}]"#));
    assert_fails(read_from("out", &optional, &bytes), "is a `shop.Created`");
    Ok(())
}

#[test]
fn remote_registry_is_asked_for_the_subjects_of_another_name() -> Outcome {
    let by_guid = [&[1][..], &[0; 16], b"\x022\x06"].concat();
    for (status, bytes, is_read) in [
        (200, framed(1, b"\x022\x06"), false),
        (200, by_guid, false),
        (403, framed(1, b"\x022\x06"), true),
    ] {
        let url = serve(move |head| match head.split(' ').nth(1).unwrap() {
            "/schemas/ids/1/versions?deleted=true" => (status, json!([{"subject": "shop.Created", "version": 1}])),
            path if path.ends_with("/ids") => (200, json!([{"context": ".eu", "id": 5}, {"context": ".", "id": 1}])),
            path if path.starts_with("/schemas/") => (200, json!({"schema": CREATED})),
            _ => (404, json!({"error_code": 40401})),
        })?;
        let read = read_from("events", &SchemaRegistry::connect(&url)?.avro_of::<Paid>(PAID)?, &bytes);
        assert_eq!(
            read.map(drop).map_err(|error| error.is_unavailable()),
            is_read.then_some(()).ok_or(false)
        );
    }
    Ok(())
}

#[test]
fn json_schema_with_another_title_is_not_read_as_a_payment() -> Outcome {
    for (written, own, is_read) in [
        (json!("Cancelled"), json!("Paid"), false),
        (json!("shop.Paid"), json!("Paid"), true),
        (json!(null), json!("Paid"), true),
        (json!("Cancelled"), json!(null), true),
    ] {
        let registry = SchemaRegistry::in_memory();
        let serde = |title| {
            let schema = json!({"title": title, "type": "object"}).to_string();
            registry
                .json::<Paid>(&schema)
                .unwrap()
                .subject(SubjectName::TopicRecord)
        };
        let read = read_from("out", &serde(&own), &write(&serde(&written), &paid())?);
        assert_eq!(read.is_ok(), is_read, "{written} as {own}");
    }
    Ok(())
}

/// Writes both variants, and checks that the readers of the single types and of the union get them back.
fn assert_written_by_variant(registry: &SchemaRegistry, serde: &impl Serde<Event>) -> Outcome {
    let (first, second) = (
        write(serde, &Event::Created(created()))?,
        write(serde, &Event::Paid(paid()))?,
    );
    assert_eq!((&first[5..], &second[5..]), (&b"\x022\x06"[..], &b"\x021"[..]));
    assert_eq!(
        read_from("out", &by_record::<Created>(registry, CREATED), &first)?,
        created()
    );
    assert_eq!(read_from("out", serde, &second)?, Event::Paid(paid()));
    assert_eq!(registry.latest_version("out-shop.Created")?.text, CREATED);
    assert_eq!(registry.latest_version("out-shop.Paid")?.text, PAID);
    Ok(())
}

#[test]
fn each_variant_is_written_under_the_subject_of_its_type() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    assert_written_by_variant(&registry, &by_record(&registry, &union()))?;
    assert_written_by_variant(&registry, &by_record(&registry, &union()).never_register())?;
    assert_written_by_variant(&registry, &by_record(&registry, &union()).use_latest())?;
    let registry = SchemaRegistry::in_memory();
    let referencing = registry.avro_with_references(r#"["shop.Created", "shop.Paid"]"#, &[CREATED, PAID])?;
    assert_written_by_variant(&registry, &referencing.subject(SubjectName::TopicRecord))
}

#[test]
fn a_variant_gets_the_types_that_it_shares_with_an_earlier_one() -> Outcome {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shared {
        A { x: Key },
        B { x: Vec<Key>, y: Option<Key> },
        Key(Key),
    }
    let a = format!(r#"{{"type":"record","name":"A","fields":[{{"name":"x","type":{KEY}}}]}}"#);
    let b = r#"{"type":"record","name":"shop.B","fields":[
        {"name":"x","type":{"type":"array","items":"Key"}}, {"name":"y","type":["null","shop.Key"]}]}"#;
    let registry = SchemaRegistry::in_memory();
    let serde = by_record(&registry, &format!(r#"[{a}, {b}, "shop.Key"]"#));
    let (x, y) = (vec![Key { id: 1 }], Some(Key { id: 2 }));
    for (value, subject) in [
        (Shared::B { x, y }, "out-shop.B"),
        (Shared::Key(Key { id: 3 }), "out-shop.Key"),
    ] {
        assert_eq!(read_from("out", &serde, &write(&serde, &value)?)?, value);
        millstream_schemas::apache_avro::Schema::parse_str(&registry.latest_version(subject)?.text)?;
    }
    Ok(())
}

#[test]
fn the_union_is_written_if_only_it_is_registered_and_for_keys_and_internal_topics() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    let (serde, event) = (by_record::<Event>(&registry, &union()), Event::Paid(paid()));
    let lookup = || by_record::<Event>(&registry, &union()).never_register();
    assert_fails(write(&lookup(), &event), "`out-shop.Paid`");
    let headers = Headers::new();
    for context in [
        SerdeContext::key("out", &headers),
        SerdeContext::value("a-repartition", &headers),
    ] {
        let mut bytes = Vec::new();
        serde.serialize_at(&event, &context, &mut bytes)?;
        assert_eq!(bytes, framed(1, b"\x02\x021"));
    }
    // The key has registered the union under the subject that earlier releases used for values.
    assert_eq!(write(&lookup(), &event)?, framed(1, b"\x02\x021"));
    assert_eq!(write(&registry.avro_of(&union())?, &event)?, framed(1, b"\x02\x021"));
    Ok(())
}

#[test]
fn a_reader_can_ignore_other_types() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    let cancelled = write(&by_record(&registry, &PAID.replace("Paid", "Cancelled")), &paid())?;
    let events = registry.avro_of::<Event>(&union())?.ignore_other_types();
    assert_eq!(read_from("out", &events, &cancelled)?, None);
    assert_fails(events.deserialize(&cancelled), "only for streams");
    let payments = registry.avro_of::<Paid>(PAID)?.ignore_other_types();
    // One writer has a schema for each type, and the other a union.
    for writer in [by_record(&registry, &union()), registry.avro_of(&union())?] {
        let bytes = write(&writer, &Event::Paid(paid()))?;
        assert_eq!(read_from("out", &events, &bytes)?, Some(Event::Paid(paid())));
        assert_eq!(read_from("out", &payments, &bytes)?, Some(paid()));
        assert!(read_from("out", &payments, &bytes[..bytes.len() - 1]).is_err());
        assert_eq!(
            read_from("out", &payments, &write(&writer, &Event::Created(created()))?)?,
            None
        );
    }
    let titled = |title: &str| registry.json::<Paid>(&json!({"title": title}).to_string()).unwrap();
    let payments = titled("Paid").ignore_other_types();
    assert_eq!(
        read_from("out", &payments, &write(&titled("Paid"), &paid())?)?,
        Some(paid())
    );
    assert_eq!(
        read_from("out", &payments, &write(&titled("Cancelled"), &paid())?)?,
        None
    );
    Ok(())
}

#[test]
fn a_stream_passes_over_ignored_types_without_a_handler() -> Outcome {
    let (registry, builder) = (SchemaRegistry::in_memory(), StreamsBuilder::exact());
    let payments = registry.avro_of::<Paid>(PAID)?.ignore_other_types();
    builder
        .stream(Consumed::topic("events").with(StringSerde, payments))
        .filter_map_values(|paid| Some(paid.as_ref()?.order.clone()))
        .to("ship");
    let driver = TopologyTestDriver::new(&builder.build()?)?;
    let events = driver.input("events", StringSerde, by_record::<Event>(&registry, &union()))?;
    for event in [Event::Paid(paid()), Event::Created(created())] {
        events.pipe("k", event)?;
    }
    assert_eq!(driver.output("ship", StringSerde, StringSerde)?.read_values()?, ["1"]);
    Ok(())
}
