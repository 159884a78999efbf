//! The stream-table join buffer: ordering, late records, commit, abort and restoration.
use std::rc::Rc;

use crate::support::{Changelog, changelog_record, context, empty, spec};
use millstream_state::{
    StateError, StoreKind,
    internal::{RecordBuffer, StoreIndex, TaskState},
};

const GRACE_MS: i64 = 10;

fn open(changelog: &Rc<Changelog>) -> Result<(TaskState, Rc<RecordBuffer>), StateError> {
    let database = empty(spec("buffer", StoreKind::RecordBuffer));
    let state = TaskState::new(database, changelog.clone(), 0);
    let buffer = state.record_buffer("buffer").ok_or(StateError::Closed)?;
    Ok((state, buffer))
}

fn put(buffer: &RecordBuffer, key: &str, value: &str, time: i64) -> Result<bool, StateError> {
    buffer.put(key.as_bytes(), value.as_bytes(), &context(time), GRACE_MS)
}

/// Returns the values and times of the released records.
fn release(buffer: &RecordBuffer) -> Result<Vec<(String, i64)>, StateError> {
    let mut released = Vec::new();
    buffer.release(GRACE_MS, |row| {
        released.push((String::from_utf8_lossy(row.value).into_owned(), row.context.timestamp));
        Ok::<_, StateError>(())
    })?;
    Ok(released)
}

fn released(rows: &[(&str, i64)]) -> Vec<(String, i64)> {
    rows.iter().map(|(value, time)| ((*value).to_owned(), *time)).collect()
}

#[test]
fn records_are_released_in_time_order_after_grace() -> Result<(), StateError> {
    let (_state, buffer) = open(&Changelog::new())?;
    for (value, time) in [("b1", 20), ("c", 25), ("a", 19), ("b2", 20)] {
        assert!(put(&buffer, "k", value, time)?);
        assert_eq!(release(&buffer)?, []);
    }
    put(&buffer, "k", "d", 30)?;
    assert_eq!(release(&buffer)?, released(&[("a", 19), ("b1", 20), ("b2", 20)]));
    put(&buffer, "k", "e", 40)?;
    assert_eq!(release(&buffer)?, released(&[("c", 25), ("d", 30)]));
    assert_eq!(release(&buffer)?, []);
    Ok(())
}

#[test]
fn record_later_than_grace_is_rejected() -> Result<(), StateError> {
    let (_state, buffer) = open(&Changelog::new())?;
    assert!(put(&buffer, "k", "a", 20)?);
    assert!(!put(&buffer, "k", "late", 9)?);
    assert!(put(&buffer, "k", "just", 10)?);
    assert_eq!(release(&buffer)?, released(&[("just", 10)]));
    Ok(())
}

#[test]
fn record_stays_buffered_if_forwarding_fails() -> Result<(), StateError> {
    let (_state, buffer) = open(&Changelog::new())?;
    put(&buffer, "k", "a", 1)?;
    put(&buffer, "k", "b", 11)?;
    let rejected = buffer.release(GRACE_MS, |_| Err(StateError::Closed));
    assert!(matches!(rejected, Err(StateError::Closed)));
    assert_eq!(release(&buffer)?, released(&[("a", 1)]));
    Ok(())
}

#[test]
fn abort_restores_committed_records_and_time() -> Result<(), StateError> {
    let changelog = Changelog::new();
    let (state, buffer) = open(&changelog)?;
    put(&buffer, "k", "a", 1)?;
    state.commit(&[(StoreIndex(0), 1)])?;
    put(&buffer, "k", "b", 100)?;
    assert_eq!(release(&buffer)?, released(&[("a", 1)]));
    state.discard();
    assert!(put(&buffer, "k", "c", 5)?, "the abort must reset stream time");
    put(&buffer, "k", "d", 15)?;
    assert_eq!(release(&buffer)?, released(&[("a", 1), ("c", 5)]));
    Ok(())
}

#[test]
fn restored_buffer_continues_sequence_numbers() -> Result<(), StateError> {
    let changelog = Changelog::new();
    let (_state, buffer) = open(&changelog)?;
    put(&buffer, "k", "a", 1)?;
    put(&buffer, "k", "b", 11)?;
    release(&buffer)?;
    put(&buffer, "k", "c", 11)?;

    let mut database = empty(spec("buffer", StoreKind::RecordBuffer));
    changelog.with_records(|records| database.restore(StoreIndex(0), records, 4))?;
    let state = TaskState::new(database, changelog.clone(), 0);
    let restored = state.record_buffer("buffer").ok_or(StateError::Closed)?;
    assert!(!put(&restored, "k", "late", 0)?, "stream time must be restored");
    put(&restored, "k", "d", 11)?;
    put(&restored, "k", "e", 21)?;
    assert_eq!(release(&restored)?, released(&[("b", 11), ("c", 11), ("d", 11)]));
    let keys: Vec<_> = changelog
        .records
        .borrow()
        .iter()
        .map(|record| record.0.clone())
        .collect();
    assert_eq!(
        keys.first().map(Vec::as_slice),
        Some(&b"\0\0\0\0\0\0\0\0\x01k\0\0\0\x01"[..])
    );
    Ok(())
}

#[test]
fn a_row_key_that_is_too_short_is_an_error() -> Result<(), StateError> {
    let mut database = empty(spec("buffer", StoreKind::RecordBuffer));
    let record = changelog_record(b"k", Some(b"v"), 0, 0);
    let result = database.restore(StoreIndex(0), &[record], 1);
    assert!(matches!(result, Err(StateError::MalformedRow { .. })), "{result:?}");
    Ok(())
}
