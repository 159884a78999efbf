//! The simulated network of one instance, which delays and drops requests and responses.

use super::{
    changes::is_denied,
    world::{DeliveryStage, InFlight, SharedWorld, World, lock},
};
use crate::{
    cluster::{ClusterError, ErrorClass, memory::RequestKind},
    mutants::{Mutant, is_injected},
};
use millstream_memory::internal::transport::{Connection, Delivery, Message, Network, NetworkError};

pub(super) const REQUEST_TIMEOUT_US: u64 = 3_000_000;
/// The maximum delay of a request that arrives after its sender has timed out.
const MAX_LATE_ARRIVAL_US: u64 = 20_000_000;

pub(super) struct InstanceNetwork {
    pub(super) instance: usize,
    pub(super) world: SharedWorld,
}

impl InstanceNetwork {
    /// Decides what happens to a request. Returns the stages of its delivery with their times, in chronological order.
    fn route(&self, world: &mut World, connection: Connection, kind: RequestKind) -> Vec<(u64, DeliveryStage)> {
        let now = world.now_us;
        if kind == RequestKind::EndTransaction {
            world.on_end_transaction(self.instance);
        }
        if world.is_cut_off(self.instance) {
            world.count_event("request of a cut-off instance");
            return match world.random.chance(500) {
                true => vec![(now + 1_000, DeliveryStage::Lose(NetworkError::NotSent))],
                false => vec![(now + REQUEST_TIMEOUT_US, DeliveryStage::Lose(NetworkError::TimedOut))],
            };
        }
        if now < world.network.silent_until_us && world.is_unavailable(kind) {
            world.count_event("request to a silent broker");
            return vec![(now + REQUEST_TIMEOUT_US, DeliveryStage::Lose(NetworkError::TimedOut))];
        }
        let (request_latency_us, response_latency_us) = (world.latency_us(), world.latency_us());
        let arrival = world.arrival(connection, request_latency_us);
        if let Some((event, code)) = self.rejection(world, kind) {
            world.count_event(event);
            let response_us = world.response_arrival(connection, arrival, response_latency_us);
            return vec![
                (arrival, DeliveryStage::Refuse(code)),
                (response_us, DeliveryStage::Respond),
            ];
        }
        let storm = now < world.network.storm_until_us;
        let per_mille = world.network.failure_per_mille * if storm { 20 } else { 1 };
        if world.random.chance(per_mille.min(700)) {
            return request_failure(world, kind, arrival, response_latency_us);
        }
        let response_us = world.response_arrival(connection, arrival, response_latency_us);
        vec![(arrival, DeliveryStage::Arrive), (response_us, DeliveryStage::Respond)]
    }

    /// Returns the reason and error code if the broker rejects the request.
    fn rejection(&self, world: &mut World, kind: RequestKind) -> Option<(&'static str, i32)> {
        if world.is_unavailable(kind) {
            return Some(("refused: coordinator or leader has moved", retriable_error(world, kind)));
        }
        if let Some(code) = world.denial(self.instance, kind) {
            return Some(("refused: no right", code));
        }
        let per_mille = world.network.fenced_per_mille;
        if per_mille == 0 {
            return None;
        }
        let code = fencing_error_code(kind).filter(|_| world.random.chance(per_mille))?;
        Some(("refused: as if replaced", code))
    }
}

/// Picks how a request fails: it is lost, its response is lost, or it arrives late. The client cannot tell which.
fn request_failure(
    world: &mut World,
    kind: RequestKind,
    arrival: u64,
    response_latency_us: u64,
) -> Vec<(u64, DeliveryStage)> {
    let now = world.now_us;
    let broken = world.random.chance(500);
    let end = |at: u64| match broken {
        true => (at, DeliveryStage::Lose(NetworkError::Broken)),
        false => (now + REQUEST_TIMEOUT_US, DeliveryStage::Lose(NetworkError::TimedOut)),
    };
    match world.random.next_below(3) {
        0 => {
            world.count_event("request lost");
            vec![end(arrival)]
        }
        1 => {
            world.count_event(match kind {
                RequestKind::EndTransaction => "response to EndTxn lost",
                RequestKind::Heartbeat => "response to a heartbeat lost",
                RequestKind::Produce => "response to Produce lost",
                _ => "response lost",
            });
            vec![(arrival, DeliveryStage::Arrive), end(arrival + response_latency_us)]
        }
        _ => {
            world.count_event(match kind {
                RequestKind::EndTransaction => "EndTxn arrives late",
                RequestKind::InitProducerId => "InitProducerId arrives late",
                RequestKind::Produce => "Produce arrives late",
                _ => "request arrives late",
            });
            let failure = end(arrival);
            let late = failure.0 + world.random.log_uniform(100, MAX_LATE_ARRIVAL_US);
            vec![failure, (late, DeliveryStage::Arrive)]
        }
    }
}

/// Picks a retriable error code for the request kind, such as NOT_COORDINATOR.
fn retriable_error(world: &mut World, kind: RequestKind) -> i32 {
    let codes: &[i32] = match kind {
        // COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR.
        RequestKind::Heartbeat
        | RequestKind::CommitOffsets
        | RequestKind::FetchOffsets
        | RequestKind::DescribeMember => &[14, 15, 16],
        // LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, NOT_ENOUGH_REPLICAS.
        RequestKind::Produce => &[5, 6, 19],
        // CONCURRENT_TRANSACTIONS: the markers of the last transaction are still being written.
        _ => &[14, 15, 16, 51],
    };
    world.random.pick(codes).copied().unwrap_or(16)
}

/// Returns the code that a fenced or expired client would receive, such as UNKNOWN_MEMBER_ID or PRODUCER_FENCED.
fn fencing_error_code(kind: RequestKind) -> Option<i32> {
    match kind {
        RequestKind::Heartbeat => Some(25),
        RequestKind::CommitOffsets => Some(113),
        RequestKind::AddPartition | RequestKind::AddOffsets => Some(47),
        RequestKind::EndTransaction => Some(90),
        _ => None,
    }
}

pub(super) fn refused(code: i32) -> ClusterError {
    let class = match code {
        25 | 47 | 90 | 113 => ErrorClass::Migrated,
        code if is_denied(code) => ErrorClass::Fatal,
        _ => ErrorClass::Retry,
    };
    ClusterError::new(class, code, format!("injected: error code {code}"))
}

impl Network for InstanceNetwork {
    fn send(&self, connection: Connection, message: Box<dyn Message>) {
        let mut world = lock(&self.world);
        let mut stages = self.route(&mut world, connection, message.kind());
        stages.reverse();
        world.schedule(InFlight {
            instance: self.instance,
            connection,
            message,
            stages,
            is_abandoned: false,
        });
    }

    /// Decides the outcome of a blocking request.
    fn fate(&self, kind: RequestKind) -> Delivery {
        let mut world = lock(&self.world);
        if kind == RequestKind::Admin {
            world.blocked_us += world.latency_us();
        }
        let unreachable = world.is_cut_off(self.instance) || world.is_unavailable(kind);
        let per_mille = world.network.failure_per_mille;
        if !unreachable && !world.random.chance(per_mille) {
            return Delivery::Answered;
        }
        if kind == RequestKind::Admin {
            world.count_event("admin request without response");
            world.blocked_us += REQUEST_TIMEOUT_US;
        }
        if !unreachable && world.random.chance(500) {
            Delivery::AnswerLost
        } else {
            Delivery::RequestLost
        }
    }

    fn clients_ask_again(&self, kind: RequestKind) -> bool {
        let has_retry_bug = is_injected(Mutant::ReuseProducer)
            || kind == RequestKind::AddOffsets && is_injected(Mutant::OffsetsAskedAgain);
        has_retry_bug || lock(&self.world).clients_retry
    }

    fn fetch_limit(&self, max_records: usize) -> usize {
        let mut world = lock(&self.world);
        if !world.network.small_fetches {
            return max_records;
        }
        1 + world.random.next_below(max_records.min(20))
    }

    fn fetches_former_end(&self) -> bool {
        let mut world = lock(&self.world);
        let former = world.network.stale_end_offsets && world.random.chance(500);
        if former {
            world.count_event("former end fetched");
        }
        former
    }
}
