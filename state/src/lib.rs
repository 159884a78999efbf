//! Transactional state stores for stream tasks.
//!
//! Each task has one database with a column family per store. Uncommitted writes go to a per-store overlay, which
//! serves as write buffer, record cache and transaction buffer. A commit writes the overlay and its changelog offsets
//! in one atomic batch. The crate does not depend on Kafka: changelog records go to a [`ChangeLogger`].
#![forbid(unsafe_code)]
mod database;
#[cfg(test)]
mod decoders;
mod error;
mod format;
mod headers;
mod instance;
mod rows;
mod spec;
mod stores;
mod task;
#[cfg(test)]
mod test_random;

pub use database::disk::{DiskCopy, MemoryDisk};
pub use error::{Result, StateError};
pub use headers::{Header, Headers, RecordContext, SourceRecord, UpdateContext};
pub use instance::engine::{StateEngine, clean_up};
pub use rows::{
    row_headers::keep_headers,
    row_list::RowList,
    window_list::{ListedRow, WindowList},
};
pub use spec::{
    Admission, ChangeLogger, ChangelogRecord, LoggedHeaders, NoChangelog, StoreBackend, StoreIndex, StoreKind,
    StoreSpec, row_cache_bytes,
};
pub use stores::{
    core::CachedUpdate,
    key_value::{KeyValueStore, Row, Rows},
    record_buffer::{RecordBuffer, Waited},
    session::{SessionRow, SessionRows, SessionStore},
    suppress::{BufferTotals, Evicted, SuppressBuffer},
    versioned::{VersionedRow, VersionedStore},
    window::{RowOrder, WindowRow, WindowRows, WindowStore},
};
#[doc(hidden)]
pub use stores::{
    core::Refresh,
    rekey::{MergeValues, Rekeying, StoredKey},
};
pub use task::{
    committed::TaskDatabase,
    global::{GlobalReader, GlobalState},
    live::{STATE_MEMORY_BYTES, TaskOptions, TaskState},
    view::{CommittedStore, CommittedView, StoreSize},
};
