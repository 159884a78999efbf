//! A chaos scenario in which the disk of the state directory is full or fails `fsync`.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use super::super::scene::TestApp;
use super::super::{ChaosResult, Execution, Scenario, TestAppOptions};
use super::disk::copy_dir;
use super::{count_lines, restart};

pub(super) const SCENARIOS: &[Scenario] = &[Scenario {
    id: "R32",
    fault: "the disk fails: fsync starts to return EIO (strace), or the disk is full (ENOSPC, a small tmpfs)",
    full_count: 100,
    seconds_each: 14.0,
    run: failing_disk,
}];

const FAULT_DURATION: Duration = Duration::from_secs(6);
const TMPFS_OPTIONS: &str = "size=48m";

fn failing_disk(s: &mut Execution<'_>) -> ChaosResult {
    let options = TestAppOptions {
        state_memory_bytes: 1 << 20,
        ..TestAppOptions::default()
    };
    let mut ended = 0;
    s.run_standard(options, |s, app, round| {
        app.kill(0)?;
        let with_error = if round % 2 == 0 {
            disk_is_full(s, app)?
        } else {
            fsync_fails(s, app, (round / 2) % 2 == 0)?
        };
        ended += u64::from(with_error);
        restart(app, 0)
    })?;
    s.outcome
        .notes
        .push(format!("ended with an error: {ended}, otherwise continued"));
    Ok(())
}

/// Returns true if instance 0 has exited, and checks that it reported an error. Otherwise kills it and returns false.
fn check_exit_or_kill(s: &mut Execution<'_>, app: &mut TestApp) -> ChaosResult<bool> {
    let mut process = app.take(0)?;
    if !process.has_ended() {
        process.kill()?;
        return Ok(false);
    }
    if process.error().is_none_or(|e| e.is_empty()) {
        s.outcome.violation("ended without an error when the disk failed");
    }
    Ok(true)
}

fn fsync_fails(s: &mut Execution<'_>, app: &mut TestApp, early: bool) -> ChaosResult<bool> {
    s.outcome.variant("EIO");
    let nth = 1 + s.env.random(if early { 10 } else { 40 });
    let report = app.log(0).with_extension("strace");
    app.start_under(0, &strace(nth, &report))?;
    std::thread::sleep(FAULT_DURATION);
    let injected = fs::read_to_string(&report).unwrap_or_default().contains("(INJECTED)");
    s.outcome.require_event("an fsync failed", injected);
    check_exit_or_kill(s, app)
}

/// Returns an `strace` command that makes the `nth` and all later `fsync` calls fail. With `-D`, `strace` moves to the
/// background, so the process that the harness started is the application itself.
fn strace(nth: u64, report: &Path) -> Vec<String> {
    let inject = format!("inject=fsync,fdatasync:error=EIO:when={nth}+");
    let report = report.display().to_string();
    [
        "strace",
        "-D",
        "-f",
        "-q",
        "-o",
        &report,
        "-e",
        "trace=fsync,fdatasync",
        "-e",
        &inject,
    ]
    .map(str::to_owned)
    .to_vec()
}

fn disk_is_full(s: &mut Execution<'_>, app: &mut TestApp) -> ChaosResult<bool> {
    s.outcome.variant("ENOSPC");
    let disk = SmallDisk::mount(&app.state_dir(0))?;
    restart(app, 0)?;
    let log = app.log(0);
    let before = disk_full_errors(&log);
    disk.fill()?;
    // The running instance may not notice, because RocksDB preallocates space. A restarted instance needs new files.
    disk.keep_full(FAULT_DURATION / 2)?;
    if !app.process(0)?.has_ended() {
        app.kill(0)?;
        app.start(0, &[])?;
        disk.keep_full(FAULT_DURATION)?;
    }
    let noticed = app.process(0)?.has_ended() || disk_full_errors(&log) > before;
    s.outcome.require_event("a write failed on a full disk", noticed);
    let ended = check_exit_or_kill(s, app)?;
    // The next start must be able to use the state that a full disk left behind.
    disk.free_space()?;
    restart(app, 0)?;
    app.kill(0)?;
    let state_dir_path = app.state_dir(0);
    let backup = state_dir_path.with_extension("aside");
    copy_dir(&state_dir_path, &backup)?;
    disk.unmount()?;
    fs::remove_dir_all(&state_dir_path)?;
    fs::rename(backup, state_dir_path)?;
    Ok(ended)
}

fn disk_full_errors(log: &Path) -> usize {
    count_lines(log, "No space left")
}

/// A small file system mounted over a directory.
struct SmallDisk {
    dir: PathBuf,
}

impl SmallDisk {
    /// Mounts the file system, keeping the directory's contents.
    fn mount(dir: &Path) -> ChaosResult<Self> {
        let backup = dir.with_extension("aside");
        copy_dir(dir, &backup)?;
        run(Command::new("mount")
            .args(["-t", "tmpfs", "-o", TMPFS_OPTIONS, "tmpfs"])
            .arg(dir))?;
        let disk = Self { dir: dir.to_owned() };
        copy_dir(&backup, dir)?;
        fs::remove_dir_all(backup)?;
        Ok(disk)
    }

    fn filler(&self) -> PathBuf {
        self.dir.join("filler")
    }

    fn fill(&self) -> ChaosResult {
        let mut file = fs::File::options().create(true).append(true).open(self.filler())?;
        for size in [1 << 20, 1 << 12, 1] {
            let block = vec![0; size];
            while file.write_all(&block).is_ok() {}
        }
        Ok(())
    }

    /// Keeps refilling the disk, because the database frees space by deleting old files when it opens.
    fn keep_full(&self, time: Duration) -> ChaosResult {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.fill()?;
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    fn free_space(&self) -> ChaosResult {
        Ok(fs::remove_file(self.filler())?)
    }

    fn unmount(self) -> ChaosResult {
        run(Command::new("umount").arg(&self.dir))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // If `unmount` has already run, this command fails, which is harmless.
        let _ = Command::new("umount").arg("-l").arg(&self.dir).output();
    }
}

fn run(command: &mut Command) -> ChaosResult {
    let output = command.output()?;
    if output.status.success() {
        return Ok(());
    }
    let stderr_text = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(format!("{command:?}: {stderr_text} (this scenario needs root)").into())
}
