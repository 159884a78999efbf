//! `cargo xtask chaos`: injects faults into three local brokers and reports the outcomes.
use crate::prerequisites::{self, Need};
use crate::run::{self, Result, built_program, cargo_for_faults};
pub(crate) use millstream_test_options::chaos::Options;

/// The file with the results of the last full run.
const RESULTS: &str = "integration-tests/chaos-results.md";

pub(crate) fn run(options: &Options) -> Result {
    prerequisites::ensure(&[Need::Compiler, Need::Make, Need::Libclang, Need::Java, Need::Maven])?;
    run::run(&mut cargo_for_faults(&["chaos", "counting-app"]))?;
    let mut chaos = built_program("chaos");
    let is_full = options.scenarios.is_empty() && options.count.is_none() && !options.classic && !options.librdkafka;
    if is_full && !options.mutants && options.write.is_none() {
        chaos.args(["--write", RESULTS]);
    }
    run::run(chaos.args(run::task_arguments()))
}
