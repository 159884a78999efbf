//! Tests of expiry in versioned stores.

use std::ops::Bound;

use super::*;
use crate::{
    ChangelogRecord, NoChangelog, RecordContext, StateEngine, StoreBackend, StoreSpec, TaskDatabase, TaskState,
};

/// Opens a versioned store with a history retention of 100 ms and segments of 50 ms.
fn database() -> TaskDatabase {
    let kind = StoreKind::Versioned {
        history_retention_ms: 100,
        segment_interval_ms: 50,
    };
    let spec = StoreSpec::logged("v", kind, StoreBackend::InMemory);
    StateEngine::in_memory().open_task("0_0", &[spec]).unwrap()
}

fn open(database: TaskDatabase) -> (TaskState, Rc<VersionedStore>) {
    let state = TaskState::new(database, Rc::new(NoChangelog), 0);
    let store = state.versioned("v").unwrap();
    (state, store)
}

fn put(store: &VersionedStore, key: &[u8], value: Option<&[u8]>, time: i64) {
    let context = RecordContext::new("in".into(), 0, 0, time);
    store.put(key, value, time, &context).unwrap();
}

/// Returns the number of unexpired rows and the total size of their values.
fn rows(store: &VersionedStore) -> (usize, usize) {
    let expired = store.core.expired_below.borrow().clone().unwrap_or_default();
    let kept = (Bound::Included(&expired[..]), Bound::Unbounded);
    let rows = store.core.page(kept, false, 10_000).unwrap();
    (rows.len(), rows.iter().map(|row| row.value.len()).sum())
}

#[test]
fn deleted_key_leaves_no_rows_after_history_retention() {
    let (state, store) = open(database());
    for n in 0..100_u8 {
        put(&store, &[n], Some(b"v"), 10);
        put(&store, &[n], None, 20);
    }
    state.commit(&[(StoreIndex(0), 1)]).unwrap();
    put(&store, b"x", Some(b"v"), 160);
    let before = rows(&store).0;
    assert!(before < 200, "{before}: it goes step by step");
    (161..180).for_each(|time| put(&store, b"x", Some(b"v"), time));
    state.commit(&[(StoreIndex(0), 2)]).unwrap();
    // Only the rows of key "x" remain: its newest version and 19 older versions.
    assert_eq!(rows(&store).0, 20);
}

#[test]
fn old_versions_of_idle_key_expire() {
    let (_state, store) = open(database());
    (0..10).for_each(|time| put(&store, b"k", Some(&[b'v'; 100]), time));
    assert!(rows(&store).1 > 1_000);
    (300..302).for_each(|time| put(&store, b"x", Some(b"v"), time));
    assert!(rows(&store).1 < 200, "only the newest of k is left: {:?}", rows(&store));
    assert_eq!(store.get(b"k").unwrap().unwrap().valid_from, 9);
}

#[test]
fn discard_undoes_reclamation() {
    let (state, store) = open(database());
    put(&store, b"k", Some(b"v"), 10);
    put(&store, b"k", None, 20);
    state.commit(&[(StoreIndex(0), 1)]).unwrap();
    let before = rows(&store);
    for _ in 0..2 {
        put(&store, b"x", Some(b"v"), 300);
        assert_eq!(rows(&store).0, 1, "only x");
        state.discard();
        assert_eq!(rows(&store), before);
        assert_eq!(store.get_as_of(b"k", 15).unwrap().unwrap().value[..], b"v"[..]);
    }
}

#[test]
fn restored_versions_expire() {
    let mut database = database();
    let record = |value, timestamp| ChangelogRecord {
        key: b"k",
        value,
        timestamp,
        offset: timestamp,
        headers: None,
    };
    let records = [record(Some(&b"v"[..]), 10), record(None, 20)];
    database.restore(StoreIndex(0), &records, 21).unwrap();
    let (_state, store) = open(database);
    assert_eq!(store.get_as_of(b"k", 15).unwrap().unwrap().valid_to, Some(20));
    put(&store, b"x", Some(b"v"), 300);
    assert_eq!(rows(&store).0, 1);
}

#[test]
fn query_before_history_retention_sees_only_newest_version() {
    let (_state, store) = open(database());
    put(&store, b"k", Some(b"1"), 10);
    put(&store, b"k", Some(b"2"), 20);
    put(&store, b"one", Some(b"1"), 10);
    // At time 130, the history retention starts at 30. The segment that contains time 20 has not expired yet.
    put(&store, b"x", Some(b"1"), 130);
    let history = |key: &[u8], from, to| -> Vec<i64> {
        let rows = store.history(key, from, to, true).unwrap();
        rows.iter().map(|row| row.valid_from).collect()
    };
    assert_eq!(history(b"k", 0, 30), [10, 20]);
    assert_eq!(history(b"k", 0, 29), [20], "only the newest is asked");
    assert_eq!(history(b"k", 0, 15), [0_i64; 0]);
    assert_eq!(history(b"one", 0, 15), [10]);
}
