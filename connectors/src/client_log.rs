//! Keeps credentials out of the logs of client crates, which write to the application's `log` logger.

use millstream::connect::ConnectError;

/// Fails if the level `trace` is enabled for the `module` of a client, which then dumps its requests.
pub(crate) fn require_no_trace(module: &str) -> Result<(), ConnectError> {
    match log::log_enabled!(target: module, log::Level::Trace) {
        false => Ok(()),
        true => Err(ConnectError::fatal(format!(
            "the log target `{module}` writes credentials at the level `trace`; add `{module}=debug` to the log filter"
        ))),
    }
}
