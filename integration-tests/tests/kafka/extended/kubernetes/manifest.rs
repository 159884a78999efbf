//! Reads settings from the Kubernetes manifest and the Dockerfile in `deploy/`. A missing setting fails the test.
use std::time::Duration;

pub(super) const MANIFEST: &str = include_str!("../../../../../deploy/kubernetes.yaml");
const DOCKERFILE: &str = include_str!("../../../../../deploy/Dockerfile");

/// The lines that are indented under the first occurrence of a key.
pub(super) fn block(key: &str) -> String {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut lines = MANIFEST.lines().skip_while(|line| line.trim() != format!("{key}:"));
    let depth = indent(lines.next().unwrap());
    lines
        .take_while(|line| indent(line) > depth)
        .collect::<Vec<_>>()
        .join("\n")
}

pub(super) fn value<'a>(text: &'a str, key: &str) -> &'a str {
    let (_, rest) = text.split_once(&format!(" {key}: ")).unwrap();
    rest.split([',', ' ', '\n']).next().unwrap()
}

pub(super) fn duration(text: &str, key: &str) -> Duration {
    Duration::from_secs(value(text, key).parse().unwrap())
}

/// Returns the image's state directory and HTTP port as options of the test program, each as `--name=value`.
pub(super) fn arguments() -> Vec<String> {
    let variable = |name: &str| {
        let prefix = format!("ENV {name}=");
        DOCKERFILE.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap()
    };
    let (_, port) = variable("HTTP_ADDRESS").rsplit_once(':').unwrap();
    let state_dir = variable("MILLSTREAM_STATE_DIR");
    vec![format!("--state-dir={state_dir}"), format!("--http={port}")]
}

/// Returns the container's variables that have a literal value.
pub(super) fn environment() -> Vec<(String, String)> {
    let variable = |line: &str| {
        (
            value(line, "name").to_owned(),
            value(line, "value").trim_matches('"').to_owned(),
        )
    };
    block("env")
        .lines()
        .filter(|line| line.contains(" value: "))
        .map(variable)
        .collect()
}
