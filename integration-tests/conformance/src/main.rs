//! Runs test cases on Millstream and compares the results with results that were recorded from Kafka Streams.
//!
//! Usage: `conformance [--print] PATH...`. A path is a case file, a directory of cases, or a `.jsonl` file with one
//! case per line. With `--print`, the results are printed instead of compared (`README.md`, section 9).
//!
//! Otherwise the output has one line for each part of a result that differs, and then `N passed, M failed`. The exit
//! status is 0 only if no case fails. A *quirk* is a case that Kafka Streams gets wrong. If
//! `docs/from-kafka-streams.md` lists it as a deliberate deviation, it is counted separately, in `K deviating quirks`.
#![expect(clippy::print_stdout, reason = "a command that reports on standard output")]
use std::{path::PathBuf, process::ExitCode};

use serde_json::{Value as Json, json};

mod arguments;
mod compare;
mod expression;
mod files;
mod functions;
mod like;
mod quirks;
mod reads;
mod recorder;
mod run;
mod serdes;
mod steps;
mod topics;
mod value;

fn main() -> ExitCode {
    let (flags, paths): (Vec<String>, Vec<String>) = std::env::args().skip(1).partition(|a| a.starts_with("--"));
    let print = flags.iter().any(|f| f == "--print");
    if paths.is_empty() || flags.iter().any(|f| f != "--print") {
        eprintln!("usage: conformance [--print] PATH...");
        return ExitCode::from(2);
    }
    let paths: Vec<PathBuf> = paths.into_iter().map(PathBuf::from).collect();
    let corrections = quirks::corrections().map_err(|e| format!("corrections.jsonl: {e}"));
    let (cases, corrections) = match (files::load(&paths), corrections) {
        (Ok(cases), Ok(corrections)) => (cases, corrections),
        (Err(error), _) | (_, Err(error)) => {
            eprintln!("{error}");
            return ExitCode::from(2);
        }
    };
    let lines = cases.len() != 1 || paths.iter().any(|p| p.extension().is_some_and(|e| e == "jsonl"));
    let (mut passed, mut failed, mut deviating) = (0, 0, 0);
    let deviating_cases = quirks::deviating();
    for case in &cases {
        let result = run::run(&case.json);
        if print {
            print_result(&case.name, result, lines);
            continue;
        }
        let is_listed = deviating_cases.contains(&case.name.as_str());
        let corrected = quirks::corrected(&case.json, &corrections).filter(|_| is_listed);
        let differences = match result {
            Ok(result) => compare::compare(corrected.as_ref().unwrap_or(&case.json), &result),
            Err(why) => vec![("unsupported", why)],
        };
        if differences.is_empty() && corrected.is_none() {
            passed += 1;
        } else if differences.is_empty() || (case.json["quirk"] == true && is_listed && corrected.is_none()) {
            deviating += 1;
        } else {
            failed += 1;
            for (section, text) in differences {
                println!("{}: {section}: {text}", case.name);
            }
        }
    }
    if print {
        return ExitCode::SUCCESS;
    }
    if deviating == 0 {
        println!("{passed} passed, {failed} failed");
    } else {
        println!("{passed} passed, {failed} failed, {deviating} deviating quirks");
    }
    if failed == 0 && passed > 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn print_result(name: &str, result: Result<Json, String>, as_line: bool) {
    let mut result = result.unwrap_or_else(|why| json!({"unsupported": why}));
    if as_line || result.get("unsupported").is_some() {
        result["name"] = json!(name);
    }
    println!("{result}");
}
