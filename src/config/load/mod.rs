//! Loads a [`StreamsConfig`] from files and environment variables.
mod apply;
mod environment;
mod file;
mod names;
mod properties;
mod references;
mod settings;
#[cfg(test)]
mod table_tests;
#[cfg(test)]
mod tests;
mod text;
#[cfg(feature = "toml")]
mod toml;
mod units;
mod values;

use std::path::Path;

pub(crate) use settings::SETTINGS;

use super::StreamsConfig;
use crate::error::{Error, ErrorKind, Result};

/// The content of a file: entries as (line number, name, value), and syntax errors as (line number, message).
#[derive(Default)]
struct ParsedFile {
    pairs: Vec<(usize, String, String)>,
    errors: Vec<(usize, String)>,
}

/// Loading from files and the environment. Later sources override earlier ones, typically in the order file,
/// environment, code.
///
/// A setting can be named like its method (`stream_threads`), as in Kafka Streams (`num.stream.threads`), or as a
/// client property (`security.protocol`, `producer.linger.ms`). Durations and sizes have a unit, as in `1.5s`, `PT5M`
/// or `512Mi`. A plain number means bytes for a size, and milliseconds if the name ends in `.ms`.
/// [`notes`](Self::notes) lists the entries that had no effect.
impl StreamsConfig {
    /// Loads a file on top of the defaults; see [`read_file`](Self::read_file).
    ///
    /// ```
    /// use millstream::prelude::*;
    /// # let folder = tempfile::tempdir()?;
    /// # let path = folder.path().join("shop.properties");
    /// std::fs::write(&path, "application.id=shop\nbootstrap.servers=localhost:9092\nnum.stream.threads=4\n")?;
    /// let config = StreamsConfig::from_file(&path)?.read_env("SHOP_")?.standby_replicas(1);
    /// config.validate()?;
    /// let builder = KafkaStreams::with_config(config);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Same as [`read_file`](Self::read_file).
    #[doc(alias = "StreamsConfig(Map)")]
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self> {
        Self::new("").read_file(path)
    }

    /// Loads the `MILLSTREAM_` environment variables on top of the defaults; see [`read_env`](Self::read_env).
    ///
    /// # Errors
    /// Same as [`read_env`](Self::read_env).
    pub fn from_env() -> Result<Self> {
        Self::new("").read_env("MILLSTREAM_")
    }

    /// Overrides these settings from a file of at most 1 MiB. In a `.toml` file (Cargo feature `toml`), only the
    /// `[millstream]` table is read, or the whole file if it has no such table. Nested table names are joined by dots.
    /// Any other file is read as Java properties, and quotes around a value are removed. `${NAME}` and
    /// `${NAME:-default}` in a value are replaced from the environment, and `$${` is a literal `${`.
    ///
    /// A reference to an unset variable without a default is an error. A `${` without a name and a closing brace is
    /// literal. The file may be UTF-8, or UTF-16 with a byte order mark.
    ///
    /// # Errors
    /// One `Configuration` error lists every problem: an unreadable file, an invalid value, a misspelled name, or an
    /// unsupported Kafka Streams setting that affects results. It gives the line and the remedy, but never a value.
    pub fn read_file(self, path: impl AsRef<Path>) -> Result<Self> {
        let source = file::read(path.as_ref()).map_err(|message| Error::new(ErrorKind::Configuration, message))?;
        apply::apply(self, source)
    }

    /// Overrides these settings from environment variables. Each name is `prefix` plus the setting in upper case, with
    /// `_` for dots: `MILLSTREAM_STREAM_THREADS`, `MILLSTREAM_COMMIT_INTERVAL_MS`, `MILLSTREAM_SASL_PASSWORD`. Empty
    /// variables count as unset, but an empty `HTTP_TOKEN` is an error. The names of [client tags](Self::client_tag)
    /// are converted to lower case.
    ///
    /// # Errors
    /// One `Configuration` error lists every problem, as for [`read_file`](Self::read_file).
    pub fn read_env(self, prefix: &str) -> Result<Self> {
        apply::apply(self, environment::read(prefix, std::env::vars_os()))
    }

    /// Returns a warning for each loaded setting that has no effect because it is unknown or specific to Java. A
    /// warning names the file or variable and the reason. The warnings are also logged once.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }
}

/// Removes one pair of enclosing quotes.
fn unquoted(value: &str) -> &str {
    let inner = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    let found = ['"', '\'']
        .into_iter()
        .find_map(|quote: char| inner(quote).filter(|inner| !inner.contains(quote)));
    found.unwrap_or(value)
}
