//! One instance in a child process.
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::ValueEnum;
use millstream::prelude::*;
use millstream_bench::{
    process::{self, Process},
    usage::{Usage, peak_mib},
};

use crate::rows::{Engine, ROWS, Row};

const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, clap::Args)]
pub(crate) struct Settings {
    pub(crate) bootstrap: String,
    pub(crate) id: String,
    pub(crate) input: String,
    pub(crate) state: PathBuf,
    pub(crate) row: String,
    #[arg(value_enum)]
    pub(crate) engine: Engine,
}

fn topology(settings: &Settings, row: &Row) -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(match settings.engine {
        Engine::Ordered => EventTime::ordered(),
        Engine::Slack => EventTime::ordered().slack(seconds(5)),
        _ => EventTime::default(),
    });
    let grace = if settings.engine == Engine::LongGrace {
        days(1)
    } else {
        seconds(row.grace_seconds)
    };
    let payments = builder.stream::<i64, i64>(settings.input.as_str());
    let grouped = if row.by_card {
        payments.group_by_key()
    } else {
        payments.group_by(|_, merchant| *merchant)
    };
    grouped
        .windowed_by(TimeWindows::of(minutes(1)).grace(grace))
        .count()
        .to_stream()
        .map(|window, count| (window.window.start + window.key, count.unwrap_or(0)))
        .to(format!("{}-out", settings.id).as_str());
    builder.build()
}

fn wait_until(app: &KafkaStreams, done: impl Fn() -> bool) -> Result<(), BoxError> {
    let start = Instant::now();
    while !done() {
        if app.error().is_some() || start.elapsed() > TIMEOUT {
            return Err(format!("the instance makes no progress: {:?}", app.error()).into());
        }
        std::thread::sleep(millis(2));
    }
    Ok(())
}

/// Runs the child until its standard input is closed.
pub(crate) fn serve(settings: &Settings) -> Result<(), BoxError> {
    let row = ROWS.iter().find(|row| row.name == settings.row).ok_or("unknown row")?;
    let runtime = tokio::runtime::Runtime::new()?;
    let app = KafkaStreams::builder(settings.id.as_str())
        .bootstrap_servers(&settings.bootstrap)
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .stream_threads(1)
        .startup_timeout(TIMEOUT)
        .state_dir(&settings.state);
    let handle = app.handle();
    let app = runtime.block_on(app.start(topology(settings, row)?))?;
    handle.pause()?;
    let mut cpu_before = 0.0;
    process::serve(|command| {
        Ok(match command {
            "join" => wait_until(&app, || app.metrics().tasks_restored > 0 && handle.is_ready()).map(|()| 0.0)?,
            "resume" => {
                cpu_before = Usage::of(std::process::id())?.cpu_s;
                handle.resume().map(|()| 0.0)?
            }
            "finish" => runtime.block_on(app.until_caught_up(TIMEOUT)).map(|()| 0.0)?,
            "lag" => runtime.block_on(app.lag())? as f64,
            "cpu" => Usage::of(std::process::id())?.cpu_s - cpu_before,
            "memory" => peak_mib(std::process::id())?,
            records => {
                let records: u64 = records.parse()?;
                wait_until(&app, || app.metrics().records_processed >= records)?;
                let commits = app.metrics().commits;
                wait_until(&app, || app.metrics().commits > commits).map(|()| 0.0)?
            }
        })
    })?;
    Ok(runtime.block_on(app.close(CloseOptions::default()))?)
}

/// Starts a child. A numeric command makes it wait until that many records are processed and committed.
pub(crate) fn start(settings: &Settings, number: usize) -> Result<Process, BoxError> {
    let Settings {
        bootstrap,
        id,
        input,
        row,
        ..
    } = settings;
    let engine = settings.engine.to_possible_value().ok_or("unnamed engine")?;
    let state = settings.state.join(number.to_string()).display().to_string();
    Process::start([bootstrap, id, input, &state, row, engine.get_name()])
}
