//! Checks the tables of settings and client properties, and generates the configuration reference from them.
use std::{fs, sync::Arc};

use super::{
    SETTINGS,
    tests::{describe, from, from_variables},
};
use crate::{
    Client, StreamsConfig,
    cluster::connection::{Effect, PROPERTIES},
    config::reserved::{RESERVED, Reserved},
};

fn quoted<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

#[test]
fn the_configuration_reference_is_current() {
    const MARK: &str = "<!-- generated -->\n";
    let mut settings = String::new();
    for section in SETTINGS.chunk_by(|a, b| a.manual[0] == b.manual[0]) {
        settings += &format!("### {}\n\n", section[0].manual[0]);
        settings += "| Setting | Kafka Streams name | Default | Meaning |\n|---|---|---|---|\n";
        for setting in section {
            let [_, default, text] = setting.manual;
            let aliases = quoted(setting.names[1..].iter().copied());
            settings += &format!("| `{}` | {aliases} | {default} |{text} |\n", setting.names[0]);
        }
        settings += "\n";
    }
    let mut properties = String::from("| Property | Optional prefix | Default | Meaning |\n|---|---|---|---|\n");
    for row in PROPERTIES {
        if let Effect::Native(prefixes, default, text) = row.effect {
            let prefixes = quoted(prefixes.iter().copied());
            properties += &format!("| {} | {prefixes} | {default} | {text} |\n", quoted(row.names()));
        }
    }
    let page = fs::read_to_string("docs/configuration.md").unwrap();
    let parts: Vec<&str> = page.split(MARK).collect();
    let current = [parts[0], &settings, parts[2], &properties, parts[4]].join(MARK);
    match std::env::var_os("UPDATE_DOCS") {
        Some(_) => fs::write("docs/configuration.md", current).unwrap(),
        None => assert!(page == current, "the page is stale: run this test with UPDATE_DOCS=1"),
    }
}

#[test]
fn every_setting_has_its_default_and_an_effect_from_a_file_and_the_environment() {
    let state = |config: StreamsConfig| format!("{} {:?}", describe(&config), config.http_token);
    let unset = Some(state(StreamsConfig::new("app")));
    for setting in SETTINGS {
        for name in setting.names {
            let read = |value: &str| {
                let file = from("a.properties", format!("application.id=app\n{name}={value}"));
                let variable = format!("A_{}", name.replace('.', "_").to_uppercase());
                let read = file.ok().map(state);
                assert_eq!(read, from_variables("A_", &[(&variable, value)]).ok().map(state));
                read
            };
            let default = setting.manual[1];
            assert!(
                !default.starts_with('`') || read(default.trim_matches('`')) == unset,
                "{name}"
            );
            if name.ends_with("handler") {
                // Handlers have no `PartialEq`, so check only that the setting has replaced the `Arc`.
                let before = StreamsConfig::new("app");
                let mut after = before.clone();
                (setting.apply)(&mut after, &super::values::RawValue { name, text: "continue" }).unwrap();
                assert!(!Arc::ptr_eq(&before.handlers, &after.handlers), "{name}");
                continue;
            }
            let mut values = "7 7s 7h 7MiB 7GiB true false h:1 at_least_once classic never native"
                .split(' ')
                .map(read);
            assert!(values.any(|read| read.is_some() && read != unset), "{name}");
        }
    }
}

#[test]
fn unsupported_names_are_rejected_or_logged_as_warnings() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
    // With a single subscriber, `tracing` could cache a call site as disabled when a concurrent test reaches it.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _guard = tracing::subscriber::set_default(subscriber.with_writer(log.reopen().unwrap()).finish());
    let logged = || fs::read_to_string(&log).unwrap();
    let ignored = PROPERTIES
        .iter()
        .filter(|row| !matches!(row.effect, Effect::Native(..)));
    let names = ignored
        .flat_map(|row| row.names())
        .chain(RESERVED.iter().flat_map(Reserved::names));
    for name in names.chain(["consumer.linger.ms", "producer.connections.max.idle.ms", "no.such.name"]) {
        let is_setting = SETTINGS.iter().any(|setting| setting.names.contains(&name));
        for in_file in [false, !is_setting] {
            let before = logged().len();
            let config = match in_file {
                true => from("a.properties", format!("application.id=app\n{name}=canary")),
                false => Ok(StreamsConfig::new("app").property(name, "canary")),
            };
            let config = config.map(|config| config.bootstrap_servers("127.0.0.1:1").client(Client::Native));
            let cluster = config.and_then(|config| config.validate().and_then(|()| config.cluster()));
            assert!(
                cluster.is_err() || logged().len() > before,
                "{name} is ignored silently"
            );
        }
    }
    // These valid properties are ignored because of another setting or a limit. Each must log one warning.
    let plain = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=canary\nsasl.password=canary";
    let tls = "security.protocol=SSL\nssl.ca.location=client/kafka/testdata/ca.pem";
    for (base, entry) in [
        (plain, "sasl.oauthbearer.scope=canary"),
        (plain, "sasl.kerberos.service.name=canary"),
        (plain, "ssl.truststore.location=canary"),
        (tls, "ssl.key.password=canary"),
        (tls, "ssl.truststore.password=canary"),
        (tls, "enable.ssl.certificate.verification=canary"),
        ("", "compression.level=3"),
        ("", "fetch.max.wait.ms=9000"),
        ("", "connections.max.idle.ms=900000"),
        ("", "metadata.recovery.strategy=canary"),
        ("", "warmup_replicas=3"),
    ] {
        let before = logged().len();
        from(
            "a.properties",
            format!("bootstrap.servers=127.0.0.1:1\n{base}\n{entry}"),
        )
        .unwrap()
        .cluster()
        .unwrap();
        let (new, name) = (logged().split_off(before), entry.split('=').next().unwrap());
        assert!(new.lines().count() == 1 && new.contains(name), "{entry}: {new}");
    }
    assert!(!logged().contains("canary"));
}

#[test]
fn every_setter_with_a_plain_value_is_in_the_table() {
    let others = ["client_tag", "handlers", "property", "sasl_tokens"];
    let sources = [include_str!("../streams.rs"), include_str!("../group.rs")].concat();
    let setters: Vec<_> = sources.lines().filter(|line| line.contains("(mut self")).collect();
    assert!(setters.len() > 30);
    for signature in setters.iter().filter_map(|line| line.trim().strip_prefix("pub fn ")) {
        let name = signature.split(['(', '<']).next().unwrap();
        assert!(
            others.contains(&name) || SETTINGS.iter().any(|setting| setting.names[0] == name),
            "{name}"
        );
    }
}

#[test]
fn the_isolation_level_can_be_lowered_only_under_at_least_once() {
    use crate::cluster::Isolation::{ReadCommitted, ReadUncommitted};
    for (value, expected) in [
        ("read_committed", Some(ReadCommitted)),
        ("read_uncommitted", Some(ReadUncommitted)),
        ("x", None),
    ] {
        let file = from(
            "a.properties",
            format!("consumer.isolation.level={value}\nisolation.level={value}"),
        );
        for config in [file, from_variables("A_", &[("A_ISOLATION_LEVEL", value)])] {
            let config = config.ok();
            assert!(config.iter().all(|config| config.isolation() == ReadCommitted));
            let config = config.map(|config| config.processing_guarantee(crate::ProcessingGuarantee::AtLeastOnce));
            assert_eq!(config.map(|config| config.isolation()), expected);
        }
    }
}

#[test]
fn a_file_with_at_least_once_reads_committed_input_and_may_commit_rarely() {
    let text =
        "commit.interval.ms=60000\nprocessing.guarantee=at_least_once\napplication.id=app\nbootstrap.servers=host:1";
    let config = from("a.properties", text).unwrap();
    config.validate().unwrap();
    assert_eq!(config.isolation(), crate::cluster::Isolation::ReadCommitted);
}
