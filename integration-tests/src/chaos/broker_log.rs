//! Detects known faults of Kafka in a broker's log, so that they are not attributed to the application.
//! `docs/guarantee-details.md` describes them.

use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::path::Path;

use super::ChaosResult;

/// The broker then returns NOT_COORDINATOR for the groups of that partition until it is restarted.
const LOAD_FAILURE: &str = "Failed to load metadata from __consumer_offsets";

/// Returns whether a transaction coordinator has skipped a marker of this application, because a partition had no
/// leader (KAFKA-20734). The broker logs the same line for a deleted topic.
pub(super) fn has_skipped_marker(log: &str, application_id: &str) -> bool {
    let transaction = format!("transaction markers for {application_id}-");
    log.lines()
        .any(|line| line.contains("Couldn't find leader endpoint") && line.contains(&transaction))
}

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
    fn skipped_marker_counts_only_for_its_application() {
        let log = "INFO Sending transaction markers for r16-2-caa967fb-1\n\
            INFO Couldn't find leader endpoint for partitions Set(__consumer_offsets-1) while trying to send \
            transaction markers for r16-16-caa967fb-1, these partitions are likely deleted already\n";
        assert!(has_skipped_marker(log, "r16-16"));
        assert!(!has_skipped_marker(log, "r16-1"));
        assert!(!has_skipped_marker(log, "r16-2"));
    }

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
