//! The programs of the manual, compiled and run as documentation tests.
#[doc = include_str!("../docs/topologies.md")]
mod topologies {}
#[doc = include_str!("../docs/concepts.md")]
mod concepts {}
#[doc = include_str!("../docs/exact-rules.md")]
mod exact_rules {}
#[doc = include_str!("../docs/guarantees.md")]
mod guarantees {}
#[doc = include_str!("../docs/joins.md")]
mod joins {}
#[doc = include_str!("../docs/operations.md")]
mod operations {}
#[doc = include_str!("../docs/performance.md")]
mod performance {}
#[doc = include_str!("../docs/cookbook.md")]
mod cookbook {}
#[doc = include_str!("../docs/async.md")]
mod async_calls {}
#[doc = include_str!("../docs/requests.md")]
mod requests {}
#[doc = include_str!("../docs/internal-topics.md")]
mod internal_topics {}
#[doc = include_str!("../docs/keys.md")]
mod keys {}
#[doc = include_str!("../docs/versions.md")]
mod versions {}
#[doc = include_str!("../docs/timers.md")]
mod timers {}
#[doc = include_str!("../docs/ttl.md")]
mod ttl {}
#[doc = include_str!("../docs/rolling-features.md")]
mod rolling_features {}
#[doc = include_str!("../docs/top-values.md")]
mod top_values {}
#[doc = include_str!("../docs/training.md")]
mod training {}
#[doc = include_str!("../docs/collections.md")]
mod collections {}
#[doc = include_str!("../docs/testing.md")]
mod testing {}
#[doc = include_str!("../docs/getting-started.md")]
mod getting_started {}
#[doc = include_str!("../README.md")]
mod readme {}
#[cfg(feature = "http")]
#[doc = include_str!("../docs/queries.md")]
mod queries {}
#[cfg(feature = "http")]
#[doc = include_str!("../docs/metrics.md")]
mod metrics {}
#[doc = include_str!("../docs/event-time.md")]
mod event_time {}
#[doc = include_str!("../docs/ordered-repartition.md")]
mod ordered_repartition {}
#[doc = include_str!("../docs/lateness.md")]
mod lateness {}
#[doc = include_str!("../docs/replay.md")]
mod replay {}
#[doc = include_str!("../docs/warm-start.md")]
mod warm_start {}
#[doc = include_str!("../docs/sources-and-sinks.md")]
mod sources_and_sinks {}
#[doc = include_str!("../docs/configuration.md")]
mod configuration {}
#[doc = include_str!("../docs/rules.md")]
mod rules {}
#[doc = include_str!("../docs/security.md")]
mod security {}
#[doc = include_str!("../docs/deploying-changes.md")]
mod deploying_changes {}
#[doc = include_str!("../docs/monitoring.md")]
mod monitoring {}

/// Checks that the error reference has a row for every `ErrorKind`.
///
/// ```
/// let page = std::fs::read_to_string("docs/errors.md")?;
/// let source = std::fs::read_to_string("core/src/error.rs")?;
/// let (_, body) = source.split_once("pub enum ErrorKind {").ok_or("no ErrorKind")?;
/// let lines = body.lines().take_while(|line| *line != "}").map(str::trim);
/// let kinds: Vec<_> = lines.filter(|line| line.starts_with(char::is_uppercase)).collect();
/// assert!(!kinds.is_empty());
/// for kind in kinds {
///     let kind = kind.trim_end_matches(',');
///     assert!(page.contains(&format!("\n| `{kind}` |")), "docs/errors.md lacks `{kind}`");
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
mod references_are_current {}
