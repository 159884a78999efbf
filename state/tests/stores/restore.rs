//! Checks that a restored store equals the store that wrote the changelog, and that caches log what they forward.

use std::rc::Rc;

use crate::support::{
    Changelog, STORE, cached_key_value, changelog_record, context, empty, key_value, sessions, spec, windows,
};
use millstream_state::{
    StateEngine, StoreBackend, StoreKind, StoreSpec,
    internal::{MemoryDisk, TaskState},
};

fn open(spec: StoreSpec, changelog: &Rc<Changelog>, cache_bytes: usize) -> TaskState {
    TaskState::new(empty(spec), Rc::clone(changelog) as Rc<_>, cache_bytes)
}

fn restore_task(spec: StoreSpec, changelog: &Changelog) -> TaskState {
    let mut database = empty(spec);
    changelog.with_records(|records| database.restore(STORE, records, 77).unwrap());
    assert_eq!(database.offset(STORE), Some(77));
    TaskState::new(database, Changelog::new(), 0)
}

#[test]
fn key_value_rows_are_restored_with_timestamps() {
    let changelog = Changelog::new();
    let state = open(key_value(), &changelog, 0);
    let store = state.key_value("kv").unwrap();
    store.put(b"a", Some(b"1"), 10, &context(10)).unwrap();
    store.put(b"b", Some(b"2"), 11, &context(11)).unwrap();
    store.put(b"a", None, 12, &context(12)).unwrap();
    let rows = |state: &TaskState| -> Vec<_> {
        state
            .key_value("kv")
            .unwrap()
            .range(None, None, false)
            .map(Result::unwrap)
            .collect()
    };
    assert_eq!(rows(&restore_task(key_value(), &changelog)), rows(&state));
    assert_eq!(rows(&state).len(), 1);
}

#[test]
fn windows_are_restored_and_expired_ones_hidden() {
    let changelog = Changelog::new();
    let state = open(windows(false), &changelog, 0);
    let store = state.window("windows").unwrap();
    for start in [0, 10, 150] {
        assert!(store.put(b"k", Some(&[1]), start, start, &context(start)).unwrap());
    }
    // At time 150, the segment of window 0 has expired, so a put into that window is dropped.
    assert!(
        !store.put(b"k", Some(&[1]), 0, 0, &context(0)).unwrap(),
        "a put into an expired segment must be dropped"
    );
    assert!(store.put(b"k", Some(&[1]), 170, 170, &context(170)).unwrap());
    let starts = |state: &TaskState, reverse| -> Vec<i64> {
        let store = state.window("windows").unwrap();
        store
            .fetch(b"k", 0, i64::MAX, reverse)
            .map(|row| row.unwrap().start)
            .collect()
    };
    assert_eq!(starts(&state, false), [150, 170]);
    assert_eq!(starts(&state, true), [170, 150]);
    assert_eq!(starts(&restore_task(windows(false), &changelog), false), [150, 170]);
}

/// A standby replica can restore for months without a commit, so restoration itself must delete expired segments.
#[test]
fn expired_windows_and_sessions_are_dropped_during_restoration() {
    let sessions = StoreKind::Session {
        retention_ms: 100,
        segment_interval_ms: 50,
    };
    for (spec, end_bytes) in [(windows(false), 4), (windows(true), 4), (spec("sessions", sessions), 8)] {
        for backend in [StoreBackend::Persistent, StoreBackend::InMemory] {
            for later in [false, true] {
                let spec = StoreSpec {
                    backend,
                    ..spec.clone()
                };
                let disk = MemoryDisk::new("p");
                let mut database = StateEngine::on_memory_disk(&disk).open_task("0_0", &[spec]).unwrap();
                for time in 0..1_000_i64 {
                    let key = [&b"k"[..], &time.to_be_bytes(), &vec![0; end_bytes]].concat();
                    let record = changelog_record(&key, Some(b"v"), time, time);
                    if later {
                        database.restore_later(STORE, &[record], time + 1).unwrap();
                    } else {
                        database.restore(STORE, &[record], time + 1).unwrap();
                    }
                    if time % 100 == 0 {
                        database.settle().unwrap();
                    }
                }
                database.settle().unwrap();
                // The retention reaches back to time 899, so the three segments from 850 to 999 remain.
                assert_eq!(database.rows(STORE).unwrap().len(), 150, "{backend:?}, later: {later}");
            }
        }
    }
}

#[test]
fn keys_that_are_prefixes_of_others_do_not_mix() {
    let state = open(windows(false), &Changelog::new(), 0);
    let store = state.window("windows").unwrap();
    for key in [&b"a"[..], b"aa", b"a\0\0\0\0\0\0\0\x05\0\0\0\0"] {
        store.put(key, Some(key), 5, 5, &context(5)).unwrap();
    }
    let fetched: Vec<_> = store
        .fetch(b"a", 0, 100, false)
        .map(|row| row.unwrap().value.to_vec())
        .collect();
    assert_eq!(fetched, [b"a".to_vec()]);
    let range: Vec<_> = store
        .fetch_range(Some(b"a"), Some(b"aa"), 0, 100, false)
        .map(|row| row.unwrap().key.to_vec())
        .collect();
    assert_eq!(range.len(), 3);
    assert_eq!(store.fetch_range(Some(b"aa"), None, 0, 100, false).count(), 1);
}

#[test]
fn duplicates_get_sequence_numbers_and_a_null_is_only_logged() {
    let changelog = Changelog::new();
    let state = open(windows(true), &changelog, 0);
    let store = state.window("windows").unwrap();
    store.put(b"k", Some(b"1"), 5, 5, &context(5)).unwrap();
    store.put(b"k", None, 5, 5, &context(5)).unwrap();
    store.put(b"k", Some(b"2"), 5, 5, &context(5)).unwrap();
    let values: Vec<_> = store
        .fetch(b"k", 5, 5, false)
        .map(|row| row.unwrap().value.to_vec())
        .collect();
    assert_eq!(values, [b"1".to_vec(), b"2".to_vec()]);
    let sequences: Vec<u8> = changelog
        .records
        .borrow()
        .iter()
        .map(|(key, ..)| *key.last().unwrap())
        .collect();
    assert_eq!(sequences, [1, 2, 3]);
}

/// A task is revoked and later assigned again. It must find both the rows that it wrote itself and the rows that it
/// restored as a standby replica, although the two are stored in different formats.
#[test]
fn join_rows_are_complete_after_standby_promotion() {
    let (first, second) = (Changelog::new(), Changelog::new());
    let disk = MemoryDisk::new("p");
    let engine = StateEngine::on_memory_disk(&disk);
    let put = |state: &TaskState, times: std::ops::Range<i64>| {
        let store = state.window("windows").unwrap();
        for time in times {
            store.put(b"k", Some(&[1]), time, time, &context(time)).unwrap();
        }
    };
    let starts = |state: &TaskState| -> Vec<i64> {
        let rows = state.window("windows").unwrap().fetch(b"k", 0, 99, false);
        rows.map(|row| row.unwrap().start).collect()
    };
    let state = TaskState::new(engine.open_task("0_0", &[windows(true)]).unwrap(), first.clone(), 0);
    put(&state, 0..20);
    state.commit(&[(STORE, 20)]).unwrap();
    // Another instance takes over, and this one keeps a standby replica.
    let mut database = state.into_database().unwrap();
    let other_instance = restore_task(windows(true), &first);
    let store = other_instance.window("windows").unwrap();
    assert_eq!(store.fetch(b"k", 0, 99, false).count(), 20);
    let other = open(windows(true), &second, 0);
    put(&other, 20..40);
    second.with_records(|records| database.restore_later(STORE, records, 40).unwrap());
    database.settle().unwrap();
    let state = TaskState::new(database, first.clone(), 0);
    assert_eq!(starts(&state), (0..40).collect::<Vec<i64>>());
    put(&state, 40..50);
    state.commit(&[(STORE, 50)]).unwrap();
    drop(state);
    let state = TaskState::new(engine.open_task("0_0", &[windows(true)]).unwrap(), first.clone(), 0);
    assert_eq!(starts(&state), (0..50).collect::<Vec<i64>>());
}

#[test]
fn sessions_are_restored_in_key_end_start_order() {
    let changelog = Changelog::new();
    let state = open(sessions(), &changelog, 0);
    let store = state.session("sessions").unwrap();
    for (key, start, end) in [(b"b", 1, 2), (b"a", 10, 20), (b"a", 0, 5), (b"a", 30, 40)] {
        store.put(key, start, end, Some(b"x"), &context(end)).unwrap();
    }
    store.put(b"a", 30, 40, None, &context(41)).unwrap();
    let found = |state: &TaskState| -> Vec<(i64, i64)> {
        let store = state.session("sessions").unwrap();
        store
            .find(Some(b"a"), Some(b"a"), 0, i64::MAX, false)
            .map(|row| row.unwrap())
            .map(|r| (r.start, r.end))
            .collect()
    };
    assert_eq!(found(&state), [(0, 5), (10, 20)]);
    assert_eq!(found(&restore_task(sessions(), &changelog)), [(0, 5), (10, 20)]);
    let mut value = Vec::new();
    assert!(store.get(b"a", 0, 5, &mut value).unwrap() && value == b"x");
}

#[test]
fn versions_are_queried_by_time_and_restored() {
    let kind = StoreKind::Versioned {
        history_retention_ms: 100,
        segment_interval_ms: 50,
    };
    let versioned = || spec("versions", kind.clone());
    let changelog = Changelog::new();
    let state = open(versioned(), &changelog, 0);
    let store = state.versioned("versions").unwrap();
    assert_eq!(store.put(b"k", Some(b"1"), 10, &context(10)).unwrap(), -1, "the newest");
    assert_eq!(store.put(b"k", Some(b"3"), 30, &context(30)).unwrap(), -1);
    assert_eq!(
        store.put(b"k", Some(b"2"), 20, &context(30)).unwrap(),
        30,
        "out of order, valid until 30"
    );
    assert_eq!(store.put(b"x", Some(b"9"), 200, &context(200)).unwrap(), -1);
    assert_eq!(
        store.put(b"k", Some(b"0"), 50, &context(200)).unwrap(),
        i64::MIN,
        "older than the history"
    );
    for state in [&state, &restore_task(versioned(), &changelog)] {
        let store = state.versioned("versions").unwrap();
        assert_eq!(store.get(b"k").unwrap().unwrap().value[..], b"3"[..]);
        assert_eq!(store.get_as_of(b"k", 25).unwrap(), None, "the version has expired");
        assert_eq!(store.get_as_of(b"x", 300).unwrap().unwrap().valid_from, 200);
    }
}

#[test]
fn cache_forwards_last_update_with_first_old_value() {
    let changelog = Changelog::new();
    let state = open(cached_key_value(), &changelog, 1 << 20);
    let store = state.key_value("kv").unwrap();
    let put = |key: &[u8], value: Option<&[u8]>, time| store.put(key, value, time, &context(time)).unwrap();
    let flushed = || {
        let mut updates = Vec::new();
        store
            .flush_cache(&mut |update| {
                let owned = |side: Option<(&[u8], i64)>| side.map(|(value, time)| (value.to_vec(), time));
                updates.push((
                    update.key.to_vec(),
                    owned(update.new),
                    owned(update.old),
                    update.context.timestamp,
                ));
                Ok(())
            })
            .unwrap();
        updates
    };
    put(b"a", Some(b"1"), 1);
    put(b"b", Some(b"1"), 2);
    put(b"a", Some(b"2"), 3);
    put(b"c", Some(b"1"), 4);
    put(b"c", None, 5);
    assert!(
        changelog.records.borrow().is_empty(),
        "nothing is logged before the flush"
    );
    let one = |value: &[u8], time| Some((value.to_vec(), time));
    let expected = [
        (b"b".to_vec(), one(b"1", 2), None, 2),
        (b"a".to_vec(), one(b"2", 3), None, 3),
    ];
    assert_eq!(flushed(), expected, "a short-lived key must not be forwarded");
    assert_eq!(changelog.records.borrow().len(), 2);
    put(b"a", None, 6);
    assert_eq!(flushed(), [(b"a".to_vec(), None, one(b"2", 3), 6)]);
    assert_eq!(changelog.records.borrow().last().unwrap(), &(b"a".to_vec(), None, 6));
    assert!(flushed().is_empty());
}

#[test]
fn window_at_time_zero_survives_reopening_an_unlogged_store() {
    let mut unlogged = windows(false);
    unlogged.logging = false;
    let state = open(unlogged, &Changelog::new(), 0);
    let store = state.window("windows").unwrap();
    store.put(b"k", Some(b"v"), 0, 0, &context(0)).unwrap();
    state.commit(&[]).unwrap();
    let state = TaskState::new(state.into_database().unwrap(), Changelog::new(), 0);
    let store = state.window("windows").unwrap();
    assert_eq!(store.fetch(b"k", 0, 100, false).count(), 1);
}

#[test]
fn growing_a_cached_value_counts_towards_the_cache_limit() {
    let state = open(cached_key_value(), &Changelog::new(), 4_096);
    let store = state.key_value("kv").unwrap();
    store.put(b"k", Some(b"small"), 1, &context(1)).unwrap();
    assert!(!state.cache_is_full());
    store.put(b"k", Some(&[0; 8_192]), 2, &context(2)).unwrap();
    assert!(state.cache_is_full());
    store.put(b"k", Some(b"small"), 3, &context(3)).unwrap();
    assert!(!state.cache_is_full());
    store.put(b"k", Some(&[0; 8_192]), 4, &context(4)).unwrap();
    store.flush_cache(&mut |_| Ok(())).unwrap();
    assert!(!state.cache_is_full());
}

/// The changelog is much larger than the restoration buffer, so the rows pass through a scratch file. Later records
/// replace and delete the rows of earlier records.
#[cfg(feature = "rocksdb")]
#[test]
fn a_restoration_beyond_its_memory_survives_crashes_a_full_disk_and_a_lost_scratch_file() {
    const BATCH: i64 = 200;
    const END: i64 = 600 * BATCH;
    let row = |offset: i64| {
        let key = (offset * 7_919 % 20_011).to_string().into_bytes();
        (key, (offset % 5 > 0).then(|| format!("{offset:0200}").into_bytes()))
    };
    let restore = |database: &mut millstream_state::internal::TaskDatabase, until: i64| {
        for start in (database.offset(STORE).unwrap_or(0)..until).step_by(BATCH as usize) {
            let rows = Vec::from_iter((start..start + BATCH).map(row));
            let records = rows
                .iter()
                .zip(start..)
                .map(|((key, value), offset)| changelog_record(key, value.as_deref(), 0, offset));
            database
                .restore_later(STORE, &Vec::from_iter(records), start + BATCH)
                .unwrap();
        }
    };
    let directory = tempfile::tempdir().unwrap();
    let engine = StateEngine::rocksdb(directory.path(), "app", 1 << 20).unwrap();
    let specs = Vec::from_iter((0..16).map(|n| spec(&format!("kv{n}"), StoreKind::KeyValue { timestamped: false })));
    let scratch = engine.task_dir("0_0").unwrap().join("restored-0.runs");

    let mut database = engine.open_task("0_0", &specs).unwrap();
    restore(&mut database, END / 2);
    let left_by_a_crash = std::fs::read(&scratch).unwrap();
    drop(database);
    std::fs::write(&scratch, left_by_a_crash).unwrap();

    let mut database = engine.open_task("0_0", &specs).unwrap();
    let merged = database.offset(STORE).unwrap();
    assert!(merged < END / 2 && !scratch.exists());
    restore(&mut database, END / 2);
    std::fs::remove_file(&scratch).unwrap();
    assert!(database.settle().is_err());
    assert_eq!(database.offset(STORE), Some(merged));

    #[cfg(target_os = "linux")]
    {
        restore(&mut database, END / 2);
        let on_full_disk =
            std::fs::remove_file(&scratch).and_then(|()| std::os::unix::fs::symlink("/dev/full", &scratch));
        on_full_disk.unwrap();
        let record = changelog_record(b"key", None, 0, END / 2);
        database.restore_later(STORE, &[record], END / 2 + 1).unwrap();
        let error = database.settle().unwrap_err().to_string();
        assert!(error.contains("No space left") && error.contains("0_0"), "{error}");
        assert_eq!(database.offset(STORE), Some(merged));
    }

    restore(&mut database, END);
    database.settle().unwrap();
    let newest = std::collections::BTreeMap::from_iter((0..END).map(row)).into_iter();
    let expected = newest.filter_map(|(key, value)| Some((key.into(), value?.into())));
    assert!(database.rows(STORE).unwrap() == Vec::from_iter(expected) && !scratch.exists());
}
