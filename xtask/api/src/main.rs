//! `millstream-api BASELINES JSON...` checks that every public item of each release still exists.
//!
//! `BASELINES/RELEASE/CRATE.txt` has a line for each item. The JSON files are rustdoc's output for all library crates.
//! `millstream-api --write BASELINES/RELEASE JSON...` records a new release.
#![expect(clippy::print_stdout, reason = "a command line tool")]

mod link;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use public_api::Builder;
use serde_json::Value;

/// Baseline lines that may disappear, because no program can use their types. Those types only occur in the methods of
/// `Avro<T>`, and no release has a way to obtain an `Avro<T>`.
const UNUSABLE_ITEMS: [&str; 2] = [
    "millstream_schemas::avro::AvroReader",
    "millstream_schemas::Avro<T>::Writer =",
];

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let arguments: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    match arguments.as_slice() {
        [flag, release, files @ ..] if flag == Path::new("--write") => {
            write(release, files).map(|()| ExitCode::SUCCESS)
        }
        [baselines, files @ ..] => check(baselines, files),
        [] => Err("usage: millstream-api BASELINES JSON...".into()),
    }
}

fn write(release: &Path, files: &[PathBuf]) -> Result<(), Box<dyn Error>> {
    let crates = read(files)?;
    // Fails for an existing release, whose baseline must never change.
    fs::create_dir(release).map_err(|error| format!("cannot create {}: {error}", release.display()))?;
    for (at, file) in files.iter().enumerate() {
        let baseline = release.join(file.file_name().unwrap_or_default()).with_extension("txt");
        fs::write(baseline, items(&link::link(&crates, at))?)?;
    }
    Ok(())
}

fn check(baselines: &Path, files: &[PathBuf]) -> Result<ExitCode, Box<dyn Error>> {
    let crates = read(files)?;
    let (mut count, mut current_api) = (0, vec![String::new(); crates.len()]);
    for release in fs::read_dir(baselines)? {
        for baseline in fs::read_dir(release?.path())? {
            let baseline = baseline?.path();
            let at = files.iter().position(|json| json.file_stem() == baseline.file_stem());
            let at = at.ok_or_else(|| format!("no JSON file for {}", baseline.display()))?;
            if current_api[at].is_empty() {
                // Older baselines have a re-export as one `pub use` line.
                current_api[at] = items(&crates[at])? + &items(&link::link(&crates, at))?;
            }
            for line in missing_lines(&fs::read_to_string(&baseline)?, &current_api[at]) {
                println!("{}: {line}", baseline.display());
                count += 1;
            }
        }
    }
    if count == 0 {
        return Ok(ExitCode::SUCCESS);
    }
    println!("{count} public items are gone or changed. Keep them beside the new ones, #[deprecated] with a pointer");
    Ok(ExitCode::FAILURE)
}

fn read(files: &[PathBuf]) -> Result<Vec<Value>, Box<dyn Error>> {
    let parse = |file| Ok(serde_json::from_slice(&fs::read(file)?)?);
    files.iter().map(parse).collect()
}

/// Lists the public items, one per line.
fn items(json: &Value) -> Result<String, Box<dyn Error>> {
    let file = tempfile::NamedTempFile::new()?;
    fs::write(&file, json.to_string())?;
    let api = Builder::from_rustdoc_json(file.path())
        .omit_blanket_impls(true)
        .omit_auto_trait_impls(true)
        .omit_auto_derived_impls(true)
        .build()?;
    Ok(api.items().map(|item| format!("{item}\n")).collect())
}

/// Returns the lines of the baseline that are missing from the current API.
///
/// A method is listed under an arbitrary one of its type's paths, so signatures are compared without module paths.
/// Types, traits and other named items must also keep their full path.
fn missing_lines<'a>(baseline_api: &'a str, current_api: &str) -> Vec<&'a str> {
    let bare: BTreeSet<String> = current_api.lines().map(without_modules).collect();
    let named: BTreeSet<&str> = current_api.lines().filter_map(name).collect();
    let renamed = renamed_structs(baseline_api, current_api);
    let has_signature = |line: &str| {
        let line = without_modules(line);
        bare.contains(&line) || bare.contains(&with_new_names(&line, &renamed)) || is_overridden(&line, &bare)
    };
    let is_there = |line: &&str| match name(line) {
        Some(name) if line.strip_prefix("pub use ") == Some(name) => named.contains(name),
        name => has_signature(line) && name.is_none_or(|name| named.contains(name)),
    };
    let is_usable = |line: &&str| !UNUSABLE_ITEMS.iter().any(|part| line.contains(part));
    baseline_api
        .lines()
        .filter(is_usable)
        .filter(|line| !is_there(line))
        .collect()
}

/// Returns whether a type now overrides a provided method of a trait. The provided method is listed with the trait's
/// parameter `T`, and the overriding one with the argument of the `impl`.
fn is_overridden(method: &str, current: &BTreeSet<String>) -> bool {
    let Some((owner, _)) = method.strip_prefix("pub fn ").and_then(|rest| rest.split_once("::")) else {
        return false;
    };
    let end = format!("> for {owner}");
    let argument = |line: &String| {
        Some(
            line.strip_prefix("impl ")?
                .strip_suffix(&end)?
                .split_once('<')?
                .1
                .to_owned(),
        )
    };
    let mut arguments = current.iter().filter_map(argument);
    arguments.any(|argument| current.contains(&with_new_names(method, &BTreeMap::from([("T".to_owned(), argument)]))))
}

/// Maps the old name of each struct that is now a type alias to its new name.
///
/// A type alias cannot replace a tuple constructor, nor an enum in `use Enum::*`. Other crates can do neither with a
/// non-exhaustive struct, so only such a struct may be renamed.
fn renamed_structs(baseline_api: &str, current_api: &str) -> BTreeMap<String, String> {
    let structs = baseline_api
        .lines()
        .filter(|line| line.starts_with("#[non_exhaustive] pub struct "));
    let structs: BTreeSet<&str> = structs.filter_map(name).collect();
    let aliases = current_api
        .lines()
        .filter(|line| name(line).is_some_and(|name| structs.contains(name)));
    let rename = |line: &str| {
        let line = without_modules(line.strip_prefix("pub type ")?);
        let (old, new) = line.split_once(" = ")?;
        let [(old, old_generics), (new, new_generics)] = [old, new].map(|ty| ty.split_once('<').unwrap_or((ty, "")));
        (old_generics == new_generics).then(|| (old.to_owned(), new.to_owned()))
    };
    aliases.filter_map(rename).collect()
}

fn with_new_names(line: &str, renamed: &BTreeMap<String, String>) -> String {
    let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
    let rename = |piece: &str| {
        let word = piece.trim_end_matches(is_separator);
        renamed
            .get(word)
            .map_or_else(|| piece.to_owned(), |new| piece.replacen(word, new, 1))
    };
    line.split_inclusive(is_separator).map(rename).collect()
}

/// Returns the path of a type, trait, module, macro or free function. Returns `None` for a method, field or variant.
fn name(line: &str) -> Option<&str> {
    const KINDS: [&str; 9] = [
        "struct", "enum", "union", "trait", "mod", "type", "use", "const", "macro",
    ];
    let (_, rest) = line.split_once("pub ")?;
    let (kind, rest) = rest.split_once(' ')?;
    let end = rest.find(['<', '(', ' ', ';']).unwrap_or(rest.len());
    let path = rest.get(..end)?;
    let is_free = kind == "fn" && path.starts_with("millstream") && !path.contains(char::is_uppercase);
    (is_free || KINDS.contains(&kind)).then_some(path)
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
    fn added_items_and_changed_method_paths_are_accepted() {
        let now =
            "pub struct a::b::Shop\npub struct a::New\npub fn a::c::Shop::open(&self, core::time::Duration) -> bool\n";
        assert_eq!(missing_lines(BEFORE, now), Vec::<&str>::new());
    }

    #[test]
    fn removed_moved_or_changed_items_are_reported() {
        let moved = BEFORE.replace("struct a::b", "struct a::c");
        assert_eq!(missing_lines(BEFORE, &moved), ["pub struct a::b::Shop"]);
        let changed = BEFORE.replace("&self, core::time::Duration", "&self");
        assert_eq!(missing_lines(BEFORE, &changed).len(), 1);
        assert_eq!(missing_lines(BEFORE, "").len(), 2);
    }

    /// The items of a crate `a` that depends on a crate `b`.
    fn linked(a: &str, b: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("a.rs"), a).unwrap();
        fs::write(dir.path().join("b.rs"), b).unwrap();
        for (tool, arguments) in [
            ("rustc", "b.rs --crate-type=lib --emit=metadata"),
            ("rustdoc", "b.rs -Zunstable-options -wjson"),
            ("rustdoc", "a.rs -Zunstable-options -wjson --extern=b=libb.rmeta"),
        ] {
            let mut command = std::process::Command::new(tool);
            command
                .args(arguments.split(' '))
                .args(["--edition=2024", "-Awarnings"]);
            command.env("RUSTC_BOOTSTRAP", "1").current_dir(&dir);
            assert!(command.status().unwrap().success());
        }
        let crates = read(&["doc/a.json", "doc/b.json"].map(|file| dir.path().join(file)));
        items(&link::link(&crates.unwrap(), 0)).unwrap()
    }

    #[test]
    fn a_provided_method_may_be_overridden_but_not_changed() {
        let with = |argument: &str, body: &str| {
            let method = format!("pub trait Open<T> {{ fn open(&self, _: &{argument}) {{}} }}");
            linked(
                &format!("{method} pub struct Shop; impl Open<u8> for Shop {{ {body} }}"),
                "",
            )
        };
        let before = with("T", "");
        assert_eq!(missing_lines(&before, &with("T", "fn open(&self, _: &u8) {}")), [""; 0]);
        let missing = missing_lines(&before, &with("i8", "fn open(&self, _: &i8) {}"));
        assert!(missing.iter().any(|line| line.contains("Shop::open")), "{missing:?}");
    }

    #[test]
    fn an_item_may_move_to_another_crate_but_not_disappear() {
        let shop = "mod m { pub struct Shop; impl Shop { pub fn open(&self) {} } } pub use m::Shop;";
        let before = linked(shop, "");
        for export in ["pub use b::Shop;", "pub use b::*;"] {
            assert_eq!(missing_lines(&before, &linked(export, shop)), [""; 0]);
            let removed = linked(export, &shop.replace("open", "close"));
            assert_eq!(missing_lines(&before, &removed), ["pub fn a::Shop::open(&self)"]);
        }
        assert!(missing_lines(&before, &linked("pub use b as moved;", shop)).contains(&"pub struct a::Shop"));
    }

    #[test]
    fn a_non_exhaustive_struct_may_be_renamed_if_an_alias_keeps_all_its_members() {
        let old = "#[non_exhaustive] pub struct Old<T> { pub value: T } pub fn get() -> Option<Old<u8>> { None }";
        let (before, new) = (linked(old, ""), old.replace("Old", "New"));
        let aliased = format!("{new} #[deprecated] pub type Old<T> = New<T>;");
        assert_eq!(missing_lines(&before, &linked(&aliased, "")), [""; 0]);
        assert_eq!(missing_lines(&before, &linked(&new, "")).len(), 3);
        let without_field = linked(&aliased.replace("pub value", "value"), "");
        assert_eq!(missing_lines(&before, &without_field), ["pub a::Old::value: T"]);
        let tuple = linked("pub struct Old(pub u8);", "");
        assert_ne!(
            missing_lines(&tuple, &linked("pub struct New(pub u8); pub type Old = New;", "")),
            [""; 0]
        );
    }

    #[test]
    fn module_paths_are_stripped_but_type_names_are_kept() {
        let line = "pub fn x::y::Shop::open<T: core::fmt::Debug>(&str) -> alloc::vec::Vec<T::Item>";
        assert_eq!(
            without_modules(line),
            "pub fn Shop::open<T: Debug>(&str) -> Vec<T::Item>"
        );
    }
}
