//! Migrates stored keys to the current encoding of their serdes.
//!
//! A stored key can be outdated for two reasons: an earlier release copied its bytes from the input record, or the key
//! schema has changed. All keys are checked before the first row is rewritten. If the check fails, no row has changed.

use std::{collections::VecDeque, rc::Rc};

use crate::{
    cluster::internal::RecordBatch,
    dsl::{
        engine::RawRecord,
        internal::{StoreKeys, changes, repeats},
        serde::SerdeError,
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
    state::{
        StateError, StoreSpec,
        internal::{MergeValues, NoChangelog, Rekeying, TaskDatabase, TaskState, unstaged},
    },
    task::partition_of,
};

pub(super) const PAGE_KEYS: usize = 256;
/// The number of keys per store that are rechecked as a sample once a full check has passed.
const SAMPLE_KEYS: usize = 16;
/// The name of the metadata entry in the task database that lists the stores whose local rows have all been checked.
const CHECKED_STORES_KEY: &str = "keys-checked";
/// A tombstone whose key contains these bytes is an internal marker, not the deletion of a row.
const MARKER_INFIX: &[u8] = b"millstream-";
/// The length of the start time and the sequence number at the end of a window store's changelog key.
const WINDOW_SUFFIX_BYTES: usize = 12;

/// Returns the stores among `specs` whose keys can have several encodings.
pub fn keyed_stores<'a>(
    topology: &Topology,
    application_id: &str,
    specs: impl IntoIterator<Item = &'a StoreSpec>,
) -> Vec<StoreKeys> {
    specs
        .into_iter()
        .filter_map(|spec| changes::store_keys(topology, spec, application_id))
        .collect()
}

#[derive(Debug, thiserror::Error)]
pub(super) enum MigrationFailure {
    #[error(transparent)]
    State(#[from] StateError),
    #[error("a stored row cannot be converted: {0}")]
    Serde(#[from] SerdeError),
    #[error("the key serde writes different bytes for equal keys")]
    Unstable,
    #[error("two rows have equal keys in different encodings")]
    Collision,
    #[error("the encoding of a key has changed, and its records would go to another partition than its row")]
    Misplaced,
    #[error(
        "its records would go to another partition than its row, which cannot follow because the store has no changelog"
    )]
    Unlogged,
}

impl MigrationFailure {
    pub(super) fn in_store(self, keys: &StoreKeys) -> Error {
        let message = format!("the keys of store {} cannot be migrated: {self}", keys.spec.name);
        let error = |kind| Error::new(kind, message).store(keys.spec.name.clone());
        let advice = match self {
            Self::State(cause) => return error(ErrorKind::State).caused_by(cause),
            Self::Serde(cause) if cause.is_unavailable() => return error(ErrorKind::Processing).caused_by(cause),
            Self::Serde(_) => {
                "make the store's serdes read what earlier versions wrote (for a new field: #[serde(default)]), or reset \
                 the application and delete its state directories"
            }
            Self::Unstable => "make Serde::serialize_key deterministic, for example by using a BTreeMap in the key",
            Self::Collision => {
                "both rows are kept; say how to combine them with Topology::merge_equal_keys (for a count: |a, b| a + b) \
                 and restart"
            }
            Self::Misplaced => {
                "stop all instances and start them again, which moves the rows. In an ordered topology, return to the \
                 previous key encoding, keep the previous partitions with Repartitioned::partitioner, or reset the \
                 application; see docs/keys.md"
            }
            Self::Unlogged => {
                "to continue with this store empty, delete the state directory; other stores are restored from their \
                 changelogs"
            }
        };
        error(ErrorKind::TopologyChanged).advised(advice)
    }
}

struct StoreMigration {
    keys: StoreKeys,
    rows: Rekeying,
    /// The partition of the task, and the partition count of the store's repartition topic.
    placement: Option<(i32, i32)>,
    outdated: u64,
    misplaced_rows: u64,
    collisions: u64,
}

impl StoreMigration {
    /// Checks the encoding and the partition of the next `max_keys` keys. Returns the number of keys checked.
    fn check(&mut self, max_keys: usize) -> std::result::Result<usize, MigrationFailure> {
        let page = self.rows.next_keys(max_keys)?;
        for stored in &page {
            let key = unstaged(&stored.key).unwrap_or(&stored.key);
            let key_and_placement = self.keys.partition_key(key)?.zip(self.placement);
            let canonical = self.keys.canonical(key)?;
            let is_outdated = canonical != stored.key;
            if is_outdated && self.keys.canonical(&canonical)? != canonical {
                return Err(MigrationFailure::Unstable);
            }
            if key_and_placement.is_some_and(|(bytes, (own, count))| partition_of(&bytes, count) != own)
                && self.rows.has_value(stored)?
            {
                if is_outdated || !(self.keys.is_custom || self.keys.is_ordered) {
                    return Err(if self.keys.spec.logging {
                        MigrationFailure::Misplaced
                    } else {
                        MigrationFailure::Unlogged
                    });
                }
                self.misplaced_rows += 1;
            }
            self.outdated += u64::from(is_outdated);
        }
        Ok(page.len())
    }

    /// Rewrites the next page of rows under their current key encoding. Returns false if no rows were left.
    fn migrate(&mut self, now_ms: i64) -> std::result::Result<bool, MigrationFailure> {
        let keys = &self.keys;
        if Rekeying::is_append_only(&keys.spec.kind) {
            return self.rows.rewrite_page(|key| Ok(keys.canonical(key)?));
        }
        let merge: MergeValues<'_, MigrationFailure> =
            &|older, newer| Ok(keys.merge.as_ref().ok_or(MigrationFailure::Collision)?(older, newer)?);
        let merge = (!keys.keeps_newer).then_some(merge);
        let page = self.rows.next_keys(PAGE_KEYS)?;
        for stored in &page {
            let canonical = keys.canonical(unstaged(&stored.key).unwrap_or(&stored.key))?;
            if canonical != stored.key {
                self.collisions += u64::from(self.rows.move_row(stored, &canonical, merge, now_ms)?);
            }
        }
        Ok(!page.is_empty())
    }
}

/// The check and the migration of the stores of one task, in bounded steps.
pub struct KeyMigration {
    unchecked_stores: VecDeque<StoreMigration>,
    outdated: VecDeque<StoreMigration>,
}

impl KeyMigration {
    /// Creates a migration. For a repartition topic, `placement` returns the task's partition and the partition count.
    pub fn new(state: &TaskState, stores: Vec<StoreKeys>, placement: impl Fn(&str) -> Option<(i32, i32)>) -> Self {
        let store = |keys: StoreKeys| {
            Some(StoreMigration {
                rows: state.rekeying(&keys.spec.name)?,
                placement: keys.repartition_topic().and_then(|topic| placement(topic)),
                keys,
                outdated: 0,
                misplaced_rows: 0,
                collisions: 0,
            })
        };
        Self {
            unchecked_stores: stores.into_iter().filter_map(store).collect(),
            outdated: VecDeque::new(),
        }
    }

    /// Checks the first keys of each store, and returns whether they have the current encoding and partition.
    pub fn sample_is_current(&mut self) -> Result<bool> {
        for store in &mut self.unchecked_stores {
            match store.check(SAMPLE_KEYS) {
                Err(MigrationFailure::Misplaced) => {
                    store.rows.rewind();
                    return Ok(false);
                }
                checked => checked.map_err(|failure| failure.in_store(&store.keys))?,
            };
        }
        Ok(self.unchecked_stores.iter().all(|store| store.outdated == 0))
    }

    /// Checks the next page of keys, and returns whether all keys have been checked.
    pub fn check(&mut self) -> Result<bool> {
        while let Some(mut store) = self.unchecked_stores.pop_front() {
            if store
                .check(PAGE_KEYS)
                .map_err(|failure| failure.in_store(&store.keys))?
                > 0
            {
                self.unchecked_stores.push_front(store);
                return Ok(false);
            }
            let name = &*store.keys.spec.name;
            if store.misplaced_rows > 0 {
                let message = "records with the keys of these rows go to other partitions; if the operator stores rows by record \
                     key, it no longer finds them (see docs/keys.md)";
                repeats::warn_times(
                    store.misplaced_rows,
                    &format!("store {name}: {message}"),
                    format!("{} rows", store.misplaced_rows),
                );
            }
            if store.outdated > 0 {
                tracing::info!(store = name, rows = store.outdated, "stored keys need another encoding");
                store.rows.rewind();
                self.outdated.push_back(store);
            }
        }
        Ok(true)
    }

    /// Returns whether the check has found rows that have not been migrated yet.
    pub fn is_needed(&self) -> bool {
        !self.outdated.is_empty()
    }

    /// Migrates the next page of rows.
    pub fn migrate(&mut self, now_ms: i64) -> Result<()> {
        let Some(store) = self.outdated.front_mut() else {
            return Ok(());
        };
        if !store.migrate(now_ms).map_err(|failure| failure.in_store(&store.keys))? {
            let (name, rows) = (&*store.keys.spec.name, store.collisions);
            if rows > 0 && store.keys.keeps_newer {
                repeats::warn_times(
                    rows,
                    &format!("store {name}: rows were replaced by newer rows with equal keys"),
                    format!("{rows} rows"),
                );
            }
            tracing::info!(store = name, equal_keys = rows, "stored keys migrated");
            self.outdated.pop_front();
        }
        Ok(())
    }
}

/// Migrates stores without writing to a changelog. Each step is one atomic write.
pub fn migrate_locally(state: &TaskState, stores: Vec<StoreKeys>) -> Result<()> {
    if stores.is_empty() {
        return Ok(());
    }
    let state_error =
        |cause: StateError| Error::new(ErrorKind::State, "stored keys cannot be migrated").caused_by(cause);
    let names = stores
        .iter()
        .map(|keys| &*keys.spec.name)
        .collect::<Vec<_>>()
        .join("\n")
        .into_bytes();
    let mut migration = KeyMigration::new(state, stores, |_| None);
    if state.committed_note(CHECKED_STORES_KEY).map_err(state_error)?.as_ref() == Some(&names)
        && migration.sample_is_current()?
    {
        return Ok(());
    }
    while !migration.check()? {}
    state.note(CHECKED_STORES_KEY, &[]);
    while migration.is_needed() {
        state.commit(&[]).map_err(state_error)?;
        migration.migrate(0)?;
    }
    state.note(CHECKED_STORES_KEY, &names);
    state.commit(&[]).map_err(state_error)
}

/// Fails if a row of these stores belongs to another partition. As in [`KeyMigration::new`], `placement` is the task's
/// partition and the partition count of the repartition topic.
pub fn check_placement(database: TaskDatabase, mut stores: Vec<StoreKeys>, placement: (i32, i32)) -> Result<()> {
    stores.iter_mut().for_each(|keys| keys.is_custom = false);
    let state = TaskState::new(database, Rc::new(NoChangelog), 0);
    let mut migration = KeyMigration::new(&state, stores, |_| Some(placement));
    while !migration.check()? {}
    Ok(())
}

/// Migrates the stores that have no changelog, are restored from a source topic, or are append-only. Call it before
/// restoration. Restored tombstones have the current key encoding, and would not delete rows with outdated keys.
pub fn migrate_unlogged(
    database: TaskDatabase,
    stores: &[StoreKeys],
    is_in_source: impl Fn(&str) -> bool,
) -> Result<TaskDatabase> {
    let is_local = |spec: &StoreSpec| !spec.logging || is_in_source(&spec.name) || Rekeying::is_append_only(&spec.kind);
    let stores: Vec<StoreKeys> = stores.iter().filter(|keys| is_local(&keys.spec)).cloned().collect();
    if stores.is_empty() {
        return Ok(database);
    }
    let state = TaskState::new(database, Rc::new(NoChangelog), 0);
    migrate_locally(&state, stores)?;
    state
        .into_database()
        .ok_or_else(|| Error::new(ErrorKind::State, "the state was closed during key migration"))
}

/// Converts the keys of an append-only store during restoration. Its changelog is not compacted, so it cannot be
/// rewritten.
pub(super) fn with_current_keys(store: &StoreKeys, records: Box<dyn RecordBatch>) -> Result<Box<dyn RecordBatch>> {
    let convert = |index| {
        let record = records.get(index);
        // A lenient serde could deserialize the key of an internal marker. That key must not be converted.
        let is_marker =
            |key: &[u8]| record.value.is_none() && key.windows(MARKER_INFIX.len()).any(|part| part == MARKER_INFIX);
        let Some(changelog_key) = record.key.filter(|key| !is_marker(key)) else {
            return Ok(None);
        };
        let (key, suffix) = changelog_key.split_at(changelog_key.len().saturating_sub(WINDOW_SUFFIX_BYTES));
        match store.canonical(key) {
            Err(cause) if cause.is_unavailable() => Err(MigrationFailure::from(cause).in_store(store)),
            // An unreadable key is restored unchanged. The next key check reports it, unless its row has expired.
            key => Ok(key.ok().map(|key| [&key[..], suffix].concat())),
        }
    };
    let keys = (0..records.len()).map(convert).collect::<Result<_>>()?;
    Ok(Box::new(RekeyedBatch { records, keys }))
}

struct RekeyedBatch {
    records: Box<dyn RecordBatch>,
    keys: Vec<Option<Vec<u8>>>,
}

impl RecordBatch for RekeyedBatch {
    fn len(&self) -> usize {
        self.records.len()
    }

    fn get(&self, index: usize) -> RawRecord<'_> {
        let record = self.records.get(index);
        let converted = self.keys.get(index).and_then(Option::as_deref);
        RawRecord {
            key: converted.or(record.key),
            ..record
        }
    }
}
