//! State directories that are locked, inaccessible or corrupt, at start-up or during processing.
#![cfg(feature = "rocksdb")]

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command},
    time::Instant,
};

use crate::support::{
    self, Lines, TIMEOUT, app, assert_error, close, cluster, corrupt, running_app, start_app, wait_for_counts,
    word_count,
};
use millstream::{Error, ErrorKind, cluster::memory::MemoryCluster};

async fn start_error(dir: &Path) -> Error {
    let start = Instant::now();
    let error = app(dir).start_on(cluster(), word_count()).await.unwrap_err();
    assert!(start.elapsed() < TIMEOUT);
    error
}

fn assert_error_mentions(error: &Error, kind: ErrorKind, parts: &[&str]) {
    for part in parts {
        assert_error(error, kind, part);
    }
}

#[tokio::test]
async fn directory_locked_by_an_instance_of_this_process_fails_start() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let first = start_app(app(dir.path()), &cluster, word_count()).await;
    let error = app(dir.path())
        .start_on(cluster.clone(), word_count())
        .await
        .unwrap_err();
    assert_error_mentions(
        &error,
        ErrorKind::StateLocked,
        &["word-count is locked", "choose another state directory"],
    );
    drop(first);
    drop(app(dir.path()).start_on(cluster, word_count()).await.unwrap());
}

/// A child process that holds a file lock. It inherits the locked file as its standard input.
struct LockHolderProcess(Child);

impl LockHolderProcess {
    fn holding_lock(file: &Path) -> Self {
        let locked = fs::File::open(file).unwrap();
        locked.lock().unwrap();
        Self(Command::new("sleep").arg("60").stdin(locked).spawn().unwrap())
    }
}

impl Drop for LockHolderProcess {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[tokio::test]
async fn directory_locked_by_another_process_fails_start() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("word-count")).unwrap();
    let lock = dir.path().join("word-count/.lock");
    fs::write(&lock, "").unwrap();
    let other = LockHolderProcess::holding_lock(&lock);
    let error = start_error(dir.path()).await;
    assert_error_mentions(
        &error,
        ErrorKind::StateLocked,
        &["word-count is locked", "stop the other process"],
    );
    drop(other);
}

#[tokio::test]
async fn inaccessible_directory_fails_start() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a-file");
    fs::write(&file, "").unwrap();
    // Even root cannot create a directory inside a regular file or in `/sys/kernel`.
    for parent in [file.as_path(), Path::new("/sys/kernel")] {
        let error = start_error(parent).await;
        let path = parent.join("word-count").to_string_lossy().into_owned();
        assert_error_mentions(
            &error,
            ErrorKind::State,
            &[
                &path,
                "cannot be written",
                "choose another state directory",
                "check permissions and free space",
            ],
        );
    }
}

#[tokio::test]
async fn file_in_place_of_a_task_directory_fails_the_instance() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("word-count")).unwrap();
    fs::write(dir.path().join("word-count/1_0"), "").unwrap();
    let cluster = cluster();
    let start = Instant::now();
    let app = start_app(app(dir.path()), &cluster, word_count()).await;
    let error = app.until_running(TIMEOUT).await.unwrap_err();
    assert!(start.elapsed() < TIMEOUT);
    assert_error_mentions(
        &error,
        ErrorKind::State,
        &["task 1_0", "word-count/1_0", "what to do: "],
    );
}

#[tokio::test]
async fn corrupt_identity_file_is_reported_and_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("word-count")).unwrap();
    let file = dir.path().join("word-count/kafka-streams-process-metadata");
    fs::write(&file, "{").unwrap();
    let error = start_error(dir.path()).await;
    assert_error_mentions(
        &error,
        ErrorKind::State,
        &["kafka-streams-process-metadata", "delete that file"],
    );
    assert_eq!(fs::read(&file).unwrap(), b"{");
}

/// Returns the files in the directories of all stateful tasks, filtered by file name with `matching`.
fn files(dir: &Path, matching: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for task in 0..support::PARTITIONS {
        let task = dir.join(format!("word-count/1_{task}"));
        for entry in fs::read_dir(task).unwrap() {
            let path = entry.unwrap().path();
            if matching(&path.file_name().unwrap().to_string_lossy()) {
                found.push(path);
            }
        }
    }
    found
}

/// Runs an application and closes it, so that its rows are flushed to files.
async fn create_local_state(cluster: &MemoryCluster, dir: &Path, lines: &mut Lines) {
    for _ in 0..2 {
        let app = running_app(app(dir), cluster, word_count()).await;
        lines.send_many(100);
        wait_for_counts(cluster, &lines.words).await;
        close(app).await;
    }
}

/// A way to corrupt a file.
type Corruption = fn(&Path);

#[tokio::test]
async fn corruption_at_startup_is_repaired_from_the_changelogs() {
    let garbage: Corruption = |file| fs::write(file, "garbage").unwrap();
    let deleted: Corruption = |file| fs::remove_file(file).unwrap();
    let halved: Corruption = |file| {
        let file = fs::OpenOptions::new().write(true).open(file).unwrap();
        file.set_len(file.metadata().unwrap().len() / 2).unwrap();
    };
    let corruptions: [(&str, Corruption); 10] = [
        ("CURRENT", garbage),
        ("CURRENT", deleted),
        ("MANIFEST", garbage),
        ("MANIFEST", deleted),
        ("MANIFEST", halved),
        (".sst", corrupt),
        (".sst", halved),
        (".sst", deleted),
        (".log", corrupt),
        (".log", deleted),
    ];
    for (part, corruption) in corruptions {
        let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
        let mut lines = Lines::new(&cluster);
        create_local_state(&cluster, dir.path(), &mut lines).await;
        let targets = files(dir.path(), |name| name.contains(part));
        assert!(!targets.is_empty(), "no {part} to corrupt");
        targets.iter().for_each(|file| corruption(file));
        let app = start_app(app(dir.path()), &cluster, word_count()).await;
        lines.send_many(100);
        lines.assert_counted_once(&cluster).await;
        assert!(
            app.metrics().records_restored > 0,
            "{part} was corrupted, but nothing was restored"
        );
        close(app).await;
    }
}

#[tokio::test]
async fn corruption_during_processing_is_repaired_from_the_changelogs() {
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let mut lines = Lines::new(&cluster);
    create_local_state(&cluster, dir.path(), &mut lines).await;
    let app = running_app(app(dir.path()), &cluster, word_count()).await;
    assert_eq!(app.metrics().records_restored, 0);
    let tables = files(dir.path(), |name| name.ends_with(".sst"));
    assert!(!tables.is_empty());
    tables.iter().for_each(|file| corrupt(file));
    // No word has been read since start-up, so each first read hits the corrupt file.
    lines.send_many(100);
    lines.assert_counted_once(&cluster).await;
    let metrics = app.metrics();
    assert!(metrics.records_restored > 0 && metrics.aborts > 0, "{metrics:?}");
    assert_eq!(metrics.failed_threads, 0, "no thread may fail");
    close(app).await;
}
