//! Checks that all tasks of a process share one memory budget for RocksDB memtables, without flushing tiny memtables.

use std::fs;
use std::path::Path;
use std::rc::Rc;

use crate::support::{context, spec};
use millstream_state::{
    StateEngine, StoreKind, StoreSpec,
    internal::{NoChangelog, StoreIndex, TaskState},
};

const MEMORY_BYTES: usize = 64 << 20;
const STORES: [&str; 3] = ["a", "b", "c"];
const VALUE: [u8; 100] = [7; 100];

fn open(engine: &StateEngine, tasks: usize) -> Vec<TaskState> {
    let kind = StoreKind::KeyValue { timestamped: true };
    let specs: Vec<StoreSpec> = STORES.iter().map(|name| spec(name, kind.clone())).collect();
    let task = |n| {
        TaskState::new(
            engine.open_task(&format!("0_{n}"), &specs).unwrap(),
            Rc::new(NoChangelog),
            0,
        )
    };
    (0..tasks).map(task).collect()
}

/// Each task in turn writes a row to each store and commits, until this many bytes are written.
fn write(tasks: &[TaskState], bytes: usize) {
    let rounds = bytes / (tasks.len() * STORES.len() * VALUE.len());
    for round in 0..rounds as i64 {
        for task in tasks {
            for name in STORES {
                let store = task.key_value(name).unwrap();
                store
                    .put(&round.to_be_bytes(), Some(&VALUE), round, &context(round))
                    .unwrap();
            }
            let ends = [0, 1, 2].map(|store| (StoreIndex(store), round + 1));
            task.commit(&ends).unwrap();
        }
    }
}

/// Counts the memtable flushes that RocksDB has recorded in the `LOG` files of all tasks.
fn count_flushes(application: &Path) -> usize {
    let tasks = fs::read_dir(application).unwrap().map(|entry| entry.unwrap().path());
    let logs = tasks.filter_map(|task| fs::read_to_string(task.join("LOG")).ok());
    logs.map(|log| log.matches("\"flush_started\"").count()).sum()
}

#[test]
fn idle_tasks_release_write_buffers() {
    let dir = tempfile::tempdir().unwrap();
    let engine = StateEngine::rocksdb(dir.path(), "app", MEMORY_BYTES).unwrap();
    let states = open(&engine, 100);
    write(&states, 8 << 20);
    let before = count_flushes(&dir.path().join("app"));
    // Only two tasks keep writing. The memtables of the 98 idle tasks must not force them to flush tiny files.
    let written = 16 << 20;
    write(&states[..2], written);
    let files = count_flushes(&dir.path().join("app")) - before;
    assert!(written / files.max(1) >= 32 << 10, "{files} files");
}

mod extended {
    use super::*;

    #[test]
    fn writes_within_budget_are_not_flushed() {
        for tasks in [1, 20, 200] {
            let dir = tempfile::tempdir().unwrap();
            let engine = StateEngine::rocksdb(dir.path(), "app", MEMORY_BYTES).unwrap();
            let states = open(&engine, tasks);
            write(&states, 4 << 20);
            assert_eq!(count_flushes(&dir.path().join("app")), 0, "{tasks} tasks");
        }
    }

    #[test]
    fn nearly_empty_memtables_are_not_flushed() {
        for (tasks, least_kib) in [(1, 1024), (20, 64), (200, 8)] {
            let dir = tempfile::tempdir().unwrap();
            let engine = StateEngine::rocksdb(dir.path(), "app", MEMORY_BYTES).unwrap();
            let states = open(&engine, tasks);
            let written = 48 << 20;
            write(&states, written);
            let files = count_flushes(&dir.path().join("app"));
            assert!(files > 0, "{tasks} tasks: the memory limit caused no flush");
            assert!(written / files >= least_kib << 10, "{tasks} tasks: {files} files");
        }
    }
}
