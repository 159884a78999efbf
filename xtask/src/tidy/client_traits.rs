//! Checks that the shared behaviour tests of the Kafka clients (`SUITE`) call every method of the client traits.
//!
//! The compiler does not report a client that lacks a method with a default body, or whose method behaves differently.
use super::Finding;
use super::files::File;

const TRAITS: [&str; 6] = [
    "client/cluster/src/lib.rs",
    "client/cluster/src/internal/classic.rs",
    "client/cluster/src/internal/consumer.rs",
    "client/cluster/src/internal/group.rs",
    "client/cluster/src/internal/producer.rs",
    "client/cluster/src/group_admin.rs",
];
const SUITE: &str = "integration-tests/src/behaviour/";

pub(crate) fn check(files: &[File]) -> Vec<Finding> {
    let suite: Vec<&File> = files.iter().filter(|file| file.path.starts_with(SUITE)).collect();
    let is_called = |name: &str| suite.iter().any(|file| file.text.contains(&format!(".{name}(")));
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| TRAITS.contains(&&*file.path)) {
        let mut in_trait = false;
        for (number, line) in (1..).zip(file.text.lines()) {
            // Skip `Waker`, which callers implement. The clients implement all other traits.
            in_trait = line.starts_with("pub trait ") && !line.contains("Waker") || in_trait && line != "}";
            let method = line.strip_prefix("    fn ").and_then(|rest| rest.split('(').next());
            if let Some(name) = method.filter(|name| in_trait && !is_called(name)) {
                findings.push(format!("{}:{number}: no scenario in {SUITE} calls `{name}`", file.path));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trait_method_without_a_scenario_is_reported() {
        let file = |path: &str, text: &str| File {
            path: path.to_owned(),
            text: text.to_owned(),
        };
        let traits = "pub trait Consumer {\n    fn seek();\n    fn bounds() {}\n}\nimpl A {\n    fn other() {}\n}";
        let findings = check(&[file(TRAITS[0], traits), file(SUITE, "consumer.seek()")]);
        assert!(
            matches!(&findings[..], [only] if only.ends_with("`bounds`")),
            "{findings:?}"
        );
    }
}
