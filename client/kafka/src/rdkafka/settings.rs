//! The librdkafka settings: defaults that users can override, and fixed values that they cannot.
use millstream_cluster::{
    ClusterError, Isolation,
    internal::{ConsumerConfig, ProducerConfig},
};

use super::ffi::config_errors;
use crate::connection::{errors::fatal, reserved::unprefixed_name};

/// The validated user properties. A name with the prefix `consumer.` or `producer.` applies only to those clients.
#[derive(Clone, Default)]
pub(super) struct Properties(Vec<(String, String)>);

impl Properties {
    /// Rejects the properties that librdkafka does not accept, listing all of them in one error.
    pub(super) fn validate(properties: &[(String, String)]) -> Result<Self, ClusterError> {
        if let Some(why) = unsupported_security(properties) {
            return Err(fatal(0, why.into()));
        }
        let set = properties
            .iter()
            .map(|(name, value)| (unprefixed_name(name), value.as_str()));
        let refused = config_errors(set);
        if !refused.is_empty() {
            return Err(fatal(0, format!("the Kafka client rejects {}", refused.join(", "))));
        }
        Ok(Self(properties.to_vec()))
    }

    /// Adds defaults with which a consumer prefetches little. librdkafka raises the fetch size for a larger batch.
    pub(super) fn for_samples(&self) -> Self {
        let mut properties = owned(&[("fetch.message.max.bytes", "32768"), ("queued.min.messages", "200")]);
        properties.extend_from_slice(&self.0);
        Self(properties)
    }

    fn apply(&self, prefix: &str, other_prefix: &str, settings: &mut Vec<(String, String)>) {
        let common = self
            .0
            .iter()
            .filter(|(name, _)| !name.starts_with(other_prefix) && !name.starts_with(prefix));
        let common = common.map(|(name, value)| (name.as_str(), value));
        let own = self
            .0
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(prefix)?, value)));
        // The last value wins: prefixed properties override common ones, and both override the defaults.
        settings.extend(common.chain(own).map(|(name, value)| (name.to_string(), value.clone())));
    }
}

/// Returns the error for a security feature that the native client supports and this librdkafka does not.
fn unsupported_security(properties: &[(String, String)]) -> Option<&'static str> {
    let is_set = |names: &[&str], part: &str| {
        let values = properties
            .iter()
            .filter(|(name, _)| names.contains(&unprefixed_name(name)));
        values
            .map(|(_, value)| value.to_ascii_uppercase())
            .any(|value| value.contains(part))
    };
    let mechanisms = ["sasl.mechanism", "sasl.mechanisms"];
    if is_set(&mechanisms, "OAUTHBEARER") {
        return Some("sasl.mechanism=OAUTHBEARER and AWS_MSK_IAM are supported by Client::Native only");
    }
    let needs_tls = is_set(&["security.protocol"], "SSL") || is_set(&mechanisms, "SCRAM");
    (needs_tls && !cfg!(feature = "tls")).then_some(
        "TLS and SCRAM are not part of this build's librdkafka: use Client::Native, or enable the feature `tls` of \
         the crate `millstream`",
    )
}

/// Omits the values, which may be secrets.
impl std::fmt::Debug for Properties {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

fn base(bootstrap: &str, client_id: &str) -> Vec<(String, String)> {
    owned(&[
        ("bootstrap.servers", bootstrap),
        ("client.id", client_id),
        // Otherwise every client requests a telemetry subscription.
        ("enable.metrics.push", "false"),
        ("log.connection.close", "false"),
        // Firewalls and load balancers silently drop idle connections, some after four minutes. A request on such a
        // connection would wait for its timeout.
        ("connections.max.idle.ms", "200000"),
        ("socket.keepalive.enable", "true"),
    ])
}

fn owned(settings: &[(&str, &str)]) -> Vec<(String, String)> {
    settings
        .iter()
        .map(|&(name, value)| (name.to_string(), value.to_string()))
        .collect()
}

/// Returns the settings of a consumer. librdkafka looks up the coordinator of `group`, which requires an ACL, so
/// `group` should be the application's own.
pub(super) fn consumer(
    bootstrap: &str,
    group: &str,
    config: &ConsumerConfig,
    properties: &Properties,
) -> Vec<(String, String)> {
    let mut settings = base(bootstrap, &config.client_id);
    settings.extend(owned(&[
        // How long librdkafka waits before it checks a full partition queue again. A long wait limits throughput.
        ("fetch.queue.backoff.ms", "5"),
        // These limits apply to each partition's queue, in which a small message takes about 600 bytes.
        ("queued.min.messages", "4000"),
        ("queued.max.messages.kbytes", "16384"),
        ("fetch.message.max.bytes", "1048576"),
        // librdkafka omits a partition with a full queue from its fetch. If the other partitions have no records, that
        // fetch waits this long, and the full partition is not fetched meanwhile. A partition that is joined with an
        // idle topic therefore yields only 4,000 records per wait. A lower value increases the load on idle brokers.
        ("fetch.wait.max.ms", "50"),
        ("check.crcs", "true"),
        ("allow.auto.create.topics", "false"),
    ]));
    properties.apply("consumer.", "producer.", &mut settings);
    settings.extend(owned(&[
        // Required by `assign`. The consumer never subscribes or commits.
        ("group.id", group),
        ("group.protocol", "classic"),
        ("enable.auto.commit", "false"),
        ("enable.auto.offset.store", "false"),
        ("auto.offset.reset", "error"),
        ("enable.partition.eof", "true"),
        (
            "isolation.level",
            match config.isolation {
                Isolation::ReadUncommitted => "read_uncommitted",
                Isolation::ReadCommitted => "read_committed",
            },
        ),
    ]));
    settings
}

pub(super) fn producer(bootstrap: &str, config: &ProducerConfig, properties: &Properties) -> Vec<(String, String)> {
    let mut settings = base(bootstrap, &config.client_id);
    // Transactional records are invisible until the commit, so they can linger longer without adding latency.
    let linger_ms = if config.transactional_id.is_some() { "50" } else { "5" };
    settings.extend(owned(&[
        ("linger.ms", linger_ms),
        // The default of `max.request.size` in Java.
        ("message.max.bytes", "1048576"),
        // The message limit suffices for a busy thread during one linger period. The size limit equals the default
        // `buffer.memory` of Kafka Streams.
        ("queue.buffering.max.messages", "40000"),
        ("queue.buffering.max.kbytes", "32768"),
    ]));
    if config.transactional_id.is_some() {
        // Shortens the wait when the previous transaction is still being completed.
        settings.extend(owned(&[("retry.backoff.ms", "20")]));
    }
    properties.apply("producer.", "consumer.", &mut settings);
    settings.extend(owned(&[("enable.idempotence", "true"), ("acks", "all")]));
    if let Some(id) = &config.transactional_id {
        let timeout_ms = config.transaction_timeout.as_millis().to_string();
        settings.extend(owned(&[
            ("transactional.id", id),
            ("transaction.timeout.ms", &timeout_ms),
        ]));
    }
    settings
}

/// A producer's settings, and the sizes that follow from them.
pub(super) struct SizedSettings {
    pub(super) settings: Vec<(String, String)>,
    pub(super) batch_bytes: usize,
    /// The size of the largest record that fits into the queue.
    pub(super) max_record_bytes: usize,
}

/// Lifts a producer's limit for a single record, and keeps that for a batch, up to `batch_limit`. The limit applies to
/// all topics in librdkafka, so the caller enforces it instead.
pub(super) fn without_record_limit(settings: &[(String, String)], batch_limit: usize) -> SizedSettings {
    const MAX_BYTES: usize = 1_000_000_000;
    let number = |name: &str| {
        let (_, value) = settings.iter().rfind(|(known, _)| known == name)?;
        value.trim().parse::<usize>().ok()
    };
    let batch_bytes = number("batch.size").unwrap_or(1_000_000).min(batch_limit);
    let batch_bytes = batch_bytes.min(number("message.max.bytes").unwrap_or(MAX_BYTES));
    let queue_bytes = number("queue.buffering.max.kbytes").map_or(MAX_BYTES, |kib| kib.saturating_mul(1024));
    let lifted = owned(&[
        ("batch.size", &batch_bytes.to_string()),
        ("message.max.bytes", &MAX_BYTES.to_string()),
    ]);
    SizedSettings {
        settings: [settings, &lifted].concat(),
        batch_bytes,
        max_record_bytes: queue_bytes.min(MAX_BYTES),
    }
}

#[cfg(test)]
mod tests {
    use millstream_cluster::{Isolation, internal::ConsumerConfig};

    use super::{Properties, consumer, owned};

    #[test]
    fn unsupported_security_error_names_the_cargo_feature() {
        for properties in [("security.protocol", "sasl_ssl"), ("sasl.mechanism", "SCRAM-SHA-256")] {
            let refused = Properties::validate(&owned(&[properties])).err();
            assert_eq!(refused.is_none(), cfg!(feature = "tls"));
            assert!(refused.is_none_or(|error| error.message.contains("the feature `tls`")));
        }
    }

    #[test]
    fn a_prefixed_property_reaches_only_its_client_and_wins_over_defaults() {
        let properties = Properties::validate(&owned(&[
            ("producer.linger.ms", "1"),
            ("consumer.fetch.wait.max.ms", "10"),
            ("fetch.wait.max.ms", "50"),
            ("socket.keepalive.enable", "true"),
        ]))
        .expect("valid input");
        let config = ConsumerConfig::new("c", Isolation::ReadCommitted);
        let settings = consumer("b", "g", &config, &properties);
        let last = |name: &str| settings.iter().rev().find(|(n, _)| n == name).map(|(_, v)| v.as_str());
        assert_eq!(last("fetch.wait.max.ms"), Some("10"));
        assert_eq!(last("socket.keepalive.enable"), Some("true"));
        assert_eq!(last("isolation.level"), Some("read_committed"));
        assert_eq!(last("group.id"), Some("g"));
        assert!(settings.iter().all(|(name, _)| !name.contains("linger")));
        assert!(!format!("{properties:?}").contains("20"));
    }
}
