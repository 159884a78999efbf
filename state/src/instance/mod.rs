//! Resources shared by all tasks of an instance: the locked directory, the process ID and the memory budget.
#[cfg_attr(not(feature = "rocksdb"), allow(dead_code, reason = "nothing is kept on disk"))]
pub(crate) mod directory;
pub(crate) mod engine;
#[cfg_attr(not(feature = "rocksdb"), allow(dead_code, reason = "nothing is kept on disk"))]
pub(crate) mod identity;
