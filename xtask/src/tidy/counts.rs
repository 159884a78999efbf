//! Limits on the things that grow when each new case gets its own stored entry, field or file.
//!
//! A count may fall freely. The commit that raises a limit says why.
use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::files::File;
use super::lexer::code_of;

const METADATA_NAMES: &str = "core/src/task/format/metadata/names.rs";
const RECORD_OF_ROLES: &str = "src/runtime/versions/service/mod.rs";
const LIBRARIES: [&str; 9] = [
    "cli/src/",
    "client/",
    "connectors/src/",
    "core/src/",
    "dsl/src/",
    "files/src/",
    "schemas/src/",
    "src/",
    "state/src/",
];
/// A type is scattered if this many files have an `impl` block of its own methods.
const SCATTERED_FILES: usize = 5;

/// Returns each count with its description and its limit.
fn counts(files: &[File]) -> [(&'static str, Option<usize>, usize); 6] {
    let members = |path, item| members(text_of(files, path)?, item);
    let roles = ["struct Version", "struct Program", "struct Origin", "struct Switch"];
    let roles = roles.iter().map(|item| members(RECORD_OF_ROLES, item)).sum();
    let topics = members("src/runtime/topics/kinds.rs", "enum Kind");
    let writer = members("dsl/src/topology/writer.rs", "struct TopologyWriter");
    let context = members("dsl/src/engine/context.rs", "struct TaskContext");
    [
        ("kinds of entry in offset metadata", metadata_entries(files), 50),
        ("fields of the record of roles", roles, 63),
        ("kinds of internal topic", topics, 10),
        (
            "types with methods in five or more files",
            Some(scattered_types(files)),
            32,
        ),
        ("fields of `TopologyWriter`", writer, 37),
        ("fields of `TaskContext`", context, 38),
    ]
}

pub(crate) fn check(files: &[File]) -> Vec<Finding> {
    let problem = |(what, count, limit): (&str, Option<usize>, usize)| match count {
        None => Some(format!(
            "cannot count the {what}; update the file or type that has moved"
        )),
        Some(count) if count > limit => Some(format!(
            "{count} {what}, above the limit of {limit}; use an existing one, or raise the limit and say why in the commit"
        )),
        Some(_) => None,
    };
    let problems = counts(files).into_iter().filter_map(problem);
    problems.map(|problem| format!("{}: {problem}", file!())).collect()
}

fn text_of<'a>(files: &'a [File], path: &str) -> Option<&'a str> {
    Some(&files.iter().find(|file| file.path == path)?.text)
}

/// Counts the fields or variants of a top-level item, such as `struct Task`.
fn members(source: &str, item: &str) -> Option<usize> {
    let code = code_of(source);
    let (_, rest) = code.split_once(&format!("{item} {{\n"))?;
    let lines = rest.lines().take_while(|line| *line != "}");
    let is_member = |line: &&str| {
        line.strip_prefix("    ")
            .is_some_and(|rest| rest.starts_with(char::is_alphabetic))
    };
    Some(lines.filter(is_member).count())
}

/// Counts the entries that this release writes. Those that it only reads are in a nested module, and do not count.
fn metadata_entries(files: &[File]) -> Option<usize> {
    let names = text_of(files, METADATA_NAMES)?;
    let is_name = |line: &&str| line.starts_with("pub(super) const ") && !line.contains("RESERVED_PREFIX");
    let of_versions = text_of(files, "core/src/task/format/marks.rs")?.matches("(\"#v-");
    let marks = members(text_of(files, "dsl/src/engine/marks.rs")?, "enum Mark")?;
    Some(names.lines().filter(is_name).count() + members(names, "enum ClockPart")? + of_versions.count() + marks)
}

fn scattered_types(files: &[File]) -> usize {
    let mut homes = BTreeMap::<_, BTreeSet<&str>>::new();
    for file in files
        .iter()
        .filter(|file| file.is_rust() && !file.path.contains("tests"))
    {
        if LIBRARIES.iter().any(|library| file.path.starts_with(library)) {
            let package = file.path.split("src/").next();
            for name in file.text.lines().filter_map(implemented_type) {
                homes.entry((package, name)).or_default().insert(&file.path);
            }
        }
    }
    homes.values().filter(|files| files.len() >= SCATTERED_FILES).count()
}

/// Returns the type if the line begins an `impl` block without a trait.
fn implemented_type(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("impl").filter(|rest| !rest.contains(" for "))?;
    let mut depth = 0;
    let ends_generics = |c: char| {
        depth += i32::from(c == '<') - i32::from(c == '>');
        depth == 0 && c == ' '
    };
    let (_, name) = rest.split_once(ends_generics)?;
    name.split(['<', ' ']).next()?.rsplit("::").next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::files::read_all;

    #[test]
    fn attributes_comments_and_nested_fields_are_not_members() {
        let source =
            "enum A {\n    /// Doc.\n    #[default]\n    B,\n    C {\n        d: u8,\n    },\n}\nenum E {\n    F,\n}\n";
        assert_eq!((members(source, "enum A"), members(source, "enum G")), (Some(2), None));
    }

    #[test]
    fn only_inherent_impls_name_a_type() {
        assert_eq!(
            implemented_type("impl<K: Into<u8>, V> KStream<K, V> {"),
            Some("KStream")
        );
        assert_eq!(implemented_type("impl super::Task {"), Some("Task"));
        assert_eq!(implemented_type("impl Drop for Task {"), None);
    }

    #[test]
    fn added_fields_and_a_moved_type_are_reported() {
        let findings_after = |from: &str, to: &str| {
            let mut files = read_all().unwrap();
            files
                .iter_mut()
                .for_each(|file| file.text = file.text.replace(from, to));
            check(&files).concat()
        };
        let header = "struct TaskContext {\n";
        let grown = findings_after(header, &format!("{header}{}", "    more: u8,\n".repeat(40)));
        assert!(grown.contains("fields of `TaskContext`, above the limit"), "{grown}");
        assert!(findings_after(header, "struct Other {\n").contains("cannot count the fields of `TaskContext`"));
    }
}
