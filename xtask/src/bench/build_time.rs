//! `cargo xtask bench build`: what an application's own crate costs to compile, compared with a released commit.
use std::fs;
use std::path::Path;

use clap::Args;

use super::standalone::{Package, extract, io_error_at};
use super::statistics::median;
use crate::paths;
use crate::run::{self, Result};

const APPLICATION: &str = include_str!("../../../bench/examples/shop.rs");
const DEPENDENCIES: &str = r#"serde = { version = "1", features = ["derive"] }"#;
/// The unit of CPU time in `/proc`, on every architecture that Rust supports.
const TICKS_PER_SECOND: f64 = 100.0;

/// Options of `bench build`.
#[derive(Args)]
pub(crate) struct Options {
    /// The commit to compare with. It must be in the Git history.
    #[arg(long, default_value = "8dcc7d3c")]
    baseline: String,
    /// The number of pairs of builds of which each time is the median.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
}

pub(crate) fn run(options: &Options) -> Result {
    let package = |name, library: &Path| Package::create(name, library, &[], DEPENDENCIES);
    let baseline = package("shop-baseline", &extract(&options.baseline)?)?;
    let current = package("shop-current", &paths::root())?;
    let mut rows = Vec::new();
    for profile in ["dev", "release"] {
        let (mut before, mut after) = (Vec::new(), Vec::new());
        for _ in 0..options.runs {
            before.push(cpu_seconds(&baseline, profile)?);
            after.push(cpu_seconds(&current, profile)?);
        }
        let seconds = [before, after].map(|times| median(&times).unwrap_or(f64::NAN));
        rows.push((format!("CPU seconds, profile `{profile}`"), seconds));
    }
    rows.push(("Lines of LLVM IR".into(), [ir_lines(&baseline)?, ir_lines(&current)?]));
    println!("| | Baseline | This tree | Ratio |\n|---|---|---|---|");
    for (name, [before, after]) in rows {
        println!("| {name} | {before:.0} | {after:.0} | {:.2} |", after / before);
    }
    Ok(())
}

/// Builds the dependencies, and returns the CPU time that the application then takes without incremental state.
fn cpu_seconds(package: &Package, profile: &str) -> Result<f64> {
    let build = |source| {
        package.set_main(source)?;
        let mut cargo = package.cargo("build");
        run::run(cargo.args(["--profile", profile]).env("CARGO_INCREMENTAL", "0"))?;
        let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
        ticks_of_children(&stat).ok_or_else(|| "this benchmark needs /proc/self/stat, which Linux has".to_owned())
    };
    let before = build("fn main() {}")?;
    Ok((build(APPLICATION)? - before) as f64 / TICKS_PER_SECOND)
}

/// Returns the user and system time of the children that have ended: fields 16 and 17. The second field is a name.
fn ticks_of_children(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(13).map(str::parse::<u64>);
    Some(fields.next()?.ok()? + fields.next()?.ok()?)
}

/// Counts the instructions that a release build passes to LLVM, as `cargo llvm-lines` does. The file stays for analysis.
fn ir_lines(package: &Package) -> Result<f64> {
    let file = package.dir.join("application.ll");
    let mut cargo = package.cargo("rustc");
    cargo.env("CARGO_INCREMENTAL", "0");
    cargo.args("--release -- -Ccodegen-units=1 -Cno-prepopulate-passes -Cpasses=name-anon-globals".split(' '));
    run::run(cargo.arg(format!("--emit=llvm-ir={}", file.display())))?;
    let text = fs::read_to_string(&file).map_err(io_error_at(&file))?;
    let is_instruction = |line: &&str| line.starts_with("  ") && !line.starts_with("   ");
    Ok(text.lines().filter(is_instruction).count() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_children_is_found_after_any_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 100 200 0 0 11 22 300 40 20 0 1 0";
        assert_eq!(ticks_of_children(stat), Some(340));
        assert_eq!(ticks_of_children(""), None);
    }
}
