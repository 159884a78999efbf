//! `millstream-api BASELINE JSON ...`: is everything still there that programs could use?
//!
//! A baseline has a line for each public item of a released commit, from where on interfaces are only added to. Each pair of files is a crate:
//! its baseline, and what rustdoc says of it as JSON. `millstream-api JSON` prints a baseline.
#![expect(clippy::print_stdout, reason = "a command line tool")]

use std::collections::BTreeSet;
use std::error::Error;
use std::process::ExitCode;

use public_api::Builder;

/// Baseline lines that no program can use: these types only pass between the methods of `Avro<T>`, and no release hands out a
/// value of that type.
const UNUSABLE: [&str; 2] = [
    "millstream_schemas::avro::AvroReader",
    "millstream_schemas::Avro<T>::Writer =",
];

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let files: Vec<String> = std::env::args().skip(1).collect();
    if let [json] = &files[..] {
        print!("{}", items(json)?);
        return Ok(ExitCode::SUCCESS);
    }
    let mut count = 0;
    for pair in files.chunks_exact(2) {
        let [baseline, json] = pair else { continue };
        let (promised, present) = (std::fs::read_to_string(baseline)?, items(json)?);
        for line in missing(&promised, &present) {
            println!("{baseline}: {line}");
            count += 1;
        }
    }
    if count == 0 {
        return Ok(ExitCode::SUCCESS);
    }
    println!("{count} public items are gone or changed. Keep them beside the new ones, #[deprecated] with a pointer");
    Ok(ExitCode::FAILURE)
}

/// A line for each public item.
fn items(json: &str) -> Result<String, Box<dyn Error>> {
    let api = Builder::from_rustdoc_json(json)
        .omit_blanket_impls(true)
        .omit_auto_trait_impls(true)
        .omit_auto_derived_impls(true)
        .build()?;
    Ok(api.items().map(|item| format!("{item}\n")).collect())
}

/// What was promised and is not there. Methods are listed with one of the paths of their type, and which one may change: they are compared
/// without modules, and the names of types with them.
fn missing<'a>(promised: &'a str, present: &str) -> Vec<&'a str> {
    let bare: BTreeSet<String> = present.lines().map(without_modules).collect();
    let named: BTreeSet<&str> = present.lines().filter_map(name).collect();
    let is_there =
        |line: &&str| bare.contains(&without_modules(line)) && name(line).is_none_or(|name| named.contains(name));
    let is_usable = |line: &&str| !UNUSABLE.iter().any(|part| line.contains(part));
    promised
        .lines()
        .filter(is_usable)
        .filter(|line| !is_there(line))
        .collect()
}

/// The path of a type, trait, module or macro; None for what belongs to one.
fn name(line: &str) -> Option<&str> {
    const KINDS: [&str; 9] = [
        "struct", "enum", "union", "trait", "mod", "type", "use", "const", "macro",
    ];
    let (_, rest) = line.split_once("pub ")?;
    let (kind, rest) = rest.split_once(' ')?;
    let end = rest.find(['<', '(', ' ', ';']).unwrap_or(rest.len());
    KINDS.contains(&kind).then(|| rest.get(..end))?
}

fn without_modules(line: &str) -> String {
    let mut bare = String::with_capacity(line.len());
    let mut word = 0;
    for c in line.chars() {
        let is_path = bare.ends_with(':') && c == ':';
        bare.push(c);
        if is_path {
            let begins = bare.get(word..).and_then(|word| word.chars().next());
            if begins.is_some_and(|c| c.is_lowercase() || c == '_') {
                bare.truncate(word);
            }
            word = bare.len();
        } else if !(c.is_alphanumeric() || c == '_' || c == ':') {
            word = bare.len();
        }
    }
    bare
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEFORE: &str = "pub struct a::b::Shop\npub fn a::b::Shop::open(&self, core::time::Duration) -> bool\n";

    #[test]
    fn more_items_and_other_paths_of_methods_are_well() {
        let now =
            "pub struct a::b::Shop\npub struct a::New\npub fn a::c::Shop::open(&self, core::time::Duration) -> bool\n";
        assert_eq!(missing(BEFORE, now), Vec::<&str>::new());
    }

    #[test]
    fn what_is_gone_has_moved_or_takes_something_else_is_found() {
        let moved = BEFORE.replace("struct a::b", "struct a::c");
        assert_eq!(missing(BEFORE, &moved), ["pub struct a::b::Shop"]);
        let changed = BEFORE.replace("&self, core::time::Duration", "&self");
        assert_eq!(missing(BEFORE, &changed).len(), 1);
        assert_eq!(missing(BEFORE, "").len(), 2);
    }

    #[test]
    fn modules_are_left_out_and_types_stay() {
        let line = "pub fn x::y::Shop::open<T: core::fmt::Debug>(&str) -> alloc::vec::Vec<T::Item>";
        assert_eq!(
            without_modules(line),
            "pub fn Shop::open<T: Debug>(&str) -> Vec<T::Item>"
        );
    }
}
