//! Sources and sinks, which copy data between Kafka topics and external systems.
//!
//! A topology reads and writes only topics. A [`Source`] copies messages into a topic, and a [`Sink`] copies a topic to
//! an external system. An *adapter* implements one of these traits; `millstream-connectors` has several. It only talks
//! to its system. The runtime decides which instance runs it, commits its progress and retries after a failure.

mod error;
mod options;
mod sink;
mod source;
pub(crate) mod status;

pub use error::{ConnectError, ConnectErrorKind};
pub use options::{SinkOptions, SourceOptions};
pub use sink::{Sink, SinkPartition, SinkRecord, SinkWriter};
pub use source::{Batch, Limit, Message, Recovery, Source, SourceReader};
