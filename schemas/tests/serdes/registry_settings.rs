//! Tests serializer settings, credentials, schema contexts, and the subjects under which state stores register schemas.
use std::sync::atomic::{AtomicUsize, Ordering};

use millstream::dsl::serde::SerdeContext;
use millstream::prelude::*;
use millstream_schemas::SchemaRegistry;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::support::*;

/// Joins the stream `in` with the table `owners`, whose values have this serde, and writes to `out`.
fn owner_join_driver(owners: impl Serde<Key> + 'static) -> Outcome<TopologyTestDriver> {
    let builder = StreamsBuilder::like_kafka_streams();
    let table = builder.table(Consumed::<String, Key>::topic("owners").with(StringSerde, owners));
    builder
        .stream::<String, String>("in")
        .join(&table, |_, owner| owner.id)
        .to("out");
    Ok(TopologyTestDriver::new(&builder.build()?)?)
}

#[test]
fn table_store_reuses_topic_schema_when_registration_is_disabled() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    let driver = owner_join_driver(registry.avro_of::<Key>(KEY)?.never_register())?;
    driver
        .input("owners", StringSerde, registry.avro_of::<Key>(KEY)?)?
        .pipe("a", Key { id: 7 })?;
    driver.input("in", StringSerde, StringSerde)?.pipe("a", "x")?;
    assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [7]);
    Ok(())
}

/// With RecordNameStrategy, the producer's subject is the type's full name. The application's type lacks `note`.
#[test]
fn table_store_adds_no_version_to_the_producer_subject() -> Outcome {
    let registry = SchemaRegistry::in_memory();
    let producer_schema = r#"{"type":"record","name":"Key","namespace":"shop","fields":[{"name":"id","type":"long"},
        {"name":"note","type":["null","string"],"default":null}]}"#;
    let id = registry.register("shop.Key", &schema(producer_schema))?;
    let driver = owner_join_driver(registry.avro_of::<Key>(KEY)?)?;
    driver.pipe_bytes("owners", Some(b"a"), Some(&framed(id, &[14, 0])), 0, &Headers::new())?;
    assert_eq!(registry.latest_version("shop.Key")?.text, producer_schema);
    Ok(())
}

/// Confluent's clients send the logical cluster and the identity pool as HTTP headers.
#[test]
fn a_token_is_sent_with_its_cluster_and_pool() -> Outcome {
    let url = serve(|head| {
        if head.contains("target-sr-cluster: lsrc-1") && head.contains("confluent-identity-pool-id: pool-1") {
            (200, json!({"schema": KEY}))
        } else {
            (401, json!({"error_code": 401, "message": "Unauthorized"}))
        }
    })?;
    let registry = SchemaRegistry::from_properties([
        ("schema.registry.url", &*url),
        ("bearer.auth.credentials.source", "STATIC_TOKEN"),
        ("bearer.auth.token", "made-up"),
        ("bearer.auth.logical.cluster", "lsrc-1"),
        ("bearer.auth.identity.pool.id", "pool-1"),
    ])?;
    assert_eq!(registry.schema(1)?.text, KEY);
    Ok(())
}

/// An old record's schema may reference a deleted version. Confluent's clients fetch references with `deleted=true`.
#[test]
fn a_reference_that_was_soft_deleted_is_still_read() -> Outcome {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Order {
        key: Key,
    }
    const WRITTEN: &str =
        r#"{"type":"record","name":"Order","namespace":"shop","fields":[{"name":"key","type":"shop.Key"}]}"#;
    let url = serve(|head| {
        if head.contains("/schemas/ids/2") {
            (
                200,
                json!({"schema": WRITTEN, "references": [{"name": "shop.Key", "subject": "key", "version": 1}]}),
            )
        } else if head.contains("deleted=true") {
            (200, json!({"id": 1, "version": 1, "schema": KEY}))
        } else {
            (404, json!({"error_code": 40402, "message": "Version 1 not found."}))
        }
    })?;
    let serde = SchemaRegistry::connect(&url)?.avro_of::<Order>(&WRITTEN.replace(r#""shop.Key""#, KEY))?;
    assert_eq!(serde.deserialize(&framed(2, &[14]))?, Order { key: Key { id: 7 } });
    Ok(())
}

/// IDs are scoped to a context, which the registry derives from `?subject=`. Confluent's clients send that parameter.
#[test]
fn schema_request_includes_the_subject() -> Outcome {
    let url = serve(|head| {
        if head.contains("subject=") || head.contains("/contexts/") {
            (200, json!({"schema": KEY}))
        } else {
            (404, json!({"error_code": 40403, "message": "Schema 1 not found"}))
        }
    })?;
    let subject = millstream_schemas::SubjectName::Named(":.eu:in-value".into());
    let serde = SchemaRegistry::connect(&url)?.avro_of::<Key>(KEY)?.subject(subject);
    let mut read = None;
    serde.deserialize_at(
        &framed(1, &[14]),
        &SerdeContext::value("in", &Headers::new()),
        &mut read,
    )?;
    assert_eq!(read, Some(Key { id: 7 }));
    assert_fails(serde.deserialize(&framed(1, &[14])), "`state_subject`");
    Ok(())
}

/// Serializes one value for `topic`, or for a store if it is `None`, and returns the paths of the registry requests.
/// The mock registry finds a schema only under subjects that contain `known_subject`.
fn requests(setting: (&str, &str), topic: Option<&str>, known_subject: &'static str) -> Outcome<Vec<String>> {
    let (sender, receiver) = std::sync::mpsc::channel();
    let url = serve(move |head| {
        let path = head
            .split(' ')
            .nth(1)
            .unwrap()
            .replace("%2d", "-")
            .replace("%2e", ".")
            .replace("/subjects/", "");
        let found = path.contains("/versions") || path.contains(known_subject);
        sender.send(path).unwrap();
        if found {
            (200, json!({"id": 1, "version": 1, "schema": KEY}))
        } else {
            (404, json!({"error_code": 40401}))
        }
    })?;
    let serde = SchemaRegistry::from_properties([("schema.registry.url", &*url), setting])?.avro_of(KEY)?;
    match topic {
        Some(topic) => serde.serialize_at(
            &Key { id: 1 },
            &SerdeContext::value(topic, &Headers::new()),
            &mut Vec::new(),
        )?,
        None => serde.serialize(&Key { id: 1 }, &mut Vec::new())?,
    }
    Ok(receiver.try_iter().collect())
}

#[test]
fn serializer_settings_are_applied_or_rejected() -> Outcome {
    let by_record = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
    for (name, value, path) in [
        ("auto.register.schemas", "false", "t-value"),
        ("use.latest.version", "true", "t-value/versions/latest"),
        ("normalize.schemas", "true", "t-value/versions?normalize=true"),
        ("value.subject.name.strategy", by_record, "shop.key/versions"),
        ("key.subject.name.strategy", by_record, "t-value/versions"),
        ("use.schema.id", "-1", "t-value/versions"),
    ] {
        // The first request asks for the rules of the latest version.
        let paths = requests((name, value), Some("t"), "")?;
        assert!(paths.len() <= 2 && paths[0].ends_with("/versions/latest"), "{paths:?}");
        assert_eq!(paths.last().unwrap(), path);
    }
    for name in [
        "use.schema.id",
        "auto.register.schemas",
        "value.subject.name.strategy",
        "rule.executors",
    ] {
        assert_fails(requests((name, "7"), Some("t"), ""), name);
    }
    assert_fails(
        requests(
            ("value.schema.id.serializer", "HeaderSchemaIdSerializer"),
            Some("t"),
            "",
        ),
        "for a header",
    );
    Ok(())
}

#[test]
fn stores_use_a_subject_per_application_and_ignore_use_latest_and_normalize() -> Outcome {
    let application = ("application.id", "app");
    assert_eq!(
        requests(application, None, "nothing")?,
        ["shop.key", "app-shop.key-state", "app-shop.key-state/versions"]
    );
    assert_eq!(requests(application, None, "shop.key")?, ["shop.key"]);
    for name in ["use.latest.version", "normalize.schemas"] {
        assert_eq!(requests((name, "true"), None, "")?, ["shop.key/versions"]);
        assert_eq!(
            requests((name, "true"), Some("a-repartition"), "")?,
            ["a-repartition-value/versions"]
        );
    }
    Ok(())
}

#[test]
fn an_expired_token_is_renewed() -> Outcome {
    let issued = AtomicUsize::new(0);
    let url = serve(move |head| {
        if head.starts_with("post /token") && head.contains("basic ytpi") {
            (
                200,
                json!({"access_token": format!("t{}", issued.fetch_add(1, Ordering::Relaxed))}),
            )
        } else if head.contains("bearer t1") {
            (200, json!({"schema": KEY}))
        } else {
            (401, json!({}))
        }
    })?;
    let oauth = |secret: &str| {
        SchemaRegistry::from_properties([
            ("schema.registry.url", &*url),
            ("bearer.auth.credentials.source", "OAUTHBEARER"),
            ("bearer.auth.issuer.endpoint.url", &format!("{url}/token")),
            ("bearer.auth.client.id", "a"),
            ("bearer.auth.client.secret", secret),
        ])
    };
    let registry = oauth("b")?;
    assert_eq!(registry.schema(1)?, registry.schema(2)?);
    assert!(
        oauth("c")?
            .schema(1)
            .unwrap_err()
            .to_string()
            .contains("no token was issued")
    );
    let calls = AtomicUsize::new(0);
    let provided = SchemaRegistry::builder(&url)
        .bearer_token_provider(move || Ok(format!("t{}", calls.fetch_add(1, Ordering::Relaxed))));
    assert_eq!(provided.build()?.schema(1)?.text, KEY);
    Ok(())
}

#[test]
fn the_settings_file_of_the_application_configures_the_registry() -> Outcome {
    let url = serve(
        |head| match head.contains("bearer secret") && !head.contains("/versions ") {
            true => (200, json!({"id": 9, "version": 1, "schema": KEY})),
            false => (401, json!({})),
        },
    )?;
    let file = tempfile::NamedTempFile::new()?;
    let load = |text: &str| -> Outcome<SchemaRegistry> {
        std::fs::write(&file, text)?;
        Ok(SchemaRegistry::from_config(&StreamsConfig::from_file(&file)?)?)
    };
    let good = format!("schema.registry.url={url}\nbearer.auth.token=secret\nauto.register.schemas=false\n");
    assert_eq!(write(&load(&good)?.avro_of(KEY)?, &Key { id: 7 })?, framed(9, &[14]));
    assert_fails(load("application.id=app"), "schema.registry.url");
    for name in ["schema.registry.colour", "use.schema.id"] {
        assert_fails(load(&format!("{good}{name}=secret")), name);
    }
    Ok(())
}
