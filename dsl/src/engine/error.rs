//! What stops a record, and in which operator it happened.
use std::{any::Any, error::Error, sync::Arc};

/// Any error of user code.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// Outcome of a record in an operator and everything behind it. An error has passed the handlers: it stops the task.
/// Only a sink's has not yet: whoever called the operator in front of it asks them.
pub type ProcessResult = Result<(), Box<ProcessError>>;

/// What stopped a record, with the operator it happened in.
#[derive(Debug, thiserror::Error)]
#[error("{kind:?} in {node}: {message}")]
pub struct ProcessError {
    /// What went wrong.
    pub kind: ProcessErrorKind,
    /// Name of the operator.
    pub node: Arc<str>,
    /// Details, without payload.
    pub message: String,
    /// The error behind it.
    #[source]
    pub source: Option<BoxError>,
    pub(crate) asked: Asked,
    pub(crate) input: Option<Input>,
}

/// The record of a source topic that was processed when something failed.
#[derive(Debug)]
pub(crate) struct Input {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    pub(crate) offset: i64,
}

/// Whether handlers have been asked about an error. Whoever holds one looks here, so that none is asked twice and none is
/// forgotten.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Asked {
    /// No: the operator that the error happened in does so.
    NotYet,
    /// Not the processing handler: the operator in front of the sink that it happened in ends with its record.
    InSink,
    /// It has left that operator, too: whoever gave it the record asks.
    InFrontOfSink,
    /// Yes, or there is none for it: the task stops.
    Yes,
}

/// Classes of errors a record can meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProcessErrorKind {
    /// Bytes of a source topic could not be read as the declared type.
    Deserialization,
    /// A key or value could not be written.
    Serialization,
    /// A function given by the user returned an error.
    UserFunction,
    /// A function given by the user panicked.
    Panic,
    /// A record has a negative timestamp.
    InvalidTimestamp,
    /// A state store failed, or holds a row that cannot be deserialized.
    Store,
    /// A processor asked a store for something that cannot be.
    InvalidArgument,
    /// An operator that keeps records by key got one without a key.
    NullKey,
    /// A suppress buffer is full and was told to stop then.
    BufferFull,
    /// `forward_to` named an operator that is not a child.
    UnknownChild,
    /// A processor asked for a store it is not connected to, or by the wrong type.
    StoreNotConnected,
    /// A record could not be produced.
    Production,
    /// Anything else.
    Other,
}

impl ProcessError {
    /// Makes an error without a cause.
    pub fn new(kind: ProcessErrorKind, node: &Arc<str>, message: impl Into<String>) -> Box<Self> {
        Box::new(Self {
            kind,
            node: node.clone(),
            message: message.into(),
            source: None,
            asked: Asked::NotYet,
            input: None,
        })
    }
    /// Makes an error with the error behind it.
    pub fn caused(kind: ProcessErrorKind, node: &Arc<str>, source: impl Into<BoxError>) -> Box<Self> {
        let source = source.into();
        Box::new(Self {
            kind,
            node: node.clone(),
            message: source.to_string(),
            source: Some(source),
            asked: Asked::NotYet,
            input: None,
        })
    }
    /// Returns topic, partition and offset of the record that was processed; None in a punctuation, and where the error
    /// has not left its operator.
    pub fn input_record(&self) -> Option<(&str, i32, i64)> {
        let input = self.input.as_ref()?;
        Some((&input.topic, input.partition, input.offset))
    }
    /// The error of a sink, which the operator in front of it has to deal with.
    pub(crate) fn in_sink(mut self: Box<Self>) -> Box<Self> {
        self.asked = Asked::InSink;
        self
    }
    /// A caught panic.
    pub(crate) fn panicked(node: &Arc<str>, payload: &(dyn Any + Send)) -> Box<Self> {
        let text = payload
            .downcast_ref::<&str>()
            .map(|s| (*s).to_owned())
            .or_else(|| payload.downcast_ref::<String>().cloned())
            .unwrap_or_else(|| "a panic without a message".to_owned());
        Self::new(ProcessErrorKind::Panic, node, text)
    }
}

/// Writes the text of an error with those of its causes, a line each. A cause is left out where its text has been said
/// already.
///
/// ```
/// # use millstream_dsl::testing::millstream;
/// use millstream::prelude::*;
/// use millstream::dsl::engine::{ProcessError, ProcessErrorKind, with_causes};
/// let error = ProcessError::caused(ProcessErrorKind::UserFunction, &"prices".into(), "no such currency");
/// assert_eq!(with_causes(&*error), "UserFunction in prices: no such currency");
/// ```
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let said = error.to_string();
        if !text.contains(&said) {
            text.push_str("\ncaused by: ");
            text.push_str(&said);
        }
        cause = error.source();
    }
    text
}
