//! Settings of the librdkafka clients: what we decide, what we recommend, what the user may not touch, and why.
use millstream_cluster::{ClusterError, ConsumerConfig, ErrorClass, Isolation, ProducerConfig};

use super::ffi::refusals;
use crate::connection::reserved::bare_name;

/// The user's properties, checked. Names may begin with `consumer.` or `producer.` to reach only those clients.
#[derive(Clone, Default)]
pub(super) struct Properties(Vec<(String, String)>);

impl Properties {
    /// Refuses names that librdkafka does not know or take; all of them in one message.
    pub(super) fn checked(properties: &[(String, String)]) -> Result<Self, ClusterError> {
        if let Some(why) = unspoken(properties) {
            return Err(wrong(why.into()));
        }
        let set = properties.iter().map(|(name, value)| (bare_name(name), value.as_str()));
        let refused = refusals(set);
        if !refused.is_empty() {
            return Err(wrong(format!("the Kafka client rejects {}", refused.join(", "))));
        }
        Ok(Self(properties.to_vec()))
    }

    fn apply(&self, prefix: &str, other: &str, settings: &mut Vec<(String, String)>) {
        let common = self
            .0
            .iter()
            .filter(|(name, _)| !name.starts_with(other) && !name.starts_with(prefix));
        let common = common.map(|(name, value)| (name.as_str(), value));
        let own = self
            .0
            .iter()
            .filter_map(|(name, value)| Some((name.strip_prefix(prefix)?, value)));
        // The last one counts: own properties after common ones, both after ours.
        settings.extend(common.chain(own).map(|(name, value)| (name.to_string(), value.clone())));
    }
}

/// Security that our own connections have and this client lacks.
fn unspoken(properties: &[(String, String)]) -> Option<&'static str> {
    let is_set = |names: &[&str], part: &str| {
        let values = properties.iter().filter(|(name, _)| names.contains(&bare_name(name)));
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

fn wrong(message: String) -> ClusterError {
    ClusterError::new(ErrorClass::Fatal, 0, message)
}

/// Values may be secrets.
impl std::fmt::Debug for Properties {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

fn base(bootstrap: &str, client_id: &str) -> Vec<(String, String)> {
    owned(&[
        ("bootstrap.servers", bootstrap),
        ("client.id", client_id),
        // Without it every client asks the broker for a telemetry subscription.
        ("enable.metrics.push", "false"),
        ("log.connection.close", "false"),
        // Firewalls and load balancers forget idle connections, some after four minutes, and tell nobody: a request into one of
        // them would wait for its time-out.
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

/// `group`: who asks for the group of a consumer needs a right on it, and an application has that on its own.
pub(super) fn consumer(
    bootstrap: &str,
    group: &str,
    config: &ConsumerConfig,
    properties: &Properties,
) -> Vec<(String, String)> {
    let mut settings = base(bootstrap, &config.client_id);
    settings.extend(owned(&[
        // Decides throughput: how long a full partition waits before it looks whether there is room again.
        ("fetch.queue.backoff.ms", "5"),
        // Per partition, as each has a queue of its own; a small message takes some 600 bytes in it.
        ("queued.min.messages", "4000"),
        ("queued.max.messages.kbytes", "16384"),
        ("fetch.message.max.bytes", "1048576"),
        // A fetch that leaves out a full partition may find nothing new in the others, and waits for so long: beside an idle topic that it is
        // joined with, a partition gives 4,000 records in that time. Less costs the brokers more while there is nothing to read.
        ("fetch.wait.max.ms", "50"),
        ("check.crcs", "true"),
        ("allow.auto.create.topics", "false"),
    ]));
    properties.apply("consumer.", "producer.", &mut settings);
    settings.extend(owned(&[
        // Mandatory for `assign`; nothing is ever subscribed or committed under it.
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
    // Nobody reads a transaction before its end, so its batches may be as large as they get; other results are waited for.
    let linger_ms = if config.transactional_id.is_some() { "50" } else { "5" };
    settings.extend(owned(&[
        ("linger.ms", linger_ms),
        // The default of `max.request.size` in Java.
        ("message.max.bytes", "1048576"),
        // What Kafka Streams' `buffer.memory` allows, and as many messages as a busy thread writes in one linger.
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

#[cfg(test)]
mod tests {
    use millstream_cluster::{ConsumerConfig, Isolation};

    use super::{Properties, consumer};

    fn pairs(list: &[(&str, &str)]) -> Vec<(String, String)> {
        super::owned(list)
    }

    #[test]
    fn security_that_the_build_lacks_names_the_feature() {
        for properties in [("security.protocol", "sasl_ssl"), ("sasl.mechanism", "SCRAM-SHA-256")] {
            let refused = Properties::checked(&pairs(&[properties])).err();
            assert_eq!(refused.is_none(), cfg!(feature = "tls"));
            assert!(refused.is_none_or(|error| error.message.contains("the feature `tls`")));
        }
    }

    #[test]
    fn a_prefixed_property_reaches_only_its_client_and_wins_over_defaults() {
        let properties = Properties::checked(&pairs(&[
            ("producer.linger.ms", "1"),
            ("consumer.fetch.wait.max.ms", "10"),
            // A fetch that leaves out a full partition may find nothing new in the others, and waits for so long: beside an idle topic that it is
            // joined with, a partition gives 4,000 records in that time. Less costs the brokers more while there is nothing to read.
            ("fetch.wait.max.ms", "50"),
            ("socket.keepalive.enable", "true"),
        ]))
        .expect("legal");
        let config = ConsumerConfig {
            client_id: "c".into(),
            isolation: Isolation::ReadCommitted,
        };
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
