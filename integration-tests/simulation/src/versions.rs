//! What the simulations of two versions of a service have in common.
use millstream::prelude::*;
use millstream::testing::Simulator;

use super::scenarios::{REBALANCE_TIMEOUT, SeedRng, in_group, pick};

pub(crate) const APPLICATION: &str = "app";
pub(crate) const FOLLOWER: &str = "next";
/// Two hours before the simulated clock begins.
pub(crate) const ORIGIN: i64 = 1_699_992_800_000;
/// The time over which the input is written, apart from the waits between promotions.
pub(crate) const INPUT_MS: u64 = 6_000;

/// Passes each value through an async call.
pub(crate) fn called(values: &KStream<i64, i64>) -> KStream<i64, i64> {
    values.map_values_async(
        |call| std::future::ready(Ok::<_, BoxError>(call.value)),
        Async::named("call"),
    )
}

/// Returns the simulator of the first version.
pub(crate) fn simulator(commits_when_idle: bool, draw: &mut SeedRng, topology: Topology) -> Simulator {
    let config = StreamsConfig::new(APPLICATION)
        .journal(days(1))
        .commit_interval(millis(pick(draw, &[30, 100, 100, 300])))
        .commit_when_idle(commits_when_idle)
        .rebalance_timeout(REBALANCE_TIMEOUT)
        .repartition_purge_interval(seconds(1))
        .stream_threads(pick(draw, &[1, 1, 1, 2]))
        .buffered_records_per_partition(pick(draw, &[2, 20, 1_000]));
    let (instances, standbys) = pick(draw, &[(2, 0), (2, 0), (2, 0), (3, 0), (4, 0), (4, 1)]);
    let protocol = pick(draw, &[GroupProtocol::Streams, GroupProtocol::Classic]);
    let config = in_group(config, protocol, standbys).group_protocol(protocol);
    Simulator::new(config, topology)
        .vary_order_limits()
        .instances(instances)
        .standbys(standbys)
        .lasting(millis(INPUT_MS))
}
