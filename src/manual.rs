//! The programs of the manual, compiled and run as documentation tests.
#[doc = include_str!("../docs/topologies.md")]
mod topologies {}
#[doc = include_str!("../docs/cookbook.md")]
mod cookbook {}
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
#[doc = include_str!("../docs/configuration.md")]
mod configuration {}
#[doc = include_str!("../docs/security.md")]
mod security {}
#[doc = include_str!("../docs/deploying-changes.md")]
mod deploying_changes {}
#[doc = include_str!("../docs/production.md")]
mod production {}

/// The configuration reference names every setter.
///
/// ```
/// let page = std::fs::read_to_string("docs/configuration.md")?;
/// for file in ["src/config/streams.rs", "src/config/group.rs"] {
///     let source = std::fs::read_to_string(file)?;
///     let setters: Vec<&str> = source
///         .lines()
///         .filter(|line| line.contains("(mut self"))
///         .filter_map(|line| line.trim().strip_prefix("pub fn ")?.split(['(', '<']).next())
///         .collect();
///     assert!(!setters.is_empty(), "{file} has no setters");
///     for name in setters {
///         assert!(page.contains(&format!("`{name}`")), "docs/configuration.md lacks `{name}`");
///     }
/// }
/// # Ok::<(), std::io::Error>(())
/// ```
///
/// Each literal default loads under both of its names, and changes nothing that `Debug` shows.
///
/// ```
/// use millstream::StreamsConfig;
///
/// fn literal(cell: &str) -> Option<&str> {
///     cell.trim().strip_prefix('`')?.strip_suffix('`')
/// }
/// let page = std::fs::read_to_string("docs/configuration.md")?;
/// let section = page.split("\n## ").find(|s| s.starts_with("Application settings")).ok_or("no settings")?;
/// let dir = tempfile::tempdir()?;
/// let file = dir.path().join("app.properties");
/// let mut checked = 0;
/// for row in section.lines() {
///     let cells: Vec<_> = row.split('|').map(literal).collect();
///     let [_, own, java, Some(default), ..] = cells[..] else { continue };
///     for name in own.into_iter().chain(java) {
///         std::fs::write(&file, format!("{name}={default}"))?;
///         let config = StreamsConfig::new("app").read_file(&file)?;
///         assert!(config.notes().is_empty(), "{:?}", config.notes());
///         assert_eq!(format!("{config:?}"), format!("{:?}", StreamsConfig::new("app")), "{name}");
///         checked += 1;
///     }
/// }
/// assert!(checked > 40, "only {checked} names were found");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// The error reference has a row for every kind.
///
/// ```
/// let page = std::fs::read_to_string("docs/errors.md")?;
/// let source = std::fs::read_to_string("src/error.rs")?;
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
