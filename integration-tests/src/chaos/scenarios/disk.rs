//! Chaos scenarios with lost, stale, corrupt or partly restored local state. See also `failing_disk` and `changelog`.

use std::fs;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::super::{ApplicationFailure, scene::TestApp};
use super::super::{ChaosResult, Execution, Scenario, TestAppOptions};
use super::{abort_once, await_match, kill_and_restart, restart};
use crate::kafka::Signal;
use crate::proxy::{Action, Rule, Side, api};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        id: "R28",
        fault: "the state directory of one task or of the instance is deleted between two runs",
        full_count: 20,
        seconds_each: 6.0,
        run: state_deleted,
    },
    Scenario {
        id: "R29",
        fault: "the state directory is rolled back to an older copy",
        full_count: 30,
        seconds_each: 10.0,
        run: state_rolled_back,
    },
    Scenario {
        id: "R30",
        fault: "a state file (SST, log, MANIFEST, CURRENT, identity) is truncated, deleted or has a bit flipped",
        full_count: 75,
        seconds_each: 7.0,
        run: corrupt_state,
    },
    Scenario {
        id: "R31",
        fault: "the write-ahead log, which also holds the checkpoints, is torn at a random byte",
        full_count: 30,
        seconds_each: 6.0,
        run: torn_write_ahead_log,
    },
    Scenario {
        id: "R33",
        fault: "memtables are flushed all the time (1 MiB of memory); a transaction is aborted, then `kill -9`",
        full_count: 50,
        seconds_each: 7.0,
        run: flush_then_abort,
    },
    Scenario {
        id: "R34",
        fault: "restoration is interrupted by a graceful shutdown, by `kill -9`, or by a crash after one of the first \
                three batches",
        full_count: 60,
        seconds_each: 8.0,
        run: restore_interrupted,
    },
];

fn state_deleted(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        s.env.random_pause(300, 1_500);
        app.kill(0)?;
        let tasks = task_dirs(app, 0)?;
        match tasks.first().filter(|_| round % 2 == 0) {
            Some(one) => fs::remove_dir_all(one)?,
            None => fs::remove_dir_all(app.state_dir(0))?,
        }
        restart(app, 0)
    })
}

fn state_rolled_back(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, _| {
        let old = app.state_dir(0).with_extension("old");
        app.kill(0)?;
        copy_dir(&app.state_dir(0), &old)?;
        restart(app, 0)?;
        s.env.random_pause(1_000, 3_000);
        app.kill(0)?;
        fs::remove_dir_all(app.state_dir(0))?;
        fs::rename(&old, app.state_dir(0))?;
        restart(app, 0)
    })
}

const FILE_KINDS: [&str; 5] = [".sst", ".log", "MANIFEST", "CURRENT", "kafka-streams-process-metadata"];

fn corrupt_state(s: &mut Execution<'_>) -> ChaosResult {
    let options = TestAppOptions {
        state_memory_bytes: 1 << 20,
        ..TestAppOptions::default()
    };
    let mut failed_starts = 0;
    let mut app = s.start_app(options)?;
    s.inject_faults(&mut app, |s, app, round| {
        s.env.random_pause(500, 2_000);
        app.kill(0)?;
        let kind = FILE_KINDS[round as usize % FILE_KINDS.len()];
        let mut files = find_files(&app.state_dir(0), kind)?;
        if files.is_empty() {
            // There may be no SST file yet, because memtable flushes are rare. Corrupt the write-ahead log instead.
            files = find_files(&app.state_dir(0), ".log")?;
        }
        let at = s.env.random(files.len() as u64) as usize;
        let file = files.get(at).ok_or("there is no file to corrupt")?;
        let random = s.env.random(u64::from(u32::MAX));
        corrupt_file(file, (round as usize / FILE_KINDS.len()) % 3, random)?;
        app.start(0, &[])?;
        let process = app.process(0)?;
        if process.wait_until_running(Duration::from_secs(20)).is_none()
            && process.wait_until_ended(Duration::from_secs(5))
        {
            let process = app.take(0)?;
            if process.error().is_none_or(|e| e.is_empty()) {
                s.outcome.violation(format!("{kind} corrupted: ended without an error"));
            }
            failed_starts += 1;
            fs::remove_dir_all(app.state_dir(0))?;
            return restart(app, 0);
        }
        app.wait_until_running(0).map(drop)
    })?;
    s.outcome
        .notes
        .push(format!("failed with an error: {failed_starts}, otherwise recovered"));
    s.close(app)
}

fn torn_write_ahead_log(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, _| {
        s.env.random_pause(500, 2_000);
        app.kill(0)?;
        for log in find_files(&app.state_dir(0), ".log")? {
            let length = s.env.random(fs::metadata(&log)?.len() + 1);
            fs::OpenOptions::new().write(true).open(log)?.set_len(length)?;
        }
        restart(app, 0)
    })
}

fn flush_then_abort(s: &mut Execution<'_>) -> ChaosResult {
    let options = TestAppOptions {
        state_memory_bytes: 1 << 20,
        ..TestAppOptions::default()
    };
    s.run_standard(options, |s, app, round| {
        s.env.random_pause(500, 1_500);
        let index = (round % 2) as usize;
        abort_once(s, app, index)?;
        if (round / 2) % 2 == 0 {
            s.outcome.variant("killed after the next commit");
            await_next_commit(s, app, index)?;
        } else {
            s.outcome.variant("killed before it commits again");
        }
        kill_and_restart(app, index)
    })
}

/// Waits until the aborted work has been reprocessed and committed.
fn await_next_commit(s: &Execution<'_>, app: &TestApp, index: usize) -> ChaosResult {
    let commit = Rule::new(api::END_TXN, Side::Response, Action::Delay(Duration::ZERO)).commits(true);
    let seen = s.env.proxy.arm(commit.client(&app.client(index)));
    await_match(&seen, "nothing was committed after an abort")
}

fn restore_interrupted(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        s.env.random_pause(300, 1_000);
        // Wait until the changelog is longer than the few batches that are restored before the crash.
        app.wait_for_results(20)?;
        app.kill(0)?;
        fs::remove_dir_all(app.state_dir(0))?;
        if round % 3 == 0 {
            return crash_during_restore(s, app, 1 + (round / 3) % 3);
        }
        app.start(0, &[])?;
        s.env.random_pause(50, 1_500);
        if round % 3 == 1 {
            s.outcome.variant("killed");
            app.kill(0)?;
        } else {
            s.outcome.variant("stopped");
            app.process(0)?.signal(Signal::Terminate)?;
            if !app.process(0)?.wait_until_ended(Duration::from_secs(20)) {
                return Err(ApplicationFailure("shutdown during restoration timed out".into()).into());
            }
            drop(app.take(0)?);
        }
        restart(app, 0)
    })
}

/// Crashes instance 0 after it has restored `batch` batches. A batch has at most ten records, so most of the changelog
/// is still unread at the crash.
fn crash_during_restore(s: &mut Execution<'_>, app: &mut TestApp, batch: u64) -> ChaosResult {
    s.outcome.variant("dies after a batch");
    // Kill the other instance, so that instance 0 is assigned every task.
    app.kill(1)?;
    let small = ("COUNTING_RESTORE_BATCH", "10");
    let point = format!("restore.batch:{batch}");
    app.start(0, &[small, ("MILLSTREAM_FAILPOINT", &point)])?;
    if !app.process(0)?.wait_until_ended(Duration::from_secs(30)) {
        return Err(format!("the process did not reach {point} (built without failpoints?)").into());
    }
    drop(app.take(0)?);
    // The crash discards buffered batches. Keep them small, or the short changelog would now be restored as one batch.
    app.start(0, &[small])?;
    app.wait_until_running(0)?;
    restart(app, 1)
}

pub(super) fn task_dirs(app: &TestApp, index: usize) -> ChaosResult<Vec<PathBuf>> {
    let mut dirs = Vec::new();
    for entry in fs::read_dir(app.state_dir(index).join(&app.id))? {
        let path = entry?.path();
        if path.is_dir() {
            dirs.push(path);
        }
    }
    dirs.sort();
    Ok(dirs)
}

/// Returns the files under a directory whose names contain `text`.
pub(super) fn find_files(dir: &Path, text: &str) -> ChaosResult<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(find_files(&path, text)?);
        } else if path.file_name().is_some_and(|n| n.to_string_lossy().contains(text)) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// Truncates the file if `corruption` is 0, flips a bit if it is 1, and deletes the file if it is 2.
fn corrupt_file(file: &Path, corruption: usize, random: u64) -> ChaosResult {
    let length = fs::metadata(file)?.len();
    if corruption == 2 || length == 0 {
        return Ok(fs::remove_file(file)?);
    }
    let at = random % length;
    let mut open = fs::OpenOptions::new().read(true).write(true).open(file)?;
    if corruption == 0 {
        return Ok(open.set_len(at)?);
    }
    let mut byte = [0];
    open.seek(SeekFrom::Start(at))?;
    open.read_exact(&mut byte)?;
    open.seek(SeekFrom::Start(at))?;
    Ok(open.write_all(&[byte[0] ^ 0x10])?)
}

pub(super) fn copy_dir(from: &Path, to: &Path) -> ChaosResult {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let path = entry?.path();
        let target = to.join(path.file_name().unwrap_or_default());
        if path.is_dir() {
            copy_dir(&path, &target)?;
        } else {
            fs::copy(&path, &target)?;
        }
    }
    Ok(())
}
