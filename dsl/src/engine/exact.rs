//! The rules of an exact topology that can be applied only while it runs.
use std::{cell::Cell, sync::Arc};

use super::{HandlerState, ProcessError, ProcessErrorKind};

/// By default no rule applies.
#[derive(Default)]
pub(crate) struct ExactRules {
    pub(crate) bounds_timestamps: bool,
    /// The default bound counts from this time if the wall clock is earlier. The clock of a test driver starts in 1970.
    pub(crate) earliest_now_ms: Cell<i64>,
    pub(crate) refuses_wall_clock: bool,
    pub(crate) refuses_punctuations: bool,
}

/// Returns an error that no handler can skip, because the program is at fault and not the record.
#[cold]
pub(crate) fn rejection(node: &Arc<str>, message: String) -> Box<ProcessError> {
    let mut error = ProcessError::new(ProcessErrorKind::InvalidArgument, node, message);
    error.handler_state = HandlerState::Handled;
    error
}
