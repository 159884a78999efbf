//! Shared test helpers: store specs, a record context and a recording changelog.
#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    reason = "every test compiles it for itself, uses a part of it, and fails by panicking"
)]

#[path = "../../src/test_random.rs"]
pub mod random;

use std::cell::RefCell;
use std::rc::Rc;

use millstream_state::{
    Headers, Result, StateEngine, StoreBackend, StoreKind, StoreSpec,
    internal::{ChangeLogger, ChangelogRecord, LoggedHeaders, RecordContext, StoreIndex, TaskDatabase, TaskState},
};

pub const STORE: StoreIndex = StoreIndex(0);

/// Returns the spec of a persistent store with a changelog and without a record cache.
pub fn spec(name: &str, kind: StoreKind) -> StoreSpec {
    StoreSpec {
        name: name.into(),
        kind,
        backend: StoreBackend::Persistent,
        caching: false,
        logging: true,
        logged_headers: LoggedHeaders::Never,
    }
}

pub fn key_value() -> StoreSpec {
    spec("kv", StoreKind::KeyValue { timestamped: true })
}

pub fn cached_key_value() -> StoreSpec {
    StoreSpec {
        caching: true,
        ..key_value()
    }
}

/// Ten-millisecond windows that stay readable for 100 ms, in segments of 50 ms.
pub fn windows(retain_duplicates: bool) -> StoreSpec {
    let kind = StoreKind::Window {
        timestamped: !retain_duplicates,
        window_size_ms: 10,
        retention_ms: 100,
        segment_interval_ms: 50,
        retain_duplicates,
    };
    spec("windows", kind)
}

pub fn sessions() -> StoreSpec {
    let kind = StoreKind::Session {
        retention_ms: 1_000,
        segment_interval_ms: 500,
    };
    spec("sessions", kind)
}

#[cfg(feature = "rocksdb")]
pub fn engine(dir: &std::path::Path) -> StateEngine {
    StateEngine::rocksdb(dir, "app", 8 << 20).unwrap()
}

/// Returns an empty database in memory, with one store.
pub fn empty(spec: StoreSpec) -> TaskDatabase {
    StateEngine::in_memory().open_task("0_0", &[spec]).unwrap()
}

/// Opens task `0_0` with one store and no record cache.
pub fn open_task(engine: &StateEngine, spec: StoreSpec) -> TaskState {
    TaskState::new(engine.open_task("0_0", &[spec]).unwrap(), Changelog::new(), 0)
}

/// A changelog record without headers.
pub fn changelog_record<'a>(
    key: &'a [u8],
    value: Option<&'a [u8]>,
    timestamp: i64,
    offset: i64,
) -> ChangelogRecord<'a> {
    ChangelogRecord {
        key,
        value,
        timestamp,
        offset,
        headers: None,
    }
}

pub fn context(timestamp: i64) -> RecordContext {
    RecordContext {
        topic: "in".into(),
        partition: 0,
        offset: 0,
        timestamp,
        headers: Headers::new(),
        source: None,
    }
}

/// A changelog record: `(key, value, timestamp)`. The timestamp is -1 if the store supplied none.
pub type Logged = (Vec<u8>, Option<Vec<u8>>, i64);

#[derive(Default)]
pub struct Changelog {
    pub records: RefCell<Vec<Logged>>,
}

impl Changelog {
    pub fn new() -> Rc<Self> {
        Rc::default()
    }

    /// Passes the records to `f` in the form that restoration reads. Each record's offset is its index.
    pub fn with_records<R>(&self, f: impl FnOnce(&[ChangelogRecord<'_>]) -> R) -> R {
        let records = self.records.borrow();
        let borrowed: Vec<ChangelogRecord<'_>> = (0..)
            .zip(records.iter())
            .map(|(offset, (key, value, timestamp))| changelog_record(key, value.as_deref(), *timestamp, offset))
            .collect();
        f(&borrowed)
    }
}

impl ChangeLogger for Changelog {
    fn log(
        &self,
        _store: StoreIndex,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: Option<i64>,
        _headers: Option<&Headers>,
    ) -> Result<()> {
        self.records
            .borrow_mut()
            .push((key.to_vec(), value.map(<[u8]>::to_vec), timestamp.unwrap_or(-1)));
        Ok(())
    }
}

/// A changelog record: `(key, value, timestamp, headers)`.
pub type LoggedWithHeaders = (Vec<u8>, Option<Vec<u8>>, i64, Headers);

/// Like [`Changelog`], but also records the store and the headers.
#[derive(Default)]
pub struct FullChangelog(pub RefCell<Vec<(StoreIndex, LoggedWithHeaders)>>);

impl FullChangelog {
    pub fn of(&self, store: StoreIndex) -> Vec<LoggedWithHeaders> {
        let records = self.0.borrow();
        let own = records.iter().filter(|(index, _)| *index == store);
        own.map(|(_, record)| record.clone()).collect()
    }
}

impl ChangeLogger for FullChangelog {
    fn log(
        &self,
        store: StoreIndex,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: Option<i64>,
        headers: Option<&Headers>,
    ) -> Result<()> {
        let headers = headers.cloned().unwrap_or_default();
        let record = (
            key.to_vec(),
            value.map(<[u8]>::to_vec),
            timestamp.unwrap_or(-1),
            headers,
        );
        self.0.borrow_mut().push((store, record));
        Ok(())
    }
}
