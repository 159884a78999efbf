//! The *reserved* Kafka properties, which an application cannot set directly. Each has an alternative. A properties
//! file from a Java application may still contain them, as long as ignoring the value changes no result.
use super::{StreamsConfig, load::SETTINGS};
use crate::cluster::connection::same;

/// A property that Millstream sets itself, or that does not apply to its design.
pub(crate) struct Reserved {
    /// The property names, separated by spaces.
    pub(crate) names: &'static str,
    /// What to use instead, for messages. If there is no alternative, this is `nothing: ` followed by the reason.
    pub(crate) instead: &'static str,
    /// Whether a loaded value is acceptable, because it matches Millstream's behaviour or cannot affect results.
    pub(crate) accepts: ValueCheck,
}

impl Reserved {
    pub(crate) fn names(&self) -> std::str::Split<'static, char> {
        self.names.split(' ')
    }
}

type ValueCheck = fn(&StreamsConfig, &str) -> bool;

const ANY_VALUE: ValueCheck = |_, _| true;
const NO_VALUE: ValueCheck = |_, _| false;

const fn row(names: &'static str, instead: &'static str, accepts: ValueCheck) -> Reserved {
    Reserved {
        names,
        instead,
        accepts,
    }
}

/// Compares a value with a word or an unqualified Java class name, ignoring case.
fn is(value: &str, default: &str) -> bool {
    let class = value.rsplit(['.', '$']).next().unwrap_or(value);
    class.eq_ignore_ascii_case(default)
}

/// The reserved properties. The names in [`SETTINGS`] cannot be set as client properties either.
#[rustfmt::skip]
pub(crate) const RESERVED: &[Reserved] = &[
    row("group.id", "the application id, which is the group id", ANY_VALUE),
    row("heartbeat.interval.ms", "the group setting streams.heartbeat.interval.ms on the broker", ANY_VALUE),
    row("transactional.id", "processing_guarantee(..); the id is derived from the application", ANY_VALUE),
    row("enable.idempotence", "nothing: producers are always idempotent", ANY_VALUE),
    row("acks request.required.acks", "nothing: records count as written when all replicas in sync have them",
        ANY_VALUE),
    row("isolation.level", "read_committed(..)", |config, value| {
        let level = if config.read_committed == Some(false) { "read_uncommitted" } else { "read_committed" };
        config.exactly_once() || is(value, level)
    }),
    row("enable.auto.commit auto.commit.interval.ms enable.auto.offset.store", "commit_interval(..)", ANY_VALUE),
    row("auto.offset.reset", "the reset policy of the source", |_, value| is(value, "earliest")),
    row("enable.partition.eof", "nothing: restoring relies on it", ANY_VALUE),
    row("partitioner", "a partitioner in Produced; the default is that of the Java client", NO_VALUE),
    row("partition.assignment.strategy", "group_protocol(..)", ANY_VALUE),
    row("socket.timeout.ms", "transaction_timeout(..); a lower value could end a later transaction", ANY_VALUE),
    row("key.deserializer value.deserializer", "the serde of the source", ANY_VALUE),
    row("key.serializer value.serializer", "the serde of the sink", ANY_VALUE),
    row("default.key.serde default.value.serde default.list.key.serde.type default.list.value.serde.type \
        default.list.key.serde.inner default.list.value.serde.inner", "the serde of each source, store and sink",
        ANY_VALUE),
    row("default.windowed.key.serde.inner default.windowed.value.serde.inner windowed.inner.class.serde \
        window.size.ms", "the serde of the window, which knows its inner serde and its size", ANY_VALUE),
    row("default.timestamp.extractor", "a timestamp extractor in Consumed",
        |_, value| is(value, "FailOnInvalidTimestamp")),
    row("topology.optimization", "TopologyConfig::optimizations", |_, value| is(value, "none")),
    row("ensure.explicit.internal.resource.naming", "TopologyConfig::require_explicit_names", ANY_VALUE),
    row("default.dsl.store", "TopologyConfig::default_backend", |_, value| is(value, "rocksDB")),
    row("dsl.store.suppliers.class", "TopologyConfig::default_backend",
        |_, value| is(value, "RocksDBDslStoreSuppliers")),
    row("dsl.store.format", "TopologyConfig::store_format", |_, value| is(value, "default")),
    row("upgrade.from", "TopologyConfig::upgrade_from", NO_VALUE),
    row("processor.wrapper.class", "a processor supplier that wraps the others",
        |_, value| is(value, "NoOpProcessorWrapper")),
    row("default.client.supplier", "nothing: Java classes cannot be loaded",
        |_, value| is(value, "DefaultKafkaClientSupplier")),
    row("config.providers", "${NAME} or ${env:NAME} in a value, which read the environment",
        |_, value| value == "env"),
    row("windowstore.changelog.additional.retention.ms", "topic_config(\"retention.ms\", ..) of the store",
        |_, value| value == "86400000"),
    row("rocksdb.config.setter", "state_memory_bytes(..)", ANY_VALUE),
    row("enable.transactional.statestores", "nothing: state on disk is always that of a commit", ANY_VALUE),
    row("default.interactive.query.isolation.level", "nothing: queries always read committed state", ANY_VALUE),
    row("state.cleanup.dir.max.age.ms", "state_cleanup_delay(..)", ANY_VALUE),
    row("allow.os.group.write.access", "the permissions of the folder that state_dir(..) names", ANY_VALUE),
    row("task.timeout.ms", "KafkaStreams::stall(), which reports stalled tasks", ANY_VALUE),
    row("task.assignor.class rack.aware.assignment.strategy rack.aware.assignment.traffic_cost \
        rack.aware.assignment.non_overlap_cost",
        "nothing: the group assigns tasks by state, load and client tags", ANY_VALUE),
    row("log.summary.interval.ms built.in.metrics.version", "KafkaStreams::metrics(), which always counts everything",
        ANY_VALUE),
    row("topology.description.push.enabled", "nothing: the group has the topology anyway", ANY_VALUE),
];

/// The client prefixes of Kafka Streams, in increasing order of precedence.
pub(crate) const PREFIXES: [&str; 6] = [
    "admin.",
    "producer.",
    "consumer.",
    "global.consumer.",
    "restore.consumer.",
    "main.consumer.",
];

/// Returns whether a property is the isolation level of the consumers that read the input.
pub(super) fn is_input_isolation(key: &str) -> bool {
    let names = [
        "isolation.level",
        "consumer.isolation.level",
        "main.consumer.isolation.level",
    ];
    names.iter().any(|name| same(name, key))
}

/// Returns the alternative to a reserved property, with or without a client prefix.
pub(crate) fn alternative_to(key: &str) -> Option<&'static str> {
    let unprefixed = PREFIXES.iter().find_map(|p| key.strip_prefix(p)).unwrap_or(key);
    // This name is both a setting and a separate client property, so it is not reserved.
    if unprefixed == "metadata.max.age.ms" {
        return None;
    }
    let setting = SETTINGS.iter().find(|setting| setting.names.contains(&unprefixed));
    setting.map(|setting| setting.method).or_else(|| {
        let reserved = RESERVED
            .iter()
            .find(|reserved| reserved.names().any(|name| name == unprefixed));
        reserved.map(|reserved| reserved.instead)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn reserved_properties_name_an_alternative_with_or_without_prefix() {
        assert_eq!(
            alternative_to("producer.transactional.id"),
            alternative_to("transactional.id")
        );
        assert_eq!(
            alternative_to("main.consumer.session.timeout.ms"),
            Some("session_timeout(..)")
        );
        assert!(alternative_to("isolation.level").is_some());
        assert!(alternative_to("linger.ms").is_none());
        assert!(alternative_to("metadata.max.age.ms").is_none());
    }

    #[test]
    fn names_are_unique() {
        let mut seen = BTreeSet::new();
        let settings = SETTINGS.iter().flat_map(|setting| setting.names).copied();
        for name in settings.chain(RESERVED.iter().flat_map(Reserved::names)) {
            assert!(seen.insert(name), "{name}");
        }
    }
}
