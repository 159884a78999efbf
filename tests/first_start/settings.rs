//! Tests `${VARIABLE}` references in properties files, and errors that involve several settings.
use millstream::prelude::*;

fn load(text: &str) -> millstream::Result<StreamsConfig> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("app.properties");
    std::fs::write(&path, text).unwrap();
    Ok(StreamsConfig::from_file(path)?
        .application_id("app")
        .bootstrap_servers("localhost:9092"))
}

#[test]
fn references_are_expanded_or_rejected() {
    let config =
        load("schema.registry.url=${PATH}\nother.library.url=${UNSET_URL}\nmemory_bytes=${UNSET_SIZE:-512Mi}").unwrap();
    assert_eq!(
        config.schema_registry_properties().next().unwrap().1,
        std::env::var("PATH").unwrap()
    );
    let error = load("\nhttp_token=canary${UNSET_TOKEN}").unwrap_err().to_string();
    assert!(
        error.contains("app.properties:2: http_token") && !error.contains("canary"),
        "{error}"
    );
}

#[test]
fn consumer_isolation_level_is_accepted() {
    let config = load("consumer.isolation.level=read_committed").unwrap();
    config
        .property("consumer.isolation.level", "read_committed")
        .validate()
        .unwrap();
}

#[test]
fn budget_error_names_the_line_and_the_lowest_sufficient_value() {
    let config = load("memory_bytes=256Mi\nstate_memory_bytes=200Mi").unwrap();
    let error = config.validate().unwrap_err().to_string();
    assert!(
        error.contains("app.properties:1") && error.contains("app.properties:2"),
        "{error}"
    );
    let mib: usize = error
        .split("raised to ")
        .nth(1)
        .unwrap()
        .split(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    config.clone().memory_bytes(mib << 20).validate().unwrap();
    config.memory_bytes((mib - 1) << 20).validate().unwrap_err();
}
