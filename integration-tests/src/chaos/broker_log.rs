//! Detects a running broker whose group coordinator has failed, so that the harness can restart it.
//!
//! After all brokers were killed, Kafka 4.3.1 has been seen to load a partition of `__consumer_offsets` twice
//! concurrently and fail ("Failed to load metadata from __consumer_offsets-1 ... Group r11-11 is not a streams group").
//! The broker then returns NOT_COORDINATOR for the groups of that partition, and no other broker takes over. After the
//! broker is restarted, the partition's next leader loads the same log successfully.

use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::path::Path;

use super::ChaosResult;

const LOAD_FAILURE: &str = "Failed to load metadata from __consumer_offsets";

/// The read position in a broker's log file.
#[derive(Clone, Copy, Default)]
pub(super) struct LogPosition(u64);

impl LogPosition {
    /// Returns whether the broker has logged a failure to load a group partition since the last call.
    pub(super) fn has_load_failure(&mut self, log: &Path) -> ChaosResult<bool> {
        let mut file = BufReader::new(File::open(log)?);
        file.seek(SeekFrom::Start(self.0))?;
        let (mut line, mut found) = (Vec::new(), false);
        loop {
            line.clear();
            let read = file.read_until(b'\n', &mut line)?;
            // Leave an incomplete line for the next call.
            if line.last() != Some(&b'\n') {
                return Ok(found);
            }
            self.0 += read as u64;
            found |= String::from_utf8_lossy(&line).contains(LOAD_FAILURE);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn load_failure_is_reported_once_when_its_line_is_complete() {
        let mut log = tempfile::NamedTempFile::new().unwrap();
        let mut position = LogPosition::default();
        writeln!(log, "INFO starting").unwrap();
        assert!(!position.has_load_failure(log.path()).unwrap());
        write!(log, "ERROR CoordinatorRuntime {LOAD_FAILURE}-1 with epoch 23").unwrap();
        assert!(!position.has_load_failure(log.path()).unwrap());
        writeln!(log, " due to something").unwrap();
        assert!(position.has_load_failure(log.path()).unwrap());
        assert!(!position.has_load_failure(log.path()).unwrap());
    }
}
