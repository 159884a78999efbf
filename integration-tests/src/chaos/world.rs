//! Three brokers on loopback behind a proxy, with lookups of leaders and coordinators.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use super::broker_log::{LogPosition, has_skipped_marker};
use super::polling::{poll_for, wait_until};
use super::{ChaosResult, RECOVERY_BOUND};
use crate::kafka::{Access, KafkaServer, Observer, Security, ServerConfig, free_ports};
use crate::proxy::{Proxy, Route};

pub(super) const BROKERS: usize = 3;
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
/// Partitions of `__consumer_offsets` and `__transaction_state` in the harness's clusters.
const COORDINATOR_PARTITIONS: i32 = 4;
/// The timeout for a leader election.
const LEADER_LIMIT: Duration = Duration::from_secs(30);
/// The timeout for a controller election followed by the session expiry of a dead broker.
const BROKER_EXPIRY_LIMIT: Duration = Duration::from_secs(60);
const IN_SYNC_LIMIT: Duration = Duration::from_secs(60);

/// The environment that all scenarios share.
pub struct ChaosEnv {
    pub(super) server: KafkaServer,
    pub(super) proxy: Proxy,
    /// The connection settings of applications, which go through the proxy.
    pub(super) access: Access,
    pub(super) observer: Observer,
    /// The binary `counting-app`.
    pub(super) app_binary: PathBuf,
    /// Environment variables of every application process.
    pub(super) environment: Vec<(String, String)>,
    /// Arguments of every application process.
    pub(super) arguments: Vec<String>,
    /// The arguments that add operators to the application, in the scenarios that support them.
    pub(super) operators: Vec<String>,
    /// The time allowed for the application to recover from a fault.
    pub(super) recovery_bound: Duration,
    /// The read position in each broker's log file.
    logs_read: [LogPosition; BROKERS],
    dir: Option<TempDir>,
    apps_started: u32,
    random: u64,
}

impl ChaosEnv {
    /// Starts brokers and proxy. `app` is the binary `counting-app`; the seed decides every random choice of the run.
    ///
    /// # Errors
    /// When the brokers fail to start, or the cluster is external.
    pub fn start(app: &Path, seed: u64) -> ChaosResult<Self> {
        let ports = free_ports(2 * BROKERS)?;
        let mut config = ServerConfig::new(BROKERS)
            .heap_mib(256)
            .streams_session_timeout(SESSION_TIMEOUT)
            // Members of a classic group choose their own session timeout, so allow a short one.
            .property("group.min.session.timeout.ms", 1_000)
            // Run the log cleaner often, because one scenario waits for compaction.
            .property("log.cleaner.backoff.ms", 1_000);
        let route = |pair: &[u16; 2]| Route {
            broker: pair[0],
            listen: pair[1],
        };
        let routes: Vec<Route> = ports.as_chunks::<2>().0.iter().map(route).collect();
        let ports = routes.iter().map(|route| (route.broker, route.listen));
        let security = Security::is_wanted()
            .then(|| Security::behind_proxy(ports.clone()))
            .transpose()?;
        let (proxy, access) = if let Some(security) = &security {
            config = security.secure(config);
            let proxy = Proxy::start(&routes, Some(&security.acceptor()?))?;
            (proxy, security.access(config.version)?)
        } else {
            config = ports.fold(config, |config, (broker, proxy)| config.second_listener(broker, proxy));
            let proxy = Proxy::start(&routes, None)?;
            let access = Access::plain(proxy.bootstrap());
            (proxy, access)
        };
        let server = KafkaServer::start_with(&config)?;
        if server.pids().len() != BROKERS {
            return Err(
                "chaos tests need local brokers: unset MILLSTREAM_TEST_BOOTSTRAP and disable containers".into(),
            );
        }
        let observer = server.observer()?;
        Ok(Self {
            server,
            proxy,
            access,
            observer,
            app_binary: app.to_owned(),
            environment: Vec::new(),
            arguments: Vec::new(),
            operators: Vec::new(),
            recovery_bound: RECOVERY_BOUND,
            dir: Some(TempDir::with_prefix("millstream-chaos-")?),
            logs_read: [LogPosition::default(); BROKERS],
            apps_started: 0,
            random: seed | 1,
        })
    }

    /// Sets the environment of new application processes, for example to inject a bug.
    pub fn set_environment(&mut self, environment: &[(&str, &str)]) {
        let owned = |(k, v): &(&str, &str)| ((*k).to_owned(), (*v).to_owned());
        self.environment = environment.iter().map(owned).collect();
    }

    /// Makes new application processes join classic groups.
    pub fn use_classic_groups(&mut self) {
        let session_ms = SESSION_TIMEOUT.as_millis().to_string();
        let arguments = ["--classic-group", "--session-timeout-ms", session_ms.as_str()];
        self.arguments.extend(arguments.map(str::to_owned));
    }

    /// Makes new application processes produce and consume with librdkafka.
    pub fn use_librdkafka(&mut self) {
        self.arguments.push("--librdkafka".to_owned());
    }

    /// Reverts [`use_librdkafka`](Self::use_librdkafka).
    pub fn use_native_client(&mut self) {
        self.arguments.retain(|argument| argument != "--librdkafka");
        // Scenarios inject faults into the APIs that the proxy has seen, and the two clients use different ones.
        self.proxy.forget_requests();
    }

    /// Makes new applications pass their records through an ordered chain of stateful operators before counting them.
    pub fn use_operators(&mut self) {
        self.operators.push("--operators".to_owned());
    }

    /// Makes the topology with those operators exact.
    pub fn use_exact_topology(&mut self) {
        self.operators.push("--exact".to_owned());
    }

    /// Overrides [`RECOVERY_BOUND`], so that a scenario that is expected to fail ends sooner.
    pub fn set_recovery_bound(&mut self, bound: Duration) {
        self.recovery_bound = bound;
    }

    /// Returns a unique application ID for the next run of the scenario, such as `r01-3`.
    pub(super) fn next_application_id(&mut self, scenario: &str) -> String {
        self.apps_started += 1;
        self.last_application_id(scenario)
    }

    fn last_application_id(&self, scenario: &str) -> String {
        format!("{}-{}", scenario.to_lowercase(), self.apps_started)
    }

    /// Returns whether a broker has [skipped a marker](has_skipped_marker) of the scenario that ran last.
    pub(super) fn has_skipped_marker(&self, scenario: &str) -> bool {
        let id = self.last_application_id(scenario);
        let mut logs = self.server.logs().into_iter().flat_map(std::fs::read);
        logs.any(|log| has_skipped_marker(&String::from_utf8_lossy(&log), &id))
    }

    /// Deletes an application's topics. Idle partitions would take the brokers' CPU time from all later scenarios.
    pub(super) fn delete_topics_of(&self, application_id: &str) -> ChaosResult {
        let prefix = format!("{application_id}-");
        for topic in self.observer.topics()?.iter().filter(|name| name.starts_with(&prefix)) {
            self.observer.delete_topic(topic)?;
        }
        Ok(())
    }

    /// Returns the directory for application state and logs.
    pub(super) fn dir(&self) -> &Path {
        self.dir.as_ref().map_or(Path::new("/nowhere"), |d| d.path())
    }

    /// Stops the brokers, and keeps state and logs for debugging. Returns the applications' directory.
    pub fn keep_logs(&mut self) -> Option<PathBuf> {
        self.server.keep_logs();
        self.dir.take().map(TempDir::keep)
    }

    /// Returns a seeded random number in `0..below`.
    pub(super) fn random(&mut self, below: u64) -> u64 {
        // xorshift64*
        self.random ^= self.random >> 12;
        self.random ^= self.random << 25;
        self.random ^= self.random >> 27;
        (self.random.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33) % below.max(1)
    }

    pub(super) fn random_pause(&mut self, from_ms: u64, to_ms: u64) {
        let pause = from_ms + self.random(to_ms - from_ms);
        std::thread::sleep(Duration::from_millis(pause));
    }

    /// Returns the zero-based index of the broker that leads a partition.
    pub(super) fn leader(&self, topic: &str, partition: i32) -> ChaosResult<usize> {
        let leader = poll_for(LEADER_LIMIT, || {
            let leaders = self.observer.leaders(topic).unwrap_or_default();
            let node = leaders.get(usize::try_from(partition)?).copied();
            Ok(node.and_then(|n| usize::try_from(n - 1).ok()))
        })?;
        leader.ok_or_else(|| format!("{topic}-{partition} has no leader").into())
    }

    pub(super) fn group_coordinator(&self, group: &str) -> ChaosResult<usize> {
        self.leader("__consumer_offsets", coordinator_partition(group))
    }

    pub(super) fn transaction_coordinator(&self, id: &str) -> ChaosResult<usize> {
        self.leader("__transaction_state", coordinator_partition(id))
    }

    /// Restarts brokers that [failed to load](super::broker_log) a group partition. Returns their number.
    pub(super) fn restart_failed_brokers(&mut self) -> ChaosResult<u64> {
        let logs = self.server.logs();
        let mut restarts = 0;
        for (broker, (log, position)) in logs.iter().zip(&mut self.logs_read).enumerate() {
            if position.has_load_failure(log)? {
                self.server.stop_broker(broker)?;
                self.server.start_broker(broker)?;
                restarts += 1;
            }
        }
        if restarts > 0 {
            self.wait_in_sync()?;
        }
        Ok(restarts)
    }

    /// Kills a broker with SIGKILL and waits until the controller has noticed, which triggers leader elections.
    ///
    /// Without the wait, the broker could restart first, and remain the leader with writes that were never replicated.
    /// In Kafka 4.3.1, a transaction coordinator then acts on such a write and commits the offsets of a transaction.
    /// The controller later moves the leadership. The new coordinator never saw the commit, and aborts the records of
    /// that transaction. Clients cannot detect this (docs/guarantee-details.md).
    pub(super) fn kill_and_await_fencing(&mut self, broker: usize) -> ChaosResult {
        self.server.kill_broker(broker)?;
        let node = i32::try_from(broker + 1)?;
        if wait_until(BROKER_EXPIRY_LIMIT, || {
            Ok(self.observer.live_brokers().is_ok_and(|alive| !alive.contains(&node)))
        })? {
            Ok(())
        } else {
            Err(format!("the controller has not fenced broker {node} after {BROKER_EXPIRY_LIMIT:?}").into())
        }
    }

    /// Waits until every replica is in sync. Only then may another broker be stopped.
    pub(super) fn wait_in_sync(&self) -> ChaosResult {
        if wait_until(IN_SYNC_LIMIT, || {
            Ok(self.observer.all_in_sync(BROKERS).unwrap_or(false))
        })? {
            Ok(())
        } else {
            Err(format!("replicas are not in sync after {IN_SYNC_LIMIT:?}").into())
        }
    }
}

/// Maps a group or transactional ID to its partition as Kafka does, by the absolute value of Java's string hash.
fn coordinator_partition(name: &str) -> i32 {
    let hash = name
        .encode_utf16()
        .fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    hash.checked_abs().unwrap_or(0) % COORDINATOR_PARTITIONS
}

#[cfg(test)]
mod tests {
    use super::coordinator_partition;

    #[test]
    fn coordinator_partition_matches_java() {
        // "polygenelubricants".hashCode() is Integer.MIN_VALUE; "a".hashCode() is 97.
        assert_eq!(coordinator_partition("polygenelubricants"), 0);
        assert_eq!(coordinator_partition("a"), 1);
        // The hash is -1,035,211,107. Clearing its sign bit would give partition 1.
        assert_eq!(coordinator_partition("millstrean"), 3);
    }
}
