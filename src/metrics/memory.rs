//! The memory usage and limits of the state.

use crate::{config::StreamsConfig, state::internal::row_cache_bytes};

/// The memory usage and limits of an instance's state, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryReport {
    /// Uncommitted rows, including those in record caches.
    pub uncommitted_bytes: u64,
    /// The limit per stream thread that forces an early commit.
    pub uncommitted_limit_bytes: u64,
    /// The limit for all record caches together.
    pub record_cache_limit_bytes: u64,
    /// The limit for committed rows cached by the stream threads.
    pub row_cache_limit_bytes: u64,
    /// The limit for RocksDB's write buffers and block cache, if RocksDB is used.
    pub database_limit_bytes: u64,
}

impl MemoryReport {
    pub(crate) fn limits(config: &StreamsConfig) -> Self {
        let rows = row_cache_bytes(config.state_memory_limit());
        Self {
            uncommitted_bytes: 0,
            uncommitted_limit_bytes: config.uncommitted_limit() as u64,
            record_cache_limit_bytes: config.record_cache_limit() as u64,
            row_cache_limit_bytes: rows as u64,
            database_limit_bytes: config.state_memory_limit().saturating_sub(rows) as u64,
        }
    }
}
