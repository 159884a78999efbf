//! Tests loading complete files and environments.
use std::{ffi::OsString, path::PathBuf, process::Command, time::Duration};

use super::{
    apply::apply,
    environment,
    names::{Meaning, meaning},
};
use crate::{
    GroupProtocol, ProcessingGuarantee, StreamsConfig, TopologyChanges, cluster::kafka::Client, error::ErrorKind,
};

fn with_file(name: &str, content: impl AsRef<[u8]>) -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(name);
    std::fs::write(&path, content).unwrap();
    (folder, path)
}

pub(super) fn from(name: &str, content: impl AsRef<[u8]>) -> crate::Result<StreamsConfig> {
    let (_folder, path) = with_file(name, content);
    StreamsConfig::from_file(path)
}

pub(super) fn from_variables(prefix: &str, variables: &[(&str, &str)]) -> crate::Result<StreamsConfig> {
    let variables = variables
        .iter()
        .map(|&(name, value)| (OsString::from(name), OsString::from(value)));
    apply(StreamsConfig::new("app"), environment::read(prefix, variables))
}

/// Formats every loadable setting.
pub(super) fn describe(c: &StreamsConfig) -> String {
    let handlers = (c.handlers.processing_of_global_tables, &c.handlers.dead_letter_topic);
    format!(
        "{c:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?} {handlers:?}",
        c.startup_timeout,
        (
            c.missing_topic_timeout,
            &c.expiring_outputs,
            c.accepts_unchecked_topics,
            c.drain_timeout
        ),
        (
            c.restore_batch_records,
            c.rewind_stream_time,
            &c.move_state_from,
            c.move_dry_run,
            c.journal,
            &c.follow
        ),
        c.poll_interval,
        c.repartition_purge_interval,
        c.metadata_max_age,
        c.replication_factor,
        c.topology_changes,
        c.client_tags,
    )
}

fn java_config() -> StreamsConfig {
    let s = Duration::from_secs;
    StreamsConfig::new("shop")
        .bootstrap_servers("a:1,b:2")
        .client_id("me")
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .commit_interval(Duration::from_millis(250))
        .stream_threads(4)
        .state_dir("/data/\u{fc}")
        .state_cleanup_delay(s(60))
        .record_cache_bytes(1 << 20)
        .uncommitted_bytes(2 << 20)
        .buffered_records_per_partition(77)
        .max_task_idle(None)
        .transaction_timeout(s(20))
        .rebalance_timeout(s(90))
        .restore_batch_records(500)
        .poll_interval(Duration::from_millis(50))
        .repartition_purge_interval(s(10))
        .metadata_max_age(s(40))
        .replication_factor(3)
        .group_protocol(GroupProtocol::Classic)
        .standby_replicas(1)
        .session_timeout(s(30))
        .warmup_replicas(5)
        .acceptable_recovery_lag(99)
        .probing_interval(s(120))
        .client_tag("zone", "z1")
        .spread_standbys_over("zone")
        .application_server("here", 8080)
        .property("security.protocol", "SASL_SSL")
}

const JAVA: &str = "# Shop\n\
    application.id=shop\n\
    bootstrap.servers = a:1, \\\n    b:2\n\
    client.id: me\n\
    processing.guarantee exactly_once_v2\n\
    commit.interval.ms=250  \n\
    num.stream.threads=\"4\"\n\
    state.dir=/data/\u{fc}\n\
    state.cleanup.delay.ms=60000\n\
    statestore.cache.max.bytes=1048576\n\
    statestore.uncommitted.max.bytes=2097152\n\
    buffered.records.per.partition=77\n\
    max.task.idle.ms=-1\n\
    producer.transaction.timeout.ms=20000\n\
    main.consumer.max.poll.interval.ms=90000\n\
    max.poll.interval.ms=1000\n\
    restore.consumer.max.poll.records=500\n\
    poll.ms=50\n\
    repartition.purge.interval.ms=10000\n\
    metadata.max.age.ms=40000\n\
    replication.factor=3\n\
    group.protocol=classic\n\
    num.standby.replicas=1\n\
    session.timeout.ms=30000\n\
    max.warmup.replicas=5\n\
    acceptable.recovery.lag=99\n\
    probing.rebalance.interval.ms=120000\n\
    client.tag.zone=z1\n\
    rack.aware.assignment.tags=zone\n\
    application.server=here:8080\n\
    security.protocol=SASL_SSL\n";

#[test]
fn java_properties_file_matches_the_builder_in_every_encoding() {
    let marked = |mark: &[u8], bytes: Vec<u8>| [mark, &bytes].concat();
    let little = JAVA.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big = JAVA.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for (encoding, content) in [
        ("UTF-8", JAVA.into()),
        ("UTF-8 with a mark", marked(&[0xef, 0xbb, 0xbf], JAVA.into())),
        ("UTF-16, little end first", marked(&[0xff, 0xfe], little)),
        ("UTF-16, big end first", marked(&[0xfe, 0xff], big)),
        ("ends of Windows", JAVA.replace('\n', "\r\n").into_bytes()),
        ("ends of old", JAVA.replace('\n', "\r").into_bytes()),
        ("escapes", JAVA.replace('\u{fc}', "\\u00fc").into_bytes()),
    ] {
        let config = from("shop.properties", content).unwrap();
        assert_eq!(describe(&config), describe(&java_config()), "{encoding}");
        assert!(config.notes().is_empty(), "{encoding}: {:?}", config.notes());
        config.validate().unwrap();
    }
}

const NATIVE_SETTINGS: [(&str, &str); 38] = [
    ("bootstrap_servers", "a:1,b:2"),
    ("client_id", "me"),
    ("processing_guarantee", "exactly-once"),
    ("commit_interval", "250ms"),
    ("commit_when_idle", "true"),
    ("stream_threads", "4"),
    ("state_dir", "/data/\u{fc}"),
    ("state_cleanup_delay", "1min"),
    ("state_memory_bytes", "7 MiB"),
    ("record_cache_bytes", "1 MiB"),
    ("uncommitted_bytes", "2048 KiB"),
    ("buffered_records_per_partition", "77"),
    ("max_task_idle", "-1"),
    ("transaction_timeout", "20 s"),
    ("rebalance_timeout", "90s"),
    ("startup_timeout", "7s"),
    ("drain_on_close", "2m"),
    ("missing_topic_timeout", "8s"),
    ("accept_expired_results", "alerts, scores"),
    ("accept_unchecked_topics", "true"),
    ("restore_batch_records", "500"),
    ("poll_interval", "50ms"),
    ("repartition_purge_interval", "10s"),
    ("metadata_max_age", "40s"),
    ("replication_factor", "3"),
    ("topology_changes", "never"),
    ("group_protocol", "classic"),
    ("join_kafka_streams", "true"),
    ("standby_replicas", "1"),
    ("session_timeout", "30s"),
    ("warmup_replicas", "5"),
    ("acceptable_recovery_lag", "99"),
    ("probing_interval", "2min"),
    ("client_tag.zone", "z1"),
    ("spread_standbys_over", "zone"),
    ("application_server", "here:8080"),
    ("client", "native"),
    ("security.protocol", "SASL_SSL"),
];

fn native_config() -> StreamsConfig {
    java_config()
        .commit_when_idle(true)
        .state_memory_bytes(7 << 20)
        .startup_timeout(Duration::from_secs(7))
        .missing_topic_timeout(Duration::from_secs(8))
        .accept_expired_results("alerts")
        .accept_expired_results("scores")
        .accept_unchecked_topics(true)
        .drain_on_close(Duration::from_secs(120))
        .topology_changes(TopologyChanges::Never)
        .join_kafka_streams(true)
        .client(Client::Native)
}

#[test]
fn native_names_are_equivalent_in_files_and_environment_variables() {
    let lines: String = NATIVE_SETTINGS
        .iter()
        .map(|(name, value)| format!("{name} = \"{value}\"\n"))
        .collect();
    let file = from("shop.conf", format!("application_id = 'shop'\n{lines}")).unwrap();
    assert_eq!(describe(&file), describe(&native_config()));

    let variable = |name: &str| format!("SHOP_{}", name.replace('.', "_").to_uppercase());
    let owned = NATIVE_SETTINGS.map(|(name, value)| (variable(name), value));
    let variables: Vec<(&str, &str)> = owned.iter().map(|(name, value)| (name.as_str(), *value)).collect();
    let environment = from_variables("SHOP_", &variables).unwrap().application_id("shop");
    assert_eq!(describe(&environment), describe(&native_config()));
}

#[cfg(feature = "toml")]
#[test]
fn native_names_are_equivalent_in_toml() {
    let lines: String = NATIVE_SETTINGS
        .iter()
        .map(|(name, value)| format!("{name} = \"{value}\"\n"))
        .collect();
    let text = format!("[other]\nthing = 1\n[millstream]\napplication_id = 'shop'\n{lines}");
    assert_eq!(describe(&from("shop.TOML", text).unwrap()), describe(&native_config()));
    let error = from("shop.toml", "stream_threads = 4\nthreads = 4\n").unwrap_err();
    assert!(
        error.message().contains("shop.toml:2") && error.message().contains("is not known"),
        "{error}"
    );
}

#[cfg(not(feature = "toml"))]
#[test]
fn a_build_without_toml_names_the_missing_feature() {
    let error = from("shop.toml", "stream_threads = 4").unwrap_err();
    assert!(error.message().contains("cargo feature `toml`"), "{error}");
}

#[test]
fn all_problems_are_reported_with_their_location_and_no_value() {
    let text = "num.stream.treads=canary\n\
        commit_interval=canary\n\
        sasl.pasword=canary\n\
        topology.optimization=canary\n\
        auto.offset.reset=latest\n\
        consumer.isolation.level=canary\n\
        admin.sasl.jaas.config=canary\n\
        sasl.jaas.config=canary required password=canary;\n\
        canary\n\
        canary=canary\n\
        linger.ms=5\n\
        num.stream.threads=0\n";
    let error = from("shop.properties", text).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Configuration);
    let message = error.message();
    for part in [
        "10 setting(s)",
        "shop.properties:1: num.stream.treads: is not known; did you mean num.stream.threads?",
        "shop.properties:2: commit_interval: expected a duration like 100ms",
        "did you mean sasl.password?",
        "shop.properties:4: topology.optimization: cannot come from outside",
        "use the reset policy of the source",
        "consumer.isolation.level",
        "admin.sasl.jaas.config: use the name without its prefix",
        "its login module is not known",
        "shop.properties:9: is no name with a value",
        "shop.properties:12: num.stream.threads: must be from 1 to 1024",
    ] {
        assert!(message.contains(part), "{part} in {message}");
    }
    assert!(!format!("{error:?}").contains("canary"), "{error:?}");
    let lines = message.split("shop.properties:").skip(1);
    let lines: Vec<usize> = lines
        .map(|part| part.split(':').next().unwrap().parse().unwrap())
        .collect();
    assert!(lines.is_sorted(), "{lines:?}");
}

#[test]
fn variables_are_reported_by_name_and_other_prefixes_ignored() {
    let config = from_variables(
        "MILLSTREAM_",
        &[
            ("STREAM_THREADS", "7"),
            ("MILLSTREAM_", "7"),
            ("MILLSTREAM_CLIENT_ID", ""),
            ("MILLSTREAM_SERVICE_HOST", "10.0.0.1"),
            ("MILLSTREAM_PORT_9092_TCP_ADDR", "10.0.0.1"),
            ("MILLSTREAM_SASL_PASSWORD", " 'canary' "),
        ],
    )
    .unwrap();
    assert_eq!((config.stream_threads, &config.client_id), (1, &None));
    assert_eq!(
        config.properties.first().map(|p| (&*p.key, &*p.value)),
        Some(("sasl.password", "canary"))
    );
    assert_eq!(config.notes().len(), 2, "{:?}", config.notes());
    let error = from_variables("MILLSTREAM_", &[("MILLSTREAM_STREAM_TREADS", "canary")]).unwrap_err();
    let meant = "MILLSTREAM_STREAM_TREADS: is not known; did you mean MILLSTREAM_STREAM_THREADS?";
    assert!(error.message().contains(meant), "{error}");
}

#[test]
fn later_sources_override_earlier_ones() {
    let (_folder, path) = with_file(
        "a.properties",
        "num.stream.threads=2\nclient.tag.zone=a\npoll.ms=7\nretries=1\n",
    );
    let config = StreamsConfig::new("app").stream_threads(1).read_file(path).unwrap();
    let variables = [
        ("A_STREAM_THREADS", "3"),
        ("A_CLIENT_TAG_ZONE", "b"),
        ("A_RETRIES", "2"),
    ];
    let variables = variables.map(|(name, value)| (name.into(), value.into()));
    let config = apply(config, environment::read("A_", variables.into_iter())).unwrap();
    assert_eq!((config.stream_threads, config.poll_interval.as_millis()), (3, 7));
    assert_eq!(config.client_tags, [("zone".into(), "b".into())]);
    assert_eq!(config.properties.last().map(|p| &*p.value), Some("2"));
    assert_eq!(config.application_id, "app");
}

/// Uses a child process, because changing the environment would affect concurrent tests.
#[test]
fn the_environment_of_the_process_is_read() {
    const VARIABLE: &str = "MILLSTREAM_BUFFERED_RECORDS_PER_PARTITION";
    if std::env::var_os(VARIABLE).is_some() {
        assert_eq!(StreamsConfig::from_env().unwrap().buffered_records, 4711);
        return;
    }
    let name = "config::load::tests::the_environment_of_the_process_is_read";
    let mut command = Command::new(std::env::current_exe().unwrap());
    let output = command.args([name, "--exact"]).env(VARIABLE, "4711").output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}");
}

#[test]
fn kafka_streams_exception_handlers_are_recognized_by_class_name() {
    let class = "org.apache.kafka.streams.errors.LogAndContinueExceptionHandler";
    let text = format!("default.deserialization.exception.handler={class}\nerrors.dead.letter.queue.topic.name=dead\n");
    let config = from("a.properties", text).unwrap();
    assert_eq!(config.handlers.dead_letter_topic.as_deref(), Some("dead"));
    let error = from("a.properties", "processing.exception.handler=com.shop.Mine\n").unwrap_err();
    assert!(error.message().contains("for others use handlers(..)"), "{error}");
}

#[test]
fn oversized_or_missing_file_is_rejected() {
    let error = from("a.properties", "a=1\n".repeat(1001)).unwrap_err();
    assert!(error.message().contains("1001 settings"), "{error}");
    let error = StreamsConfig::from_file("/nowhere/a.properties").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Configuration);
    assert!(
        error.message().contains("/nowhere/a.properties cannot be read"),
        "{error}"
    );
}

/// The names in Kafka Streams' `StreamsConfig`, except those that only its clients use.
const JAVA_PROPERTIES: &str = "acceptable.recovery.lag allow.os.group.write.access application.id application.server \
    auto.include.jmx.reporter bootstrap.servers buffered.records.per.partition built.in.metrics.version \
    cache.max.bytes.buffering client.id client.tag.zone commit.interval.ms config.providers connections.max.idle.ms \
    default.client.supplier default.deserialization.exception.handler default.dsl.store \
    default.interactive.query.isolation.level default.key.serde \
    default.list.key.serde.inner default.list.key.serde.type default.list.value.serde.inner \
    default.list.value.serde.type default.production.exception.handler default.timestamp.extractor default.value.serde \
    default.windowed.key.serde.inner default.windowed.value.serde.inner deserialization.exception.handler \
    dsl.store.format dsl.store.suppliers.class enable.metrics.push enable.transactional.statestores \
    ensure.explicit.internal.resource.naming errors.dead.letter.queue.topic.name group.protocol log.summary.interval.ms \
    max.task.idle.ms max.warmup.replicas metadata.max.age.ms metadata.recovery.rebootstrap.trigger.ms \
    metadata.recovery.strategy metric.reporters metrics.num.samples metrics.recording.level metrics.sample.window.ms \
    num.standby.replicas num.stream.threads poll.ms probing.rebalance.interval.ms processing.exception.handler \
    processing.exception.handler.global.enabled processing.guarantee processor.wrapper.class production.exception.handler \
    rack.aware.assignment.non_overlap_cost rack.aware.assignment.strategy rack.aware.assignment.tags \
    rack.aware.assignment.traffic_cost receive.buffer.bytes reconnect.backoff.max.ms reconnect.backoff.ms \
    repartition.purge.interval.ms replication.factor request.timeout.ms retries retry.backoff.ms rocksdb.config.setter \
    security.protocol send.buffer.bytes state.cleanup.delay.ms state.cleanup.dir.max.age.ms state.dir \
    statestore.cache.max.bytes statestore.uncommitted.max.bytes task.assignor.class task.timeout.ms \
    topology.description.push.enabled topology.optimization upgrade.from window.size.ms windowed.inner.class.serde \
    windowstore.changelog.additional.retention.ms";

#[test]
fn every_kafka_streams_name_is_known() {
    for name in JAVA_PROPERTIES.split_whitespace() {
        assert!(!matches!(meaning(name), Meaning::Unknown(_)), "{name}");
    }
}

#[test]
fn java_only_settings_produce_warnings() {
    let text = "default.key.serde=org.apache.kafka.common.serialization.Serdes$StringSerde\n\
        metrics.recording.level=DEBUG\n\
        topology.optimization=none\n\
        auto.offset.reset=earliest\n\
        consumer.max.poll.records=100\n\
        schema.registry.url=http://registry\n\
        log.summary.interval.ms=1\n\
        acks=all\n\
        processing.guarantee=exactly_once_v2\n\
        isolation.level=read_committed\n";
    let config = from("a.properties", text).unwrap();
    let notes = config.notes();
    assert_eq!(notes.len(), 9, "{notes:?}");
    assert!(notes.iter().any(|note| {
        note.contains("a.properties:5: consumer.max.poll.records: has no effect; what counts is buffered")
    }));
    assert!(config.properties.is_empty());
}

#[test]
fn a_warning_shows_a_one_word_name_only_if_it_is_known() {
    let config = from("a.properties", "acks=all\ncanary=1").unwrap();
    assert!(config.notes()[0].contains("a.properties:1: acks: "));
    assert!(!config.notes()[1].contains("canary"));
}

#[test]
fn registry_settings_are_read_from_every_source_and_never_shown() {
    for config in [
        from_variables(
            "M_",
            &[("M_SCHEMA_REGISTRY_URL", "u"), ("M_BASIC_AUTH_USER_INFO", "old")],
        ),
        from("a.properties", "schema.registry.url=u\nbasic.auth.user.info=old"),
        #[cfg(feature = "toml")]
        from("a.toml", "[schema_registry]\nurl = 'u'\nbasic_auth_user_info = 'old'"),
    ] {
        let (_folder, later) = with_file("b.properties", "basic.auth.user.info=canary");
        let config = config.unwrap().read_file(later).unwrap();
        let found: Vec<_> = config.schema_registry_properties().collect();
        assert_eq!(
            found,
            [("schema.registry.url", "u"), ("basic.auth.user.info", "canary")]
        );
        assert!(!describe(&config).contains("canary") && config.properties.is_empty());
    }
}

#[test]
fn the_http_token_is_read_from_every_source_and_never_shown() {
    for config in [
        from_variables("MILLSTREAM_", &[("MILLSTREAM_HTTP_TOKEN", "canary")]),
        from_variables("MILLSTREAM_", &[("MILLSTREAM_HTTP_TOKEN", "canary\n")]),
        from("a.properties", "http_token=canary"),
        #[cfg(feature = "toml")]
        from("a.toml", "http_token = 'canary'"),
    ] {
        let config = config.unwrap();
        assert_eq!(config.http_token.as_deref(), Some("canary"));
        assert!(config.notes().is_empty() && !describe(&config).contains("canary"));
    }
}

#[test]
fn an_http_token_that_would_protect_nothing_is_rejected() {
    for result in [
        from_variables("MILLSTREAM_", &[("MILLSTREAM_HTTP_TOKEN", "")]).map(drop),
        from_variables("MILLSTREAM_", &[("MILLSTREAM_HTTP_TOKEN_FILE", "canary")]).map(drop),
        from("a.properties", "http_token=").map(drop),
        from("a.properties", "admin.http_token=canary").map(drop),
        java_config().http_token("").validate(),
        java_config().http_token(" \n").validate(),
        java_config().http_token("canary\ncanary").validate(),
    ] {
        let message = result.unwrap_err().to_string().to_lowercase();
        assert!(
            message.contains("http_token") && !message.contains("canary"),
            "{message}"
        );
    }
}

#[test]
fn an_unknown_security_setting_is_rejected() {
    for result in [
        from("a.properties", "ssl.pinned.public.keys=canary"),
        from("a.properties", "producer.sasl.channel.binding.required=canary"),
        from_variables("MILLSTREAM_", &[("MILLSTREAM_SECURITY_MINIMUM_LEVEL", "canary")]),
    ] {
        let message = result.unwrap_err().to_string();
        assert!(
            message.contains("less protected") && !message.contains("canary"),
            "{message}"
        );
    }
    assert_eq!(from("a.properties", "shop.colour=red").unwrap().notes().len(), 1);
}

#[test]
fn every_setter_can_be_set_under_its_name() {
    let sources = [include_str!("../streams.rs"), include_str!("../group.rs")].concat();
    let setters = sources
        .lines()
        .filter_map(|line| line.trim().strip_prefix("pub fn ")?.split_once("(mut self"));
    let without_setting = setters
        .map(|(name, _)| name)
        .filter(|name| !matches!(meaning(name), Meaning::Setting(..)));
    // These setters take a key or Rust code, so a single value cannot set them.
    let expected = ["client_tag", "handlers", "property", "sasl_tokens<F, Answer>"];
    assert_eq!(without_setting.collect::<Vec<_>>(), expected);
}
