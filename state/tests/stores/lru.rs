//! Eviction and restoration of LRU stores.

use std::rc::Rc;

use crate::support::{Changelog, STORE, context, empty, spec};
use millstream_state::{
    StoreKind, StoreSpec,
    internal::{KeyValueStore, TaskDatabase, TaskState},
};

fn lru(timestamped: bool, caching: bool) -> StoreSpec {
    let kind = StoreKind::Lru {
        timestamped,
        max_entries: 2,
    };
    StoreSpec {
        caching,
        ..spec("lru", kind)
    }
}

fn open(spec: StoreSpec, changelog: &Rc<Changelog>) -> TaskState {
    TaskState::new(empty(spec), Rc::clone(changelog) as Rc<_>, 1 << 20)
}

fn put(store: &KeyValueStore, key: &[u8], time: i64) {
    store.put(key, Some(b"v"), time, &context(time)).unwrap();
}

fn keys(store: &Rc<KeyValueStore>) -> String {
    store
        .range(None, None, false)
        .map(|row| String::from_utf8_lossy(&row.unwrap().key).into_owned())
        .collect()
}

/// Flushes the cache and returns the forwarded keys, in upper case if they had a previous value.
fn flush(store: &KeyValueStore) -> String {
    let mut updates = String::new();
    store
        .flush_cache(&mut |update| {
            let key = String::from_utf8_lossy(update.key).into_owned();
            updates.push_str(&if update.old.is_some() { key.to_uppercase() } else { key });
            Ok(())
        })
        .unwrap();
    updates
}

/// The logged changes: `+` for a put, `-` for a tombstone.
fn take_log(changelog: &Changelog) -> String {
    let records = changelog.records.take();
    let show = |(key, value, _): &(Vec<u8>, Option<Vec<u8>>, i64)| {
        let sign = if value.is_some() { '+' } else { '-' };
        format!("{sign}{}", String::from_utf8_lossy(key))
    };
    records.iter().map(show).collect()
}

#[test]
fn eviction_tombstone_precedes_new_row() {
    let changelog = Changelog::new();
    let state = open(lru(false, false), &changelog);
    let store = state.key_value("lru").unwrap();
    put(&store, b"a", 1);
    put(&store, b"b", 2);
    store.get(b"a", &mut Vec::new()).unwrap();
    put(&store, b"c", 3);
    assert_eq!(keys(&store), "ac", "a was used after b");
    assert_eq!(take_log(&changelog), "+a+b-b+c");
}

#[test]
fn cached_store_evicts_on_flush() {
    for timestamped in [true, false] {
        let changelog = Changelog::new();
        let state = open(lru(timestamped, true), &changelog);
        let store = state.key_value("lru").unwrap();
        for (key, time) in [(b"a", 1), (b"b", 2), (b"c", 3)] {
            put(&store, key, time);
        }
        assert_eq!(keys(&store), "abc", "the cache holds them all");
        assert_eq!(flush(&store), "abc");
        assert_eq!(keys(&store), "abc", "flushed rows stay cached");
        // As in Kafka Streams, a timestamped store, which is what a table uses, logs no tombstone on eviction.
        assert_eq!(take_log(&changelog), if timestamped { "+a+b+c" } else { "+a+b-a+c" });
        state.commit(&[(STORE, 4)]).unwrap();
        assert_eq!(keys(&store), "abc");
        let state = TaskState::new(state.into_database().unwrap(), Changelog::new(), 1 << 20);
        assert_eq!(keys(&state.key_value("lru").unwrap()), "bc", "cache is empty");
    }
}

#[test]
fn rows_beyond_small_cache_are_evicted() {
    let state = TaskState::new(empty(lru(false, true)), Changelog::new(), 1_000);
    let store = state.key_value("lru").unwrap();
    for n in 0..100_u8 {
        put(&store, &[n], i64::from(n));
        flush(&store);
        state.commit(&[(STORE, i64::from(n))]).unwrap();
    }
    let remaining = store.range(None, None, false).count();
    assert!((3..12).contains(&remaining), "{remaining} rows");
}

#[test]
fn unflushed_update_survives_the_eviction_of_its_row() {
    let changelog = Changelog::new();
    let state = open(lru(false, true), &changelog);
    let store = state.key_value("lru").unwrap();
    put(&store, b"a", 1);
    put(&store, b"b", 2);
    assert_eq!(flush(&store), "ab");
    take_log(&changelog);
    // During the flush, "c" and "d" evict "a" and "b". So the update of "a" is forwarded without an old value.
    put(&store, b"c", 3);
    put(&store, b"d", 4);
    put(&store, b"a", 5);
    assert_eq!(flush(&store), "cda");
    assert_eq!(keys(&store), "abcd", "the cache has them all");
    assert_eq!(take_log(&changelog), "-a+c-b+d-c+a");
}

fn restore_database(spec: StoreSpec, log: &[&[u8]]) -> TaskDatabase {
    let changelog = Changelog::new();
    let rows = (0..)
        .zip(log)
        .map(|(time, key)| (key.to_vec(), Some(b"v".to_vec()), time));
    changelog.records.replace(rows.collect());
    let mut database = empty(spec);
    changelog.with_records(|records| database.restore(STORE, records, 9).unwrap());
    database
}

#[test]
fn restored_store_evicts_in_changelog_order() {
    let database = restore_database(lru(false, false), &[b"b", b"a"]);
    let state = TaskState::new(database, Changelog::new(), 0);
    let store = state.key_value("lru").unwrap();
    put(&store, b"c", 3);
    assert_eq!(keys(&store), "ac");
}

#[test]
fn a_changelog_without_tombstones_restores_no_more_rows_than_fit() {
    let database = restore_database(lru(true, false), &[b"a", b"b", b"c", b"a", b"d"]);
    let state = TaskState::new(database, Changelog::new(), 0);
    assert_eq!(keys(&state.key_value("lru").unwrap()), "ad");
}

#[test]
fn discard_restores_rows_and_eviction_order() {
    let changelog = Changelog::new();
    let state = open(lru(false, false), &changelog);
    let store = state.key_value("lru").unwrap();
    put(&store, b"a", 1);
    put(&store, b"b", 2);
    state.commit(&[(STORE, 2)]).unwrap();
    // Read "a", so that the two puts evict "b" and then "a". The discard must undo the read and both evictions.
    store.get(b"a", &mut Vec::new()).unwrap();
    put(&store, b"c", 3);
    put(&store, b"d", 4);
    assert_eq!(keys(&store), "cd");
    state.discard();
    assert_eq!(keys(&store), "ab");
    put(&store, b"e", 5);
    assert_eq!(keys(&store), "be", "a must be the least recently used");
}

#[test]
fn eviction_order_survives_reopening() {
    let state = open(lru(false, false), &Changelog::new());
    let store = state.key_value("lru").unwrap();
    put(&store, b"a", 1);
    put(&store, b"b", 2);
    store.get(b"a", &mut Vec::new()).unwrap();
    state.commit(&[(STORE, 2)]).unwrap();
    put(&store, b"c", 3);
    let database = state.into_database().unwrap();
    let state = TaskState::new(database, Changelog::new(), 0);
    let store = state.key_value("lru").unwrap();
    put(&store, b"d", 4);
    assert_eq!(keys(&store), "ad");
}
