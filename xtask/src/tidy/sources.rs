//! Rules for Rust files: the location of `unsafe` and librdkafka, the purity of sans-I/O code, and file sizes.
use super::Finding;
use super::files::File;
use super::lexer::code_of;

/// The only module that may contain `unsafe`.
const UNSAFE: &str = "client/kafka/src/rdkafka/ffi/";
const RDKAFKA: &str = "client/kafka/src/rdkafka/";
/// The library crates. Tests and tools may use librdkafka directly, as an independent client.
const LIBRARY: [&str; 5] = ["client/", "core/", "src/", "dsl/", "state/"];
const SANS_IO_PATHS: [&str; 3] = [
    "client/kafka/src/producer/accumulator",
    "client/kafka/src/producer/transaction",
    "core/src",
];
const MAX_LINES: usize = 1000;
const MEDIAN_LINES: usize = 150;

/// The names of clocks, randomness and I/O, which sans-I/O code must not use.
const FORBIDDEN_IN_SANS_IO: [&str; 10] = [
    "Instant::now",
    "SystemTime::now",
    "thread::sleep",
    "thread_rng",
    "rand::",
    "new_v4",
    "std::fs",
    "std::net",
    "TcpStream",
    "tokio::",
];

pub(crate) fn check(files: &[File]) -> Vec<Finding> {
    let rust: Vec<&File> = files.iter().filter(|f| f.is_rust()).collect();
    let mut findings: Vec<Finding> = rust.iter().flat_map(|file| check_file(file)).collect();
    findings.extend(median(&rust));
    findings
}

fn check_file(file: &File) -> Vec<Finding> {
    let code = code_of(&file.text);
    let mut findings = Vec::new();
    let mut report = |line: usize, what: &str| findings.push(format!("{}:{}: {what}", file.path, line + 1));
    for (number, line) in code.lines().enumerate() {
        if !file.path.starts_with(UNSAFE) && has_word(line, "unsafe") {
            report(number, &format!("`unsafe` is allowed only in {UNSAFE}"));
        }
        if in_library(&file.path) && !file.path.starts_with(RDKAFKA) && line.contains("rdkafka_sys") {
            report(number, &format!("librdkafka's names are allowed only in {RDKAFKA}"));
        }
        // A test needs the clock to obtain an `Instant`.
        if is_sans_io(&file.path) && !(file.path.contains("tests") && line.contains("Instant::now")) {
            for word in FORBIDDEN_IN_SANS_IO.iter().filter(|word| line.contains(*word)) {
                report(
                    number,
                    &format!(
                        "`{word}` in sans-I/O code: take time and randomness as arguments, and return I/O as an action"
                    ),
                );
            }
        }
        if line.contains("#[deprecated") {
            report(
                number,
                "remove the item instead, and put the upgrade step into the changelog",
            );
        }
        // Hidden methods are indented. An exported macro cannot be in a module.
        let item = || {
            code.lines()
                .skip(number)
                .find(|line| !line.starts_with("#["))
                .unwrap_or_default()
        };
        if line == "#[doc(hidden)]"
            && !["pub mod internal", "macro_rules!"]
                .iter()
                .any(|own| item().starts_with(own))
        {
            report(number, "export a hidden item from the crate's module `internal`");
        }
        if line.contains("#[ignore") {
            report(number, "tests must not be ignored");
        }
    }
    if !file.text.starts_with("//!") && !file.text.starts_with("#!") {
        report(0, "a file must start with a `//!` comment that states its job");
    }
    let lines = file.text.lines().count();
    if lines > MAX_LINES {
        report(lines - 1, &format!("{lines} lines; {MAX_LINES} at most"));
    }
    findings
}

fn median(rust: &[&File]) -> Option<Finding> {
    let mut sizes: Vec<usize> = rust.iter().map(|f| f.text.lines().count()).collect();
    sizes.sort_unstable();
    let median = sizes.get(sizes.len() / 2).copied().unwrap_or_default();
    (median >= MEDIAN_LINES).then(|| format!("the median file has {median} lines; less than {MEDIAN_LINES} is wanted"))
}

fn in_library(path: &str) -> bool {
    LIBRARY.iter().any(|crate_dir| path.starts_with(crate_dir))
}

/// Returns whether the path is a sans-I/O module, as a file or a directory.
fn is_sans_io(path: &str) -> bool {
    SANS_IO_PATHS.iter().any(|core| {
        path.strip_prefix(core)
            .is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
    })
}

/// Returns whether the line contains the word, other than as part of a longer identifier.
pub(super) fn has_word(line: &str, word: &str) -> bool {
    let part_of_name = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let before = line.get(..at).unwrap_or_default();
        let after = line.get(at + word.len()..).unwrap_or_default();
        !before.ends_with(part_of_name) && !after.starts_with(part_of_name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, code: &str) -> Vec<Finding> {
        check_file(&File {
            path: path.to_owned(),
            text: format!("//! What it is.\n{code}"),
        })
    }

    #[test]
    fn unsafe_is_reported_outside_the_ffi_module() {
        assert_eq!(findings("src/lib.rs", "unsafe { f() }").len(), 1);
        assert_eq!(
            findings(&format!("{UNSAFE}mod.rs"), "unsafe { f() }"),
            Vec::<String>::new()
        );
        assert_eq!(
            findings("src/lib.rs", "// unsafe\n#![deny(unsafe_op_in_unsafe_fn)]"),
            Vec::<String>::new()
        );
    }

    #[test]
    fn rdkafka_is_reported_outside_its_module() {
        assert_eq!(findings("dsl/src/lib.rs", "use rdkafka_sys::x;").len(), 1);
        assert_eq!(
            findings("client/kafka/src/rdkafka/consumer.rs", "use rdkafka_sys::x;"),
            Vec::<String>::new()
        );
    }

    #[test]
    fn clock_use_is_reported_only_in_sans_io_code() {
        assert_eq!(findings("core/src/task/mod.rs", "let t = Instant::now();").len(), 1);
        assert_eq!(findings("core/src/commit.rs", "let t = Instant::now();").len(), 1);
        assert_eq!(
            findings("src/runtime/mod.rs", "let t = Instant::now();"),
            Vec::<String>::new()
        );
    }

    #[test]
    fn long_files_and_missing_module_docs_are_reported() {
        assert_eq!(findings("src/a.rs", &"x\n".repeat(1001)).len(), 1);
        assert_eq!(
            check_file(&File {
                path: "src/a.rs".to_owned(),
                text: "fn f() {}".to_owned()
            })
            .len(),
            1
        );
        let large = File {
            path: "src/a.rs".to_owned(),
            text: "x\n".repeat(150),
        };
        assert!(median(&[&large]).is_some());
    }
}
