//! Runs one case at one size, in a child process that ends itself at the caps on time and memory.
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::Args;
use millstream::{
    http::HttpService,
    prelude::*,
    replay::{MemoryInput, Replay},
};
use millstream_bench::{
    process,
    usage::{Usage, resident_mib},
};

use crate::{
    case::{Job, Kind},
    input::{Shape, closing_records},
};

const MAX_TIME: Duration = Duration::from_secs(300);
const MAX_CPU_S: f64 = 120.0;
const MAX_MIB: f64 = 2_048.0;

#[derive(Args)]
pub(crate) struct Settings {
    /// The index of the case.
    case: usize,
    size: i64,
    bootstrap: String,
    id: String,
    state: PathBuf,
    port: u16,
    /// The two inputs and the output.
    #[arg(num_args = 3)]
    topics: Vec<String>,
}

/// Replies to `start` once the case can begin, and to `run` once it has ended. Without a broker, the second reply is the
/// sum of the results.
pub(crate) fn serve(settings: &Settings) -> Result<(), BoxError> {
    std::thread::spawn(enforce_caps);
    let (job, shape) = *crate::cases().get(settings.case).ok_or("unknown case")?;
    let served = match job.kind.has_broker() {
        false => process::serve(|command| match command {
            "run" => Ok(without_broker(&job, shape, settings)? as f64),
            _ => Ok(0.0),
        }),
        true => application(&job, settings),
    };
    served.inspect_err(|error| println!("{}", error.to_string().replace('\n', " ")))
}

fn enforce_caps() {
    let start = Instant::now();
    let cap = loop {
        if start.elapsed() > MAX_TIME {
            break format!("{MAX_TIME:?}");
        } else if Usage::of(std::process::id()).is_ok_and(|usage| usage.cpu_s > MAX_CPU_S) {
            break format!("{MAX_CPU_S} s of CPU time");
        } else if resident_mib(std::process::id()).is_ok_and(|mib| mib > MAX_MIB) {
            break format!("{MAX_MIB} MiB");
        }
        std::thread::sleep(millis(500));
    };
    println!("stopped at {cap}");
    std::process::exit(1);
}

fn application(job: &Job, settings: &Settings) -> Result<(), BoxError> {
    let topology = job.topology(settings.size, [0, 1, 2].map(|n| settings.topics[n].as_str()))?;
    let runtime = tokio::runtime::Runtime::new()?;
    let app = KafkaStreams::builder(settings.id.as_str())
        .bootstrap_servers(&settings.bootstrap)
        .state_dir(&settings.state)
        .stream_threads(1)
        .memory_bytes(job.memory_mib(settings.size) << 20)
        .application_server("127.0.0.1", settings.port);
    let handle = app.handle();
    if job.kind == Kind::Http {
        runtime.spawn(HttpService::new(handle.clone()).serve(settings.port));
    }
    let app = runtime.block_on(app.start(topology))?;
    handle.pause()?;
    process::serve(|command| {
        if command == "run" {
            handle.resume()?;
            runtime.block_on(app.finish(MAX_TIME))?;
        }
        while !(app.metrics().tasks_restored > 0 && handle.is_ready()) {
            app.error().map_or(Ok(()), Err)?;
            std::thread::sleep(millis(20));
        }
        Ok(0.0)
    })
}

fn without_broker(job: &Job, shape: Shape, settings: &Settings) -> Result<i64, BoxError> {
    let build = || job.topology(settings.size, ["in", "other", "out"]);
    if job.kind == Kind::Build {
        (1..10).try_for_each(|_| build().map(drop))?;
    }
    let (topology, mut total) = (build()?, 0);
    let records = shape.records(job.records(settings.size)).chain(closing_records(2));
    if matches!(job.kind, Kind::Replay | Kind::SmallReplay) {
        let memory_mib = if job.kind == Kind::SmallReplay {
            16
        } else {
            job.memory_mib(settings.size)
        };
        let output = crate::total::Total::default();
        Replay::new(&topology)
            .partitions(job.partitions(settings.size))
            .threads(1)
            .memory_bytes(memory_mib << 20)
            .temporary_directory(&settings.state)
            .show_progress(false)
            .input("in", MemoryInput::new(records))
            .output("out", output.clone())
            .run()?;
        return Ok(output.get());
    }
    let driver = TopologyTestDriver::new(&topology)?;
    let (input, output) = (
        driver.input("in", I64Serde, I64Serde)?,
        driver.output("out", I64Serde, I64Serde)?,
    );
    for (key, value, time) in records {
        input.at_ms(time).pipe(key, value)?;
        total += output.read_values()?.iter().sum::<i64>();
    }
    Ok(total)
}
