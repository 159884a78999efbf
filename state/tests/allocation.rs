//! Counts heap allocations, to check that a put allocates memory only for the row that it stores.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod support;

use std::rc::Rc;

use millstream_state::{
    StoreSpec,
    internal::{NoChangelog, TaskState},
};
use support::{context, empty, key_value, sessions, windows};

fn open(spec: StoreSpec) -> TaskState {
    TaskState::new(empty(spec), Rc::new(NoChangelog), 0)
}

/// Counts the allocations of a thousand calls.
fn count_allocations(mut call: impl FnMut(i64)) -> u64 {
    allocation_counter::measure(|| (0..1_000).for_each(&mut call)).count_total
}

/// A new row may allocate twice: for its key and its value. `GROWTH` is the allowance for collections that grow.
const NEW_ROW: u64 = 2;
const GROWTH: u64 = 60;

#[test]
fn updating_existing_row_does_not_allocate() {
    let context = context(5);
    let state = open(key_value());
    let store = state.key_value("kv").unwrap();
    let put = |n: i64| store.put(b"key", Some(&n.to_be_bytes()), n, &context).unwrap();
    put(0);
    assert_eq!(count_allocations(put), 0, "key-value");

    for duplicates in [false, true] {
        let state = open(windows(duplicates));
        let store = state.window("windows").unwrap();
        let put = |n: i64| assert!(store.put(b"key", Some(&n.to_be_bytes()), 5, n, &context).unwrap());
        put(0);
        let expected = if duplicates { NEW_ROW * 1_000 + GROWTH } else { 0 };
        let allocated = count_allocations(put);
        assert!(allocated <= expected, "window, duplicates {duplicates}: {allocated}");
        let mut value = Vec::with_capacity(16);
        let get = |_| assert!(store.get(b"key", 5, &mut value).unwrap().is_some());
        if !duplicates {
            assert_eq!(count_allocations(get), 0, "window get");
        }
    }

    let state = open(sessions());
    let store = state.session("sessions").unwrap();
    let put = |n: i64| assert!(store.put(b"key", 1, 5, Some(&n.to_be_bytes()), &context).unwrap());
    put(0);
    assert_eq!(count_allocations(put), 0, "session");
}

#[test]
fn a_new_window_allocates_its_row() {
    let context = context(5);
    let state = open(windows(false));
    let store = state.window("windows").unwrap();
    let put = |n: i64| assert!(store.put(&n.to_be_bytes(), Some(b"v"), 5, 5, &context).unwrap());
    let allocated = count_allocations(put);
    assert!(
        allocated <= NEW_ROW * 1_000 + GROWTH,
        "{allocated} allocations of 1000 puts"
    );
}

#[test]
fn a_scan_holds_few_large_rows() {
    let state = open(key_value());
    let store = state.key_value("kv").unwrap();
    for n in 0..400_u32 {
        store.put(&n.to_be_bytes(), Some(&[7; 50_000]), 0, &context(0)).unwrap();
    }
    state.commit(&[]).unwrap();
    let held = allocation_counter::measure(|| assert_eq!(store.range(None, None, false).count(), 400));
    assert!(held.bytes_max < 2 << 20, "{} bytes", held.bytes_max);
}
