//! Compares operators with naive models under all faults. Each suite generates a random test case from the seed.

mod asynchronous;
mod chains;
mod connectors;
mod promotions;
mod requests;
mod rolling;
mod service;
mod shifts;
mod timers;

use std::fmt::Debug;
use std::ops::Range;

use millstream::prelude::*;
use millstream::{
    internal::Stage,
    testing::{Run, Simulator},
};

use super::mutation;
use super::scenarios::{CLASSIC_SEEDS, REBALANCE_TIMEOUT, SeedRng, commits_when_idle, guarantee, in_group, pick};
use crate::fold::decode_i64;

/// The first seed of the operator simulations. Each suite has its own range of seeds.
const FIRST_SEED: u64 = 4 * CLASSIC_SEEDS;

/// All suites. Add new ones at the end, so that the others keep their seeds.
pub const SUITES: &[Suite] = &[
    asynchronous::SUITE,
    timers::SUITE,
    rolling::SUITE,
    requests::SUITE,
    connectors::SUITE,
    service::SUITE,
    chains::SUITE,
    promotions::SUITE,
    shifts::SUITE,
];

pub(super) const REQUIRED_EVENTS: [&str; 4] = [
    "abort",
    "record restored",
    "session expired",
    "copy of a task's state taken over",
];

const INPUT: &str = "in";
const OUTPUT: &str = "out";
/// An hour before the simulated clock begins.
const START_MS: i64 = 1_699_996_400_000;

/// A generator of test cases for a group of related operators.
pub struct Suite {
    /// The value of `--suite`.
    pub name: &'static str,
    case: fn(&mut Setup) -> Result<Case, String>,
    /// The injected bugs that its cases must detect.
    pub mutants: &'static [&'static str],
}

/// Checks a run, and returns the number of compared results.
type Check = Box<dyn Fn(&Run) -> Result<u64, String>>;

/// Names what a run has covered, for the report of a batch.
type Outcomes = Box<dyn Fn(&Run) -> Vec<String>>;

/// Drives a simulation, and checks its results.
type Script = Box<dyn FnOnce(&mut Stage<'_>) -> Result<(), String>>;

struct Case {
    simulator: Simulator,
    script: Option<Script>,
    check: Check,
    outcomes: Outcomes,
}

impl Case {
    fn new(simulator: Simulator, check: impl Fn(&Run) -> Result<u64, String> + 'static) -> Self {
        Self {
            simulator,
            script: None,
            check: Box::new(check),
            outcomes: Box::new(|_| Vec::new()),
        }
    }
}

/// The random choices of a seed. A case may overwrite the settings before it creates its simulator.
struct Setup {
    draw: SeedRng,
    exactly_once: bool,
    commits_when_idle: bool,
    partitions: i32,
    cache_bytes: usize,
    has_least_memory: bool,
}

impl Setup {
    fn new(seed: u64) -> Self {
        let mut draw = SeedRng::new(seed);
        Self {
            commits_when_idle: commits_when_idle(seed),
            exactly_once: draw.next_below(4) > 0,
            partitions: pick(&mut draw, &[1, 2, 3]),
            cache_bytes: pick(&mut draw, &[0, 1 << 20]),
            // A random number would change the settings of every seed.
            has_least_memory: seed % 4 == 3,
            draw,
        }
    }

    fn next_below(&mut self, end: u64) -> u64 {
        self.draw.next_below(end)
    }

    fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        pick(&mut self.draw, of)
    }

    /// Returns a simulator with all faults, and the topics [`INPUT`] and [`OUTPUT`].
    fn simulator(&mut self, builder: &StreamsBuilder) -> Result<Simulator, String> {
        let config = self.config();
        self.simulator_with(builder, config)
    }

    /// Returns the settings, with the numbers of instances and standby replicas.
    fn config(&mut self) -> (StreamsConfig, usize, usize) {
        let mut config = StreamsConfig::new("app")
            .processing_guarantee(guarantee(self.exactly_once))
            .commit_interval(millis(self.pick(&[50, 100, 300, 2_000])))
            .commit_when_idle(self.commits_when_idle)
            .rebalance_timeout(REBALANCE_TIMEOUT)
            .stream_threads(self.pick(&[1, 1, 2]))
            .record_cache_bytes(self.cache_bytes);
        if self.has_least_memory {
            config = config.state_memory_bytes(1 << 20);
        }
        let (instances, standbys) = self.pick(&[(1, 0), (1, 0), (2, 0), (2, 1)]);
        let protocol = self.pick(&[GroupProtocol::Streams, GroupProtocol::Classic]);
        (in_group(config, protocol, standbys), instances, standbys)
    }

    fn simulator_with(
        &mut self,
        builder: &StreamsBuilder,
        (config, instances, standbys): (StreamsConfig, usize, usize),
    ) -> Result<Simulator, String> {
        let topology = builder.build().map_err(|error| error.to_string())?;
        Ok(Simulator::new(config, topology)
            .instances(instances)
            .standbys(standbys)
            .lasting(seconds(self.pick(&[5, 8, 12])))
            .topic(INPUT, self.partitions)
            .topic(OUTPUT, self.partitions))
    }
}

/// Decodes a key or value that `I64Serde` has written. Returns `i64::MIN` for null and for other bytes.
fn decode_number(bytes: Option<&[u8]>) -> i64 {
    bytes.and_then(decode_i64).unwrap_or(i64::MIN)
}

/// Compares the results with the model's. Returns their number if they are equal, or else the first difference.
fn compare_results<T: PartialEq + Debug>(found: &[T], expected: &[T]) -> Result<u64, String> {
    match (0..found.len().max(expected.len())).find(|n| found.get(*n) != expected.get(*n)) {
        None => Ok(found.len() as u64),
        Some(n) => Err(format!(
            "result {n} of {} is {:?}, but that of the model's {} is {:?}",
            found.len(),
            found.get(n),
            expected.len(),
            expected.get(n)
        )),
    }
}

impl Suite {
    /// Returns the suite that a seed belongs to.
    pub fn of(seed: u64) -> Option<&'static Self> {
        SUITES.get((seed.checked_sub(FIRST_SEED)? / CLASSIC_SEEDS) as usize)
    }

    /// Returns the first seed of the suite.
    pub fn first_seed(&self) -> u64 {
        FIRST_SEED + CLASSIC_SEEDS * SUITES.iter().take_while(|suite| suite.name != self.name).count() as u64
    }

    /// Runs a seed. Also returns the number of results compared with the model, and what the run has covered.
    ///
    /// # Errors
    /// Returns a description of the violation. With `keeps_trace`, the simulator's trace precedes it.
    pub fn run(&self, seed: u64, keeps_trace: bool) -> Result<(Run, u64, Vec<String>), String> {
        let Case {
            simulator,
            script,
            check,
            outcomes,
        } = (self.case)(&mut Setup::new(seed))?;
        let run = match script {
            Some(script) => simulator.script(seed, keeps_trace, script),
            None if keeps_trace => simulator.trace(seed),
            None => simulator.run(seed),
        };
        let run = run.map_err(|failure| format!("{}{failure}", failure.trace().unwrap_or_default()))?;
        let compared = check(&run)
            .map_err(|difference| format!("{}seed {seed}: {difference}", run.trace().unwrap_or_default()))?;
        let outcomes = outcomes(&run);
        Ok((run, compared, outcomes))
    }

    /// Runs `seeds` with each injected bug of the suite, and prints a line per bug. Returns whether all were detected.
    pub fn detects_all(&self, seeds: &Range<u64>) -> bool {
        mutation::detects_all(self.mutants, seeds, &|n| self.run(self.first_seed() + n, false).err())
    }
}
