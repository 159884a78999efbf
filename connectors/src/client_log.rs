//! Keeps credentials and payloads out of the logs of client crates, which write to the application's `log` logger.

use log::Level;
use millstream::connect::ConnectError;

/// Fails if the log target `module` is enabled at `level`. At that level, the client crate logs its raw traffic.
pub(crate) fn require_disabled(module: &str, level: Level) -> Result<(), ConnectError> {
    let highest = if level == Level::Trace { "debug" } else { "info" };
    match log::log_enabled!(target: module, level) {
        false => Ok(()),
        true => Err(ConnectError::fatal(format!(
            "the log target `{module}` writes credentials or payloads at the level {level}; add `{module}={highest}` to \
             the log filter"
        ))),
    }
}
