//! Sources and sinks, which copy between topics and other systems. The crate `millstream-connectors` has adapters.
//!
//! A topology reads and writes only topics. A [`Source`] fills one, and a [`Sink`] publishes one. An adapter only talks to
//! its system: the runtime decides which instance runs it, commits its progress and retries after a failure.

mod error;
mod options;
mod sink;
mod source;
pub(crate) mod status;

pub use error::{ConnectError, ConnectErrorKind};
pub use options::{SinkOptions, SourceOptions};
pub use sink::{Sink, SinkPartition, SinkRecord, SinkWriter};
pub use source::{Batch, Limit, Message, Recovery, Source, SourceReader};
