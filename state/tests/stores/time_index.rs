//! Compares the time index with a `BTreeMap` through commits, aborts, reopening and restoration. The index orders the
//! rows of a store by time. The top bit of a time selects one of two independent orders, called *timelines*.
use std::collections::BTreeMap;
use std::ops::Range;

use millstream_state::{
    StateEngine, StoreKind, StoreSpec,
    internal::{KeyValueStore, MemoryDisk, StoreIndex, TaskDatabase, TaskOptions, TaskState},
};

use crate::support::{Changelog, STORE, cached_key_value, context, key_value, random::Rng, spec};

const INDEX: StoreIndex = StoreIndex(1);
/// The time of each key. A negative time is on the second timeline.
type Model = BTreeMap<Vec<u8>, i64>;

fn put(store: &KeyValueStore, key: &[u8], time: Option<i64>) {
    let value = time.map(i64::to_be_bytes);
    store
        .put(
            key,
            value.as_ref().map(|value| &value[..]),
            time.unwrap_or(0),
            &context(0),
        )
        .unwrap();
}

/// Removes the `count` earliest rows of a timeline from the store and the model, and asserts that they are the same.
fn remove_and_compare_earliest(store: &KeyValueStore, model: &mut Model, is_second: bool, count: usize) {
    let own = model.iter().filter(|(_, time)| (**time < 0) == is_second);
    let mut expected: Vec<_> = own.map(|(key, time)| (time & i64::MAX, key.clone())).collect();
    expected.sort();
    expected.truncate(count);
    let (mut found, mut key) = (Vec::new(), Vec::new());
    while found.len() < count && store.earliest_time(is_second) < i64::MAX {
        if store.earliest_row(is_second, &mut key).unwrap() {
            found.push((store.earliest_time(is_second), key.clone()));
            put(store, &key, None);
            model.remove(&key);
        }
    }
    assert_eq!(found, expected);
}

fn assert_drains(database: TaskDatabase, mut model: Model) {
    let state = TaskState::new(database, Changelog::new(), 0);
    for is_second in [false, true] {
        remove_and_compare_earliest(&state.key_value("kv").unwrap(), &mut model, is_second, usize::MAX);
    }
    state.commit(&[]).unwrap();
    assert!(state.into_database().unwrap().rows(INDEX).unwrap().is_empty());
}

fn assert_matches_model(engine: &StateEngine, spec: &StoreSpec, seed: u64) {
    let mut rng = Rng(seed);
    let mut random_below = |end: i64| rng.below(end.cast_unsigned()).cast_signed();
    let (specs, log) = ([spec.clone(), spec.time_index()], Changelog::new());
    let mut standby = engine.open_task("0_1", &specs).unwrap();
    let (mut committed, mut logged) = (Model::new(), 0);
    let timelines = if spec.kind.is_timestamped() { 1 } else { 2 };
    // The task is opened five times. With `stores == 1`, it runs without the index. The index always fits into a row
    // cache of 16 MiB, sometimes into 256 KiB, and never into less.
    for (stores, row_cache_bytes) in [(2, 1 << 18), (2, 1 << 24), (1, 1 << 24), (2, 1 << 16), (2, 1 << 24)] {
        let options = TaskOptions {
            cache_bytes: row_cache_bytes.min(1 << 20),
            row_cache_bytes,
            globals: None,
        };
        let state = TaskState::with(engine.open_task("0_0", &specs[..stores]).unwrap(), log.clone(), options);
        let store = state.key_value("kv").unwrap();
        for _ in 0..3 {
            let (mut model, span) = (committed.clone(), 1 << random_below(12));
            for _ in 0..random_below(1_200) {
                let key = random_below(1_500).to_string().into_bytes();
                let time = random_below(span) | (random_below(timelines) << 63);
                let time = (random_below(5) > 0).then_some(time);
                put(&store, &key, time);
                model.remove(&key);
                model.extend(time.map(|time| (key, time)));
                if stores == 2 && random_below(200) == 0 {
                    remove_and_compare_earliest(&store, &mut model, random_below(timelines) == 1, 20);
                }
            }
            if random_below(4) == 0 {
                state.discard();
                log.records.borrow_mut().truncate(logged);
                continue;
            }
            store.log_cache().unwrap();
            let end = log.records.borrow().len();
            state.commit(&[(STORE, end as i64)]).unwrap();
            let restore = if random_below(2) == 0 {
                TaskDatabase::restore
            } else {
                TaskDatabase::restore_later
            };
            log.with_records(|records| restore(&mut standby, STORE, &records[logged..], end as i64))
                .unwrap();
            (committed, logged) = (model, end);
        }
    }
    standby.settle().unwrap();
    assert_eq!(
        standby.rows(INDEX).unwrap().len(),
        committed.len(),
        "a standby keeps no outdated entries"
    );
    assert_drains(standby, committed.clone());
    assert_drains(engine.open_task("0_0", &specs).unwrap(), committed);
}

#[test]
fn rows_are_returned_in_time_order() {
    for (seed, spec) in (0..).zip([
        key_value(),
        cached_key_value(),
        spec("kv", StoreKind::KeyValue { timestamped: false }),
    ]) {
        assert_matches_model(&StateEngine::on_memory_disk(&MemoryDisk::new("p")), &spec, seed);
    }
}

#[cfg(feature = "rocksdb")]
#[test]
fn rows_are_returned_in_time_order_from_rocksdb() {
    let directory = tempfile::tempdir().unwrap();
    assert_matches_model(
        &StateEngine::rocksdb(directory.path(), "app", 64 << 20).unwrap(),
        &key_value(),
        7,
    );
}

#[test]
fn wiping_either_store_keeps_the_index_consistent() {
    let specs = [key_value(), key_value().time_index()];
    let state = TaskState::new(
        StateEngine::in_memory().open_task("0_0", &specs).unwrap(),
        Changelog::new(),
        0,
    );
    put(&state.key_value("kv").unwrap(), b"a", Some(5));
    state.commit(&[(STORE, 1)]).unwrap();
    let mut database = state.into_database().unwrap();
    for (wiped, entries) in [(INDEX, 1), (STORE, 0)] {
        database.wipe(wiped).unwrap();
        assert_eq!(database.rows(INDEX).unwrap().len(), entries);
    }
}

/// Returns a task whose index fits in memory up to 128 entries.
fn small_task(database: TaskDatabase) -> TaskState {
    TaskState::with(database, Changelog::new(), TaskOptions::default())
}

fn fill(state: &TaskState, model: &mut Model, keys: Range<i64>) {
    for key in keys {
        put(&state.key_value("kv").unwrap(), &key.to_be_bytes(), Some(key % 7));
        model.insert(key.to_be_bytes().into(), key % 7);
    }
}

#[test]
fn a_small_index_is_not_written_while_its_task_runs() {
    let uncommitted = |stores: usize, keys| {
        let specs = [key_value(), key_value().time_index()];
        let state = small_task(StateEngine::in_memory().open_task("0_0", &specs[..stores]).unwrap());
        fill(&state, &mut Model::new(), 0..keys);
        state.uncommitted_bytes()
    };
    assert_eq!(uncommitted(2, 100), uncommitted(1, 100));
    assert!(uncommitted(2, 200) > uncommitted(1, 200));
}

#[test]
fn index_is_complete_if_spilled_around_a_commit() {
    let specs = [key_value(), key_value().time_index()];
    for (staged, later, is_closed) in [100, 200]
        .into_iter()
        .flat_map(|staged| [(staged, 0), (staged, 100)])
        .flat_map(|(staged, later)| [(staged, later, false), (staged, later, true)])
    {
        let engine = StateEngine::on_memory_disk(&MemoryDisk::new("p"));
        let (state, mut model) = (small_task(engine.open_task("0_0", &specs).unwrap()), Model::new());
        fill(&state, &mut model, 0..staged);
        state.stage().unwrap();
        fill(&state, &mut Model::new(), staged..staged + later);
        state.commit_staged(&[(STORE, staged)]).unwrap();
        let database = is_closed.then(move || state.into_database().unwrap());
        assert_drains(
            database.unwrap_or_else(|| engine.open_task("0_0", &specs).unwrap()),
            model,
        );
    }
}

#[test]
fn an_index_that_cannot_be_written_at_the_close_is_rebuilt_on_opening() {
    let (specs, disk) = ([key_value(), key_value().time_index()], MemoryDisk::new("p"));
    let engine = StateEngine::on_memory_disk(&disk);
    let (state, mut model) = (small_task(engine.open_task("0_0", &specs).unwrap()), Model::new());
    fill(&state, &mut model, 0..100);
    state.commit(&[(STORE, 100)]).unwrap();
    disk.fail_writes(u32::MAX);
    state.discard();
    assert!(state.key_value("kv").unwrap().has_times(false).is_err());
    assert!(state.into_database().is_none());
    disk.fail_writes(0);
    assert_drains(engine.open_task("0_0", &specs).unwrap(), model);
}
