//! What does a task remember, and what of it survives?
//!
//! A task has one database with a family of rows per store. Everything written since the last commit lives in an
//! overlay per store, which is write buffer, record cache and transaction buffer in one; at commit it goes to the
//! database in one atomic batch with the changelog offsets it stands for. The crate has never heard of Kafka:
//! changelog records leave through [`ChangeLogger`].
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
#[doc(hidden)]
pub use stores::rekey::{MergeValues, Rekeying, StoredKey};
pub use stores::{
    core::CachedUpdate,
    key_value::{KeyValueStore, Row, Rows},
    record_buffer::{RecordBuffer, Waited},
    session::{SessionRow, SessionRows, SessionStore},
    suppress::{BufferTotals, Evicted, SuppressBuffer},
    versioned::{VersionedRow, VersionedStore},
    window::{RowOrder, WindowRow, WindowRows, WindowStore},
};
pub use task::{
    committed::TaskDatabase,
    global::{GlobalReader, GlobalState},
    live::{STATE_MEMORY_BYTES, TaskOptions, TaskState},
    view::{CommittedStore, CommittedView, StoreSize},
};
