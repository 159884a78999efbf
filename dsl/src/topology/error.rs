//! The build error, which lists every rule that a topology violates.
use std::sync::Arc;

/// The category of a violation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ViolationKind {
    /// The topology is inconsistent. Kafka Streams: `TopologyException`.
    #[default]
    Topology,
    /// An option has an invalid value. Kafka Streams: `IllegalArgumentException`.
    Argument,
    /// An option does not apply to its target. Kafka Streams: `IllegalStateException`.
    State,
}

/// One violated rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The category of a violation.
    pub kind: ViolationKind,
    /// The affected operator, store or topic.
    pub name: Arc<str>,
    /// The problem, its remedy and the source location of the call that caused it.
    pub message: String,
}
impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.name, self.message)
    }
}

/// The error for an invalid topology. Kafka Streams: `TopologyException`.
#[derive(Clone, PartialEq, Eq)]
pub struct BuildError {
    /// All violated rules, in the order of the calls.
    pub violations: Vec<Violation>,
}
impl std::fmt::Display for BuildError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let violations: Vec<String> = self.violations.iter().map(Violation::to_string).collect();
        write!(f, "the topology cannot be built: {}", violations.join("; "))
    }
}
/// Prints one violation per line, because `?` in `main` and `unwrap` show this form.
impl std::fmt::Debug for BuildError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BuildError: the topology cannot be built")?;
        self.violations
            .iter()
            .try_for_each(|violation| write!(f, "\n  - {violation}"))
    }
}
impl std::error::Error for BuildError {}
