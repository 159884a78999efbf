//! The settings for group membership and task assignment.
use std::time::Duration;

use super::StreamsConfig;

/// The protocol for group membership and task assignment. All instances must use the same one.
#[doc(alias = "group.protocol")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// Streams groups: the brokers assign tasks. Requires Apache Kafka 4.2 or newer with `streams.version` at 1.
    #[default]
    Streams,
    /// Classic consumer groups: one instance assigns tasks. For Apache Kafka 2.5 or newer, and managed clusters.
    Classic,
}

/// The group settings. `None` selects the protocol's default.
#[derive(Clone, Debug)]
pub(crate) struct GroupSettings {
    /// The configured protocol, or `None` until start-up has chosen one.
    pub(crate) protocol: Option<GroupProtocol>,
    pub(crate) instance_name: Option<String>,
    pub(crate) standby_replicas: Option<usize>,
    pub(crate) session_timeout: Option<Duration>,
    pub(crate) warmup_replicas: usize,
    pub(crate) acceptable_recovery_lag: u64,
    pub(crate) probing_interval: Duration,
    pub(crate) standby_tags: Vec<String>,
    pub(crate) with_kafka_streams: bool,
    /// Whether the topology is exact, so that one stopped task holds all output.
    pub(crate) is_exact: bool,
    /// Whether it also has requests, so that callers wait during a failover.
    pub(crate) is_service: bool,
}

/// Kafka's own default, for both protocols.
pub(crate) const KAFKA_SESSION_TIMEOUT: Duration = Duration::from_secs(45);
/// The shortest timeout that brokers allow in a classic group by default.
const EXACT_SESSION_TIMEOUT: Duration = Duration::from_secs(6);

impl Default for GroupSettings {
    fn default() -> Self {
        Self {
            protocol: None,
            instance_name: None,
            standby_replicas: None,
            session_timeout: None,
            warmup_replicas: 2,
            acceptable_recovery_lag: 10_000,
            probing_interval: Duration::from_secs(60),
            standby_tags: Vec::new(),
            with_kafka_streams: false,
            is_exact: false,
            is_service: false,
        }
    }
}

impl GroupSettings {
    pub(crate) fn is_classic(&self) -> bool {
        self.protocol == Some(GroupProtocol::Classic)
    }

    /// Warns about settings that only classic groups use.
    pub(super) fn warn_of_unused(&self) {
        let default = Self::default();
        for (name, is_set) in [
            ("warmup_replicas", self.warmup_replicas != default.warmup_replicas),
            (
                "acceptable_recovery_lag",
                self.acceptable_recovery_lag != default.acceptable_recovery_lag,
            ),
            ("probing_interval", self.probing_interval != default.probing_interval),
            ("spread_standbys_over", !self.standby_tags.is_empty()),
            ("join_kafka_streams", self.with_kafka_streams),
        ] {
            if is_set && !self.is_classic() {
                tracing::warn!("{name} has no effect unless the group protocol is classic");
            }
        }
    }

    /// Returns the explicit settings as broker-side group configs.
    pub(crate) fn of_streams_group(&self) -> Vec<(String, String)> {
        let standbys = self
            .standby_replicas
            .map(|replicas| ("streams.num.standby.replicas", replicas.to_string()));
        let session = self
            .session_timeout
            .map(|timeout| ("streams.session.timeout.ms", timeout.as_millis().to_string()));
        let chosen = standbys.into_iter().chain(session);
        chosen.map(|(name, value)| (name.to_owned(), value)).collect()
    }

    pub(crate) fn session_timeout(&self) -> Duration {
        self.session_timeout.unwrap_or(match self.avoids_pauses() {
            true => EXACT_SESSION_TIMEOUT,
            false => KAFKA_SESSION_TIMEOUT,
        })
    }

    /// Returns whether the group fails over quickly, and a closing instance waits until others can take its tasks.
    pub(crate) fn avoids_pauses(&self) -> bool {
        self.is_exact && self.is_classic()
    }
}

impl StreamsConfig {
    /// Sets the group protocol. By default an existing group keeps its protocol, and a new group is a streams group if
    /// the cluster supports that. An exact topology gets a classic group, which warms tasks up before it moves them, and
    /// allows a shorter session timeout. To switch, stop all instances and restart them with the other protocol. Offsets and state are kept.
    ///
    /// An empty group keeps its protocol too, so a broker upgrade does not change it. A killed instance remains a
    /// member until its session times out. Until then, an instance that starts with the other protocol gets an error.
    ///
    /// In a streams group, the broker creates the internal topics as the application's principal. It then waits for
    /// `group.streams.assignment.interval.ms` (1 s), which delays the first start. In a classic group, the leader
    /// creates them, and a changed topology is also compared with that of the running members. Topic patterns need
    /// `Classic` to be set, and find new topics within `metadata_max_age`.
    #[doc(alias = "group.protocol")]
    pub fn group_protocol(mut self, protocol: GroupProtocol) -> Self {
        self.group.protocol = Some(protocol);
        self
    }

    /// Names this instance, for example after its pod. A new instance replaces an earlier instance of the same name
    /// without waiting for the session timeout, even if the state directory was lost. If both instances are running,
    /// one is fenced and stops with a `Configuration` error. Default: only the state directory identifies an instance.
    ///
    /// The new instance aborts the open transactions of its predecessor. Keep `stream_threads` the same, because the
    /// transactions of surplus threads have to time out. In a classic group, so do their sessions.
    ///
    /// Of two running instances with one name, normally the older stops, whatever `on_uncaught_error` returns. Both may
    /// stop if they start together, or if they have several threads in a classic group. The processing guarantee holds
    /// throughout. Before you add or change a name, stop the instance without `remain_in_group`.
    #[doc(alias = "group.instance.id")]
    pub fn instance_name(mut self, name: impl Into<String>) -> Self {
        self.group.instance_name = Some(name.into());
        self
    }

    /// Allows instances to join a running Kafka Streams application that has the same topology, for a migration without
    /// downtime. Both then share tasks, offsets and internal topics. Classic groups only. Default: `false`, so that an
    /// instance with a wrong application ID cannot join another application by accident.
    pub fn join_kafka_streams(mut self, yes: bool) -> Self {
        self.group.with_kafka_streams = yes;
        self
    }

    /// Sets the number of standby replicas per task, which other instances maintain for fast failover. Default: 0, or a
    /// streams group's `streams.num.standby.replicas` config. Start-up changes that group config if the principal has
    /// the `ALTER_CONFIGS` ACL on the group.
    #[doc(alias = "num.standby.replicas")]
    pub fn standby_replicas(mut self, replicas: usize) -> Self {
        self.group.standby_replicas = Some(replicas);
        self
    }

    /// Sets how long the group waits for a heartbeat before it removes an instance and reassigns its tasks. Default: 45
    /// s, or 6 s for an exact topology in a classic group if the brokers allow that. Brokers limit it
    /// (`group.min.session.timeout.ms`, or `group.streams.min.session.timeout.ms` for streams groups).
    ///
    /// An administrator can also configure a streams group directly: `kafka-configs.sh --entity-type groups` sets
    /// `streams.session.timeout.ms` and `streams.num.standby.replicas`. The freshness of queries follows only this setting,
    /// so set it to the same value.
    ///
    /// In an exact topology with this setting, with requests or in a classic group, the other instances abort the open
    /// transaction of a removed member. Name all instances or none, or that transaction has to time out.
    #[doc(alias = "session.timeout.ms")]
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.group.session_timeout = Some(timeout);
        self
    }

    /// Limits the warm-up replicas, which restore a task's state before it moves. Default: 2. Classic groups only.
    #[doc(alias = "max.warmup.replicas")]
    pub fn warmup_replicas(mut self, replicas: usize) -> Self {
        self.group.warmup_replicas = replicas;
        self
    }

    /// Sets the largest changelog lag, in records, at which an instance can take over a task without warming up.
    /// Default: 10,000. Classic groups only.
    #[doc(alias = "acceptable.recovery.lag")]
    pub fn acceptable_recovery_lag(mut self, records: u64) -> Self {
        self.group.acceptable_recovery_lag = records;
        self
    }

    /// Sets how often the group checks whether warm-up replicas have caught up. Default: 1 min. Classic groups only.
    #[doc(alias = "probing.rebalance.interval.ms")]
    pub fn probing_interval(mut self, interval: Duration) -> Self {
        self.group.probing_interval = interval;
        self
    }

    /// Places a task's replicas on instances with different values of this [`client_tag`](Self::client_tag), where
    /// possible. Call it once per tag. Classic groups only.
    #[doc(alias = "rack.aware.assignment.tags")]
    pub fn spread_standbys_over(mut self, tag: impl Into<String>) -> Self {
        self.group.standby_tags.push(tag.into());
        self
    }
}
