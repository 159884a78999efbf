//! Transactional state stores for stream tasks.
//!
//! Each task has one database with a column family per store. Uncommitted writes go to a per-store overlay, which
//! serves as write buffer, record cache and transaction buffer. A commit writes the overlay and its changelog offsets
//! in one atomic batch. The crate does not depend on Kafka: changelog records go to a `ChangeLogger`.
#![forbid(unsafe_code)]
#![warn(missing_debug_implementations)]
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

pub use error::{Result, StateError};
pub use headers::{Header, Headers};
pub use instance::engine::{StateEngine, clean_up};
pub use spec::{StoreBackend, StoreKind, StoreSpec};

// Public only for the DSL and the runtime. Applications use the typed stores of the DSL.
#[doc(hidden)]
pub use self::{
    database::disk::{DiskCopy, MemoryDisk},
    headers::{RecordContext, SourceRecord, UpdateContext},
    rows::{
        row_headers::keep_headers,
        row_list::RowList,
        window_list::{ListedRow, WindowList},
    },
    spec::{Admission, ChangeLogger, ChangelogRecord, LoggedHeaders, NoChangelog, StoreIndex, row_cache_bytes},
    stores::{
        changelog_format::ChangelogFormat,
        core::{CachedUpdate, Refresh},
        key_value::{KeyValueStore, Row, Rows},
        live_rows::LiveRows,
        record_buffer::{RecordBuffer, Waited},
        rekey::{MergeValues, Rekeying, StoredKey},
        session::{SessionRow, SessionRows, SessionStore},
        suppress::{BufferTotals, Evicted, SuppressBuffer},
        transfer::{is_reload_marker, unstaged},
        versioned::{VersionedRow, VersionedStore},
        window::{RowOrder, WindowRow, WindowRows, WindowStore},
    },
    task::{
        committed::TaskDatabase,
        global::{GlobalReader, GlobalState},
        live::{STATE_MEMORY_BYTES, TaskOptions, TaskState},
        view::{CommittedStore, CommittedView, StoreSize},
    },
};

#[cfg(feature = "rocksdb")]
#[doc(hidden)]
pub use self::database::rocksdb::statics::initialize_rocksdb;
