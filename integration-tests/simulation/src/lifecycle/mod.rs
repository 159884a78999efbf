//! Simulates rare events in the life of an application: log truncation, topic re-creation, offset expiry, a reset that
//! leaves stale state directories, and rolling deployments of a changed topology, with interactive queries throughout.
//!
//! The application appends each record's ID to the row of its key. A result thus shows which input the state contains.

mod model;
mod operator;
mod queries;

use std::time::Duration;

use millstream::StreamsConfig;
use millstream::prelude::*;
use millstream::testing::{Failure, Faults, Run, Simulator};

use super::scenarios::{CLASSIC_SEEDS, REBALANCE_TIMEOUT, SeedRng, commits_when_idle, in_group, pick};
use operator::Operator;

/// The first seed of the lifecycle simulations. Even seeds use a streams group, and odd seeds a classic group.
pub const FIRST_SEED: u64 = 2 * CLASSIC_SEEDS;

/// The simulator events that must occur in a large batch of seeds.
pub const REQUIRED_EVENTS: [&str; 10] = [
    TRUNCATED,
    RECREATED,
    EXPIRED,
    RESET,
    DEPLOYED,
    OFFSETS_SET,
    RESULT_CHECKED,
    LOOKUP_CHECKED,
    SCAN_CHECKED,
    QUERY_REJECTED,
];

const TRUNCATED: &str = "source partition truncated";
const RECREATED: &str = "source topic recreated";
const EXPIRED: &str = "committed offsets expired";
const RESET: &str = "reset with a stale state directory";
const DEPLOYED: &str = "two topology versions side by side";
const OFFSETS_SET: &str = "operator set the offsets after OffsetsLost";
pub(super) const RESULT_CHECKED: &str = "result compared with the input";
const LOOKUP_CHECKED: &str = "key query compared with the results";
const SCAN_CHECKED: &str = "scan compared with the results";
const QUERY_REJECTED: &str = "query returned an error";

const APPLICATION: &str = "app";
/// The source topics. Each has its own sub-topology, and a store with the same name.
const SOURCES: [&str; 2] = ["orders", "visits"];
const OUTPUT: &str = "out";

type Check<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// The random settings of a seed.
#[derive(Clone, Copy, Debug)]
struct Setup {
    instances: usize,
    partitions: i32,
}

/// Runs one seed.
///
/// # Errors
/// Returns the outer error if the topology does not build, and the inner error if the simulation finds a violation.
pub fn run(seed: u64, trace: bool) -> Result<Result<Run, Failure>, String> {
    let mut draw = SeedRng::new(seed);
    let setup = Setup {
        instances: pick(&mut draw, &[1, 2, 3]),
        partitions: pick(&mut draw, &[1, 2, 3, 8]),
    };
    let standbys = usize::from(setup.instances > 1 && draw.next_below(2) == 0);
    let protocol = match seed % 2 {
        0 => GroupProtocol::Streams,
        _ => GroupProtocol::Classic,
    };
    let threads = pick(&mut draw, &[1, 2]);
    let config = StreamsConfig::new(APPLICATION)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .commit_interval(Duration::from_millis(pick(&mut draw, &[100, 500, 3_000])))
        .commit_when_idle(commits_when_idle(seed))
        .rebalance_timeout(REBALANCE_TIMEOUT)
        .stream_threads(threads)
        .record_cache_bytes(0);
    // The two versions declare the sources in opposite orders, so the same task ID reads a different topic in each.
    let [first, second] = SOURCES;
    let versions = [topology([first, second])?, topology([second, first])?];
    let simulator = Simulator::new(in_group(config, protocol, standbys), versions[0].clone())
        .instances(setup.instances)
        .standbys(standbys)
        .faults(pick(&mut draw, &[Faults::none(), Faults::all()]))
        .topic(first, setup.partitions)
        .topic(second, setup.partitions)
        .topic(OUTPUT, 1);
    Ok(simulator.script(seed, trace, |stage| {
        stage.record("lifecycle simulation", || {
            format!("{setup:?}, {protocol:?} group, {threads} threads, {standbys} standby replicas")
        });
        let operator = Operator::new(stage, setup, versions, draw);
        operator.and_then(Operator::run).map_err(|error| error.to_string())
    }))
}

fn topology(sources: [&str; 2]) -> Result<Topology, String> {
    let builder = StreamsBuilder::like_kafka_streams();
    for source in sources {
        let records = builder.stream::<String, String>(source).group_by_key();
        let rows = records.reduce_with(|row, id| format!("{row} {id}"), source);
        rows.to_stream().to(OUTPUT);
    }
    builder.build().map_err(|error| error.to_string())
}
