//! Checks that rows and offsets agree after a crash, and that corrupt files are reported and fixed by a wipe.

use std::path::Path;
use std::process::Command;

use crate::support::{Changelog, STORE, context, engine, key_value, open_task};
use millstream_state::{StateEngine, StateError, internal::TaskState};

const CHILD: &str = "MILLSTREAM_CRASH_TEST";
const KEYS: i64 = 50;

fn with_committed_row(engine: &StateEngine) -> TaskState {
    let state = open_task(engine, key_value());
    let store = state.key_value("kv").unwrap();
    store.put(b"k", Some(b"v"), 1, &context(1)).unwrap();
    state.commit(&[(STORE, 5)]).unwrap();
    state
}

/// Batch n writes n to every key and commits offset n. The process aborts halfway through batch `last + 1`.
fn write_and_abort(dir: &Path, last: i64) -> ! {
    let database = engine(dir).open_task("0_0", &[key_value()]).unwrap();
    let first = database.offset(STORE).unwrap_or(0) + 1;
    let state = TaskState::new(database, Changelog::new(), 0);
    let store = state.key_value("kv").unwrap();
    for batch in first.. {
        for key in 0..KEYS {
            store
                .put(&key.to_be_bytes(), Some(&batch.to_be_bytes()), batch, &context(batch))
                .unwrap();
            if batch == last + 1 && key == KEYS / 2 {
                std::process::abort();
            }
        }
        state.commit(&[(STORE, batch)]).unwrap();
    }
    unreachable!("the process has died");
}

#[test]
fn only_committed_rows_survive_a_crash() {
    if let Ok(child_arguments) = std::env::var(CHILD) {
        let (last, dir) = child_arguments.split_once(' ').unwrap();
        write_and_abort(Path::new(dir), last.parse().unwrap());
    }
    let dir = tempfile::tempdir().unwrap();
    let this = std::env::current_exe().unwrap();
    for last in [1, 2, 7, 40, 41, 300] {
        let status = Command::new(&this)
            .args(["--exact", "crash::only_committed_rows_survive_a_crash", "--nocapture"])
            .env(CHILD, format!("{last} {}", dir.path().display()))
            .output()
            .unwrap()
            .status;
        assert!(!status.success(), "the child must have died");
        let database = engine(dir.path()).open_task("0_0", &[key_value()]).unwrap();
        assert_eq!(database.offset(STORE), Some(last));
        let state = TaskState::new(database, Changelog::new(), 0);
        let store = state.key_value("kv").unwrap();
        let rows: Vec<_> = store.range(None, None, false).map(Result::unwrap).collect();
        assert_eq!(rows.len() as i64, KEYS);
        assert!(
            rows.iter()
                .all(|row| *row.value == last.to_be_bytes() && row.timestamp == last)
        );
    }
}

#[test]
fn corrupt_files_are_reported_and_wiping_recovers() {
    for corrupt_file in ["CURRENT", "MANIFEST"] {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine(dir.path());
        let state = with_committed_row(&engine);
        drop(state.into_database());
        for file in std::fs::read_dir(engine.task_dir("0_0").unwrap()).unwrap() {
            let file = file.unwrap();
            if file.file_name().to_string_lossy().starts_with(corrupt_file) {
                std::fs::write(file.path(), b"garbage").unwrap();
            }
        }
        let Err(error) = engine.open_task("0_0", &[key_value()]) else {
            panic!("corrupt {corrupt_file} was not detected")
        };
        assert!(
            matches!(&error, StateError::Damaged { path, .. } if path.ends_with("0_0")),
            "{corrupt_file}: {error}"
        );
        assert!(error.to_string().contains("wipe"), "{error}");
        engine.wipe_task("0_0").unwrap();
        assert_eq!(engine.open_task("0_0", &[key_value()]).unwrap().offset(STORE), None);
    }
}

#[test]
fn missing_file_is_corruption_even_if_path_mentions_locks() {
    let root = tempfile::tempdir().unwrap();
    for name in ["clock", "LOCK file", "Permission denied", "No space left"] {
        let dir = root.path().join(name);
        let engine = engine(&dir);
        drop(engine.open_task("0_0", &[key_value()]).unwrap());
        for file in std::fs::read_dir(engine.task_dir("0_0").unwrap()).unwrap() {
            let file = file.unwrap();
            if file.file_name().to_string_lossy().starts_with("MANIFEST") {
                std::fs::remove_file(file.path()).unwrap();
            }
        }
        let Err(error) = engine.open_task("0_0", &[key_value()]) else {
            panic!("{name}: the missing file was not detected")
        };
        assert!(error.is_corruption(), "{name}: {error}");
    }
}

#[test]
fn task_and_directory_are_locked_exclusively() {
    let dir = tempfile::tempdir().unwrap();
    let engine = engine(dir.path());
    let open = engine.open_task("0_0", &[key_value()]).unwrap();
    assert!(matches!(
        engine.open_task("0_0", &[key_value()]),
        Err(StateError::Locked { .. })
    ));
    assert!(matches!(
        StateEngine::rocksdb(dir.path(), "app", 8 << 20),
        Err(StateError::Locked { .. })
    ));
    drop(open);
    engine.open_task("0_0", &[key_value()]).unwrap();
    assert_eq!(engine.tasks_on_disk().unwrap(), ["0_0"]);
}

#[test]
fn directory_creation_error_names_the_path() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "").unwrap();
    let Err(error) = StateEngine::rocksdb(&file, "app", 8 << 20) else {
        panic!("a file was accepted as the state directory")
    };
    assert!(
        matches!(&error, StateError::ReadOnly { .. }) && error.to_string().contains("file"),
        "{error}"
    );
}

#[test]
fn a_store_that_was_wiped_is_restored_from_the_beginning() {
    let dir = tempfile::tempdir().unwrap();
    let engine = engine(dir.path());
    let state = with_committed_row(&engine);
    let mut database = state.into_database().unwrap();
    database.wipe(STORE).unwrap();
    assert_eq!(database.offset(STORE), None);
    database.close().unwrap();
    let state = open_task(&engine, key_value());
    assert_eq!(state.key_value("kv").unwrap().range(None, None, false).count(), 0);
}
