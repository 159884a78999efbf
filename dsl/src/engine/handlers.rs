//! Error handlers, which decide whether a deserialization, processing or production error skips the record or stops the
//! task.
use std::sync::Arc;

use millstream_state::Headers;

use super::ProcessError;

/// The decision of an error handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// Stop the task with the error.
    Fail,
    /// Count the record as dropped and continue.
    Continue,
}

/// The origin of a failed record.
pub struct ErrorContext<'a> {
    /// `<subtopology>_<partition>`
    pub task_id: &'a str,
    /// The operator that failed.
    pub node: &'a str,
    /// The source topic. It is `None` inside a punctuation and for a *deferred result*, which is output that time
    /// triggers: a timer, an expired row, a final window or an unmatched join record.
    pub topic: Option<&'a str>,
    /// The source partition. It is the task's partition for a deferred result, and -1 inside a punctuation.
    pub partition: i32,
    /// Source offset; -1 without a topic.
    pub offset: i64,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    /// Headers of the record.
    pub headers: &'a Headers,
    /// Key bytes of the source record or the deferred result, where they are known.
    pub source_key: Option<&'a [u8]>,
    /// Value bytes of the source record, where they are known.
    pub source_value: Option<&'a [u8]>,
}
millstream_record::opaque_debug!(ErrorContext<'a>);

/// Handles records that cannot be deserialized. Kafka Streams: `DeserializationExceptionHandler`.
pub trait DeserializationHandler: Send + Sync {
    /// Decides whether to drop the record or stop the task.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::engine::{DeserializationHandler, ErrorContext, ProcessError, Response};
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let topology = builder.build()?;
    /// /// Skips invalid records of old producers.
    /// struct OldOnes;
    /// impl DeserializationHandler for OldOnes {
    ///     fn on_deserialization_error(&self, context: &ErrorContext<'_>, _: &ProcessError) -> Response {
    ///         if context.timestamp < 1_000 { Response::Continue } else { Response::Fail }
    ///     }
    /// }
    /// let handlers = Handlers { deserialization: std::sync::Arc::new(OldOnes), ..Handlers::default() };
    /// let driver = TopologyTestDriver::builder(&topology).handlers(handlers).build()?;
    /// let text = driver.input("in", StringSerde, StringSerde)?;
    /// assert!(text.at_ms(999).pipe("a", "no number").is_ok());
    /// assert!(text.at_ms(1_000).pipe("a", "no number").is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn on_deserialization_error(&self, context: &ErrorContext<'_>, error: &ProcessError) -> Response;
    /// Whether the handler never skips a record.
    #[doc(hidden)]
    fn always_fails(&self) -> bool {
        false
    }
}
/// Handles records on which an operator failed. Kafka Streams: `ProcessingExceptionHandler`.
///
/// A sink error (a failed topic extractor or partitioner, or a production handler that chose to fail) counts as an
/// error of the upstream operator. That operator stops processing the record, and later sinks do not receive it. A sink
/// directly after a source has no such operator, so its error stops the task.
pub trait ProcessingHandler: Send + Sync {
    /// Decides whether to drop the record or stop the task.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::engine::{ErrorContext, ProcessError, ProcessingHandler, Response};
    /// let builder = StreamsBuilder::exact();
    /// let numbers = builder.stream::<String, String>("in");
    /// numbers.try_map_values_with(|text| text.parse::<i64>(), "parse").to("out");
    /// let topology = builder.build()?;
    /// /// Skips parse errors; any other error fails the task.
    /// struct Lenient;
    /// impl ProcessingHandler for Lenient {
    ///     fn on_processing_error(&self, context: &ErrorContext<'_>, _: &ProcessError) -> Response {
    ///         if context.node == "parse" { Response::Continue } else { Response::Fail }
    ///     }
    /// }
    /// let handlers = Handlers { processing: std::sync::Arc::new(Lenient), ..Handlers::default() };
    /// let driver = TopologyTestDriver::builder(&topology).handlers(handlers).build()?;
    /// let input = driver.input("in", StringSerde, StringSerde)?;
    /// input.pipe("a", "seven")?;
    /// input.pipe("a", "7")?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [7]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn on_processing_error(&self, context: &ErrorContext<'_>, error: &ProcessError) -> Response;
    /// Whether the response is known to be `Fail`.
    #[doc(hidden)]
    fn always_fails(&self) -> bool {
        false
    }
}
/// Handles records that cannot be produced. Kafka Streams: `ProductionExceptionHandler`. If it returns
/// [`Response::Fail`], the [`ProcessingHandler`] is also called, except for store updates that are too large for the
/// changelog.
pub trait ProductionHandler: Send + Sync {
    /// Decides whether to drop the record or stop the task.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::{engine::{ErrorContext, ProcessError, ProductionHandler, Response}, serde::SerdeError};
    /// let builder = StreamsBuilder::exact();
    /// /// Rejects negative numbers.
    /// #[derive(Clone, Copy)]
    /// struct Positive;
    /// impl Serde<i64> for Positive {
    ///     fn serialize(&self, n: &i64, out: &mut Vec<u8>) -> Result<(), SerdeError> {
    ///         if *n < 0 { Err(SerdeError::new("negative")) } else { I64Serde.serialize(n, out) }
    ///     }
    ///     fn deserialize(&self, bytes: &[u8]) -> Result<i64, SerdeError> {
    ///         I64Serde.deserialize(bytes)
    ///     }
    /// }
    /// struct LeaveOut;
    /// impl ProductionHandler for LeaveOut {
    ///     fn on_production_error(&self, _: &ErrorContext<'_>, _: &ProcessError) -> Response {
    ///         Response::Continue
    ///     }
    /// }
    /// builder.stream::<String, i64>("in").to(Produced::topic("out").value_serde(Positive));
    /// let topology = builder.build()?;
    /// let handlers = Handlers { production: std::sync::Arc::new(LeaveOut), ..Handlers::default() };
    /// let driver = TopologyTestDriver::builder(&topology).handlers(handlers).build()?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// for n in [-1, 1] {
    ///     input.pipe("a", n)?;
    /// }
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [1]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn on_production_error(&self, context: &ErrorContext<'_>, error: &ProcessError) -> Response;
    /// Whether the response is known to be `Fail`.
    #[doc(hidden)]
    fn always_fails(&self) -> bool {
        false
    }
}

/// Handles every kind of error of one source's records; see [`Consumed::on_error`](crate::stream::Consumed::on_error).
/// Closures implement it.
pub trait ErrorHandler: Send + Sync {
    /// Decides whether to drop the record or stop the task.
    fn on_error(&self, context: &ErrorContext<'_>, error: &ProcessError) -> Response;
}
impl<F: Fn(&ErrorContext<'_>, &ProcessError) -> Response + Send + Sync> ErrorHandler for F {
    fn on_error(&self, context: &ErrorContext<'_>, error: &ProcessError) -> Response {
        self(context, error)
    }
}

/// Logs the error and stops the task. This is the default for all handlers.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogAndFail;
/// Logs the error, drops the record and continues.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogAndContinue;

macro_rules! log_handlers {
    ($($t:ident :: $method:ident $(+ $always:ident)?),*) => {$(
        impl $t for LogAndFail {
            fn $method(&self, context: &ErrorContext<'_>, error: &ProcessError) -> Response {
                tracing::error!(task = context.task_id, topic = context.topic, partition = context.partition, offset = context.offset, %error, "record failed");
                Response::Fail
            }
            $(fn $always(&self) -> bool {
                true
            })?
        }
        impl $t for LogAndContinue {
            fn $method(&self, context: &ErrorContext<'_>, error: &ProcessError) -> Response {
                // The task warns once a minute, with a count.
                tracing::debug!(task = context.task_id, topic = context.topic, partition = context.partition, offset = context.offset, %error, "record dropped");
                Response::Continue
            }
        }
    )*};
}
log_handlers!(
    ErrorHandler::on_error,
    DeserializationHandler::on_deserialization_error + always_fails,
    ProcessingHandler::on_processing_error + always_fails,
    ProductionHandler::on_production_error + always_fails
);

/// The error handlers of an application. By default they all fail, as in Kafka Streams.
///
/// The content of a dead letter depends on what failed:
///
/// - **An input record, or an update that leaves a cache or a buffer.** The key, value, topic, partition and offset of
///   the source record. A buffer keeps the value only in memory.
/// - **A timer, an expired row, a final window or an unmatched join record.** Its own key and timestamp and the task's
///   partition, without a value, topic or offset.
/// - **A record of a global table.** Unless the source has its own topic, each instance writes one whenever it reads
///   the record, outside any transaction. If that fails, it logs a warning.
#[derive(Clone)]
pub struct Handlers {
    /// Handles deserialization errors.
    pub deserialization: Arc<dyn DeserializationHandler>,
    /// Handles operator errors.
    pub processing: Arc<dyn ProcessingHandler>,
    /// Whether `processing` also handles errors in global tables, which are otherwise fatal. Default: false. In an exact
    /// topology, it always handles a row that cannot be serialized and read back.
    pub processing_of_global_tables: bool,
    /// Handles production errors.
    pub production: Arc<dyn ProductionHandler>,
    /// Receives the records that a handler skips, with their source bytes and `__streams.errors.*` headers. It must exist at
    /// start-up. A record that stops the instance is read again after the restart, and its letter is aborted with its
    /// transaction; only at-least-once and the test driver keep that letter.
    ///
    /// A letter has the current time, and the record's timestamp in the header `millstream.message.timestamp`.
    /// An oversized dead letter omits the parts listed in its `millstream.payload.omitted` header.
    pub dead_letter_topic: Option<Arc<str>>,
    /// Keep a copy of each source record's bytes, so that `ErrorContext` shows them to the processing handler.
    /// Implied by `dead_letter_topic`.
    pub keep_source_bytes: bool,
}
millstream_record::opaque_debug!(Handlers);

impl Default for Handlers {
    fn default() -> Self {
        Self {
            deserialization: Arc::new(LogAndFail),
            processing: Arc::new(LogAndFail),
            production: Arc::new(LogAndFail),
            processing_of_global_tables: false,
            dead_letter_topic: None,
            keep_source_bytes: false,
        }
    }
}
