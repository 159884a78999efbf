//! The rules of an exact topology that can be applied only while it runs.
use std::sync::Arc;

use super::{HandlerState, ProcessError, ProcessErrorKind, ProcessResult};

/// By default no rule applies.
#[derive(Clone, Default)]
pub(crate) struct ExactRules {
    pub(crate) is_exact: bool,
    pub(crate) refuses_wall_clock: bool,
    pub(crate) refuses_punctuations: bool,
    pub(crate) refuses_missing_history: bool,
    /// The nodes that write, read or store the updates that one part of a table operator sends to another.
    pub(crate) table_update_nodes: Vec<Arc<str>>,
    /// The stores with a record cache whose updates go only to topics, and that no other operator reads.
    pub(crate) only_written: Vec<Arc<str>>,
    /// The stores of versioned global tables, which a processor must not read.
    pub(crate) refused_stores: Vec<Arc<str>>,
    pub(crate) refused_topics: Vec<RefusedTopic>,
}

/// A topic that a call of `to_dynamic` must not choose.
#[derive(Clone)]
pub(crate) struct RefusedTopic {
    pub(crate) sink: Arc<str>,
    pub(crate) topic: Arc<str>,
    pub(crate) message: String,
}

impl ExactRules {
    pub(crate) fn check_dynamic_topic(&self, sink: &Arc<str>, topic: &str) -> ProcessResult {
        let refused = self
            .refused_topics
            .iter()
            .find(|refused| *refused.topic == *topic && refused.sink == *sink);
        refused.map_or(Ok(()), |refused| Err(rejection(sink, refused.message.clone())))
    }
}

/// Returns an error that no handler can skip, because the program is at fault and not the record.
#[cold]
pub(crate) fn rejection(node: &Arc<str>, message: String) -> Box<ProcessError> {
    let mut error = ProcessError::new(ProcessErrorKind::InvalidArgument, node, message);
    error.handler_state = HandlerState::Handled;
    error
}
