//! The builder methods for sources and sinks.

use super::KafkaStreamsBuilder;
use crate::connect::{SinkOptions, SourceOptions};

impl KafkaStreamsBuilder {
    /// Copies the messages of another system to a topic. `source` is an adapter, or [`SourceOptions`]. Every instance must
    /// have the same sources. Messages are written in transactions, so every reader of the topic needs
    /// [`read_committed`](Self::read_committed), which is the default here.
    ///
    /// Start-up fails if the topic is missing, or if the adapter rejects its settings or cannot reach its system.
    ///
    /// # Operation
    ///
    /// - Split `i` runs with task `i mod n` of the first sub-topology that uses the topic. A new owner fences the
    ///   previous one. In a rolling deployment, a new split starts once its task is on a new instance, and only new
    ///   instances hold back event time for it.
    /// - A split is `starting`, `running`, `paused` by `max_lag`, or `retrying`. It holds at most two batches of 10,000
    ///   messages or 4 MiB.
    /// - A lost connection, or a call that takes a minute, is retried after 0.1 s to 5 s. Start-up retries for
    ///   `startup_timeout`. Any other error stops the instance.
    /// - `until_caught_up` and `finish` wait until all splits have stored what their systems had at the call. For a
    ///   split on another instance, this compares the clocks of the two.
    /// - `close` gives the batch in flight 5 s. `pause` affects only the topology.
    /// - An idle source commits its position every 2 s, or every 0.5 s with `EventTime::ordered()` or
    ///   `close_when_idle`.
    ///
    /// While Kafka rejects writes, a source keeps its connection and retries the same batch, so it uses up no delivery
    /// of a message. If the group has not accepted a heartbeat for `transaction_timeout` plus 5 s, the source also
    /// releases its messages to a possible new owner. It then receives no more until that batch is committed.
    ///
    /// # Stored IDs
    ///
    /// A message ID is kept in `APP-millstream-positions` for the adapter's redelivery window, and for at least four
    /// further batches. The last 65,536 IDs of a closed connection are kept for a day, because a paused process may
    /// still hold the messages. An ID takes 16 bytes in the topic and about 60 in memory. A new owner reads the whole
    /// topic.
    #[doc(alias = "SourceConnector")]
    pub fn source(mut self, topic: impl Into<String>, source: impl Into<SourceOptions>) -> Self {
        self.connectors.sources.push((topic.into(), source.into()));
        self
    }

    /// Publishes the committed records of a topic to another system. `sink` is an adapter, or [`SinkOptions`]. Every instance
    /// must have the same sinks. A record that the system rejects goes to the production [handler](Self::handlers).
    ///
    /// Start-up fails if the topic is missing or the adapter rejects its settings. An unreachable system only makes the sink lag.
    ///
    /// # Operation
    ///
    /// Partitions are assigned, retried and closed like the splits of a [`source`](Self::source). Each holds at most
    /// two batches of 1,000 records or about 4 MiB, and commits its offset to the group `APP-sink-NAME`.
    /// `until_caught_up` and `finish` wait until the results are published.
    ///
    /// - If the target stores the offset with the data, each record is applied once. Otherwise a failure can repeat
    ///   records, and an earlier one can arrive after a later one.
    /// - If the target is full, or a write fails in part, the sink continues with the unwritten records. A queue can
    ///   accept a record after an earlier one has failed. If both have one key, the later one is sent again, so the key
    ///   ends with its newest value.
    /// - If the target loses its last writes and their offset, they are written again. An idle partition checks every 5
    ///   s.
    /// - If the target loses the offset altogether, the sink warns. In an exact topology, a target that keeps the last
    ///   value of each key then gets all retained records again, old values first. Any other sink continues from its
    ///   group.
    /// - Kafka expires the offsets of a sink that has not run for `offsets.retention.minutes`. Without an offset in the
    ///   target, it then starts from the beginning.
    ///
    /// Under `StreamsBuilder::like_kafka_streams()`, several tasks can write one key after a key change, so its last record may not be
    /// its newest. Call `repartition()` before `to`, with `EventTime::ordered()`. Start-up warns if that is missing for
    /// a target that keeps only the last value.
    #[doc(alias = "SinkConnector")]
    pub fn sink(mut self, topic: impl Into<String>, sink: impl Into<SinkOptions>) -> Self {
        self.connectors.sinks.push((topic.into(), sink.into()));
        self
    }
}
