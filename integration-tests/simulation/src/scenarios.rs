//! Derives an application and its settings from a seed.

use std::sync::Arc;
use std::time::Duration;

use millstream::prelude::*;
use millstream::testing::{Faults, Simulator};
use millstream::{ErrorKind, StreamsConfig};

use crate::applications::{self, Application, OUTPUT};
use crate::history::RunHeader;
use crate::random::Lcg;

use super::input;
use super::watch;

/// An application with the settings of one seed.
pub struct Scenario {
    /// The name on the command line and in reports.
    pub name: String,
    /// A description of the settings.
    pub settings: String,
    /// The configured simulator.
    pub simulator: Simulator,
    /// The description of the run, which is the first line of its history file.
    pub about: RunHeader,
    pub(super) instances: usize,
    has_admin_changes: bool,
}

impl Scenario {
    /// Replaces the faults with other producers that take over transactional IDs. A fenced producer learns of that with its
    /// next request, so the time allowed for recovery covers no timeout. Returns `None` if the scenario has no
    /// transactions, or has faults that cannot be replaced.
    pub fn with_only_fencing(mut self) -> Option<Self> {
        self.simulator = self.simulator.faults(Faults {
            strangers: true,
            ..Faults::none()
        });
        self.about.recovery_bound_ms = Some(RECOVERY_FROM_FENCING_MS);
        (self.about.exactly_once && !self.has_admin_changes).then_some(self)
    }
}

/// Time for a new join and for two of the longest commit intervals: one to notice, and one to repeat the work.
const RECOVERY_FROM_FENCING_MS: u64 = 10_000;

/// A random number generator for choosing settings. It is independent of the generator that the simulator uses.
#[derive(Clone)]
pub(super) struct SeedRng {
    numbers: Lcg,
    /// If a test depends on the topology that this seed draws, the number of operators that it chooses from.
    pub(super) recorded_operators: Option<usize>,
    /// The same for the operators that only exact topologies have.
    pub(super) recorded_exact_operators: Option<usize>,
}

impl SeedRng {
    pub(super) fn new(seed: u64) -> Self {
        let mut draw = Self {
            numbers: Lcg::new(seed.wrapping_mul(2).wrapping_add(1), Lcg::MMIX_INCREMENT),
            recorded_operators: None,
            recorded_exact_operators: None,
        };
        draw.next_below(2);
        draw
    }

    pub(super) fn next_below(&mut self, end: u64) -> u64 {
        self.numbers.next_below(end)
    }
}

/// The time that a member has to revoke its tasks.
pub(super) const REBALANCE_TIMEOUT: Duration = Duration::from_secs(15);

const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

/// The leader of a classic group detects new partitions at this interval.
const METADATA_MAX_AGE: Duration = Duration::from_secs(5);

/// The interval for purging repartition topics. It is short, so that purges happen while faults are injected.
const PURGE_INTERVAL: Duration = Duration::from_secs(2);

/// The first seed that uses a classic group. Seed `CLASSIC_SEEDS + n` otherwise has the same settings as seed `n`.
pub const CLASSIC_SEEDS: u64 = 1 << 40;

/// Returns the scenario of a seed.
///
/// # Errors
/// Fails if the topology is invalid.
pub fn scenario(seed: u64) -> Result<Scenario, String> {
    scenario_with(seed, applications::topology)
}

/// Like [`scenario`], with a custom topology for the application.
pub(super) fn scenario_with<E: std::fmt::Display>(
    seed: u64,
    topology: impl Fn(Application) -> Result<Topology, E>,
) -> Result<Scenario, String> {
    let protocol = match seed {
        0..CLASSIC_SEEDS => GroupProtocol::Streams,
        _ => GroupProtocol::Classic,
    };
    let mut draw = SeedRng::new(seed % CLASSIC_SEEDS);
    let application = pick(&mut draw, &Application::ALL);
    let exactly_once = !(application.detects_duplicates() && draw.next_below(6) == 0);
    let partitions = 1 + draw.next_below(4) as i32;
    let instances = 1 + draw.next_below(4) as usize;
    let threads = 1 + draw.next_below(2) as usize;
    let standbys = usize::from(instances > 1 && draw.next_below(3) == 2);
    let commit_ms = pick(&mut draw, &[20, 100, 100, 500, 3_000]);
    let records = 50 + draw.next_below(200);
    let cache_bytes = match application {
        // Only this application has a record cache. With caches, a table-table join could keep a result whose rows were
        // deleted on both sides between two commits, as in Kafka Streams.
        Application::CachedCount => 10 << 20,
        _ => 0,
    };
    let config = StreamsConfig::new("app")
        .processing_guarantee(guarantee(exactly_once))
        .commit_interval(Duration::from_millis(commit_ms))
        .commit_when_idle(commits_when_idle(seed))
        .rebalance_timeout(REBALANCE_TIMEOUT)
        .stream_threads(threads)
        .repartition_purge_interval(PURGE_INTERVAL)
        .record_cache_bytes(cache_bytes)
        .handlers(Handlers {
            deserialization: Arc::new(LogAndContinue),
            ..Handlers::default()
        });
    let config = in_group(config, protocol, standbys);
    let topology = topology(application).map_err(|e| e.to_string())?;
    let mut simulator = Simulator::new(config, topology)
        .instances(instances)
        .standbys(standbys)
        .topic(OUTPUT, partitions);
    for topic in application.inputs() {
        simulator = simulator.topic(*topic, partitions).timed_records(
            topic,
            StringSerde,
            OptionSerde::new(StringSerde),
            input::of(application, topic, records),
        );
    }
    simulator = simulator.faults(faults(seed, exactly_once || application.tolerates_zombies()));
    if application == Application::GlobalTableJoin {
        // A global store that cannot be read or written stops the instance, and a supervisor restarts it.
        simulator = simulator.restart_after(|error| error.kind() == ErrorKind::State);
    }
    let uses_admin_changes = has_admin_changes(seed) && (exactly_once || application.tolerates_zombies());
    if uses_admin_changes {
        simulator = with_admin_changes(simulator, application);
    }
    let suffix = if exactly_once { "" } else { " at least once" };
    let name = format!("{}{suffix}", application.name());
    let mut about = RunHeader::new(application, format!("simulation of seed {seed}"), exactly_once);
    about.partitions_added = uses_admin_changes && !application.growing_topics().is_empty();
    about.recovery_bound_ms = Some(simulator.recovery_bound_ms());
    Ok(Scenario {
        settings: format!(
            "{protocol:?} group, {instances} instances of {threads} threads, {standbys} standbys, {partitions} partitions, \
             {records} records a topic, commit every {commit_ms} ms"
        ),
        name,
        simulator: watch::with_output_checks(simulator, application, exactly_once),
        about,
        instances,
        has_admin_changes: uses_admin_changes,
    })
}

fn with_admin_changes(simulator: Simulator, application: Application) -> Simulator {
    let simulator = simulator.acl_revocations().cut_off_commits();
    let growing = application.growing_topics().iter();
    growing.fold(simulator, |simulator, topic| simulator.growing_topic(*topic))
}

pub(super) fn guarantee(exactly_once: bool) -> ProcessingGuarantee {
    match exactly_once {
        true => ProcessingGuarantee::ExactlyOnce,
        false => ProcessingGuarantee::AtLeastOnce,
    }
}

/// Returns true for three seeds in eleven. It uses no random number, which would change the settings of every seed.
pub(super) fn commits_when_idle(seed: u64) -> bool {
    seed % CLASSIC_SEEDS % 11 >= 8
}

/// Returns true for three seeds in ten, which get `with_admin_changes`. It uses no random number, for the same reason.
fn has_admin_changes(seed: u64) -> bool {
    matches!(seed % CLASSIC_SEEDS % 10, 5 | 7 | 9)
}

/// One seed in ten has only planned events.
fn faults(seed: u64, tolerates_zombies: bool) -> Faults {
    match seed % CLASSIC_SEEDS % 10 {
        8 => crate::planned::faults(),
        _ if tolerates_zombies => Faults::all(),
        _ => faults_without_zombies(),
    }
}

/// Applies the group settings if `protocol` is classic. A streams group takes these settings from the cluster instead.
pub(super) fn in_group(config: StreamsConfig, protocol: GroupProtocol, standbys: usize) -> StreamsConfig {
    match protocol {
        GroupProtocol::Classic => config
            .group_protocol(protocol)
            .standby_replicas(standbys)
            .session_timeout(SESSION_TIMEOUT)
            .metadata_max_age(METADATA_MAX_AGE),
        _ => config,
    }
}

/// Returns the faults that cannot create a zombie instance. Under at-least-once, as in Kafka Streams, a zombie may
/// overwrite a count with an older one. Only without zombies is every record counted at least once.
fn faults_without_zombies() -> Faults {
    Faults {
        restarts: true,
        moves: true,
        clock_jumps: true,
        disk_errors: true,
        flushes: true,
        compactions: true,
        ..Faults::none()
    }
}

pub(super) fn pick<T: Copy>(draw: &mut SeedRng, of: &[T]) -> T {
    of[draw.next_below(of.len() as u64) as usize]
}
