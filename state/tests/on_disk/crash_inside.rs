//! Checks that rows and offset agree after a process crashes in the middle of a *step*: a commit, a flush or a wipe.
//!
//! Each test runs itself in a child process. A second thread of the child waits until the step has begun, and then
//! waits for a short delay. If the step is still running, that thread aborts the process.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::support::{Changelog, STORE, context, key_value};
use millstream_state::{StateEngine, internal::TaskState};

const CHILD: &str = "MILLSTREAM_CRASH_INSIDE";
const KEYS: i64 = 3_000;
const BETWEEN_STEPS: u32 = 0;
const COMMIT: u32 = 1;
const FLUSH: u32 = 2;
const WIPE: u32 = 3;

/// The step that the writing thread is executing, or `OUTSIDE` between steps.
static PHASE: AtomicU32 = AtomicU32::new(BETWEEN_STEPS);

fn engine(dir: &Path) -> StateEngine {
    // The memory budget is small, so that memtables are constantly flushed in the background.
    StateEngine::rocksdb(dir, "app", 1 << 20).unwrap()
}

fn run_step<R>(step: u32, f: impl FnOnce() -> R) -> R {
    PHASE.store(step, Ordering::SeqCst);
    let result = f();
    PHASE.store(BETWEEN_STEPS, Ordering::SeqCst);
    result
}

/// Spawns a thread that aborts the process once the step runs longer than `after`. The first two executions may finish.
fn abort_during_step(step: u32, after: Duration) {
    std::thread::spawn(move || {
        let mut entered = 0;
        loop {
            while PHASE.load(Ordering::SeqCst) != step {
                std::hint::spin_loop();
            }
            entered += 1;
            let begun = Instant::now();
            while begun.elapsed() < after && PHASE.load(Ordering::SeqCst) == step {}
            if entered > 2 && PHASE.load(Ordering::SeqCst) == step {
                std::process::abort();
            }
            while PHASE.load(Ordering::SeqCst) == step {
                std::hint::spin_loop();
            }
            // Give up: the step always finishes before the delay has passed.
            if entered > 40 {
                std::process::exit(0);
            }
        }
    });
}

/// Round n writes n to every key and commits offset n.
fn write_forever(dir: &Path, wiping: bool) -> ! {
    let engine = engine(dir);
    loop {
        let database = engine.open_task("0_0", &[key_value()]).unwrap();
        let first = database.offset(STORE).unwrap_or(0) + 1;
        let mut database = Some(database);
        for round in first..first + 5 {
            let state = TaskState::new(database.take().unwrap(), Changelog::new(), 0);
            let store = state.key_value("kv").unwrap();
            let value = [&round.to_be_bytes()[..], &[7; 92]].concat();
            for key in 0..KEYS {
                store
                    .put(&key.to_be_bytes(), Some(&value), round, &context(round))
                    .unwrap();
            }
            run_step(COMMIT, || state.commit(&[(STORE, round)])).unwrap();
            run_step(FLUSH, || state.flush()).unwrap();
            drop(store);
            database = state.into_database();
        }
        if wiping {
            run_step(WIPE, || database.as_mut().unwrap().wipe(STORE)).unwrap();
        }
    }
}

/// Runs one child process per delay, all on the same files, and calls `check` after each. Returns how many crashed.
fn run_crashing_children(test: &str, step: u32, delays_micros: &[u64], check: impl Fn(&Path)) -> usize {
    if let Ok(child_arguments) = std::env::var(CHILD) {
        let (micros, dir) = child_arguments.split_once(' ').unwrap();
        abort_during_step(step, Duration::from_micros(micros.parse().unwrap()));
        write_forever(Path::new(dir), step == WIPE);
    }
    let dir = tempfile::tempdir().unwrap();
    let this = std::env::current_exe().unwrap();
    let mut crashed = 0;
    for micros in delays_micros {
        let output = Command::new(&this)
            .args(["--exact", &format!("crash_inside::{test}"), "--nocapture"])
            .env(CHILD, format!("{micros} {}", dir.path().display()))
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!text.contains("panicked"), "{text}");
        crashed += usize::from(!output.status.success());
        check(dir.path());
    }
    crashed
}

/// Asserts that if the committed offset is n, every row was written in round n.
fn assert_consistent(dir: &Path) {
    let database = engine(dir).open_task("0_0", &[key_value()]).unwrap();
    let offset = database.offset(STORE);
    let state = TaskState::new(database, Changelog::new(), 0);
    let rows = state.key_value("kv").unwrap().range(None, None, false);
    let rows: Vec<_> = rows.map(Result::unwrap).collect();
    let Some(round) = offset else {
        return;
    };
    assert_eq!(rows.len() as i64, KEYS);
    let of_round =
        |row: &&millstream_state::internal::Row| row.timestamp == round && row.value[..8] == round.to_be_bytes();
    assert_eq!(rows.iter().filter(of_round).count() as i64, KEYS, "round {round}");
}

#[test]
fn commit_is_atomic_across_a_crash() {
    let delays = [0, 20, 100, 300, 500, 800, 1_200, 2_000];
    let crashed = run_crashing_children("commit_is_atomic_across_a_crash", COMMIT, &delays, assert_consistent);
    assert!(crashed >= 4, "only {crashed} children crashed during a commit");
}

#[test]
fn crash_during_flush_loses_no_rows() {
    let crashed = run_crashing_children(
        "crash_during_flush_loses_no_rows",
        FLUSH,
        &[0, 10, 50, 200],
        assert_consistent,
    );
    assert!(crashed >= 2, "only {crashed} children crashed during a flush");
}

#[test]
fn crash_during_wipe_leaves_no_offset_without_rows() {
    let delays = [0, 50, 200, 500, 1_000, 2_000];
    let crashed = run_crashing_children(
        "crash_during_wipe_leaves_no_offset_without_rows",
        WIPE,
        &delays,
        assert_consistent,
    );
    assert!(crashed >= 3, "only {crashed} children crashed during a wipe");
}
