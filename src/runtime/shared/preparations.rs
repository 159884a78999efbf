//! The rules for the work that a task does before it takes input. Start-up and the tasks apply the same ones.

use crate::{
    dsl::engine::ProcessError,
    error::{Error, ErrorKind},
};

pub(in crate::runtime) fn backfill_error(obstacle: ProcessError) -> Error {
    Error::new(ErrorKind::TopologyChanged, obstacle.message)
        .operator(obstacle.node)
        .advised("apply this remedy, or start the previous version again")
}
