//! A rule of a schema, such as field encryption, stops a serde to which it applies.
use std::sync::Arc;

use millstream::dsl::serde::SerdeContext;
use millstream::prelude::*;
use millstream_schemas::SchemaRegistry;
use serde_json::{Value, json};

use crate::support::*;

fn rule_set(list: &str, mode: &str) -> Value {
    json!({list: [{"name": "hide", "kind": "TRANSFORM", "type": "ENCRYPT", "mode": mode, "expr": "secret"}]})
}

/// A registry in which every schema has these rules.
fn registry_with(rules: &Value) -> Outcome<SchemaRegistry> {
    let reply = json!({"id": 1, "version": 1, "schema": KEY, "ruleSet": rules});
    Ok(SchemaRegistry::connect(&serve(move |_| (200, reply.clone()))?)?)
}

#[test]
fn an_enabled_rule_stops_the_operations_of_its_mode() -> Outcome {
    let (mut disabled, mut elsewhere) = (
        rule_set("domainRules", "WRITEREAD"),
        rule_set("domainRules", "WRITEREAD"),
    );
    disabled["domainRules"][0]["disabled"] = true.into();
    elsewhere["enableAt"] = "GATEWAY".into();
    for (rules, stops_write, stops_read) in [
        (rule_set("domainRules", "WRITEREAD"), true, true),
        (rule_set("encodingRules", "WRITEREAD"), true, true),
        (rule_set("domainRules", "WRITE"), true, false),
        (rule_set("domainRules", "READ"), false, true),
        (rule_set("domainRules", "A_FUTURE_MODE"), true, true),
        (rule_set("migrationRules", "UPDOWN"), false, false),
        (disabled, false, false),
        (elsewhere, false, false),
    ] {
        let registry = registry_with(&rules)?;
        let (serde, key) = (|| registry.avro_of::<Key>(KEY).unwrap(), Key { id: 7 });
        for writer in [serde(), serde().never_register(), serde().use_latest()] {
            assert_eq!(write(&writer, &key).is_err(), stops_write, "{rules}");
        }
        let read = read_from("in", &serde(), &framed(1, &[14]));
        assert_eq!(read.is_err_and(|error| error.is_unavailable()), stops_read, "{rules}");
        // A store can have the bytes of a source topic, and must be able to read what it writes.
        assert_eq!(serde().deserialize(&framed(1, &[14])).is_err(), stops_read, "{rules}");
        assert_eq!(serde().serialize(&key, &mut Vec::new()).is_err(), stops_read, "{rules}");
    }
    Ok(())
}

#[test]
fn only_the_named_rule_is_ignored() -> Outcome {
    let (registry, bytes) = (registry_with(&rule_set("domainRules", "WRITEREAD"))?, framed(1, &[14]));
    let serde = registry.avro_of::<Key>(KEY)?.ignore_rule("hide");
    assert_eq!(write(&serde, &read_from("in", &serde, &bytes)?)?, bytes);
    let other = registry.avro_of::<Key>(KEY)?.ignore_rule("other");
    assert_fails(read_from("in", &other, &bytes), "`ignore_rule(\"hide\")`");
    assert_fails(read_from("in", &registry.avro_generic::<Value>(), &bytes), "`hide`");
    let generic = registry.ignore_rule("hide").avro_generic::<Value>();
    assert_eq!(read_from("in", &generic, &bytes)?, json!({"id": 7}));
    Ok(())
}

#[test]
fn a_rule_of_the_latest_version_stops_a_writer_before_it_registers() -> Outcome {
    let (sender, requests) = std::sync::mpsc::channel();
    let url = serve(move |head| {
        sender.send(head.to_owned()).unwrap();
        match head.contains("/latest") {
            true => (
                200,
                json!({"id": 1, "schema": KEY, "ruleSet": rule_set("domainRules", "WRITE")}),
            ),
            false => (200, json!({"id": 2, "schema": KEY})),
        }
    })?;
    let (serde, headers) = (SchemaRegistry::connect(&url)?.avro_of(KEY)?, Headers::new());
    let written = serde.serialize_at(&Key { id: 7 }, &SerdeContext::key("out", &headers), &mut Vec::new());
    assert!(written.as_ref().is_err_and(|error| error.is_unavailable()));
    assert_fails(written, "the subject `out-key` has the rule `hide` (ENCRYPT)");
    assert!(requests.try_iter().all(|head| head.starts_with("get")));
    Ok(())
}

/// A registry can add its `defaultRuleSet` to the first version of a subject.
#[test]
fn a_rule_that_the_registry_adds_to_a_new_schema_stops_its_writer() -> Outcome {
    let url = serve(|head| match head {
        _ if head.contains("/latest") => (404, json!({"error_code": 40401})),
        _ if head.starts_with("post") => (200, json!({"id": 1})),
        _ => (200, json!({"schema": KEY, "ruleSet": rule_set("domainRules", "WRITE")})),
    })?;
    assert_fails(
        write(&SchemaRegistry::connect(&url)?.avro_of(KEY)?, &Key { id: 7 }),
        "`hide`",
    );
    Ok(())
}

/// The subject has three versions, whose IDs are their numbers. Version 2 has a migration rule.
#[test]
fn a_migration_rule_stops_a_reader_on_its_other_side() -> Outcome {
    let text = |version: u32| KEY.replace(r#""fields""#, &format!(r#""doc":"{version}","fields""#));
    for (mode, written, own, stops) in [
        ("UPGRADE", 1, 3, true),
        ("UPGRADE", 2, 3, false),
        ("UPGRADE", 3, 1, false),
        ("DOWNGRADE", 3, 1, true),
        ("UPDOWN", 2, 1, true),
    ] {
        let url = serve(move |head| {
            let path = head.split([' ', '?']).nth(1).unwrap();
            let version = match path.rsplit('/').next().unwrap() {
                "versions" => return (200, json!([{"subject": "in-value", "version": written}])),
                last => last.parse().unwrap_or(own),
            };
            let rules = (version == 2).then(|| rule_set("migrationRules", mode));
            (
                200,
                json!({"id": version, "version": version, "schema": text(version), "ruleSet": rules}),
            )
        })?;
        let serde = SchemaRegistry::connect(&url)?.avro_of::<Key>(&text(own))?;
        let read = read_from("in", &serde, &framed(written, &[14]));
        assert_eq!(read.is_err(), stops, "{mode} from {written} to {own}");
    }
    Ok(())
}

#[tokio::test]
async fn an_error_that_no_handler_sees_advises_no_handler() -> Outcome {
    let down = SchemaRegistry::builder(&serve(|_| (503, json!({})))?).retry_timeout(seconds(0));
    for registry in [down.build()?, registry_with(&rule_set("domainRules", "READ"))?] {
        let builder = StreamsBuilder::exact();
        let keys = builder.stream(Consumed::topic("in").with(StringSerde, registry.avro_of::<Key>(KEY)?));
        keys.map_values(|key| key.id).to("out");
        let handlers = Handlers {
            deserialization: Arc::new(LogAndContinue),
            ..Handlers::default()
        };
        let (cluster, state) = (MemoryCluster::new(), tempfile::tempdir()?);
        cluster.create_topics(&["in", "out"], 1)?;
        let app = KafkaStreams::builder("app").state_dir(state.path()).handlers(handlers);
        let app = app.start_on(cluster.clone(), builder.build()?).await?;
        cluster.write("in", StringSerde, BytesSerde, [("a".to_owned(), framed(1, &[14]))])?;
        let failure = app.until_caught_up(seconds(60)).await.unwrap_err();
        let advice = app.error().unwrap_or(failure).advice();
        assert!(advice.contains("no handler can skip"), "{advice}");
        app.close(CloseOptions::default()).await.ok();
    }
    Ok(())
}
