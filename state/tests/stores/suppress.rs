//! The suppression buffer: ordering, bounds, commit, abort and restoration.
use std::rc::Rc;

use crate::support::{Changelog, changelog_record, context, empty, spec};
use millstream_state::{
    StateError, StoreKind,
    internal::{BufferTotals, StoreIndex, SuppressBuffer, TaskState},
};

fn open(changelog: &Rc<Changelog>) -> Result<(TaskState, Rc<SuppressBuffer>), StateError> {
    let database = empty(spec("buffer", StoreKind::Suppress));
    let state = TaskState::new(database, changelog.clone(), 0);
    let buffer = state.suppress("buffer").ok_or(StateError::Closed)?;
    Ok((state, buffer))
}

/// An evicted update: `(key, new value, old value, record timestamp)`.
type EvictedUpdate = (String, Option<String>, Option<String>, i64);

fn text(bytes: Option<&[u8]>) -> Option<String> {
    bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned())
}

/// Evicts and returns the updates that were buffered with a time of at most `until`.
fn evict(buffer: &SuppressBuffer, until: i64) -> Result<Vec<EvictedUpdate>, StateError> {
    let mut evicted = Vec::new();
    buffer.evict_while(
        |time, _| time <= until,
        |row| {
            let key = text(Some(row.key)).unwrap_or_default();
            evicted.push((key, text(row.new), text(row.old), row.context.timestamp));
            Ok::<_, StateError>(())
        },
    )?;
    Ok(evicted)
}

fn evicted(key: &str, new: Option<&str>, old: Option<&str>, timestamp: i64) -> EvictedUpdate {
    (key.into(), new.map(Into::into), old.map(Into::into), timestamp)
}

#[test]
fn updates_are_evicted_by_first_time_then_key() -> Result<(), StateError> {
    let (_state, buffer) = open(&Changelog::new())?;
    buffer.put(b"b", 20, Some(b"1"), None, &context(1))?;
    buffer.put(b"c", 10, Some(b"2"), None, &context(2))?;
    buffer.put(b"a", 20, Some(b"3"), None, &context(3))?;
    buffer.put(b"d", -5, Some(b"4"), None, &context(4))?;
    buffer.put(b"c", 99, None, Some(b"2"), &context(5))?;
    assert_eq!(
        evict(&buffer, 19)?,
        [evicted("d", Some("4"), None, 4), evicted("c", None, Some("2"), 5)]
    );
    assert_eq!(evict(&buffer, 19)?, []);
    assert_eq!(
        evict(&buffer, 20)?,
        [evicted("a", Some("3"), None, 3), evicted("b", Some("1"), None, 1)]
    );
    assert_eq!(buffer.totals()?, BufferTotals { records: 0, bytes: 0 });
    Ok(())
}

#[test]
fn prior_value_is_readable_while_buffered() -> Result<(), StateError> {
    let (_state, buffer) = open(&Changelog::new())?;
    let mut out = Vec::new();
    assert_eq!(buffer.prior(b"a", &mut out)?, None);
    buffer.put(b"a", 1, Some(b"new"), Some(b"first"), &context(1))?;
    buffer.put(b"a", 1, Some(b"newer"), Some(b"new"), &context(2))?;
    assert_eq!(
        (buffer.prior(b"a", &mut out)?, out.as_slice()),
        (Some(true), &b"first"[..])
    );
    buffer.put(b"b", 1, Some(b"x"), None, &context(3))?;
    assert_eq!(buffer.prior(b"b", &mut out)?, Some(false));
    Ok(())
}

#[test]
fn update_stays_buffered_if_forwarding_fails() -> Result<(), StateError> {
    let (_state, buffer) = open(&Changelog::new())?;
    buffer.put(b"a", 1, Some(b"v"), None, &context(1))?;
    let rejected = buffer.evict_while(|_, _| true, |_| Err(StateError::Closed));
    assert!(matches!(rejected, Err(StateError::Closed)));
    assert_eq!(buffer.totals()?.records, 1);
    assert_eq!(evict(&buffer, 1)?.len(), 1);
    Ok(())
}

#[test]
fn abort_restores_committed_updates() -> Result<(), StateError> {
    let changelog = Changelog::new();
    let (state, buffer) = open(&changelog)?;
    buffer.put(b"a", 1, Some(b"v"), None, &context(1))?;
    buffer.put(b"b", 2, Some(b"v"), None, &context(2))?;
    buffer.log_changes()?;
    state.commit(&[(StoreIndex(0), 2)])?;
    let committed = buffer.totals()?;
    assert_eq!(evict(&buffer, 1)?.len(), 1);
    buffer.put(b"c", 0, Some(b"v"), None, &context(3))?;
    state.discard();
    assert_eq!(buffer.totals()?, committed);
    buffer.log_changes()?;
    assert_eq!(changelog.records.borrow().len(), 2, "aborted updates were logged");
    let keys: Vec<_> = evict(&buffer, i64::MAX - 1)?.into_iter().map(|row| row.0).collect();
    assert_eq!(keys, ["a", "b"]);
    Ok(())
}

#[test]
fn key_is_logged_once_per_commit_without_timestamp() -> Result<(), StateError> {
    let changelog = Changelog::new();
    let (_state, buffer) = open(&changelog)?;
    buffer.put(b"a", 1, Some(b"1"), None, &context(1))?;
    buffer.put(b"a", 1, Some(b"2"), Some(b"1"), &context(2))?;
    buffer.put(b"b", 0, Some(b"1"), None, &context(3))?;
    evict(&buffer, 0)?;
    buffer.log_changes()?;
    buffer.log_changes()?;
    let records = changelog.records.borrow();
    let shape: Vec<_> = records
        .iter()
        .map(|(key, value, time)| (key.as_slice(), value.is_some(), *time))
        .collect();
    assert_eq!(shape, [(&b"a"[..], true, -1), (b"b", false, -1)]);
    Ok(())
}

#[test]
fn logging_after_each_update_matches_logging_updates_together() -> Result<(), StateError> {
    let logged = |alone: bool| {
        let changelog = Changelog::new();
        let (_state, buffer) = open(&changelog)?;
        for (key, value) in [(b"a", b"1"), (b"b", b"2"), (b"a", b"3")] {
            buffer.put_at_time_of_key(key, 5, Some(value), None, &context(1))?;
            if alone {
                buffer.log_changes()?;
            }
        }
        buffer.log_changes()?;
        evict(&buffer, 5)?;
        buffer.log_changes()?;
        let records = changelog.records.take();
        Ok::<_, StateError>(
            records
                .into_iter()
                .map(|(key, value, _)| (key, value))
                .collect::<Vec<_>>(),
        )
    };
    let (alone, together) = (logged(true)?, logged(false)?);
    assert_eq!((alone.len(), together.len()), (5, 4));
    assert_eq!(
        alone[1..3].iter().rev().collect::<Vec<_>>(),
        together[..2].iter().collect::<Vec<_>>()
    );
    assert_eq!(alone[3..], together[2..]);
    Ok(())
}

#[test]
fn buffered_window_keeps_its_first_time_when_its_end_changes() -> Result<(), StateError> {
    let (_state, buffer) = open(&Changelog::new())?;
    buffer.put_at_time_of_key(b"w", 10, Some(b"1"), None, &context(1))?;
    buffer.put_at_time_of_key(b"w", 20, Some(b"2"), Some(b"1"), &context(2))?;
    assert_eq!(buffer.totals()?.records, 1);
    assert_eq!(evict(&buffer, 10)?, [evicted("w", Some("2"), Some("1"), 2)]);
    assert_eq!((evict(&buffer, 20)?, buffer.totals()?.bytes), (Vec::new(), 0));
    Ok(())
}

#[test]
fn buffer_is_restored_from_changelog() -> Result<(), StateError> {
    let changelog = Changelog::new();
    let (_state, buffer) = open(&changelog)?;
    buffer.put(b"a", 7, Some(b"1"), Some(b"0"), &context(1))?;
    buffer.put(b"b", 3, Some(b"1"), None, &context(2))?;
    buffer.log_changes()?;
    evict(&buffer, 3)?;
    buffer.put(b"c", 5, None, Some(b"x"), &context(3))?;
    buffer.put(b"b", 9, Some(b"2"), Some(b"1"), &context(4))?;
    buffer.log_changes()?;
    let totals = buffer.totals()?;

    let mut database = empty(spec("buffer", StoreKind::Suppress));
    // Restore in two batches, so that the second batch updates rows that the first batch has written.
    changelog.with_records(|records| {
        let (first, second) = records.split_at(3);
        database.restore(StoreIndex(0), first, 3)?;
        database.restore(StoreIndex(0), second, 4)
    })?;
    assert_eq!(database.offset(StoreIndex(0)), Some(4));
    let state = TaskState::new(database, changelog.clone(), 0);
    let restored = state.suppress("buffer").ok_or(StateError::Closed)?;
    assert_eq!(restored.totals()?, totals);
    assert_eq!(
        evict(&restored, 100)?,
        [
            evicted("c", None, Some("x"), 3),
            evicted("a", Some("1"), Some("0"), 1),
            evicted("b", Some("2"), Some("1"), 4)
        ]
    );
    Ok(())
}

#[test]
fn unknown_changelog_format_is_rejected() -> Result<(), StateError> {
    let mut database = empty(spec("buffer", StoreKind::Suppress));
    let record = changelog_record(b"a", Some(b"\0\0\0\0\0\0\0\x07value"), 0, 0);
    let result = database.restore(StoreIndex(0), &[record], 1);
    assert!(matches!(result, Err(StateError::MalformedRow { .. })), "{result:?}");
    assert_eq!(database.offset(StoreIndex(0)), None);
    Ok(())
}
