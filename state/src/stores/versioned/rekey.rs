//! Moves all versions of a key in a versioned store to another key or partition. `stores/rekey.rs` explains the
//! *intent*, which makes a move safe against crashes.
use std::rc::Rc;

use super::{VersionedStore, rows::newest_key};
use crate::{
    ChangeLogger, ChangelogRecord, Headers, Result,
    rows::{held::HeldRows, table::Table},
    stores::{
        core::Core,
        rekey::{Entry, INTENT},
    },
};

/// The header of a moved version. Restoration keeps such a version even if it is older than the history retention.
pub(crate) const MOVED: &str = "millstream-moved";
/// The value of the `MOVED` header in the tombstone for the old key. That tombstone removes the key with its history.
const MOVED_AWAY: &[u8] = b"away";

pub(crate) fn read(core: &Rc<Core>, key: &[u8]) -> Result<Option<Entry>> {
    let (row, since) = VersionedStore::new(core.clone()).newest(key)?;
    Ok(since.map(|timestamp| Entry {
        value: row.map(|row| row.value.to_vec()),
        timestamp,
    }))
}

fn move_header(value: Option<&[u8]>) -> Headers {
    let headers = Headers::new();
    headers.add(MOVED, value);
    headers
}

/// Passes the versions of a key to `put`, in the order in which they must be logged.
fn for_each_version(
    core: &Rc<Core>,
    key: &[u8],
    newest: &Entry,
    put: impl Fn(Option<&[u8]>, i64) -> Result<()>,
) -> Result<()> {
    let store = VersionedStore::new(core.clone());
    // Log the newest version first, so that a crash never leaves an older version as the newest.
    put(newest.value.as_deref(), newest.timestamp)?;
    let oldest = store.retention.history_start(core.max_timestamp_ms()).max(0);
    // Write a tombstone at the end of each version's validity. A version that starts at that time overwrites it.
    let mut versions = std::collections::BTreeMap::new();
    for version in store.history(key, oldest, i64::MAX, true)? {
        // Start no version before `oldest`. Otherwise its put would search all the expired segments in between.
        versions.insert(version.valid_from.max(oldest), Some(version.value));
        versions.extend(version.valid_to.map(|end| (end, None)));
    }
    versions.retain(|timestamp, _| *timestamp < newest.timestamp);
    for (timestamp, value) in &versions {
        put(value.as_deref(), *timestamp)?;
    }
    if !versions.is_empty() {
        // Log the newest version again, because compaction keeps the last record of a key.
        put(newest.value.as_deref(), newest.timestamp)?;
    }
    Ok(())
}

pub(crate) fn move_row(
    core: &Rc<Core>,
    (from, to): (&[u8], &[u8]),
    newest: &Entry,
    intent: Option<&[u8]>,
) -> Result<()> {
    let store = VersionedStore::new(core.clone());
    if let Some(value) = intent {
        let value = [value, INTENT.as_bytes()].concat();
        core.log_with_headers(from, Some(&value), newest.timestamp, &move_header(None))?;
    }
    for_each_version(core, from, newest, |value, timestamp| {
        store.with_rows(|rows| rows.put(to, value, timestamp, &mut Vec::new()))?;
        core.log_with_headers(to, value, timestamp, &move_header(None))
    })?;
    core.put(&newest_key(from), None, -1)?;
    core.log_with_headers(from, None, newest.timestamp, &move_header(Some(MOVED_AWAY)))
}

pub(crate) fn log_copy(
    core: &Rc<Core>,
    (from, to): (&[u8], &[u8]),
    newest: &Entry,
    changelog: &dyn ChangeLogger,
) -> Result<()> {
    for_each_version(core, from, newest, |value, timestamp| {
        changelog.log(core.index, to, value, Some(timestamp), Some(&move_header(None)))
    })
}

pub(crate) fn log_removal(core: &Rc<Core>, key: &[u8], changelog: &dyn ChangeLogger) -> Result<()> {
    let Some(newest) = read(core, key)? else { return Ok(()) };
    changelog.log(
        core.index,
        key,
        None,
        Some(newest.timestamp),
        Some(&move_header(Some(MOVED_AWAY))),
    )
}

/// Returns whether restoration applies this changelog record to the store. If the record is the `MOVED_AWAY` tombstone
/// of a moved key, removes that key from `table` and returns `false`.
pub(crate) fn filter_restored_record(record: &ChangelogRecord<'_>, oldest: i64, table: &mut Table) -> bool {
    match record.headers.and_then(|headers| headers.last(MOVED)) {
        Some(header) if header.value.as_deref() == Some(MOVED_AWAY) => {
            // Deleting the newest version is enough. Older versions are then unreachable, and expire later.
            table.put(&newest_key(record.key), None, -1);
            false
        }
        moved => moved.is_some() || record.timestamp >= oldest,
    }
}
