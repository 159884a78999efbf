//! The configuration and entry points of a simulation.

use std::{sync::Arc, time::Duration};

use super::{
    external::Adapters,
    faults::Faults,
    report::{Failure, Run, SeenRecord},
    run::{SESSION_TIMEOUT_MS, Simulation, Stage, micros},
};
use crate::{
    StreamsConfig,
    cluster::Headers,
    dsl::{
        serde::{IntoSerde, Serde},
        topology::Topology,
    },
    runtime::shared::{blueprint::ErrorHandler, stop_flags::UncaughtAction},
    versions::InDoubt,
};

/// Runs several instances of an application in this thread, with a simulated cluster, simulated time and injected
/// faults. See the [module](super) for an example.
///
/// Runs are deterministic: the same seed and settings give the same steps. State is stored on simulated disks, not in
/// `state_dir`.
#[derive(Clone)]
pub struct Simulator {
    plan: Plan,
}
millstream_dsl::internal::opaque_debug!(Simulator);

/// Watches the committed records of a topic while the simulation runs.
pub(super) type Watch = Box<dyn FnMut(&SeenRecord) -> Result<(), String>>;
type RestartAfter = Arc<dyn Fn(&crate::Error) -> bool + Send + Sync>;
type FinalCheck = Arc<dyn Fn(&crate::cluster::memory::MemoryCluster) -> Result<(), String> + Send + Sync>;
type MakeWatch = Arc<dyn Fn() -> Watch + Send + Sync>;

#[derive(Clone)]
pub(super) struct Plan {
    pub(super) config: Arc<StreamsConfig>,
    /// The deployed version.
    pub(super) topology: Topology,
    pub(super) earlier_versions: Vec<Topology>,
    pub(super) rollouts: Vec<Rollout>,
    /// A second version, and whether one promotion is forced.
    pub(super) follower: Option<(Version, Option<InDoubt>)>,
    /// The topics that lose their records between promotions, once those have been read.
    pub(super) expiring: Vec<String>,
    /// The topics that are tables, although they keep all records.
    tables: Vec<String>,
    /// The input topics whose old records are compacted.
    pub(super) compacted: Vec<String>,
    pub(super) instances: usize,
    pub(super) standbys: usize,
    pub(super) topics: Vec<(String, i32)>,
    pub(super) input: Vec<Input>,
    pub(super) faults: Faults,
    /// The length of the fault period, in which input is produced and faults are injected.
    pub(super) fault_period: Duration,
    pub(super) watches: Vec<(String, MakeWatch)>,
    pub(super) final_check: FinalCheck,
    pub(super) on_error: ErrorHandler,
    pub(super) restart_after: RestartAfter,
    /// Topics that gain partitions during the run.
    pub(super) growing: Vec<String>,
    /// Whether ACLs are temporarily revoked.
    pub(super) denials: bool,
    /// Whether an instance is isolated during a commit.
    pub(super) cut_off_commits: bool,
    /// Input is fed in timestamp order, and results are compared with the test driver's.
    pub(super) sorted: bool,
    /// Whether the input continues while a deployment or a promotion waits.
    pub(super) has_steady_input: bool,
    pub(super) varies_order_limits: bool,
    /// How long the run continues after all input is processed.
    pub(super) settling: Duration,
    /// The time that user functions take for each record during the fault period.
    pub(super) record_cost: Duration,
    pub(super) adapters: Option<Adapters>,
    invalid_setting: Option<String>,
    #[cfg(feature = "mutants")]
    mutant: Option<crate::mutants::Mutant>,
}

#[derive(Clone)]
pub(super) struct Version {
    pub(super) config: Arc<StreamsConfig>,
    pub(super) topology: Topology,
}

#[derive(Clone)]
pub(super) struct Rollout {
    pub(super) at: Duration,
    pub(super) version: Version,
    pub(super) kind: RolloutKind,
    /// The new partition counts, if the state moves.
    pub(super) grown: Vec<(String, i32)>,
    /// The topics that are deleted while all instances are down.
    pub(super) deleted: Vec<String>,
    /// Whether the run fails if the version is rejected even after all instances have stopped.
    pub(super) expects_acceptance: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RolloutKind {
    /// A full restart. If the new version is rejected, the run fails.
    Required,
    /// A full restart that may be rejected.
    Tentative,
    /// Like `Tentative`, but tries a rolling restart first.
    Rolling,
}

impl Rollout {
    pub(super) fn may_be_rejected(&self) -> bool {
        self.kind != RolloutKind::Required
    }
}

#[derive(Clone)]
pub(super) struct Input {
    pub(super) topic: Arc<str>,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) headers: Vec<(String, Vec<u8>)>,
    /// `None` uses the time at which it is produced.
    pub(super) timestamp: Option<i64>,
    /// `None` picks a random time in the fault period.
    pub(super) written_at: Option<Duration>,
    /// `None` partitions by key, as in Java.
    pub(super) partition: Option<i32>,
}

impl Input {
    pub(super) fn headers(&self) -> Headers {
        let headers = Headers::new();
        (self.headers.iter()).for_each(|(name, value)| headers.add(name, Some(value)));
        headers
    }
}

impl Simulator {
    /// Creates a simulation with two instances and all faults enabled.
    pub fn new(mut config: StreamsConfig, topology: Topology) -> Self {
        config.adapt_to(&topology);
        Self {
            plan: Plan {
                config: Arc::new(config),
                topology,
                earlier_versions: Vec::new(),
                rollouts: Vec::new(),
                follower: None,
                expiring: Vec::new(),
                tables: Vec::new(),
                compacted: Vec::new(),
                instances: 2,
                standbys: 0,
                topics: Vec::new(),
                input: Vec::new(),
                faults: Faults::all(),
                fault_period: Duration::from_secs(20),
                watches: Vec::new(),
                final_check: Arc::new(|_| Ok(())),
                on_error: Arc::new(|_| UncaughtAction::default()),
                restart_after: Arc::new(|_| false),
                growing: Vec::new(),
                denials: false,
                cut_off_commits: false,
                sorted: false,
                has_steady_input: false,
                varies_order_limits: false,
                settling: Duration::ZERO,
                record_cost: Duration::ZERO,
                adapters: None,
                invalid_setting: None,
                #[cfg(feature = "mutants")]
                mutant: None,
            },
        }
    }

    /// Stops all instances at this simulated time, with whatever work is pending, and starts them with another topology.
    ///
    /// Start-up checks the change as it does on a real cluster, and a rejection is a [`Failure`] with its error. Call
    /// this once for each version, in order of time and within [`lasting`](Self::lasting).
    ///
    /// Input arrives over that period, so the seed decides what is pending unless you set `written_at`. The final
    /// comparison of stores with their changelogs is omitted if the versions have different stores.
    #[must_use]
    pub fn deploy(self, at: Duration, topology: Topology) -> Self {
        let config = self.plan.config.clone();
        self.roll_out(at, Version { config, topology }, RolloutKind::Required)
    }

    /// Like [`deploy`](Self::deploy), but if the new version is rejected, the previous version runs to the end. If a
    /// rolling restart fails, all instances are restarted together. For Millstream's own tests; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn try_deploy(self, at: Duration, (config, topology): (StreamsConfig, Topology), is_rolling: bool) -> Self {
        let config = Arc::new(config);
        let kind = match is_rolling {
            true => RolloutKind::Rolling,
            false => RolloutKind::Tentative,
        };
        self.roll_out(at, Version { config, topology }, kind)
    }

    fn roll_out(mut self, at: Duration, mut version: Version, kind: RolloutKind) -> Self {
        Arc::make_mut(&mut version.config).adapt_to(&version.topology);
        self.plan.rollouts.push(Rollout {
            at,
            version,
            kind,
            grown: Vec::new(),
            deleted: Vec::new(),
            expects_acceptance: false,
        });
        self
    }

    /// Adds partitions to a topic before the last deployment, whose settings must have `move_state_from`. For Millstream's own
    /// tests; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn after_growing(mut self, topic: String, partitions: i32) -> Self {
        if let Some(rollout) = self.plan.rollouts.last_mut() {
            rollout.grown.push((topic, partitions));
        }
        self
    }

    /// Fails the run if the last [`try_deploy`](Self::try_deploy) is rejected after all instances have stopped and the
    /// topics in `deleted` were deleted. For Millstream's own tests; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn expecting_acceptance(mut self, deleted: Vec<String>) -> Self {
        if let Some(rollout) = self.plan.rollouts.last_mut() {
            (rollout.expects_acceptance, rollout.deleted) = (true, deleted);
        }
        self
    }

    /// Runs another version on every second instance, and promotes the two in turn. The output topics in `tables` count as
    /// compacted. For Millstream's own tests; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn with_follower(
        mut self,
        (id, topology): (&str, Topology),
        force: Option<InDoubt>,
        tables: Vec<String>,
    ) -> Self {
        let mut config = (*self.plan.config).clone();
        config.follow = Some(std::mem::replace(&mut config.application_id, id.to_owned()));
        config.adapt_to(&topology);
        let config = Arc::new(config);
        (self.plan.follower, self.plan.tables) = (Some((Version { config, topology }, force)), tables);
        self
    }

    /// Deletes the records of these topics between promotions, once they have been read. A journal loses them before the
    /// follower starts. For Millstream's own tests; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn expiring(mut self, topics: Vec<String>) -> Self {
        self.plan.expiring = topics;
        self
    }

    /// Sets the number of instances. Default: 2.
    #[must_use]
    pub fn instances(mut self, instances: usize) -> Self {
        self.plan.instances = instances;
        self
    }

    /// Sets the number of standby replicas per task. Default: 0. Kafka: `group.streams.num.standby.replicas`.
    #[must_use]
    pub fn standbys(mut self, standbys: usize) -> Self {
        self.plan.standbys = standbys;
        self
    }

    /// Creates an input or output topic. Internal topics are created automatically.
    #[must_use]
    pub fn topic(mut self, name: impl Into<String>, partitions: i32) -> Self {
        self.plan.topics.push((name.into(), partitions));
        self
    }

    /// Lets compaction replace the records of a topic that are a day older than the newest. For Millstream's own tests; not a
    /// stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn compacted(mut self, topic: impl Into<String>) -> Self {
        self.plan.compacted.push(topic.into());
        self
    }

    /// Adds input records, produced in order over the fault period and partitioned by key as in Java.
    #[must_use]
    pub fn records<K, V>(
        self,
        topic: &str,
        key: impl IntoSerde<K>,
        value: impl IntoSerde<V>,
        records: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        let records = records.into_iter().map(|(k, v)| (k, v, None));
        self.feed(topic, key, value, records)
    }

    /// Like [`records`](Self::records), with the time of each record in milliseconds since the epoch.
    #[must_use]
    pub fn timed_records<K, V>(
        self,
        topic: &str,
        key: impl IntoSerde<K>,
        value: impl IntoSerde<V>,
        records: impl IntoIterator<Item = (K, V, i64)>,
    ) -> Self {
        let records = records.into_iter().map(|(k, v, at_ms)| (k, v, Some(at_ms)));
        self.feed(topic, key, value, records)
    }

    fn feed<K, V>(
        mut self,
        topic: &str,
        key: impl IntoSerde<K>,
        value: impl IntoSerde<V>,
        records: impl IntoIterator<Item = (K, V, Option<i64>)>,
    ) -> Self {
        let (key, value) = (key.into_serde(), value.into_serde());
        let topic: Arc<str> = topic.into();
        for (k, v, timestamp) in records {
            match (encode(&*key, &k), encode(&*value, &v)) {
                (Ok(key), Ok(value)) => self.plan.input.push(Input {
                    topic: topic.clone(),
                    key,
                    value,
                    headers: Vec::new(),
                    timestamp,
                    written_at: None,
                    partition: None,
                }),
                (Err(e), _) | (_, Err(e)) => {
                    self.plan
                        .invalid_setting
                        .get_or_insert(format!("a record for {topic}: {e}"));
                }
            }
        }
        self
    }

    /// Adds a header to the record that was added last, such as the ID of a
    /// [request](crate::prelude::StreamsBuilder::requests).
    #[must_use]
    pub fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        match self.plan.input.last_mut() {
            Some(input) => input.headers.push((name.to_owned(), value.as_ref().to_vec())),
            None => self.plan.invalid_setting = Some(format!("the header {name} precedes all records")),
        }
        self
    }

    /// Sets when the record that was added last is produced. For Millstream's own tests; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn written_at(mut self, time: Duration) -> Self {
        if let Some(input) = self.plan.input.last_mut() {
            input.written_at = Some(time);
        }
        self
    }

    /// Sets the partition of the record that was added last. For Millstream's own tests; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn in_partition(mut self, partition: i32) -> Self {
        if let Some(input) = self.plan.input.last_mut() {
            input.partition = Some(partition);
        }
        self
    }

    /// Keeps the input to its schedule while a deployment or a promotion waits. For Millstream's own tests; not a stable
    /// interface.
    #[doc(hidden)]
    #[must_use]
    pub fn with_steady_input(mut self) -> Self {
        self.plan.has_steady_input = true;
        self
    }

    /// Lets a few records on a few partitions meet reported promises, back-pressure and instances without the progress
    /// topic. For Millstream's own tests; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn vary_order_limits(mut self) -> Self {
        self.plan.varies_order_limits = true;
        self
    }

    /// Continues the run for this long after all input is processed. For Millstream's own tests; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn settling(mut self, duration: Duration) -> Self {
        self.plan.settling = duration;
        self
    }

    /// Slows every record during the fault period. For Millstream's own tests; not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn record_cost(mut self, cost: Duration) -> Self {
        self.plan.record_cost = cost;
        self
    }

    /// Feeds all input through sources, publishes these topics through sinks, and compares both ends. The production handler
    /// then skips rejected records. With `keeps_order`, each topic gets its input in the given order.
    #[doc(hidden)]
    #[must_use]
    pub fn through_adapters(mut self, outputs: &[&str], keeps_order: bool) -> Self {
        let outputs = outputs.iter().map(|topic| (*topic).to_owned()).collect();
        self.plan.adapters = Some(Adapters { outputs, keeps_order });
        let config = Arc::make_mut(&mut self.plan.config);
        Arc::make_mut(&mut config.handlers).production = Arc::new(crate::dsl::engine::LogAndContinue);
        self
    }

    /// Sets the faults to inject. Default: all.
    #[must_use]
    pub fn faults(mut self, faults: Faults) -> Self {
        self.plan.faults = faults;
        self
    }

    /// Sets the length of the fault period, in simulated time. Default: 20 s.
    #[must_use]
    pub fn lasting(mut self, lasting: Duration) -> Self {
        self.plan.fault_period = lasting;
        self
    }

    /// Checks each committed record of a topic as soon as it is visible, even during faults. An `Err` fails the run
    /// with that message. `make` is called once per run.
    #[must_use]
    pub fn watch<F>(mut self, topic: impl Into<String>, make: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: FnMut(&SeenRecord) -> Result<(), String> + 'static,
    {
        let make: MakeWatch = Arc::new(move || Box::new(make()));
        self.plan.watches.push((topic.into(), make));
        self
    }

    /// Sets the handler for stream thread failures, like
    /// [`KafkaStreamsBuilder::on_uncaught_error`](crate::KafkaStreamsBuilder::on_uncaught_error). An instance that
    /// stops with an error fails the run, unless it is [started again](Self::restart_after).
    #[must_use]
    pub fn on_uncaught_error(mut self, f: impl Fn(&crate::Error) -> UncaughtAction + Send + Sync + 'static) -> Self {
        self.plan.on_error = Arc::new(f);
        self
    }

    /// Selects the errors after which an instance is restarted, such as a corrupt global store. Default: none, so any
    /// error that stops an instance fails the run. Endless restarts also fail it, at the recovery deadline.
    #[must_use]
    pub fn restart_after(mut self, f: impl Fn(&crate::Error) -> bool + Send + Sync + 'static) -> Self {
        self.plan.restart_after = Arc::new(f);
        self
    }

    /// Adds partitions to a topic once, at a random time in the fault period, which may move keys to other partitions.
    /// An instance that stops with [`ErrorKind::PartitionsAdded`](crate::ErrorKind::PartitionsAdded) is restarted.
    /// Default: no topic grows.
    #[must_use]
    pub fn growing_topic(mut self, name: impl Into<String>) -> Self {
        self.plan.growing.push(name.into());
        self
    }

    /// Temporarily revokes a group, topic or transactional ID ACL, once or twice in the fault period. An instance that
    /// stops as a result is restarted. Default: ACLs do not change.
    #[must_use]
    pub fn acl_revocations(mut self) -> Self {
        self.plan.denials = true;
        self
    }

    /// Isolates an instance once during a commit, until others have taken over its tasks and repeated the work. By
    /// default this happens only at random, and rarely.
    #[must_use]
    pub fn cut_off_commits(mut self) -> Self {
        self.plan.cut_off_commits = true;
        self
    }

    /// Checks that each output topic ends up with the records that the test driver produces from the time-sorted input. Where a
    /// record cache combines updates, the last value of each key is compared. The input of all topics is fed in timestamp order.
    ///
    /// Requires exactly-once and [`timed_records`](Self::timed_records). A topology with repartition topics or joins generally
    /// passes only with [`EventTime::ordered`](crate::dsl::topology::EventTime::ordered). Without ordering, each task has its own
    /// stream time, so end the input with a record for each key if results are emitted when windows close.
    #[must_use]
    pub fn check_event_time_order(mut self) -> Self {
        self.plan.sorted = true;
        self
    }

    /// Injects a bug that the simulation should detect.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn mutant(mut self, mutant: crate::mutants::Mutant) -> Self {
        self.plan.mutant = Some(mutant);
        self
    }

    /// Returns the time allowed to process all input after the faults end, in simulated milliseconds. It covers
    /// session, transaction and rebalance timeouts, task movement, restoration and the commit interval.
    pub fn recovery_bound_ms(&self) -> u64 {
        self.plan.recovery_bound_us() / 1_000
    }

    /// Runs one simulation.
    ///
    /// # Errors
    /// A [`Failure`] describes the violation: an invalid setting, an instance that stopped with an error, input left
    /// unprocessed long after the faults, an open transaction, changed committed records or offsets, state that differs
    /// from its changelog, or an error from a [watch](Self::watch).
    pub fn run(&self, seed: u64) -> Result<Run, Failure> {
        self.start(seed, false)?.run()
    }

    /// Like `run`, and records a [trace](Run::trace) of every step.
    ///
    /// # Errors
    /// Same as [`run`](Self::run).
    pub fn trace(&self, seed: u64) -> Result<Run, Failure> {
        self.start(seed, true)?.run()
    }

    /// Checks the cluster after a run, for a model that needs record headers. Not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn check_cluster(
        mut self,
        check: impl Fn(&crate::cluster::memory::MemoryCluster) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.plan.final_check = Arc::new(check);
        self
    }

    /// Runs a simulation that a script drives and checks. For Millstream's own tests; not a stable interface.
    #[doc(hidden)]
    pub fn script(
        &self,
        seed: u64,
        keep_trace: bool,
        script: impl FnOnce(&mut Stage<'_>) -> Result<(), String>,
    ) -> Result<Run, Failure> {
        self.start(seed, keep_trace)?.run_script(script)
    }

    fn start(&self, seed: u64, keep_trace: bool) -> Result<Simulation<'_>, Failure> {
        let failure = |violation: String| Failure {
            seed,
            violation,
            at_ms: 0,
            happened: Default::default(),
            observed: Vec::new(),
            trace: None,
        };
        self.plan.check().map_err(failure)?;
        #[cfg(feature = "mutants")]
        {
            use crate::mutants::{Mutant, inject, is_injected};
            inject(self.plan.mutant);
            millstream_memory::internal::NO_DEDUPLICATION.set(is_injected(Mutant::NoDeduplication));
        }
        Simulation::new(&self.plan, seed, keep_trace).map_err(failure)
    }
}

fn encode<T>(serde: &dyn Serde<T>, value: &T) -> Result<Option<Vec<u8>>, String> {
    if serde.is_null(value) {
        return Ok(None);
    }
    let mut out = Vec::new();
    serde.serialize(value, &mut out).map_err(|e| e.to_string())?;
    Ok(Some(out))
}

impl Plan {
    /// Returns the configs that any version requires of a topic.
    pub(super) fn topic_configs(&self, topic: &str) -> &'static [(&'static str, &'static str)] {
        let versions = self
            .rollouts
            .iter()
            .map(|rollout| &rollout.version.topology)
            .chain([&self.topology]);
        match versions
            .flat_map(|topology| topology.plan().broker_time_topics())
            .any(|name| **name == *topic)
        {
            true => crate::client::REQUEST_TOPIC_CONFIGS,
            false if self.tables.iter().chain(&self.compacted).any(|table| table == topic) => {
                &[("cleanup.policy", "compact"), ("min.compaction.lag.ms", "86400000")]
            }
            false => &[],
        }
    }

    /// Whether faults can last longer than `startup_timeout`.
    pub(super) fn is_long(&self) -> bool {
        self.follower.is_some() || self.rollouts.iter().any(Rollout::may_be_rejected)
    }

    pub(super) fn version(&self) -> Version {
        Version {
            config: self.config.clone(),
            topology: self.topology.clone(),
        }
    }

    /// Returns whether the current version and all scheduled ones use exactly-once.
    pub(super) fn is_exactly_once(&self) -> bool {
        self.config.exactly_once() && self.rollouts.iter().all(|next| next.version.config.exactly_once())
    }

    pub(super) fn recovery_bound_us(&self) -> u64 {
        let timeouts = micros(self.config.transaction_timeout).max(SESSION_TIMEOUT_MS.unsigned_abs() * 1_000);
        // The extra minute also covers a delayed request, which may arrive and fence a client twenty seconds late.
        timeouts + micros(self.config.effective_commit_interval()) + micros(self.settling) + 60_000_000
    }

    /// Returns the highest input timestamp, if every record has an explicit one. Retention is measured from it, so that
    /// historical input is not deleted.
    pub(super) fn newest_record_ms(&self) -> Option<i64> {
        let times: Option<Vec<i64>> = self.input.iter().map(|input| input.timestamp).collect();
        times?.into_iter().max()
    }

    /// Rejects settings that cannot be simulated.
    fn check(&self) -> Result<(), String> {
        if let Some(invalid_setting) = &self.invalid_setting {
            return Err(invalid_setting.clone());
        }
        if self.sorted && (!self.config.exactly_once() || self.newest_record_ms().is_none()) {
            return Err("check_event_time_order requires exactly-once, and all input from timed_records".into());
        }
        if !self
            .rollouts
            .iter()
            .map(|rollout| rollout.at)
            .chain([self.fault_period])
            .is_sorted()
        {
            return Err("deployments must be in order of time, and within `lasting`".into());
        }
        if self.sorted && !self.rollouts.is_empty() {
            return Err("check_event_time_order cannot be combined with deploy".into());
        }
        if self.sorted && self.input.iter().any(|input| !input.headers.is_empty()) {
            return Err("check_event_time_order cannot be combined with headers".into());
        }
        if self.instances == 0 {
            return Err("a simulation needs at least one instance".into());
        }
        if self.standbys >= self.instances {
            return Err(format!(
                "{} instances cannot keep {} standby replicas in addition to the active task: each replica needs an \
                 instance of its own",
                self.instances, self.standbys
            ));
        }
        if self.fault_period.is_zero() {
            return Err("faults must last for a while: `lasting` is zero".into());
        }
        if let Some((name, _)) = self.topics.iter().find(|(_, partitions)| *partitions < 1) {
            return Err(format!("the topic {name} needs at least one partition"));
        }
        let known = |name: &str| self.topics.iter().any(|(n, _)| n == name);
        if let Some(input) = self.input.iter().find(|i| !known(&i.topic)) {
            return Err(format!("records for {}, but there is no such topic", input.topic));
        }
        if let Some((topic, _)) = self.watches.iter().find(|(t, _)| !known(t)) {
            return Err(format!("a watch on {topic}, but there is no such topic"));
        }
        if let Some(topic) = self.growing.iter().find(|topic| !known(topic)) {
            return Err(format!("{topic} is to get more partitions, but there is no such topic"));
        }
        let later = self.rollouts.iter().map(|rollout| &rollout.version.config);
        later
            .chain([&self.config])
            .try_for_each(|config| config.validate_for_given_cluster())
            .map_err(|e| e.to_string())
    }
}
