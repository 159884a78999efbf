//! The resources that a task is built with.
use std::{rc::Rc, sync::Arc};

use millstream_state::internal::TaskState;

use super::{Collector, Handlers};

/// The resources that the runtime provides to a new task.
pub struct TaskEnvironment {
    /// `application.id`.
    pub application_id: Arc<str>,
    /// `<subtopology>_<partition>`
    pub task_id: Arc<str>,
    /// The partition that the task reads from each source topic.
    pub partition: i32,
    /// The destination of the output.
    pub collector: Rc<dyn Collector>,
    /// The stores, opened with exactly the specs of `Subtopology::stores`, in that order.
    pub state: TaskState,
    /// Error handlers.
    pub handlers: Arc<Handlers>,
    /// The wall-clock time when the task is built, in milliseconds since the epoch.
    pub wall_clock_ms: i64,
}
millstream_record::opaque_debug!(TaskEnvironment);
