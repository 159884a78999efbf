//! Copies records to a topic that rejects some keys, timestamps and sizes. Its settings are readable or not, and may change.
//!
//! Each record must be in the output or in the dead-letter topic, once, and in the output if the broker accepts it.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use millstream::{
    cluster::Cluster,
    internal::{Stage, memory::hide_settings},
    prelude::*,
    testing::{Faults, Simulator},
};

use crate::scenarios::SeedRng;

/// The time at which a simulation starts.
const START_MS: i64 = 1_700_000_000_000;
const HOUR_MS: i64 = 3_600_000;
/// Larger than the time for which a seed runs.
const MARGIN_MS: i64 = HOUR_MS / 2;
const MAX_BYTES: usize = 2_000;

/// What a seed has drawn, and what has happened in it.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    /// Whether the application may read the settings.
    pub is_readable: bool,
    /// Whether the settings are drawn again after half of the input.
    pub changes: bool,
    /// Whether instances are killed and requests are lost.
    pub has_faults: bool,
    /// Whether some timestamps are within the clock margin of a bound.
    pub is_near_a_bound: bool,
    /// Whether each attempt writes other bytes.
    pub differs: bool,
    /// The number of dead letters.
    pub rejected: usize,
    /// The number of aborted transactions.
    pub aborts: u64,
}

#[derive(Clone, Copy, Debug)]
struct Settings {
    is_compacted: bool,
    limits_age: bool,
    limits_future: bool,
    limits_size: bool,
}

#[derive(Clone, Copy, Debug)]
struct Input {
    has_key: bool,
    ahead_ms: i64,
    bytes: usize,
}

impl Settings {
    fn draw(draw: &mut SeedRng) -> Self {
        let [is_compacted, limits_age, limits_future, limits_size] = [(); 4].map(|()| draw.next_below(2) == 0);
        Self {
            is_compacted,
            limits_age,
            limits_future,
            limits_size,
        }
    }

    fn apply(self, cluster: &MemoryCluster) -> Result<(), String> {
        let limit = |applies: bool, limit: i64| if applies { limit } else { i64::MAX }.to_string();
        let policy = if self.is_compacted { "compact" } else { "delete" };
        let configs = [
            ("cleanup.policy", policy.to_owned()),
            ("message.timestamp.before.max.ms", limit(self.limits_age, HOUR_MS)),
            ("message.timestamp.after.max.ms", limit(self.limits_future, HOUR_MS)),
            ("max.message.bytes", limit(self.limits_size, MAX_BYTES as i64)),
        ];
        let configs = configs.map(|(name, value)| (name.to_owned(), value));
        let mut admin = cluster.admin("script").map_err(text)?;
        admin.set_topic_configs("out", &configs, seconds(1)).map_err(text)
    }

    /// Returns `None` if that depends on when the record arrives.
    fn accepts(self, input: Input) -> Option<bool> {
        if (self.is_compacted && !input.has_key) || (self.limits_size && input.bytes > MAX_BYTES) {
            return Some(false);
        }
        let is_limited = if input.ahead_ms < 0 {
            self.limits_age
        } else {
            self.limits_future
        };
        let excess_ms = input.ahead_ms.abs() - HOUR_MS;
        (!is_limited || excess_ms.abs() > MARGIN_MS).then_some(!is_limited || excess_ms < 0)
    }
}

impl Input {
    fn draw(draw: &mut SeedRng, is_near_a_bound: bool) -> Self {
        let side = if draw.next_below(2) == 0 { 1 } else { -1 };
        let distance_ms = match draw.next_below(8) {
            0 => 2 * HOUR_MS + draw.next_below(1_000_000) as i64,
            1 if is_near_a_bound => HOUR_MS - 30_000 + draw.next_below(60_000) as i64,
            _ => draw.next_below(1_000) as i64,
        };
        let bytes = match draw.next_below(10) {
            0 => MAX_BYTES + 100 + draw.next_below(3_000) as usize,
            1 => 600 + draw.next_below(1_000) as usize,
            _ => 20,
        };
        Self {
            has_key: draw.next_below(6) > 0,
            ahead_ms: side * distance_ms,
            bytes,
        }
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

fn topology(differs: bool) -> Result<Topology, String> {
    let (builder, attempts) = (StreamsBuilder::like_kafka_streams(), AtomicU64::new(0));
    let marked = move |value: &String| format!("{value} {:08}", attempts.fetch_add(differs.into(), Relaxed));
    builder
        .stream::<Option<String>, String>("in")
        .map_values(marked)
        .to("out");
    builder.build().map_err(text)
}

/// Returns the numbers of the committed records of a topic, each with how often it occurs.
fn numbers(cluster: &MemoryCluster, topic: &str) -> Result<BTreeMap<usize, usize>, String> {
    let mut counts = BTreeMap::new();
    for (_, value) in cluster
        .read(topic, OptionSerde::new(StringSerde), StringSerde)
        .map_err(text)?
    {
        let number = value.split(' ').next().unwrap_or_default().parse().map_err(text)?;
        *counts.entry(number).or_default() += 1;
    }
    Ok(counts)
}

/// The script of one seed.
struct Script<'s, 'a> {
    stage: &'s mut Stage<'a>,
    elapsed_ms: i64,
    written: usize,
}

impl Script<'_, '_> {
    fn wait(&mut self, ms: u64) -> Result<(), String> {
        self.elapsed_ms += ms as i64;
        match self.stage.advance(millis(ms))?.first() {
            Some((_, error)) => Err(format!("an instance has stopped: {error}")),
            None => Ok(()),
        }
    }

    /// Writes the input, and checks where each record ends. Returns how many were rejected.
    fn copy(&mut self, settings: Settings, input: &[Input]) -> Result<usize, String> {
        let cluster = self.stage.cluster().clone();
        settings.apply(&cluster)?;
        let writer = cluster.writer::<Option<String>, String>("in", OptionSerde::new(StringSerde), StringSerde);
        let (mut writer, first) = (writer.map_err(text)?, self.written);
        for (number, record) in (first..).zip(input) {
            let (key, value) = (
                record.has_key.then(|| number.to_string()),
                format!("{number} {}", "x".repeat(record.bytes)),
            );
            let time = START_MS + self.elapsed_ms + record.ahead_ms;
            writer.send_at(key, value, time).map_err(text)?;
            if number % 7 == 0 {
                writer.flush().map_err(text)?;
                self.wait(150)?;
            }
        }
        writer.flush().map_err(text)?;
        self.written += input.len();
        // Compaction can remove the keyless records that an earlier policy has accepted.
        let (mut kept, mut rejected) = (BTreeMap::new(), BTreeMap::new());
        while !(first..self.written).all(|number| kept.contains_key(&number) || rejected.contains_key(&number)) {
            if self.elapsed_ms > MARGIN_MS {
                return Err("a record is neither written nor a dead letter".to_owned());
            }
            self.wait(2_000)?;
            (kept, rejected) = (numbers(&cluster, "out")?, numbers(&cluster, "dead")?);
        }
        for (number, record) in (first..).zip(input) {
            let [kept, rejected] = [&kept, &rejected].map(|all| all.get(&number).copied().unwrap_or(0));
            if kept + rejected != 1 || settings.accepts(*record).is_some_and(|accepts| accepts != (kept == 1)) {
                return Err(format!(
                    "record {number}, {record:?}, is written {kept} times and rejected {rejected} times under {settings:?}"
                ));
            }
        }
        Ok(rejected.range(first..).count())
    }
}

/// Runs one seed.
///
/// # Errors
/// Describes the first violation.
pub fn run(seed: u64) -> Result<Summary, String> {
    let draw = &mut SeedRng::new(seed.wrapping_mul(0xd6e8_feb8_6659_fd93).rotate_left(31));
    let [is_readable, changes, has_faults, is_near_a_bound] = [(); 4].map(|()| draw.next_below(2) == 0);
    let mut summary = Summary {
        is_readable,
        changes,
        has_faults,
        is_near_a_bound,
        // Only a rule recognises such output.
        differs: is_readable && !is_near_a_bound && draw.next_below(2) == 0,
        rejected: 0,
        aborts: 0,
    };
    let handlers = Handlers {
        production: Arc::new(LogAndContinue),
        dead_letter_topic: Some("dead".into()),
        ..Handlers::default()
    };
    let mut faults = Faults::none();
    (faults.kills, faults.restarts, faults.losses, faults.moves) = (has_faults, has_faults, has_faults, has_faults);
    let simulator = Simulator::new(
        StreamsConfig::new("copy").handlers(handlers),
        topology(summary.differs)?,
    );
    let simulator = simulator.instances(1 + draw.next_below(2) as usize).faults(faults);
    let simulator = simulator.topic("in", 3).topic("out", 2).topic("dead", 1);
    let run = simulator.script(seed, false, |stage| {
        stage.allow_blocking();
        hide_settings(stage.cluster(), "out", !is_readable);
        let mut script = Script {
            stage,
            elapsed_ms: 0,
            written: 0,
        };
        let mut settings = Settings::draw(draw);
        settings.apply(script.stage.cluster())?;
        // A rebalance of the starting instances could abort too.
        script.wait(if has_faults { 0 } else { 15_000 })?;
        for _ in 0..2 {
            let input = Vec::from_iter((0..30).map(|_| Input::draw(draw, is_near_a_bound)));
            summary.rejected += script.copy(settings, &input)?;
            if changes {
                settings = Settings::draw(draw);
                // Nothing shows that unreadable settings have changed, so an inferred rule lasts until it expires.
                script.stage.end_faults();
                script.wait(if is_readable { 1_000 } else { 61_000 })?;
            }
        }
        Ok(())
    });
    let run = run.map_err(|failure| format!("{summary:?}: {}", failure.violation()))?;
    summary.aborts = run.happened().get("abort").copied().unwrap_or(0);
    match summary.aborts > 0 && is_readable && !(changes || has_faults || is_near_a_bound) {
        true => Err(format!(
            "{summary:?}: a rejection that the settings foresee has aborted a transaction"
        )),
        false => Ok(summary),
    }
}
