//! Checks that a store never misreads existing rows after a topology change has altered its kind or its row layout.

use crate::support::{STORE, context, engine, open_task, spec};
use millstream_state::{StateEngine, StateError, StoreKind, StoreSpec};

fn key_value(timestamped: bool, logging: bool) -> StoreSpec {
    StoreSpec {
        logging,
        ..spec("store", StoreKind::KeyValue { timestamped })
    }
}

fn window(segment_interval_ms: i64) -> StoreSpec {
    let kind = StoreKind::Window {
        timestamped: true,
        window_size_ms: 10,
        retention_ms: 1_000,
        segment_interval_ms,
        retain_duplicates: false,
    };
    spec("store", kind)
}

/// Commits a row and an offset to a store with this spec.
fn fill(engine: &StateEngine, spec: StoreSpec) {
    let state = open_task(engine, spec);
    if let Some(store) = state.key_value("store") {
        store.put(b"k", Some(b"v"), 1, &context(1)).unwrap();
    }
    if let Some(store) = state.window("store") {
        store.put(b"k", Some(b"v"), 1, 1, &context(1)).unwrap();
    }
    state.commit(&[(STORE, 5)]).unwrap();
}

#[test]
fn changed_store_kind_is_rejected_with_details() {
    let dir = tempfile::tempdir().unwrap();
    let engine = engine(dir.path());
    fill(&engine, key_value(true, true));
    let Err(error) = engine.open_task("0_0", &[window(500)]) else {
        panic!("a key-value store was opened as a window store")
    };
    assert!(
        matches!(&error, StateError::Incompatible { .. }) && !error.is_corruption(),
        "{error}"
    );
    let text = error.to_string();
    for part in ["store", "key-value", "window", "new name"] {
        assert!(text.contains(part), "{text}");
    }
    // The failed attempt changed nothing, so the old topology can still open the task.
    assert_eq!(
        engine.open_task("0_0", &[key_value(true, true)]).unwrap().offset(STORE),
        Some(5)
    );
}

#[test]
fn changed_layout_is_restored_from_changelog() {
    for (before, after) in [
        (key_value(false, true), key_value(true, true)),
        (window(500), window(300)),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine(dir.path());
        fill(&engine, before);
        let database = engine.open_task("0_0", std::slice::from_ref(&after)).unwrap();
        assert_eq!(database.offset(STORE), None, "the changelog is read from its beginning");
        drop(database);
        fill(&engine, after.clone());
        assert_eq!(engine.open_task("0_0", &[after]).unwrap().offset(STORE), Some(5));
    }
}

#[test]
fn changed_layout_without_changelog_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let engine = engine(dir.path());
    fill(&engine, key_value(false, false));
    let opened = engine.open_task("0_0", &[key_value(true, false)]);
    assert!(matches!(opened, Err(StateError::Incompatible { .. })));
}
