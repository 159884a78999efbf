//! A chaos scenario that runs an instance under a memory limit that the kernel enforces.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::super::scene::TestApp;
use super::super::{ChaosResult, Execution, Scenario, TestAppOptions};
use super::restart;
use crate::app::AppProcess;

pub(super) const SCENARIOS: &[Scenario] = &[Scenario {
    id: "R08",
    fault: "memory is limited (cgroup, or else RLIMIT_DATA) to less than the process needs, and then to the store \
            budget plus 256 MiB, which must suffice",
    full_count: 20,
    seconds_each: 12.0,
    run: memory_limited,
}];

/// The configured memory budget for stores.
const BUDGET: usize = 64 << 20;
/// The size of a further row for each record. An instance with one partition then writes more than its budget.
const BALLAST_BYTES: usize = 96 << 10;
/// The allowance for code, threads and client buffers.
const OVERHEAD: u64 = 256 << 20;
/// A cgroup limit that is too low for the process to start. The next constant is the same for `RLIMIT_DATA`.
const TOO_LOW_RESIDENT_LIMIT: u64 = 4 << 20;
const TOO_LOW_DATA_LIMIT: u64 = 12 << 20;
const LOAD_DURATION: Duration = Duration::from_secs(6);
const EXIT_LIMIT: Duration = Duration::from_secs(30);

fn memory_limited(s: &mut Execution<'_>) -> ChaosResult {
    let options = TestAppOptions {
        state_memory_bytes: BUDGET,
        arguments: vec![format!("--ballast-bytes={BALLAST_BYTES}")],
        ..TestAppOptions::default()
    };
    let mut peak = 0;
    s.run_standard(options, |s, app, _| {
        app.kill(0)?;
        let limiter = Limiter::find(&app.id);
        s.outcome.variant(limiter.name());
        app.start_under(0, &limiter.runner(limiter.insufficient_bytes())?)?;
        let died = app.process(0)?.wait_until_ended(EXIT_LIMIT);
        s.outcome.require_event("ran out of memory", died);
        kill_if_running(app)?;

        app.start_under(0, &limiter.runner(BUDGET as u64 + OVERHEAD)?)?;
        app.wait_until_running(0)?;
        std::thread::sleep(LOAD_DURATION);
        if app.process(0)?.has_ended() {
            s.outcome.violation("died within its memory budget and 256 MiB");
        } else {
            peak = peak.max(limiter.peak(app.process(0)?)?);
        }
        kill_if_running(app)?;
        restart(app, 0)
    })?;
    s.outcome
        .require_event("used half of its budget", peak >= BUDGET as u64 / 2);
    let note = format!(
        "peak under the limit of {} MiB: {} MiB",
        (BUDGET as u64 + OVERHEAD) >> 20,
        peak >> 20
    );
    s.outcome.notes.push(note);
    Ok(())
}

fn kill_if_running(app: &mut TestApp) -> ChaosResult {
    let mut process = app.take(0)?;
    if process.has_ended() {
        Ok(())
    } else {
        Ok(process.kill()?)
    }
}

enum Limiter {
    /// Limits resident memory, including the page cache. The kernel kills a process that exceeds it.
    Group(ControlGroup),
    /// Limits allocated memory, including stacks, with `RLIMIT_DATA`, so that allocations fail. This is the fallback,
    /// because creating a cgroup needs root, and cgroup v2 does not allow it everywhere.
    Allocations,
}

impl Limiter {
    fn find(name: &str) -> Self {
        match ControlGroup::create(name) {
            Ok(group) => Self::Group(group),
            Err(error) => {
                tracing::info!(%error, "no control group: RLIMIT_DATA instead");
                Self::Allocations
            }
        }
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Group(_) => "limited by a cgroup",
            Self::Allocations => "by RLIMIT_DATA",
        }
    }

    fn insufficient_bytes(&self) -> u64 {
        match self {
            Self::Group(_) => TOO_LOW_RESIDENT_LIMIT,
            Self::Allocations => TOO_LOW_DATA_LIMIT,
        }
    }

    /// Returns a shell command that applies the limit and then runs the application with `exec`, under the same PID.
    fn runner(&self, bytes: u64) -> ChaosResult<Vec<String>> {
        let limit = match self {
            Self::Group(group) => group.join_with(bytes)?,
            // `ulimit` takes KiB. Each C thread reserves the full stack limit and uses little of it, so lower that too.
            Self::Allocations => format!("ulimit -s 1024 && ulimit -d {}", bytes >> 10),
        };
        let script = format!("{limit} && exec \"$0\" \"$@\"");
        Ok(vec!["sh".to_owned(), "-c".to_owned(), script])
    }

    fn peak(&self, process: &AppProcess) -> ChaosResult<u64> {
        match self {
            Self::Group(group) => group.peak(),
            Self::Allocations => Ok(process.peak_memory_bytes()?),
        }
    }
}

/// A cgroup v1 memory controller, removed on drop.
struct ControlGroup {
    path: PathBuf,
}

impl ControlGroup {
    fn create(name: &str) -> ChaosResult<Self> {
        let path = Path::new("/sys/fs/cgroup/memory").join(format!("millstream-{}-{name}", std::process::id()));
        if !path.with_file_name("memory.limit_in_bytes").exists() {
            return Err("no control groups of version 1 for memory are mounted".into());
        }
        fs::create_dir_all(&path).map_err(|e| format!("{}: {e}", path.display()))?;
        Ok(Self { path })
    }

    /// Sets the limit and returns a shell command that moves its own process into the group.
    fn join_with(&self, bytes: u64) -> ChaosResult<String> {
        fs::write(self.path.join("memory.limit_in_bytes"), bytes.to_string())?;
        Ok(format!("echo $$ > '{}'", self.path.join("cgroup.procs").display()))
    }

    /// Returns the peak memory usage, including the page cache.
    fn peak(&self) -> ChaosResult<u64> {
        let text = fs::read_to_string(self.path.join("memory.max_usage_in_bytes"))?;
        Ok(text.trim().parse()?)
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        // The kernel removes the last process from the group shortly after it exits.
        for _ in 0..50 {
            if fs::remove_dir(&self.path).is_ok() {
                return;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}
