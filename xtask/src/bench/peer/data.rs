//! A workload's input and output topics, which the peer's programs fill, clear and compare.
use serde_json::Value;

use crate::bench::processes::Peer;
use crate::run::Result;

/// The input of a workload.
#[derive(Clone, Debug)]
pub(crate) struct Data {
    /// The topic prefix.
    pub(crate) name: String,
    /// The topology's name in both applications.
    pub(crate) topology: &'static str,
    pub(crate) records: u64,
    pub(crate) keys: u64,
    pub(crate) partitions: u32,
}

impl Data {
    /// Creates the topics and fills the input.
    pub(crate) fn load(&self, peer: &Peer) -> Result {
        let (records, keys) = (self.records.to_string(), self.keys.to_string());
        let partitions = self.partitions.to_string();
        let line = [
            "load",
            self.topology,
            "--name",
            &self.name,
            "--records",
            &records,
            "--keys",
            &keys,
            "--partitions",
            &partitions,
        ];
        peer.run(&line)
    }

    /// Empties the output.
    pub(crate) fn reset(&self, peer: &Peer) -> Result {
        peer.run(&["reset", self.topology, "--name", &self.name])
    }

    /// Returns a digest of the output: the number of records or keys, and checksums that include timestamps.
    ///
    /// `latency` has no digest, because its values are times.
    pub(crate) fn digest(&self, peer: &Peer) -> Result<String> {
        if self.topology == "latency" {
            return Ok(String::new());
        }
        let line = peer.line(&["check", self.topology, "--name", &self.name])?;
        Ok(digest(&line))
    }
}

fn digest(line: &Value) -> String {
    let text = |field: &str| line[field].as_str().unwrap_or("?").to_owned();
    let count = if line["keys"].is_null() {
        &line["records_read"]
    } else {
        &line["keys"]
    };
    format!(
        "{count} {} {} {}",
        text("digest_sum"),
        text("digest_xor"),
        text("digest_with_time_sum")
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::digest;

    #[test]
    fn tables_are_compared_by_key_and_streams_by_record() {
        let sums = json!({"records_read": 9, "digest_sum": "a", "digest_xor": "b", "digest_with_time_sum": "c"});
        assert_eq!(digest(&sums), "9 a b c");
        let mut table = sums;
        table["keys"] = json!(4);
        assert_eq!(digest(&table), "4 a b c");
    }
}
