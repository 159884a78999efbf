//! Records, error handlers and processor wrappers, and the internal engine that runs the operator graph of a task.
mod acknowledged;
pub(crate) mod backfill;
pub(crate) mod caches;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod call_place;
mod call_timer;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod calls;
pub(crate) mod collector;
pub(crate) mod context;
#[allow(missing_docs, reason = "public only in `internal`")]
mod current_record;
pub(crate) mod dead_letter;
pub(crate) mod deadlines;
pub(crate) mod disorder;
mod dropped;
mod effects;
mod encoded;
pub(crate) mod environment;
pub(crate) mod error;
mod error_routing;
pub(crate) mod exact;
pub(crate) mod factory;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod following;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod graph;
mod handlers;
pub(crate) mod heap;
pub(crate) mod history;
mod inherited;
mod key_reuse;
pub(crate) mod lanes;
pub(crate) mod marks;
pub(crate) mod mutants;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod options;
pub(crate) mod pace;
pub(crate) mod partitioning;
pub(crate) mod placement;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod poll;
mod punctuation;
pub(crate) mod raw;
pub(crate) mod receiver;
mod record;
pub(crate) mod repeats;
mod replay;
pub(crate) mod requests;
mod shared;
pub(crate) mod source;
pub(crate) mod source_errors;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod time;
mod topic;
#[allow(missing_docs, reason = "public only in `internal`")]
pub(crate) mod versioned_tables;
pub(crate) mod warnings;
mod wrapper;

#[doc(inline)]
pub use calls::CallMetrics;
pub use context::TaskContext;
pub(crate) use current_record::copy_into;
pub use dropped::{DropReason, DroppedRecords};
pub(crate) use error::HandlerState;
pub use error::{BoxError, ProcessError, ProcessErrorKind, ProcessResult, with_causes};
pub use handlers::{
    DeserializationHandler, ErrorContext, ErrorHandler, Handlers, LogAndContinue, LogAndFail, ProcessingHandler,
    ProductionHandler, Response,
};
pub(crate) use key_reuse::KeyReuse;
pub(crate) use partitioning::salt_for_hash;
pub use punctuation::{Cancellable, PunctuationType, Punctuator};
pub use raw::{HeaderSource, RawHeaders, RawRecord};
pub use record::{Change, Record};
pub(crate) use source::{SourceWrapper, WrappedSource};
pub(crate) use source_errors::ErrorsByTopic;
pub(crate) use time::{grace, schedule};
pub use topic::{InternalTopic, OffsetReset, TopicRef};
pub use wrapper::{Around, ProcessorWrapper, WrappedPunctuation, WrappedRecord};

// Public only for the runtime and for tests.
pub(crate) use self::{
    caches::TableCache,
    collector::{Collector, CollectorError, NoOutput, OutgoingRecord, SinkIndex, SinkTopic},
    deadlines::Deadlines,
    disorder::DisorderLog,
    environment::TaskEnvironment,
    factory::{AnyPort, NodeFactory, NodeScope, port, table_port},
    graph::{SourceIndex, TaskGraph},
    lanes::lane_steps,
    marks::Marks,
    options::{GraphOptions, GraphPart},
    partitioning::{murmur2, partition_of_hash},
    raw::{Announcements, Upcoming},
    receiver::{Children, Receiver, StreamPort, TableChildren, TableReceiver},
    source::{Skipped, SourceFactory, SourcePort},
    source_errors::SourceErrors,
    time::{Clocks, held::Held, schedule::DueUntil, stamp::Stamp},
    versioned_tables::CompleteUntil,
};
