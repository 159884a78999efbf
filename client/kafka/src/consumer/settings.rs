//! The fetch settings of the native consumer.
use kafka_protocol::protocol::StrBytes;
use millstream_cluster::Result;

use crate::connection::{Properties, errors::fatal};

/// The largest value that the protocol can encode.
const MAX_VALUE: usize = i32::MAX as usize;

/// The upper limit of `fetch.wait.max.ms`, which keeps it well below the request timeout.
const MAX_WAIT_MS: usize = 5_000;

/// The fetch settings. The defaults minimize the cost for 100-byte records, and bound the memory for many partitions.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    /// How long a broker waits for `min_bytes`.
    pub(super) wait_ms: i32,
    pub(super) min_bytes: i32,
    /// Whether the user has set either, and so decides how long records accumulate.
    pub(super) has_own_waiting: bool,
    /// The fetch size per partition. A partition is fetched again once it has at most this many bytes buffered.
    pub(super) partition_bytes: usize,
    /// The maximum size of a response.
    pub(super) response_bytes: usize,
    /// The memory limit for responses with unconsumed records. Above it, only partitions with an empty buffer are
    /// fetched.
    pub(super) max_buffered_bytes: usize,
    /// The `client.rack`, or empty.
    pub(super) rack: StrBytes,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            wait_ms: 500,
            min_bytes: 1,
            has_own_waiting: false,
            partition_bytes: 1 << 20,
            response_bytes: 4 << 20,
            max_buffered_bytes: 64 << 20,
            rack: StrBytes::default(),
        }
    }
}

impl Settings {
    /// With only one partition, a long wait delays no other fetch. Its records are small, and results wait for each.
    /// The wait exceeds the interval of an idle instance's reports, so each of those costs one fetch.
    pub(crate) fn for_listener(&self) -> Self {
        Self {
            wait_ms: 5_500,
            min_bytes: 1,
            ..self.clone()
        }
    }

    /// How long a healthy broker may delay its response to a fetch.
    pub(crate) fn max_wait(&self) -> std::time::Duration {
        std::time::Duration::from_millis(self.wait_ms.unsigned_abs().into())
    }

    /// Reads `fetch.wait.max.ms`, `fetch.min.bytes`, `max.partition.fetch.bytes`, `fetch.max.bytes`,
    /// `queued.max.messages.kbytes` and `client.rack`, under librdkafka's or Java's names. Values with the `consumer.`
    /// prefix take precedence.
    ///
    /// # Errors
    /// `Fatal` for a value that is not a number or is out of range.
    pub(crate) fn from_properties(properties: &Properties) -> Result<Self> {
        let number = |name: &str, min: usize, default: usize| {
            let Some(value) = properties.get_scoped("consumer.", name) else {
                return Ok(default);
            };
            let parsed = value.trim().parse::<usize>().ok();
            let number = parsed.filter(|number| (min..=MAX_VALUE).contains(number));
            number.ok_or_else(|| fatal(0, format!("{name} is not a number from {min} to {MAX_VALUE}")))
        };
        let default = Self::default();
        // librdkafka also calls this `fetch.message.max.bytes`.
        let partition_bytes = number("max.partition.fetch.bytes", 1024, default.partition_bytes)?;
        let wait_ms = number("fetch.wait.max.ms", 0, default.wait_ms as usize)?;
        if wait_ms > MAX_WAIT_MS {
            tracing::warn!("fetch.wait.max.ms (fetch.max.wait.ms) is limited to {MAX_WAIT_MS}");
        }
        Ok(Self {
            wait_ms: wait_ms.min(MAX_WAIT_MS) as i32,
            min_bytes: number("fetch.min.bytes", 1, default.min_bytes as usize)? as i32,
            has_own_waiting: ["fetch.wait.max.ms", "fetch.min.bytes"]
                .iter()
                .any(|name| properties.get_scoped("consumer.", name).is_some()),
            partition_bytes: number("fetch.message.max.bytes", 1024, partition_bytes)?,
            response_bytes: number("fetch.max.bytes", 1024, default.response_bytes)?,
            max_buffered_bytes: number("queued.max.messages.kbytes", 1, default.max_buffered_bytes >> 10)? << 10,
            rack: properties
                .get_scoped("consumer.", "client.rack")
                .map_or_else(StrBytes::default, |rack| StrBytes::from_string(rack.to_owned())),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Properties, Settings};
    use crate::tests::owned;

    #[test]
    fn consumer_prefix_takes_precedence_and_invalid_values_are_named() {
        let read = |set: &[(&str, &str)]| Settings::from_properties(&Properties::read(&owned(set)).unwrap());
        let set = [
            ("fetch.wait.max.ms", "7"),
            ("consumer.fetch.wait.max.ms", "9"),
            ("fetch.min.bytes", "5"),
        ];
        let settings = read(&set).unwrap();
        assert_eq!(
            (settings.wait_ms, settings.min_bytes, settings.partition_bytes),
            (9, 5, 1 << 20)
        );
        for bad in [
            ("fetch.min.bytes", "0"),
            ("fetch.max.bytes", "x"),
            ("fetch.wait.max.ms", "-1"),
        ] {
            let message = read(&[bad]).unwrap_err().message;
            assert!(message.starts_with(bad.0), "{message}");
        }
    }
}
