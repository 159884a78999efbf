//! The untyped stores and the state of a task. Applications use the typed stores of the DSL.
pub use crate::{
    database::{
        FIRST_PAGE_ROWS,
        disk::{DiskCopy, MemoryDisk},
        next_page_rows,
    },
    headers::{RecordContext, SourceRecord, UpdateContext},
    rows::{
        row_headers::keep_headers,
        row_list::RowList,
        window_list::{ListedRow, WindowList},
    },
    spec::{Admission, ChangeLogger, ChangelogRecord, LoggedHeaders, NoChangelog, StoreIndex, row_cache_bytes},
    stores::{
        changelog_format::ChangelogFormat,
        closed::{ClosedRow, ClosedScan},
        core::{CachedUpdate, Refresh},
        key_value::{KeyValueStore, Row, Rows},
        live_rows::LiveRows,
        record_buffer::{RecordBuffer, Waited},
        rekey::{MergeValues, Rekeying, StoredKey},
        session::{SessionRow, SessionRows, SessionStore},
        suppress::{BufferTotals, Evicted, SuppressBuffer},
        transfer::{is_reload_marker, unstaged},
        versioned::{VersionedRow, VersionedStore},
        window::{MoreWindows, RowOrder, WindowRow, WindowRows, WindowStore},
    },
    task::{
        committed::TaskDatabase,
        global::{GlobalReader, GlobalState},
        live::{STATE_MEMORY_BYTES, TaskOptions, TaskState},
        view::{CommittedStore, CommittedView, StoreSize},
    },
};

#[cfg(feature = "rocksdb")]
pub use crate::database::rocksdb::statics::initialize_rocksdb;
