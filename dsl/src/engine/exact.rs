//! The rules of an exact topology that can be applied only while it runs.
use std::sync::Arc;

use super::{HandlerState, ProcessError, ProcessErrorKind};

/// By default no rule applies.
#[derive(Clone, Default)]
pub(crate) struct ExactRules {
    pub(crate) is_exact: bool,
    pub(crate) refuses_wall_clock: bool,
    pub(crate) refuses_punctuations: bool,
    /// The nodes that write, read or store the updates that one part of a table operator sends to another.
    pub(crate) table_update_nodes: Vec<Arc<str>>,
}

/// Returns an error that no handler can skip, because the program is at fault and not the record.
#[cold]
pub(crate) fn rejection(node: &Arc<str>, message: String) -> Box<ProcessError> {
    let mut error = ProcessError::new(ProcessErrorKind::InvalidArgument, node, message);
    error.handler_state = HandlerState::Handled;
    error
}
