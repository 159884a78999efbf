//! `cargo xtask bench ordering`: instructions per record with and without ordering, compared with a released commit.
use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use super::standalone::{Package, extract, io_error_at};
use super::statistics::median;
use crate::paths;
use crate::prerequisites::{self, Need};
use crate::run::{self, Result, capture_output, command_for};

const RECORDS: u32 = 100_000;
const WORKLOADS: [&str; 6] = [
    "count",
    "rekeyed-windows",
    "join",
    "filtered-windows",
    "final-windows",
    "timers",
];

/// Options of `bench ordering`.
#[derive(Args)]
pub(crate) struct Options {
    /// The workloads to run (default: all).
    #[arg(value_parser = WORKLOADS)]
    workloads: Vec<String>,
    /// The commit to compare with. It must be in the Git history.
    #[arg(long, default_value = "3e764761")]
    baseline: String,
    /// The number of runs of which each cell is the median.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
}

pub(crate) fn run(options: &Options) -> Result {
    prerequisites::ensure(&[Need::Compiler, Need::Make, Need::Libclang, Need::Valgrind])?;
    let home = paths::target().join("bench-ordering");
    let baseline = build("baseline", &extract(&options.baseline)?)?;
    let current = build("current", &paths::root())?;
    println!("| Workload | Order | Baseline | This tree | Ratio | Output records |\n|---|---|---|---|---|---|");
    let is_chosen = |name: &&str| options.workloads.is_empty() || options.workloads.iter().any(|w| w == name);
    for workload in WORKLOADS.into_iter().filter(is_chosen) {
        for order in ["unordered", "ordered"] {
            let (before, output_before) = measure(&home, &baseline, [workload, order], options.runs)?;
            let (after, output) = measure(&home, &current, [workload, order], options.runs)?;
            let ratio = after / before;
            println!("| `{workload}` | {order} | {before:.0} | {after:.0} | {ratio:.3} | {output_before} / {output} |");
        }
    }
    Ok(())
}

/// Builds `bench/src/bin/ordering.rs` against the Millstream sources in `library`, and returns the executable.
fn build(name: &str, library: &Path) -> Result<PathBuf> {
    let rest = "tempfile = \"3\"\n[profile.release]\ncodegen-units = 1";
    let package = Package::create(name, library, &["rocksdb"], rest)?;
    package.set_main(include_str!("../../../bench/src/bin/ordering.rs"))?;
    run::run(package.cargo("build").arg("--release"))?;
    Ok(paths::target().join("release").join(name))
}

/// Returns the median instructions per record, and the number of output records in the last run.
fn measure(home: &Path, program: &Path, arguments: [&str; 2], runs: u32) -> Result<(f64, String)> {
    let (mut counts, mut output) = (Vec::new(), String::new());
    let profiles = home.join("profiles");
    for _ in 0..runs {
        if profiles.exists() {
            fs::remove_dir_all(&profiles).map_err(io_error_at(&profiles))?;
        }
        fs::create_dir_all(&profiles).map_err(io_error_at(&profiles))?;
        let mut valgrind = command_for("valgrind".as_ref());
        valgrind.args(["--tool=callgrind", "--separate-threads=yes"]);
        valgrind.arg(format!("--callgrind-out-file={}/thread", profiles.display()));
        output = capture_output(valgrind.arg(program).args(arguments).arg(RECORDS.to_string()))?;
        let files = fs::read_dir(&profiles).map_err(io_error_at(&profiles))?;
        let total = stream_thread_total(files.flatten().filter_map(|file| fs::read_to_string(file.path()).ok()));
        let total = total.ok_or_else(|| format!("{}: no profile of a stream thread", profiles.display()))?;
        counts.push(total as f64 / f64::from(RECORDS));
    }
    Ok((median(&counts).unwrap_or(f64::NAN), output.trim().to_owned()))
}

/// Returns the instructions of the stream thread, given the profiles of all threads.
///
/// Any single function can be renamed or inlined, so this looks for the whole module. Other threads can call into the
/// module too, but name fewer of its functions.
fn stream_thread_total(profiles: impl Iterator<Item = String>) -> Option<u64> {
    let counted = profiles.map(|profile| (profile.matches("millstream::runtime::stream::").count(), profile));
    let (_, profile) = counted.filter(|(functions, _)| *functions > 0).max()?;
    let total = profile.lines().find_map(|line| line.strip_prefix("totals:"))?;
    total.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_stream_thread_is_counted() {
        let profile = |functions: &[&str], total: u64| {
            let lines = functions.iter().map(|f| format!("fn=(1) millstream::runtime::{f}\n"));
            format!("events: Ir\n{}\ntotals: {total}\n", lines.collect::<String>())
        };
        let profiles = [
            profile(&["deployment::review"], 900),
            profile(&["stream::tasks::open", "stream::committer::commit"], 70),
            profile(&["stream::stop_flags::set"], 800),
        ];
        assert_eq!(stream_thread_total(profiles.iter().cloned()), Some(70));
        assert_eq!(stream_thread_total(profiles.into_iter().take(1)), None);
    }
}
