//! Processing errors, and the operator in which they occurred.
use std::{any::Any, error::Error, sync::Arc};

/// Any error of user code.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// The result of processing a record in an operator and its descendants. The error handlers have normally seen an
/// `Err` already, and it stops the task. A sink error is the exception. It first propagates out of the operator before
/// the sink, and the caller of that operator passes it to the processing handler.
pub type ProcessResult = Result<(), Box<ProcessError>>;

/// A processing error and the operator in which it occurred.
#[derive(Debug, thiserror::Error)]
#[error("{kind:?} in {node}: {message}")]
pub struct ProcessError {
    /// The category of a processing error.
    pub kind: ProcessErrorKind,
    /// Name of the operator.
    pub node: Arc<str>,
    /// Details, without payload.
    pub message: String,
    /// The cause.
    #[source]
    pub source: Option<BoxError>,
    pub(crate) handler_state: HandlerState,
    pub(crate) input: Option<Input>,
    /// The kind of handler that could have skipped the record, if one was asked.
    pub(crate) skipping_handler: Option<super::DropReason>,
}

/// The source record that was being processed when an error occurred.
#[derive(Debug)]
pub(crate) struct Input {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

/// Tracks whether the handlers have seen an error, so that they see each one exactly once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandlerState {
    /// Not yet handled. The operator in which it occurred calls the handlers.
    Unhandled,
    /// Raised in a sink, and not yet seen by the processing handler. The operator before the sink abandons the record.
    InSink,
    /// A sink error that has propagated out of the operator before the sink. The processing handler is called next.
    UpstreamOfSink,
    /// Already handled, or no handler applies. The task stops.
    Handled,
    /// Not a failure: the record must be retried later.
    Deferred,
}

/// The category of a processing error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProcessErrorKind {
    /// A source record could not be deserialized.
    Deserialization,
    /// A key or value could not be serialized.
    Serialization,
    /// A user function returned an error.
    UserFunction,
    /// A user function panicked.
    Panic,
    /// A record has a negative timestamp.
    InvalidTimestamp,
    /// A state store failed, or holds a row that cannot be deserialized.
    Store,
    /// A processor passed an invalid argument, for example to a store.
    InvalidArgument,
    /// An operator that stores records by key received a null key.
    NullKey,
    /// A suppression buffer is full and is configured to shut down.
    BufferFull,
    /// `forward_to` named an operator that is not a child.
    UnknownChild,
    /// A processor requested a store that is not connected or has a different type.
    StoreNotConnected,
    /// A record could not be produced.
    Production,
    /// Anything else.
    Other,
}

impl ProcessError {
    /// Creates an error without a cause.
    pub fn new(kind: ProcessErrorKind, node: &Arc<str>, message: impl Into<String>) -> Box<Self> {
        Box::new(Self {
            kind,
            node: node.clone(),
            message: message.into(),
            source: None,
            handler_state: HandlerState::Unhandled,
            input: None,
            skipping_handler: None,
        })
    }
    /// Creates an error with a cause.
    pub fn caused(kind: ProcessErrorKind, node: &Arc<str>, source: impl Into<BoxError>) -> Box<Self> {
        let source: BoxError = source.into();
        let mut error = Self::new(kind, node, source.to_string());
        error.source = Some(source);
        error
    }
    /// Returns the failed record's topic, partition and offset. `None` in a punctuation, or before the error has left
    /// its operator.
    pub fn input_record(&self) -> Option<(&str, i32, i64)> {
        let input = self.input.as_ref()?;
        Some((&input.topic, input.partition, input.offset))
    }
    /// Marks the error as raised in a sink, so that it counts as an error of the upstream operator.
    pub(crate) fn in_sink(mut self: Box<Self>) -> Box<Self> {
        self.handler_state = HandlerState::InSink;
        self
    }
    /// Makes the error stop the task without a call of a handler.
    pub(crate) fn unskippable(mut self: Box<Self>, reason: &str) -> Box<Self> {
        self.handler_state = HandlerState::Handled;
        self.message = format!("{}; no handler can skip this, because {reason}", self.message);
        self
    }
    pub(crate) fn panicked(node: &Arc<str>, payload: &(dyn Any + Send)) -> Box<Self> {
        let text = payload
            .downcast_ref::<&str>()
            .map(|s| (*s).to_owned())
            .or_else(|| payload.downcast_ref::<String>().cloned())
            .unwrap_or_else(|| "a panic without a message".to_owned());
        Self::new(ProcessErrorKind::Panic, node, text)
    }
}

/// Formats an error and its causes, one per line, omitting causes whose text is already included.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// use millstream::dsl::engine::{ProcessError, ProcessErrorKind, with_causes};
/// let error = ProcessError::caused(ProcessErrorKind::UserFunction, &"prices".into(), "no such currency");
/// assert_eq!(with_causes(&*error), "UserFunction in prices: no such currency");
/// ```
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let cause_text = error.to_string();
        if !text.contains(&cause_text) {
            text.push_str("\ncaused by: ");
            text.push_str(&cause_text);
        }
        cause = error.source();
    }
    text
}

/// Returns how to skip the record of an error, if a handler has refused to.
pub fn skipping_advice(error: &ProcessError) -> Option<&'static str> {
    macro_rules! advice {
        ($fix:literal, $handler:literal) => {
            concat!(
                $fix,
                "; or skip such records with the setting ",
                $handler,
                "_handler=continue, and keep them with dead_letter_topic"
            )
        };
    }
    Some(match error.skipping_handler? {
        super::DropReason::Processing => advice!("correct the topology or the record", "processing"),
        super::DropReason::Production => advice!("check the topic, its limits and the ACLs", "production"),
        _ => advice!("correct the serde or the record", "deserialization"),
    })
}
