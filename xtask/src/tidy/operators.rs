//! Checks that the generator of random test topologies calls every DSL operator that uses state or time.
//!
//! The source does not show whether an operator has state. A new operator must therefore be called by the generator,
//! or be listed in `STATELESS` or `EXEMPT`.
use std::collections::BTreeSet;

use super::Finding;
use super::files::File;

const DSL: &str = "dsl/src/";
const GENERATOR: &str = "integration-tests/simulation/src/combinations/build/";
/// An `impl` block defines operators if its header contains one of these type names.
const TYPES: [&str; 3] = ["KStream<", "KTable<", "KGrouped"];
/// Methods without state or time.
const STATELESS: &str = "drop_null_keys filter_map filter_map_values filter_not flat_map for_each name peek print \
    queryable queryable_store_name split store_name to_dynamic with_timestamps";
/// Operators that are left out, with the reason.
const EXEMPT: [(&str, &str); 4] = [
    ("count", "an `aggregate` with a fixed function"),
    ("for_each_async", "a `map_values_async` without output"),
    ("join_global", "a `left_join_global` that drops unmatched records"),
    (
        "reply",
        "its input has headers and retries, which the suite `requests` draws",
    ),
];

pub(crate) fn check(files: &[File]) -> Vec<Finding> {
    let generator = files.iter().filter(|file| file.path.starts_with(GENERATOR));
    let calls = generator.flat_map(|file| file.text.split('.').filter_map(|rest| Some(rest.split_once('(')?.0)));
    let listed = STATELESS.split(' ').chain(EXEMPT.map(|(name, _)| name));
    let known: BTreeSet<&str> = calls.map(base_name).chain(listed).collect();
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| file.path.starts_with(DSL)) {
        let (mut header, mut in_header) = (String::new(), false);
        for (number, line) in (1..).zip(file.text.lines()) {
            if line.starts_with("impl") || line == "}" {
                (header, in_header) = (String::new(), line != "}");
            }
            if in_header {
                header.push_str(line);
                in_header = !line.ends_with('{');
            }
            let method = line
                .strip_prefix("    pub fn ")
                .and_then(|rest| rest.split(['(', '<']).next());
            let method = method.filter(|_| TYPES.iter().any(|name| header.contains(name)));
            if let Some(name) = method.filter(|name| !known.contains(base_name(name))) {
                findings.push(format!(
                    "{}:{number}: {GENERATOR} never calls `{name}`; add it to the generator and the model, or list it as \
                     stateless in {}",
                    file.path,
                    file!()
                ));
            }
        }
    }
    findings
}

/// Returns the base name of an operator's variants. For example, `try_join_with` becomes `join`.
fn base_name(method: &str) -> &str {
    let name = method.strip_prefix("try_").unwrap_or(method);
    let suffixes = ["_named", "_with_key", "_with", "_opt"];
    suffixes
        .iter()
        .fold(name, |name, suffix| name.strip_suffix(suffix).unwrap_or(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operator_missing_from_the_generator_is_reported() {
        let file = |directory: &str, text: &str| File {
            path: format!("{directory}a.rs"),
            text: text.to_owned(),
        };
        let dsl = "impl<K, V> KStream<K, V>\nwhere\n    K: Clone,\n{\n    pub fn try_join_with<T>() {}\n    pub fn peek() {}\n    \
                   pub fn throttle() {}\n}\nimpl Other {\n    pub fn other() {}\n}";
        let findings = check(&[file(DSL, dsl), file(GENERATOR, "stream.join(&table)")]);
        assert!(
            matches!(&findings[..], [only] if only.contains("a.rs:7") && only.contains("`throttle`")),
            "{findings:?}"
        );
    }
}
