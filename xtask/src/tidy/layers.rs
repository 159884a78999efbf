//! The rules that modules use each other in one direction, and that the parts of a task and the stages of a source share no fields.
use super::Finding;
use super::files::File;
use super::lexer::code_of;
use super::sources::has_word;

/// Each entry is a source directory and its modules, from the highest layer to the lowest. A module may use only the
/// modules that are listed after it.
const LAYER_ORDERS: [(&str, &str); 8] = [
    (
        "core/src/",
        "restore commit progress task membership assignor error clock mutants",
    ),
    (
        "core/src/task/",
        "running time committed input output operators format failure test_batch",
    ),
    (
        "core/src/task/input/order/",
        "replay completion task lane input source merge queue milestone messages blocked",
    ),
    (
        "dsl/src/",
        "internal testing driver grouped operators options table stream processor store topology engine serde window fnv ordered mutants",
    ),
    (
        "state/src/",
        "internal decoders task instance stores rows database format spec headers error test_random",
    ),
    (
        "src/",
        "manual internal testing http streams handle versions queries client replay runtime metrics hosting connect config application_scope clock cluster dsl state",
    ),
    (
        "src/runtime/",
        "startup instance versions stream control connectors restore progress shared io topics",
    ),
    (
        "src/runtime/startup/",
        "tests apply plan required_topics inspect moves history facts version session state_dir",
    ),
];
/// Exceptions for re-exports that keep an old public path after the item has moved to a higher layer. Each entry is
/// (file with the `pub use`, module that it imports from).
const ALLOWED_RE_EXPORTS: [(&str, &str); 2] = [
    ("dsl/src/engine/mod.rs", "topology"),
    ("dsl/src/topology/mod.rs", "stream"),
];
/// Directories whose fields are private to them. Only released public fields are exempt.
const TASK_PARTS: [&str; 4] = [
    "core/src/task/time/",
    "core/src/task/committed/",
    "core/src/task/input/",
    "core/src/task/output/",
];

/// Each entry of this directory is a stage, whose fields are private to it. It names no other stage, and none of `OWNERS`.
const STAGES: &str = "core/src/task/input/order/source/stages/";
const OWNERS: [&str; 4] = ["Input", "Inputs", "InputOrder", "OrderedSource"];

pub(crate) fn check(files: &[File]) -> Vec<Finding> {
    let mut findings: Vec<Finding> = files.iter().flat_map(shared_fields).collect();
    findings.extend(files.iter().flat_map(|file| check_stage(file, files)));
    for (root, order) in LAYER_ORDERS {
        let is_root = |file: &&File| matches!(file.path.strip_prefix(root), Some("lib.rs" | "mod.rs"));
        let lib = files.iter().find(is_root);
        let exports = lib.map(|lib| code_of(&lib.text)).unwrap_or_default();
        findings.extend(files.iter().flat_map(|file| check_file(file, root, order, &exports)));
    }
    findings
}

fn shared_fields(file: &File) -> Vec<Finding> {
    let Some(name) = TASK_PARTS.iter().find_map(|part| file.path.strip_prefix(part)) else {
        return Vec::new();
    };
    let is_outside =
        |scope: &str| matches!(scope, "crate" | "in crate::task") || (scope == "super" && name == "mod.rs");
    let code = code_of(&file.text);
    let shared = code.lines().zip(1..).filter_map(|(line, number)| {
        let (scope, rest) = line.trim_start().strip_prefix("pub(")?.split_once(") ")?;
        let (field, path) = (word(rest), &file.path);
        (is_outside(scope) && rest.strip_prefix(field)?.starts_with(':'))
            .then(|| format!("{path}:{number}: the field `{field}` must be private to its part of the task"))
    });
    shared.collect()
}

fn stage_of(file: &File) -> Option<&str> {
    file.path.strip_prefix(STAGES).map(word).filter(|stage| *stage != "mod")
}

fn check_stage(file: &File, files: &[File]) -> Vec<Finding> {
    let (Some(stage), path, code) = (stage_of(file), &file.path, code_of(&file.text)) else {
        return Vec::new();
    };
    // Any path to another stage passes their directory.
    let depth = path.trim_end_matches("/mod.rs").matches('/').count() + 1 - STAGES.matches('/').count();
    let prefixes = ["stages::".to_owned(), "super::".repeat(depth)];
    let used = Vec::from_iter(
        prefixes
            .iter()
            .flat_map(|prefix| used_modules(&code, prefix))
            .map(|(_, name)| name),
    );
    let others = files
        .iter()
        .filter_map(stage_of)
        .filter(|other| *other != stage && used.contains(other));
    let named = others.chain(OWNERS.into_iter().filter(|owner| has_word(&code, owner)));
    let shared = code.lines().zip(1..).filter_map(|(line, number)| {
        let (_, rest) = line
            .trim_start()
            .strip_prefix("pub")?
            .split_once(") ")
            .or(line.split_once("pub "))?;
        let field = word(rest);
        (rest.strip_prefix(field)?.starts_with(": "))
            .then(|| format!("{path}:{number}: the field `{field}` must be private to its stage"))
    });
    named
        .map(|name| format!("{path}:1: the stage `{stage}` must not name `{name}`"))
        .chain(shared)
        .collect()
}

fn check_file(file: &File, root: &str, order: &str, exports: &str) -> Vec<Finding> {
    let path = file.path.as_str();
    let layer_of = |module: &str| order.split(' ').position(|known| known == module);
    let Some(module) = path
        .strip_prefix(root)
        .map(word)
        .filter(|module| !["lib", "mod"].contains(module))
    else {
        return Vec::new();
    };
    let Some(layer) = layer_of(module) else {
        return vec![format!("{path}:1: `{module}` has no place in the order of {root}")];
    };
    let mut code = code_of(&file.text);
    // Unit tests outside the DSL may drive a module through the public API.
    if root != "dsl/src/" {
        let tests = path.contains("tests").then_some(0).or(code.find("\nmod tests {"));
        code.truncate(tests.unwrap_or(code.len()));
    }
    let violation = |(at, name): (usize, &str)| {
        let used = layer_of(name).map(|_| name).or_else(|| exporter(exports, name))?;
        let line = code.get(..at)?.matches('\n').count() + 1;
        (layer_of(used)? < layer && !ALLOWED_RE_EXPORTS.contains(&(path, used)))
            .then(|| format!("{path}:{line}: `{module}` must not use `{used}`, which is above it"))
    };
    // A path reaches the root by its name, or through one `super` for each module in between.
    let name = root.rsplit('/').nth(1).filter(|name| *name != "src").unwrap_or("crate");
    let depth = path.trim_end_matches("/mod.rs").matches('/').count() + 1 - root.matches('/').count();
    let prefixes = [format!("{name}::"), "super::".repeat(depth)];
    let used = prefixes.iter().flat_map(|prefix| used_modules(&code, prefix));
    used.filter_map(violation).collect()
}

/// Returns the module from which the root module re-exports a name.
fn exporter<'a>(exports: &'a str, name: &str) -> Option<&'a str> {
    let mut statements = exports
        .split("\npub use ")
        .skip(1)
        .filter_map(|rest| rest.split(';').next());
    statements.find(|statement| has_word(statement, name)).map(word)
}

/// Returns the modules that follow `prefix`, alone or in braces, with their positions.
fn used_modules<'a>(code: &'a str, prefix: &str) -> Vec<(usize, &'a str)> {
    let mut used = Vec::new();
    // `$crate` is in a macro, which other crates expand.
    for (found, _) in code.match_indices(prefix).filter(|(at, _)| !code[..*at].ends_with('$')) {
        let start = found + prefix.len();
        let rest = code.get(start..).unwrap_or_default();
        if !rest.starts_with('{') {
            used.push((start, word(rest)));
            continue;
        }
        let (mut depth, mut expected) = (0_usize, false);
        for (at, c) in rest.char_indices() {
            match c {
                '{' => depth += 1,
                '}' => depth -= 1,
                _ => {}
            }
            if depth == 0 {
                break;
            }
            if depth == 1 && matches!(c, '{' | ',') {
                expected = true;
            } else if expected && !c.is_whitespace() {
                expected = false;
                used.push((start + at, word(rest.get(at..).unwrap_or_default())));
            }
        }
    }
    used
}

fn word(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_');
    text.get(..end.unwrap_or(text.len())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> Vec<Finding> {
        let files = [
            (path, text),
            ("core/src/task/input/order/source/stages/sorter/mod.rs", ""),
            ("state/src/lib.rs", "\npub use task::live::TaskState;"),
            ("core/src/task/mod.rs", "\npub use running::{Phase, Task};"),
        ];
        check(&files.map(|(path, text)| File {
            path: path.to_owned(),
            text: text.to_owned(),
        }))
    }

    #[test]
    fn imports_from_a_higher_layer_are_reported() {
        let group = "use crate::{\n    engine::{Record, port},\n    operators::Processing,\n};";
        assert_eq!(
            findings("dsl/src/table/view.rs", group),
            ["dsl/src/table/view.rs:3: `table` must not use `operators`, which is above it"]
        );
        assert_eq!(
            findings("dsl/src/serde/json.rs", "fn f(_: crate::engine::Record) {}").len(),
            1
        );
        assert_eq!(findings("dsl/src/grouped/stream.rs", group), Vec::<String>::new());
        assert_eq!(findings("core/src/task/mod.rs", group), Vec::<String>::new());
        assert_eq!(
            findings("dsl/src/serde/json.rs", "// crate::engine"),
            Vec::<String>::new()
        );
    }

    #[test]
    fn a_re_export_counts_as_its_module() {
        assert_eq!(findings("state/src/rows/a.rs", "use crate::TaskState;").len(), 1);
        assert_eq!(findings("state/src/task/a.rs", "use crate::TaskState;").len(), 0);
        assert_eq!(findings("src/runtime/io/a.rs", "use crate::queries::Local;").len(), 1);
    }

    #[test]
    fn the_folders_of_the_runtime_depend_one_way() {
        for (path, text, count) in [
            (
                "io/scan.rs",
                "use crate::{restore::Mover, runtime::{Next, shared::link}};",
                1,
            ),
            ("io/scan.rs", "use super::super::stream::StreamThread;", 1),
            ("io/mod.rs", "use super::{control::Control, startup};", 2),
            ("io/scan.rs", "use super::stream; use crate::connect::Sink;", 0),
            ("stream/mod.rs", "use super::io::scan;", 0),
            ("startup/inspect/mod.rs", "use super::apply;", 1),
        ] {
            assert_eq!(findings(&format!("src/runtime/{path}"), text).len(), count, "{text}");
        }
    }

    #[test]
    fn the_parts_of_a_task_know_neither_the_task_nor_each_others_fields() {
        for (path, text, count) in [
            (
                "input/order/lane.rs",
                "use crate::{error::Result, task::{Task, output::Stamper}};",
                1,
            ),
            ("time/mod.rs", "use super::{Task, running::Blocked, input::Input};", 2),
            ("output/collector.rs", "use crate::task::input::Input;", 1),
            ("running/waits.rs", "use crate::task::{Task, input::Input};", 0),
            ("input/partition.rs", "    pub(crate) position: i64,", 1),
            ("input/order/merge.rs", "    pub(in crate::task) held: u64,", 1),
            ("input/mod.rs", "    pub(super) all: Vec<Input>,", 1),
            ("input/partition.rs", "    pub(super) position: i64,", 0),
            ("input/partition.rs", "    pub(crate) fn add(n: usize) {}", 0),
            ("format/marks.rs", "    pub(crate) epoch: i64,", 0),
        ] {
            assert_eq!(findings(&format!("core/src/task/{path}"), text).len(), count, "{text}");
        }
    }

    #[test]
    fn the_stages_of_a_source_know_neither_their_owner_nor_each_other() {
        for (path, text, count) in [
            ("source/stages/feed/mod.rs", "use super::sorter::Sorter;", 1),
            (
                "source/stages/feed/following.rs",
                "use super::super::sorter::Sorter;",
                1,
            ),
            (
                "source/stages/scan.rs",
                "use crate::task::input::order::source::stages::{sorter, scan};",
                1,
            ),
            ("source/stages/scan.rs", "fn f(_: &Input, _: &OrderedSource) {}", 2),
            (
                "source/stages/scan.rs",
                "    pub(super) state: State,\n    pub to: i64,",
                2,
            ),
            (
                "source/stages/feed/following.rs",
                "use super::Feed; use crate::task::format::journal::Entry;",
                0,
            ),
            ("source/path.rs", "use super::stages::sorter::Sorter;", 0),
            ("source/path.rs", "use crate::task::input::order::lane::Lane;", 1),
            ("merge/mod.rs", "use super::{queue::Queue, task::TaskOrder};", 1),
        ] {
            assert_eq!(
                findings(&format!("core/src/task/input/order/{path}"), text).len(),
                count,
                "{text}"
            );
        }
    }

    #[test]
    fn module_without_a_layer_is_reported() {
        assert_eq!(findings("dsl/src/other.rs", "").len(), 1);
        assert_eq!(
            findings("dsl/src/lib.rs", "use crate::{engine::Record};"),
            Vec::<String>::new()
        );
    }
}
