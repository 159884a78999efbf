//! Runs a topology over files, without a broker. Start with [`Replay`].
mod builder;
mod codec;
mod globals;
mod journal;
mod memory;
mod outbox;
mod overtaking;
pub(crate) mod packed;
mod paging;
mod plan;
mod progress;
mod resources;
mod rounds;
mod rows;
mod sink;
mod sorter;
pub(crate) mod source;
pub(crate) mod spool;
mod threads;
mod worker;

pub use builder::Replay;
pub use journal::JournalInput;
pub use memory::{MemoryInput, MemoryOutput};
pub use progress::Report;
pub use rows::{Input, InputError, Output, Row, RowOrder};
