//! Builds the state machines of an instance, and drives them on OS threads.

pub(crate) mod assembly;
pub(crate) mod calls;
#[cfg(feature = "rocksdb")]
mod exit;
pub(crate) mod spawn;
