//! `cargo xtask demo`: runs the examples without any setup.
use std::process::Command;

use clap::{Args, ValueEnum};

use crate::prerequisites::{self, Need};
use crate::run::{self, Result, program_for_tests};
use crate::{lean, rocksdb};

/// Options of `demo`.
#[derive(Args)]
pub(crate) struct Options {
    /// The example to run.
    #[arg(long, value_enum, default_value_t = App::Fraud)]
    app: App,
    /// Where the example keeps its state.
    #[arg(long, value_enum, default_value_t = Store::Memory)]
    store: Store,
    /// Passed on to the example; see `cargo xtask demo -- --help`. `--state-dir` implies `--store rocksdb`, and
    /// `--http PORT` adds the web UI. In memory, the fraud example defaults to 20,000 payments. If the first
    /// argument is a CSV, JSON Lines or Parquet file of payments or clicks, it is replayed instead.
    #[arg(last = true)]
    arguments: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum App {
    /// Finds fraud in card payments.
    Fraud,
    /// Decides card payments while the customer waits.
    Decisions,
    /// Recommends items to people, and learns from what they click.
    Recommendations,
}

impl App {
    fn program(self) -> &'static str {
        match self {
            Self::Fraud => "fraud_detection",
            Self::Decisions => "card_decisions",
            Self::Recommendations => "recommendations",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Store {
    /// In memory; compiles in about two minutes, with nothing but Rust.
    Memory,
    /// On disk. The first build compiles librdkafka, and RocksDB unless it is prebuilt: about 15 minutes on two cores.
    Rocksdb,
}

/// The example's argument for its state directory.
const STATE_DIR: &str = "--state-dir";
/// The example has this argument only with the `http` feature, which adds compile time.
const HTTP: &str = "--http";
const PAYMENTS: &str = "--payments";

fn has_argument(arguments: &[&str], name: &str) -> bool {
    arguments
        .iter()
        .any(|argument| argument.split('=').next() == Some(name))
}

pub(crate) fn run(options: &Options) -> Result {
    let (store, arguments) = split_store_option(options.store, &options.arguments)?;
    let file = arguments.first().filter(|first| !first.starts_with('-'));
    let has_compiler = || run::output(Command::new("cc").arg("--version")).is_ok();
    if let Some(file) = file.filter(|_| options.app != App::Recommendations) {
        if (options.app, store) != (App::Fraud, Store::Memory) {
            return Err(format!(
                "only the recommender, and the fraud example with its state in memory, read a file such as `{file}`"
            ));
        }
        let mut replay = lean::program(lean::DEMO, "fraud_replay", &[feature_for(file, has_compiler)]);
        return run::run(replay.args(arguments));
    }
    if store == Store::Memory {
        println!("the first build compiles nothing but Rust: about two minutes on two cores");
        // This build is not optimised, so it gets a tenth of the input.
        let is_shortened = options.app == App::Fraud && !has_argument(&arguments, PAYMENTS);
        let mut features = Vec::new();
        features.extend(has_argument(&arguments, HTTP).then_some("http"));
        features.extend((options.app == App::Decisions).then_some("schemas"));
        let files = file
            .into_iter()
            .chain(arguments.iter().filter(|argument| argument.ends_with(".parquet")));
        features.extend(
            files
                .map(|file| feature_for(file, has_compiler))
                .find(|feature| *feature != "files"),
        );
        let mut demo = match options.app {
            App::Fraud => lean::program(lean::DEMO, "fraud_demo", &features),
            app => lean::program("millstream-examples", app.program(), &features),
        };
        demo.args(is_shortened.then_some([PAYMENTS, "20000"]).into_iter().flatten());
        return run::run(demo.args(arguments));
    }
    prerequisites::ensure(&[Need::Compiler, Need::Make, Need::Libclang])?;
    let first = match rocksdb::library_dir() {
        Some(_) => "compiles librdkafka, and links a RocksDB that is ready: a few minutes",
        None => "compiles RocksDB and librdkafka: about 15 minutes",
    };
    println!("the first build {first} on two cores; later ones take seconds");
    run::run(program_for_tests(options.app.program())?.args(arguments))
}

/// Returns the cargo feature that is needed to read `file`, which may also be a directory or a pattern. Text formats
/// get a feature without Parquet, which takes longer to compile. Parquet with zstd needs a C compiler.
fn feature_for(file: &str, has_compiler: impl Fn() -> bool) -> &'static str {
    let name = file.to_lowercase();
    let is_text = [".csv", ".tsv", ".txt", ".jsonl", ".ndjson", ".json", ".gz"].map(|end| name.ends_with(end));
    match is_text.contains(&true) {
        true => "files",
        false if has_compiler() => "zstd",
        false => "parquet",
    }
}

/// Returns the store and the remaining arguments. Removes `--store` from the example's arguments, because the example
/// itself does not accept that option.
fn split_store_option(mut store: Store, arguments: &[String]) -> Result<(Store, Vec<&str>)> {
    let mut rest = Vec::new();
    let mut arguments_left = arguments.iter().map(String::as_str);
    while let Some(argument) = arguments_left.next() {
        let name = match argument {
            "--store" => arguments_left.next().unwrap_or_default(),
            _ => match argument.strip_prefix("--store=") {
                Some(name) => name,
                None => {
                    rest.push(argument);
                    continue;
                }
            },
        };
        store = Store::from_str(name, true).map_err(|_| format!("--store is memory or rocksdb, not `{name}`"))?;
    }
    if has_argument(&rest, STATE_DIR) {
        store = Store::Rocksdb;
    }
    Ok((store, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(arguments: &str) -> Result<(Store, String)> {
        let arguments: Vec<String> = arguments.split_whitespace().map(str::to_owned).collect();
        split_store_option(Store::Memory, &arguments).map(|(store, rest)| (store, rest.join(" ")))
    }

    #[test]
    fn only_parquet_needs_its_feature() {
        assert_eq!(feature_for("2025/*.CSV.gz", || true), "files");
        assert_eq!(feature_for("payments.parquet", || true), "zstd");
        assert_eq!(feature_for("2025", || false), "parquet");
    }

    #[test]
    fn state_is_in_memory_by_default() {
        assert_eq!(of("--cards 5"), Ok((Store::Memory, "--cards 5".into())));
        assert_eq!(
            of("--store rocksdb --cards 5"),
            Ok((Store::Rocksdb, "--cards 5".into()))
        );
        assert_eq!(of("--store=rocksdb"), Ok((Store::Rocksdb, String::new())));
        let real = "--bootstrap=localhost:9092 --generate";
        assert_eq!(of(real), Ok((Store::Memory, real.into())));
        let kept = "--state-dir=/data";
        assert_eq!(of(kept), Ok((Store::Rocksdb, kept.into())));
        assert!(of("--store disk").is_err() && of("--store").is_err());
    }
}
