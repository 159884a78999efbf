//! The state of one task.
//! - [`committed`]: the task's databases, which are opened and restored outside the stream thread.
//! - [`live`]: the committed state plus uncommitted writes, on the stream thread.
//! - [`load`]: rows that are being restored, before they are written.
//! - [`view`]: the committed rows, for other threads.
//! - [`global`]: the stores that are fully replicated to every instance.
mod age;
mod clock_record;
pub(crate) mod committed;
pub(crate) mod global;
mod indexing;
pub(crate) mod live;
pub(crate) mod load;
pub(crate) mod notes;
mod runs;
pub(crate) mod view;
