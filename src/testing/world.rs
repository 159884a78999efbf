//! The shared state of a simulation: time, randomness, in-flight messages, the trace and event counts.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::{
    changes::Permission,
    observation::{Observation, Observed},
    random::Random,
};
use crate::cluster::memory::RequestKind;
use millstream_memory::internal::transport::{Connection, Message, NetworkError};

/// The count of each kind of event, which shows whether a fault was exercised.
pub(super) type EventCounts = BTreeMap<&'static str, u64>;

/// A stage in the delivery of a message: the broker receives or rejects the request, and the client gets the response
/// or a network error.
#[derive(Clone, Copy, Debug)]
pub(super) enum DeliveryStage {
    Arrive,
    Refuse(i32),
    Respond,
    Lose(NetworkError),
}

/// An in-flight message. `stages` holds the remaining stages with their due times; the next one is last.
pub(super) struct InFlight {
    pub(super) instance: usize,
    pub(super) connection: Connection,
    pub(super) message: Box<dyn Message>,
    pub(super) stages: Vec<(u64, DeliveryStage)>,
    /// Whether the client has timed out.
    pub(super) is_abandoned: bool,
}

impl InFlight {
    /// Returns the cluster's rejection, if the message has arrived. The world must be unlocked, because the cluster wakes clients.
    pub(super) fn execute(&mut self, stage: DeliveryStage) -> Option<crate::cluster::ClusterError> {
        match stage {
            DeliveryStage::Arrive => return self.message.arrive().err(),
            DeliveryStage::Refuse(code) => self.message.refuse(super::network::refused(code)),
            DeliveryStage::Respond => self.message.answer(),
            DeliveryStage::Lose(failure) => {
                self.message.lose(failure);
                self.is_abandoned = true;
            }
        }
        None
    }

    fn is_in_flight(&self, kind: RequestKind) -> bool {
        self.stages
            .iter()
            .any(|(_, stage)| matches!(stage, DeliveryStage::Arrive))
            && self.message.kind() == kind
    }
}

/// The state of the network.
#[derive(Debug, Default)]
pub(super) struct NetworkConditions {
    /// The probability that a request fails, per mille.
    pub(super) failure_per_mille: u32,
    /// Fault rates are elevated until this time.
    pub(super) storm_until_us: u64,
    pub(super) slow_per_mille: u32,
    /// The group coordinator is unavailable until this time. The next two fields apply to the transaction coordinator
    /// and the partition leaders.
    pub(super) group_unavailable_until_us: u64,
    pub(super) transactions_unavailable_until_us: u64,
    pub(super) leaders_unavailable_until_us: u64,
    /// Until this time the group has no coordinator. The next one starts new sessions.
    pub(super) failover_until_us: u64,
    /// Until this time an unavailable broker does not respond, instead of rejecting requests.
    pub(super) silent_until_us: u64,
    /// The time until which each instance is unreachable.
    pub(super) cut_off_until_us: Vec<u64>,
    /// How long each instance is unreachable after its next commit begins.
    pub(super) cut_off_commits: Vec<Option<u64>>,
    /// For each instance, the time until which user functions are slow, and their cost per record.
    pub(super) slow_functions: Vec<(u64, u64)>,
    pub(super) fenced_per_mille: u32,
    /// A permission that is denied to all clients, and until when.
    pub(super) denied: Option<(Permission, u64)>,
    /// Whether fetches return only a few records.
    pub(super) small_fetches: bool,
    pub(super) stale_end_offsets: bool,
}

impl NetworkConditions {
    fn healthy(instances: usize) -> Self {
        Self {
            cut_off_until_us: vec![0; instances],
            cut_off_commits: vec![None; instances],
            slow_functions: vec![(0, 0); instances],
            ..Self::default()
        }
    }
}

pub(super) struct World {
    pub(super) now_us: u64,
    pub(super) random: Random,
    pub(super) happened: EventCounts,
    pub(super) network: NetworkConditions,
    pub(super) trace: Trace,
    pub(super) observed: Vec<Observed>,
    /// The time of each instance's last authorization failure.
    denied_at_us: Vec<Option<u64>>,
    /// The time that the current step has spent in blocking requests and slow user functions.
    pub(super) blocked_us: u64,
    /// Whether a stream thread that waits for its producer gets the responses within its step.
    pub(super) allows_blocking: bool,
    /// Whether producers retry EndTxn internally, as librdkafka does.
    pub(super) clients_retry: bool,
    /// The value of `OrderLimits::marker_partitions` in all instances, once it is drawn.
    marker_partitions: Option<i32>,
    /// The messages in flight, by the due time of their next stage and then by a sequence number.
    messages: BTreeMap<(u64, u64), InFlight>,
    sent: u64,
    /// The arrival times of each connection's last request and last response, which keep messages in order.
    last_arrivals: BTreeMap<Connection, (u64, u64)>,
}

pub(super) type SharedWorld = Arc<Mutex<World>>;

pub(super) fn lock(world: &SharedWorld) -> MutexGuard<'_, World> {
    world.lock().unwrap_or_else(PoisonError::into_inner)
}

impl World {
    pub(super) fn new(random: Random, instances: usize, keep_trace: bool) -> Self {
        Self {
            now_us: 0,
            random,
            happened: EventCounts::new(),
            network: NetworkConditions::healthy(instances),
            trace: Trace::new(keep_trace),
            observed: Vec::new(),
            denied_at_us: vec![None; instances],
            blocked_us: 0,
            allows_blocking: false,
            clients_retry: false,
            marker_partitions: None,
            messages: BTreeMap::new(),
            sent: 0,
            last_arrivals: BTreeMap::new(),
        }
    }

    /// Draws the limits for one start of an instance.
    pub(super) fn vary_order_limits(&mut self, config: &mut crate::StreamsConfig) {
        let (limits, random) = (&mut config.order_limits, &mut self.random);
        let drawn = if random.chance(750) {
            0
        } else {
            limits.marker_partitions
        };
        limits.marker_partitions = *self.marker_partitions.get_or_insert(drawn);
        limits.bytes_ahead = random.log_uniform(256, 65_536) as usize;
        // The others behave as if they lacked the ACLs for the progress topic.
        limits.uses_progress_topic = random.chance(900);
    }

    pub(super) fn count_event(&mut self, what: &'static str) {
        *self.happened.entry(what).or_default() += 1;
    }

    pub(super) fn record_fault(&mut self, instance: Option<usize>, what: &'static str) {
        self.count_event(what);
        self.observe(Observation::Fault { instance, what });
    }

    pub(super) fn observe(&mut self, what: Observation) {
        let at_ms = self.now_us / 1_000;
        self.observed.push(Observed { at_ms, what });
    }

    pub(super) fn is_cut_off(&self, instance: usize) -> bool {
        self.network
            .cut_off_until_us
            .get(instance)
            .is_some_and(|until| self.now_us < *until)
    }

    /// Returns the microseconds that user functions take per record, or 0 if that is negligible.
    pub(super) fn cost_of_a_record(&self, instance: usize) -> u64 {
        let slow = self.network.slow_functions.get(instance);
        slow.map_or(
            0,
            |(until_us, cost_us)| if self.now_us < *until_us { *cost_us } else { 0 },
        )
    }

    /// Returns when the next leg of any message is due.
    pub(super) fn next_message_us(&self) -> u64 {
        self.messages.keys().next().map_or(u64::MAX, |(at, _)| *at)
    }

    /// Whether a produce request has yet to reach its broker.
    pub(super) fn has_writes_in_flight(&self) -> bool {
        // The producer retries a lost request.
        let is_open = |in_flight: &InFlight| {
            in_flight
                .stages
                .iter()
                .any(|(_, stage)| matches!(stage, DeliveryStage::Arrive | DeliveryStage::Lose(_)))
        };
        (self.messages.values()).any(|in_flight| in_flight.message.kind() == RequestKind::Produce && is_open(in_flight))
    }

    /// Discards the produce requests of an instance that have not reached their broker.
    pub(super) fn lose_writes(&mut self, instance: usize) {
        self.messages
            .retain(|_, in_flight| in_flight.instance != instance || !in_flight.is_in_flight(RequestKind::Produce));
    }

    /// Counts a group request that outlasts the restart of its instance. A join or a leave then evicts the new process.
    pub(super) fn count_late_group_request(&mut self, instance: usize) {
        let mut own = self
            .messages
            .values()
            .filter(|in_flight| in_flight.instance == instance);
        if own.any(|in_flight| in_flight.is_in_flight(RequestKind::Heartbeat)) {
            self.count_event("group request outlasts a restart");
        }
    }

    /// Removes the message whose next stage is due.
    pub(super) fn take_due(&mut self) -> Option<(InFlight, DeliveryStage)> {
        let first = self.messages.first_entry().filter(|e| e.key().0 <= self.now_us)?;
        let mut in_flight = first.remove();
        let (_, stage) = in_flight.stages.pop()?;
        Some((in_flight, stage))
    }

    /// Removes the next message of an instance's producers before it is due, because a thread is blocked on one of them.
    pub(super) fn take_awaited(&mut self, instance: usize) -> Option<(InFlight, DeliveryStage)> {
        use RequestKind::{AddOffsets, AddPartition, EndTransaction, Produce};
        let is_awaited = |in_flight: &InFlight| {
            let is_of_producer = matches!(
                in_flight.message.kind(),
                Produce | AddPartition | AddOffsets | EndTransaction
            );
            in_flight.instance == instance && is_of_producer && !in_flight.is_abandoned
        };
        let mut candidates = self.messages.iter().filter(|_| self.allows_blocking);
        let key = *candidates.find(|(_, in_flight)| is_awaited(in_flight))?.0;
        let mut in_flight = self.messages.remove(&key)?;
        let (_, stage) = in_flight.stages.pop()?;
        Some((in_flight, stage))
    }

    pub(super) fn schedule(&mut self, in_flight: InFlight) {
        if let Some((at, _)) = in_flight.stages.last() {
            self.sent += 1;
            self.messages.insert((*at, self.sent), in_flight);
        }
    }

    /// Returns the arrival time of a connection's next request, which never overtakes an earlier one.
    pub(super) fn arrival(&mut self, connection: Connection, latency_us: u64) -> u64 {
        let last_arrivals = self.last_arrivals.entry(connection).or_default();
        last_arrivals.0 = last_arrivals.0.max(self.now_us + latency_us);
        last_arrivals.0
    }

    /// Like `arrival`, for a response.
    pub(super) fn response_arrival(&mut self, connection: Connection, from_us: u64, latency_us: u64) -> u64 {
        let last_arrivals = self.last_arrivals.entry(connection).or_default();
        last_arrivals.1 = last_arrivals.1.max(from_us + latency_us);
        last_arrivals.1
    }

    pub(super) fn latency_us(&mut self) -> u64 {
        let slow = self.network.slow_per_mille;
        if self.random.chance(slow) {
            self.count_event("slow message");
            self.random.log_uniform(5_000, 1_000_000)
        } else {
            self.random.log_uniform(100, 3_000)
        }
    }

    pub(super) fn is_unavailable(&self, kind: RequestKind) -> bool {
        let network = &self.network;
        let until = match kind {
            RequestKind::Heartbeat
            | RequestKind::CommitOffsets
            | RequestKind::FetchOffsets
            | RequestKind::DescribeMember => network.group_unavailable_until_us,
            RequestKind::InitProducerId
            | RequestKind::AddPartition
            | RequestKind::AddOffsets
            | RequestKind::EndTransaction => network.transactions_unavailable_until_us,
            RequestKind::Produce | RequestKind::Fetch => network.leaders_unavailable_until_us,
            _ => 0,
        };
        self.now_us < until
    }

    /// Returns the error code if the request needs a denied permission.
    pub(super) fn denial(&mut self, instance: usize, kind: RequestKind) -> Option<i32> {
        let (permission, until_us) = self.network.denied?;
        let code = permission.error_code(kind).filter(|_| self.now_us < until_us)?;
        if let Some(slot) = self.denied_at_us.get_mut(instance) {
            *slot = Some(self.now_us);
        }
        Some(code)
    }

    /// Returns whether the instance was recently denied a request. An instance may fail only after many denied
    /// attempts, and the last one may fail for another reason.
    pub(super) fn has_just_been_denied(&self, instance: usize) -> bool {
        const REMEMBERED_US: u64 = 10_000_000;
        let at = self.denied_at_us.get(instance).copied().flatten();
        at.is_some_and(|at| self.now_us < at + REMEMBERED_US)
    }

    /// Called when the instance ends a transaction, which may trigger a scheduled network partition.
    pub(super) fn on_end_transaction(&mut self, instance: usize) {
        let planned = self.network.cut_off_commits.get_mut(instance).and_then(Option::take);
        if let (Some(for_us), Some(slot)) = (planned, self.network.cut_off_until_us.get_mut(instance)) {
            *slot = self.now_us + for_us;
            self.record_fault(Some(instance), "cut off in the middle of a commit");
        }
    }

    /// Ends all network faults. In-flight messages are unaffected.
    pub(super) fn end_faults(&mut self) {
        let instances = self.network.cut_off_until_us.len();
        self.network = NetworkConditions::healthy(instances);
    }

    pub(super) fn trace_event(&mut self, actor: &str, what: &str, detail: impl FnOnce() -> String) {
        self.trace.add(self.now_us, actor, what, detail);
    }
}

/// The ordered events of a run, as text or as a fingerprint.
pub(super) struct Trace {
    pub(super) text: Option<String>,
    pub(super) fingerprint: u64,
    pub(super) lines: u64,
}

impl Trace {
    fn new(keep: bool) -> Self {
        Self {
            text: keep.then(String::new),
            fingerprint: crate::dsl::internal::fnv::EMPTY,
            lines: 0,
        }
    }

    /// Adds data to the fingerprint, without a line.
    pub(super) fn absorb(&mut self, data: impl std::hash::Hash) {
        self.fingerprint = crate::runtime::hash((self.fingerprint, data));
    }

    fn add(&mut self, now_us: u64, actor: &str, what: &str, detail: impl FnOnce() -> String) {
        self.lines += 1;
        if let Some(text) = &mut self.text {
            let (seconds, micros) = (now_us / 1_000_000, now_us % 1_000_000);
            // Writing into a String does not fail.
            let _ = writeln!(text, "{seconds:>4}.{micros:06} {actor:<12} {what} {}", detail());
        }
        let bytes = now_us
            .to_le_bytes()
            .into_iter()
            .chain(actor.bytes())
            .chain(what.bytes());
        self.fingerprint = crate::dsl::internal::fnv::extend(self.fingerprint, bytes);
    }
}
