//! Checks that the generator of random test topologies calls every DSL operator.
use std::collections::BTreeSet;

use super::Finding;
use super::files::File;

const DSL: &str = "dsl/src/";
/// The code that calls the DSL. Most other files of the generator only have iterator methods of the same names.
const GENERATOR: [&str; 2] = [
    "integration-tests/simulation/src/combinations/build/",
    "integration-tests/simulation/src/combinations/ingress.rs",
];
/// An `impl` block defines operators if its header contains one of these type names.
const TYPES: [&str; 4] = ["KStream<", "KTable<", "KGrouped", "Branches<"];
/// A method with one of these signatures returns a name or a handle for queries, and adds nothing to the topology.
const GETTERS: [&str; 3] = ["(&self) -> &str", "(&self) -> Option<&str>", "(&self) -> Queryable<"];

pub(crate) fn check(files: &[File]) -> Vec<Finding> {
    let generator = files
        .iter()
        .filter(|file| GENERATOR.iter().any(|path| file.path.starts_with(path)));
    let calls = generator.flat_map(|file| file.text.split('.').filter_map(|rest| Some(rest.split_once('(')?.0)));
    let known: BTreeSet<&str> = calls.map(base_name).collect();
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
                .filter(|rest| !GETTERS.iter().any(|getter| rest.contains(getter)))
                .and_then(|rest| rest.split(['(', '<']).next());
            let method = method.filter(|_| TYPES.iter().any(|name| header.contains(name)));
            if let Some(name) = method.filter(|name| !known.contains(base_name(name))) {
                findings.push(format!(
                    "{}:{number}: {} never calls `{name}`; add it to the generator and the model",
                    file.path, GENERATOR[0]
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
        let dsl = "impl<K, V> KStream<K, V>\nwhere\n    K: Clone,\n{\n    pub fn try_join_with<T>() {}\n    pub fn name(&self) -> &str {}\n    \
                   pub fn throttle() {}\n}\nimpl Other {\n    pub fn other() {}\n}";
        let findings = check(&[file(DSL, dsl), file(GENERATOR[0], "stream.join(&table)")]);
        assert!(
            matches!(&findings[..], [only] if only.contains("a.rs:7") && only.contains("`throttle`")),
            "{findings:?}"
        );
    }
}
