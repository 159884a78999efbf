//! The resources that a task is built with.
use std::{rc::Rc, sync::Arc};

use millstream_state::TaskState;

use super::{Collector, Handlers};

/// The resources that the runtime provides to a new task.
pub struct TaskEnvironment {
    /// `application.id`.
    pub application_id: Arc<str>,
    /// `<subtopology>_<partition>`
    pub task_id: Arc<str>,
    /// Partition of every source of the task.
    pub partition: i32,
    /// Takes the output.
    pub collector: Rc<dyn Collector>,
    /// Opened with exactly the store specs of `Subtopology::stores`, in that order.
    pub state: TaskState,
    /// Error handlers.
    pub handlers: Arc<Handlers>,
    /// Clock at build, milliseconds since the epoch.
    pub wall_clock_ms: i64,
}
