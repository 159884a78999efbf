//! The builder methods for sources and sinks.

use super::KafkaStreamsBuilder;
use crate::connect::{SinkOptions, SourceOptions};

impl KafkaStreamsBuilder {
    /// Copies the messages of another system to a topic. `source` is an adapter, or [`SourceOptions`]. Every instance must
    /// have the same sources. Messages are written in transactions, so this also sets
    /// [`read_committed`](Self::read_committed), which other readers of the topic need too.
    ///
    /// Start-up fails if the topic is missing, or if the adapter rejects its settings or cannot reach its system.
    #[doc(alias = "SourceConnector")]
    pub fn source(mut self, topic: impl Into<String>, source: impl Into<SourceOptions>) -> Self {
        self.connectors.sources.push((topic.into(), source.into()));
        self.read_committed(true)
    }

    /// Publishes the committed records of a topic to another system. `sink` is an adapter, or [`SinkOptions`]. Every instance
    /// must have the same sinks. A record that the system rejects goes to the production [handler](Self::handlers).
    ///
    /// Start-up fails if the topic is missing or the adapter rejects its settings. An unreachable system only makes the sink lag.
    #[doc(alias = "SinkConnector")]
    pub fn sink(mut self, topic: impl Into<String>, sink: impl Into<SinkOptions>) -> Self {
        self.connectors.sinks.push((topic.into(), sink.into()));
        self
    }
}
