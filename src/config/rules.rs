//! The validation rules of a configuration. All violations are reported together.

use std::time::Duration;

use super::{StreamsConfig, reserved};
use crate::{
    dsl::internal::IntoOrdered,
    error::{Error, ErrorKind, Result},
};

/// A requirement on a setting. `must` is the text of the error, and `holds` returns whether the requirement is met.
struct Rule {
    setting: &'static str,
    must: &'static str,
    holds: fn(&StreamsConfig) -> bool,
}

fn without_client_prefix(word: &str) -> &str {
    let word = word.trim_end_matches('.');
    let unprefixed = reserved::PREFIXES.iter().find_map(|prefix| word.strip_prefix(prefix));
    unprefixed.unwrap_or(word)
}

const MAX_NAME: usize = 249;

fn is_name(s: &str) -> bool {
    !s.is_empty()
        && s.len() <= MAX_NAME
        && s != "."
        && s != ".."
        && s.bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-'))
}

fn is_address(s: &str) -> bool {
    // The host may be an IPv6 address in brackets, so the port is what follows the last colon.
    s.rsplit_once(':').is_some_and(|(host, port)| {
        let host = host.rsplit("://").next().unwrap_or(host);
        !host.is_empty() && port.parse::<u16>().is_ok_and(|p| p > 0)
    })
}

const RULES: &[Rule] = &[
    Rule {
        setting: "application_id",
        must: "must be 1 to 249 of the characters a-z, A-Z, 0-9, '.', '_' and '-', and not '.' or '..'",
        holds: |c| is_name(&c.application_id),
    },
    Rule {
        setting: "move_state_from",
        must: "must be the ID of another application",
        holds: |c| {
            c.move_state_from
                .as_ref()
                .is_none_or(|id| is_name(id) && *id != c.application_id)
        },
    },
    Rule {
        setting: "move_state_from",
        must: "must be set for move_dry_run",
        holds: |c| !c.move_dry_run || c.move_state_from.is_some(),
    },
    Rule {
        setting: "journal",
        must: "must be at least 1 h",
        holds: |c| {
            c.journal
                .is_none_or(|retention| retention >= Duration::from_secs(3_600))
        },
    },
    Rule {
        setting: "follow",
        must: "must be the ID of another application, with journal and without move_state_from",
        holds: |c| {
            let is_alone = c.journal.is_some() && c.move_state_from.is_none();
            c.follow
                .as_ref()
                .is_none_or(|id| is_name(id) && *id != c.application_id && is_alone)
        },
    },
    Rule {
        setting: "processing_guarantee",
        must: "must be exactly-once or unset with StreamsBuilder::exact()",
        holds: |c| !c.group.is_exact || c.exactly_once(),
    },
    Rule {
        setting: "read_committed",
        must: "must be true or unset with StreamsBuilder::exact(), and isolation.level must not be read_uncommitted",
        holds: |c| !c.group.is_exact || c.read_committed != Some(false),
    },
    Rule {
        setting: "commit_interval",
        must: "must be at least 1 ms",
        holds: |c| c.effective_commit_interval() >= Duration::from_millis(1),
    },
    Rule {
        setting: "commit_interval",
        must: "must be shorter than transaction_timeout under exactly-once, or the broker aborts every transaction; for rarer \
               commits, raise that or set processing_guarantee to at-least-once",
        holds: |c| !c.exactly_once() || c.effective_commit_interval() < c.transaction_timeout,
    },
    Rule {
        setting: "transaction_timeout",
        must: "must be from 1 s to 15 min (what a broker allows by default)",
        holds: |c| (Duration::from_secs(1)..=Duration::from_secs(900)).contains(&c.transaction_timeout),
    },
    Rule {
        setting: "stream_threads",
        must: "must be from 1 to 1024",
        holds: |c| (1..=1024).contains(&c.stream_threads),
    },
    Rule {
        setting: "state_dir",
        must: "must not be empty",
        holds: |c| !c.state_dir.as_os_str().is_empty(),
    },
    Rule {
        setting: "memory_bytes",
        must: "must be at least 64 MiB (67.1 MB)",
        holds: |c| c.memory.total.is_none_or(|bytes| bytes >= super::memory::MIN_BYTES),
    },
    Rule {
        setting: "state_memory_bytes",
        must: "must be at least 1 MiB",
        holds: |c| c.state_memory_limit() >= 1 << 20,
    },
    Rule {
        setting: "uncommitted_bytes",
        must: "must be at least 64 KiB",
        holds: |c| c.uncommitted_limit() >= 64 << 10,
    },
    Rule {
        setting: "buffered_records_per_partition",
        must: "must be from 1 to 1000000",
        holds: |c| (1..=1_000_000).contains(&c.buffered_records),
    },
    Rule {
        setting: "restore_batch_records",
        must: "must be from 1 to 1000000",
        holds: |c| (1..=1_000_000).contains(&c.restore_batch_records),
    },
    Rule {
        setting: "rebalance_timeout",
        must: "must be from 1 s to 1 day",
        holds: |c| (Duration::from_secs(1)..=Duration::from_secs(86_400)).contains(&c.rebalance_timeout),
    },
    Rule {
        setting: "session_timeout",
        must: "must be from 1 s to 30 min",
        holds: |c| (Duration::from_secs(1)..=Duration::from_secs(1800)).contains(&c.group.session_timeout()),
    },
    Rule {
        setting: "session_timeout",
        must: "must not be longer than rebalance_timeout in a classic group, or the group reassigns the tasks of a \
             live instance",
        holds: |c| !c.group.is_classic() || c.group.session_timeout() <= c.rebalance_timeout,
    },
    Rule {
        setting: "instance_name",
        must: "must be 1 to 200 of the characters a-z, A-Z, 0-9, '.', '_' and '-', and not '.' or '..'",
        holds: |c| {
            c.group
                .instance_name
                .iter()
                .all(|name| is_name(name) && name.len() <= 200)
        },
    },
    Rule {
        setting: "standby_replicas",
        must: "must be at most 1000",
        holds: |c| c.group.standby_replicas.is_none_or(|replicas| replicas <= 1000),
    },
    Rule {
        setting: "probing_interval",
        must: "must be from 1 s to 1 day",
        holds: |c| (Duration::from_secs(1)..=Duration::from_secs(86_400)).contains(&c.group.probing_interval),
    },
    Rule {
        setting: "spread_standbys_over",
        must: "must name client tags that this instance has",
        holds: |c| {
            let has = |key: &String| c.client_tags.iter().any(|(k, _)| k == key);
            c.group.standby_tags.iter().all(has)
        },
    },
    Rule {
        setting: "startup_timeout",
        must: "must be from 1 s to 10 min",
        holds: |c| (Duration::from_secs(1)..=Duration::from_secs(600)).contains(&c.startup_timeout),
    },
    Rule {
        setting: "poll_interval",
        must: "must be from 1 ms to 10 s",
        holds: |c| (Duration::from_millis(1)..=Duration::from_secs(10)).contains(&c.poll_interval),
    },
    Rule {
        setting: "repartition_purge_interval",
        must: "must be from 10 ms to 1 day",
        holds: |c| (Duration::from_millis(10)..=Duration::from_secs(86_400)).contains(&c.repartition_purge_interval),
    },
    Rule {
        setting: "metadata_max_age",
        must: "must be from 10 ms to 1 day",
        holds: |c| (Duration::from_millis(10)..=Duration::from_secs(86_400)).contains(&c.metadata_max_age),
    },
    Rule {
        setting: "replication_factor",
        must: "must be at least 1",
        holds: |c| c.replication_factor.is_none_or(|replicas| replicas >= 1),
    },
    Rule {
        setting: "application_server",
        must: "must have a host and a port above 0",
        holds: |c| {
            c.application_server
                .as_ref()
                .is_none_or(|(h, p)| !h.is_empty() && *p > 0)
        },
    },
    Rule {
        setting: "http_token",
        must: "must be one line that is not empty, without control characters",
        holds: |c| (c.http_token.iter()).all(|token| !token.is_empty() && !token.contains(char::is_control)),
    },
    Rule {
        setting: "client_tag",
        must: "must have a key, and each key once",
        holds: |c| {
            let keys: std::collections::BTreeSet<_> = c.client_tags.iter().map(|(k, _)| k).into_set();
            keys.len() == c.client_tags.len() && !keys.iter().any(|k| k.is_empty())
        },
    },
];

/// Returns the error text of the first rule of `setting` that is violated. The rules of `spread_standbys_over` and
/// `move_state_from` are skipped, because they depend on other settings.
pub(super) fn first_violation(config: &StreamsConfig, setting: &str) -> Option<&'static str> {
    let mut rules = RULES.iter().filter(|rule| {
        rule.setting == setting && !["spread_standbys_over", "move_state_from", "follow"].contains(&setting)
    });
    rules.find(|rule| !(rule.holds)(config)).map(|rule| rule.must)
}

pub(super) const BROKERS: &str = "bootstrap_servers must be a list of host:port";

pub(super) fn is_broker_list(servers: &str) -> bool {
    servers.split(',').all(|address| is_address(address.trim()))
}

/// Validates all settings. `needs_bootstrap` is false if the caller supplies the cluster.
pub(super) fn check(config: &StreamsConfig, needs_bootstrap: bool) -> Result<()> {
    let mut violated: Vec<String> = RULES
        .iter()
        .filter(|r| !(r.holds)(config))
        .map(|r| format!("{} {}", r.setting, r.must))
        .collect();
    violated.extend(config.excess_of_budgets());
    if needs_bootstrap && !is_broker_list(&config.bootstrap_servers) {
        violated.push(BROKERS.into());
    }
    for property in &config.properties {
        if property.key.is_empty() {
            violated.push("a property must have a name".into());
        }
        if let Some(instead) = reserved::alternative_to(&property.key) {
            violated.push(format!("property {} is reserved: use {instead}", property.key));
        }
    }
    if violated.is_empty() {
        return Ok(());
    }
    Err(Error::new(
        ErrorKind::Configuration,
        format!(
            "the configuration violates {} rule(s): {}",
            violated.len(),
            config.with_origins(violated.join("; "))
        ),
    ))
}

impl StreamsConfig {
    /// For each setting that `message` mentions, appends the file and line or the variable that it was loaded from.
    pub(super) fn with_origins(&self, message: String) -> String {
        let words = || message.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '.'));
        let named = self
            .origins
            .iter()
            .filter(|(name, _)| words().any(|word| without_client_prefix(word) == **name));
        let locations: Vec<&str> = named.map(|(_, location)| location.as_str()).collect();
        match locations.is_empty() {
            true => message,
            false => format!("{message} (loaded from {})", locations.join(", ")),
        }
    }

    pub(crate) fn validate_for_given_cluster(&self) -> Result<()> {
        check(self, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ProcessingGuarantee;

    fn valid_config() -> StreamsConfig {
        StreamsConfig::new("app").bootstrap_servers("localhost:9092")
    }

    #[test]
    fn the_defaults_are_valid() {
        valid_config().validate().unwrap();
        valid_config()
            .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
            .validate()
            .unwrap();
    }

    #[test]
    fn all_violated_rules_are_reported_together() {
        let e = StreamsConfig::new("a/b")
            .bootstrap_servers("nowhere")
            .stream_threads(0)
            .property("group.id", "x")
            .property("producer.enable.idempotence", "false")
            .validate()
            .unwrap_err();
        assert_eq!(e.kind(), ErrorKind::Configuration);
        for part in [
            "application_id",
            "bootstrap_servers",
            "stream_threads",
            "property group.id",
            "producer.enable.idempotence",
            "5 rule(s)",
        ] {
            assert!(e.message().contains(part), "{part} in {e}");
        }
    }

    #[test]
    fn an_error_never_shows_the_value_of_a_property() {
        let e = valid_config()
            .property("transactional.id", "canary")
            .validate()
            .unwrap_err();
        assert!(!format!("{e} {e:?}").contains("canary"));
        let c = valid_config().property("sasl.password", "canary");
        c.validate().unwrap();
        assert!(!format!("{c:?}").contains("canary"));
    }

    #[test]
    fn transaction_timeout_must_exceed_the_commit_interval() {
        let slow = |c: StreamsConfig| c.commit_interval(Duration::from_secs(20)).validate();
        slow(valid_config().processing_guarantee(ProcessingGuarantee::AtLeastOnce)).unwrap();
        let e = slow(valid_config()).unwrap_err();
        assert!(e.message().contains("transaction_timeout") && e.message().contains("at-least-once"));
    }

    #[test]
    fn ipv6_and_multiple_addresses_are_accepted() {
        for ok in ["h:1", "a:1, b:2", "[::1]:9092", "SASL_SSL://broker-1:9093"] {
            StreamsConfig::new("app").bootstrap_servers(ok).validate().unwrap();
        }
        for bad in ["", "h", "h:", "h:0", ":1", "h:99999", "a:1,"] {
            assert!(
                StreamsConfig::new("app").bootstrap_servers(bad).validate().is_err(),
                "{bad}"
            );
        }
    }
}
