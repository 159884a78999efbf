//! Resources shared by all tasks of an instance: the locked directory, the process ID and the memory budget.
pub(crate) mod directory;
pub(crate) mod engine;
pub(crate) mod identity;
#[cfg(unix)]
mod privacy;
