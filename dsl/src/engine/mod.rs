//! The execution engine: typed edges, the task context, the operator graph and error handlers.
mod acknowledged;
mod caches;
mod call_timer;
#[doc(hidden)]
pub mod calls;
mod collector;
mod context;
mod dead_letter;
pub(crate) mod deadlines;
mod dropped;
mod effects;
mod encoded;
mod environment;
mod error;
pub(crate) mod factory;
pub(crate) mod graph;
mod handlers;
pub(crate) mod heap;
#[doc(hidden)]
pub mod mutants;
pub(crate) mod poll;
mod punctuation;
mod raw;
pub(crate) mod receiver;
mod record;
mod saved_time;
pub(crate) mod schedule;
mod shared;
mod source;
pub(crate) mod time;
mod topic;
pub(crate) mod warnings;
mod wrapper;

// Re-exported for compatibility.
pub use crate::topology::{StoreDefinition, Subtopology, Topology};
pub use caches::TableCache;
#[doc(inline)]
pub use calls::CallMetrics;
pub use collector::{Collector, CollectorError, OutgoingRecord, SinkIndex, SinkTopic};
pub use context::TaskContext;
pub use dropped::{DropReason, DroppedRecords};
pub use environment::TaskEnvironment;
pub(crate) use error::Asked;
pub use error::{BoxError, ProcessError, ProcessErrorKind, ProcessResult, with_causes};
pub use factory::{AnyPort, NodeFactory, NodeScope, port, table_port};
pub use graph::{SourceIndex, TaskGraph};
pub use handlers::{
    DeserializationHandler, ErrorContext, Handlers, LogAndContinue, LogAndFail, ProcessingHandler, ProductionHandler,
    Response,
};
pub use poll::Holding;
pub use punctuation::{Cancellable, PunctuationType, Punctuator};
pub use raw::{HeaderSource, RawHeaders, RawRecord, Upcoming};
pub use receiver::{Children, Receiver, StreamPort, TableChildren, TablePort, TableReceiver};
pub use record::{Change, Record};
pub use source::{SourceFactory, SourcePort};
pub use time::Timing;
pub use topic::{InternalTopic, OffsetReset, TopicRef};
pub use wrapper::{Around, ProcessorWrapper, WrappedPunctuation, WrappedRecord};
