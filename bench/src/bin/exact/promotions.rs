//! Measures how the pause of a promotion and the memory of a version depend on the size of an output table.
use std::time::{Duration, Instant};

use clap::Args;
use millstream::{dsl::topology::Risk, internal::versions, prelude::*, versions::Promotion};
use millstream_bench::{
    digest::{Digest, Output},
    input::random,
    median, median_and_range,
    process::{self, Process},
    usage::peak_mib,
};
use tokio::runtime::Runtime;

use crate::{
    Options,
    harness::Harness,
    versions::{CARDS, Caller, JOURNAL, count_requests},
};

/// For a backlog, and for a promotion.
const LIMIT: Duration = Duration::from_secs(1_800);
/// Between requests. A busier caller would leave a small machine no time to read the table.
const INTERVAL: Duration = millis(100);
/// One in this many rows differs between the versions.
const CHANGED: i64 = 100;

/// Runs one version. Each has its own process, whose memory is measured.
#[derive(Args)]
pub(crate) struct Instance {
    bootstrap: String,
    id: String,
    memory_mib: usize,
    /// The requests, the replies, the input of the table, and the table.
    #[arg(num_args = 4)]
    topics: Vec<String>,
    #[arg(long)]
    follow: Option<String>,
}

impl Instance {
    /// Responds to each line of its input once it has caught up.
    pub(crate) fn run(self) -> Result<(), BoxError> {
        let (builder, is_second, table) = (StreamsBuilder::exact(), self.follow.is_some(), self.topics[3].as_str());
        // No key is both a card and a row.
        builder.accept(Risk::OutputOrder);
        let counts = count_requests(&builder, &self.topics[0], &self.topics[1]);
        counts.map_values(i64::to_string).to(table);
        let rows = builder.stream::<i64, String>(self.topics[2].as_str());
        let change = move |key: &i64, row: &String| match is_second && key % CHANGED == 0 {
            true => format!("{row}!"),
            false => row.clone(),
        };
        rows.map_values_with_key(change).to(table);
        let (state, runtime) = (tempfile::tempdir()?, Runtime::new()?);
        let mut app = KafkaStreams::builder(self.id)
            .bootstrap_servers(self.bootstrap)
            .state_dir(state.path())
            .stream_threads(1)
            .commit_when_idle(true)
            .memory_bytes(self.memory_mib << 20)
            .journal(JOURNAL);
        if let Some(live) = self.follow {
            app = app.follow(live);
        }
        let app = runtime.block_on(app.start(builder.build()?))?;
        process::serve(|_| Ok(runtime.block_on(app.until_caught_up(LIMIT)).map(|()| 0.0)?))?;
        Ok(runtime.block_on(app.close(CloseOptions::default()))?)
    }
}

struct Version {
    id: String,
    process: Process,
}

impl Version {
    fn start(
        harness: &mut Harness,
        topics: &[String],
        live: Option<&Self>,
        memory_mib: usize,
    ) -> Result<Self, BoxError> {
        let id = harness.unique_name("app");
        let follow = live.map(|live| format!("--follow={}", live.id));
        let settings = [harness.bootstrap(), id.clone(), memory_mib.to_string()];
        let process = Process::start(settings.iter().chain(topics).chain(&follow))?;
        let mut version = Self { id, process };
        version.catch_up().map(|()| version)
    }

    fn catch_up(&mut self) -> Result<(), BoxError> {
        self.process.call("catch up").map(drop)
    }
}

impl Drop for Version {
    fn drop(&mut self) {
        // A killed instance would leave its state directory behind.
        self.process.close().ok();
    }
}

struct Service {
    rows: i64,
    table: String,
    versions: [Version; 2],
    caller: Caller,
    mib_before: f64,
    /// The pause and the duration of each promotion, in seconds.
    times: Vec<[f64; 2]>,
}

impl Service {
    fn start(harness: &mut Harness, runtime: &Runtime, rows: i64, options: &Options) -> Result<Self, BoxError> {
        let topics = [
            harness.create_topic("LogAppendTime")?,
            harness.create_topic("CreateTime")?,
            harness.create_topic("LogAppendTime")?,
            harness.new_topic(crate::PARTITIONS, &[("cleanup.policy", "compact")])?,
        ];
        let mut writer = harness
            .cluster
            .writer::<i64, String>(&topics[2], I64Serde, StringSerde)?;
        for key in CARDS..CARDS + rows {
            let digits = (0..7).map(|n| format!("{:016x}", random(key.unsigned_abs() * 7 + n)));
            writer.send(key, String::from_iter(digits))?;
        }
        writer.flush()?;
        let live = Version::start(harness, &topics, None, options.memory_mib)?;
        let mut caller = Caller::new(&harness.cluster, &topics[0], &topics[1])?;
        runtime.block_on(caller.send(CARDS.max(rows * i64::from(options.requests_per_row))))?;
        let follower = Version::start(harness, &topics, Some(&live), options.memory_mib)?;
        let [.., table] = topics;
        Ok(Self {
            rows,
            mib_before: peak_mib(follower.process.id())?,
            table,
            versions: [follower, live],
            caller,
            times: Vec::new(),
        })
    }

    /// Promotes the version that follows.
    fn switch(&mut self, harness: &Harness, runtime: &Runtime) -> Result<(), BoxError> {
        let next = &mut self.versions[self.times.len() % 2];
        next.catch_up()?;
        let (promotion, start) = (Promotion::of(next.id.as_str()).timeout(LIMIT), Instant::now());
        let pause = runtime.block_on(self.caller.pause(harness.cluster.clone(), promotion, INTERVAL))?;
        let times = [pause, start.elapsed() - 2 * Caller::MARGIN].map(|time| time.as_secs_f64());
        let outcome = versions::service(&harness.cluster, &next.id)?.outcome;
        let counts = outcome.and_then(|outcome| outcome.rows.get(&self.table).copied());
        let changed = self.rows.unsigned_abs().div_ceil(CHANGED.unsigned_abs());
        if counts.is_none_or(|counts| (counts.written, counts.deleted, counts.left) != (changed, 0, 0)) {
            return Err(format!("{changed} rows differ, but the promotion reports {counts:?}").into());
        }
        println!("{} rows: a pause of {:.2} s in {:.1} s", self.rows, times[0], times[1]);
        self.times.push(times);
        Ok(())
    }
}

pub(crate) fn compare(harness: &mut Harness, options: &Options) -> Result<(), BoxError> {
    let (runtime, sizes) = (Runtime::new()?, options.table_rows.iter());
    let services = sizes.map(|rows| Service::start(harness, &runtime, *rows, options));
    let mut services = services.collect::<Result<Vec<_>, _>>()?;
    // They take turns, so that a drift in the machine's speed favours none.
    for _ in 0..2 * options.pairs {
        (services.iter_mut()).try_for_each(|service| service.switch(harness, &runtime))?;
    }
    println!(
        "\n| Rows | Pause, s (range) | Ratio | Promotion, s | Peak MiB before | After |\n|---|---|---|---|---|---|"
    );
    let pause = |service: &Service| median(service.times.iter().map(|times| times[0]));
    for service in &services {
        let rows = Digest::read(&harness.cluster, &service.table, Output::Table)?.results;
        if rows != (service.rows + CARDS).unsigned_abs() {
            return Err(format!("a table of {} rows and {CARDS} cards has {rows} rows", service.rows).into());
        }
        let [pauses, totals] = [0, 1].map(|n| median_and_range(service.times.iter().map(|times| times[n])));
        let [follower, live] = (service.versions.each_ref()).map(|version| peak_mib(version.process.id()));
        let (ratio, peak) = (pause(service) / pause(&services[0]), follower?.max(live?));
        let Service { rows, mib_before, .. } = service;
        println!("| {rows} | {pauses} | {ratio:.2} | {totals} | {mib_before:.0} | {peak:.0} |");
    }
    Ok(())
}
