//! The operator graph of a task, which all parts of the task drive.

use std::sync::Arc;

use super::failure::failure;
use crate::{
    cluster::TaskId,
    dsl::{engine::ProcessError, internal::TaskGraph},
    error::Error,
};

/// Formats a task ID as `<subtopology>_<partition>`.
pub fn task_name(id: TaskId) -> String {
    format!("{}_{}", id.subtopology, id.partition)
}

pub(crate) struct Operators {
    pub(super) id: TaskId,
    pub(super) name: Arc<str>,
    pub(super) graph: TaskGraph,
    /// Whether the task has done any work since the last commit.
    pub(super) dirty: bool,
}

impl Operators {
    pub(super) fn failure(&self, error: ProcessError) -> Error {
        failure(error, &self.name)
    }
}
