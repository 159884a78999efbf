//! Every version must read the on-disk formats of all earlier versions.
//!
//! `formats/<n>/` holds the output of the first version with format `n`: a task's database, its changelog records and
//! the expected rows. Never change such a directory. If the written bytes change, raise the format in `layout.rs` and
//! add a new directory with `MILLSTREAM_WRITE_FORMAT=3 cargo test -p millstream-state --test on_disk`.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::support::{FullChangelog, changelog_record, context, engine, sessions, spec, windows};
use millstream_state::{
    StateEngine, StoreKind, StoreSpec,
    internal::{ChangelogRecord, StoreIndex, TaskDatabase, TaskState},
};

/// The format this version writes.
const CURRENT_FORMAT: u32 = 3;

fn specs() -> Vec<StoreSpec> {
    let versions = StoreKind::Versioned {
        history_retention_ms: 1_000,
        segment_interval_ms: 500,
    };
    let duplicates = StoreSpec {
        name: "duplicates".into(),
        ..windows(true)
    };
    vec![
        spec("plain", StoreKind::KeyValue { timestamped: false }),
        spec("timestamped", StoreKind::KeyValue { timestamped: true }),
        windows(false),
        duplicates,
        sessions(),
        spec("versions", versions),
    ]
}

/// One changelog record: `(store index, key, value, timestamp)`.
type ChangelogLine = (u32, Vec<u8>, Option<Vec<u8>>, i64);

/// Writes, overwrites and deletes in every kind of store, and returns the changelog.
fn write(database: TaskDatabase) -> (TaskDatabase, Vec<ChangelogLine>) {
    let log = Rc::new(FullChangelog::default());
    let state = TaskState::new(database, log.clone(), 0);
    for name in ["plain", "timestamped"] {
        let store = state.key_value(name).unwrap();
        for (time, key) in (1..).zip([&b"a"[..], b"b", b"", b"a"]) {
            store.put(key, Some(&[time as u8; 3]), time, &context(time)).unwrap();
        }
        store.put(b"b", None, 9, &context(9)).unwrap();
    }
    for (name, value) in [("windows", &b"w"[..]), ("duplicates", b"d")] {
        let store = state.window(name).unwrap();
        for start in [0, 10, 60, 10] {
            store
                .put(b"key", Some(value), start, start + 1, &context(start + 1))
                .unwrap();
        }
    }
    let sessions = state.session("sessions").unwrap();
    sessions.put(b"key", 5, 20, Some(b"s"), &context(20)).unwrap();
    sessions.put(b"key", 5, 20, None, &context(30)).unwrap();
    sessions.put(b"key", 5, 30, Some(b"t"), &context(30)).unwrap();
    let versions = state.versioned("versions").unwrap();
    for (value, time) in [(Some(&b"1"[..]), 10), (Some(b"3"), 30), (None, 20)] {
        versions.put(b"key", value, time, &context(time)).unwrap();
    }
    let line = |(store, (key, value, time, _)): (StoreIndex, _)| (store.0, key, value, time);
    let lines: Vec<ChangelogLine> = log.0.take().into_iter().map(line).collect();
    let ends: Vec<(StoreIndex, i64)> = (0..specs().len() as u32)
        .map(|store| (StoreIndex(store), lines.iter().filter(|l| l.0 == store).count() as i64))
        .collect();
    state.commit(&ends).unwrap();
    (state.into_database().unwrap(), lines)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::from("x"), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn unhex(text: &str) -> Vec<u8> {
    let digits = text.strip_prefix('x').unwrap();
    (0..digits.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap())
        .collect()
}

fn changelog_text(lines: &[ChangelogLine]) -> String {
    let line = |(store, key, value, time): &ChangelogLine| {
        let value = value.as_deref().map_or("-".to_owned(), hex);
        format!("{store} {} {value} {time}\n", hex(key))
    };
    lines.iter().map(line).collect()
}

fn parse_changelog(text: &str) -> Vec<ChangelogLine> {
    let line = |line: &str| {
        let fields: Vec<&str> = line.split(' ').collect();
        let value = Some(fields[2]).filter(|v| *v != "-").map(unhex);
        (
            fields[0].parse().unwrap(),
            unhex(fields[1]),
            value,
            fields[3].parse().unwrap(),
        )
    };
    text.lines().map(line).collect()
}

fn rows_text(database: &TaskDatabase) -> String {
    let mut text = String::new();
    for store in 0..specs().len() as u32 {
        let offset = database.offset(StoreIndex(store));
        let _ = writeln!(text, "store {store} stands for {offset:?}");
        for (key, value) in database.rows(StoreIndex(store)).unwrap() {
            let _ = writeln!(text, "{} {}", hex(&key), hex(&value));
        }
    }
    text
}

fn fixture_dir(format: u32) -> PathBuf {
    // Read the variable at run time. If two clones share a build directory, `env!` may give the other clone's path.
    Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").unwrap())
        .join("tests/formats")
        .join(format.to_string())
}

fn fixture(format: u32, name: &str) -> String {
    fs::read_to_string(fixture_dir(format).join(name)).unwrap()
}

/// Copies a task's files, except RocksDB's info logs.
fn copy_task(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let is_database_file = ["CURRENT", "IDENTITY", "MANIFEST"].iter().any(|n| name.starts_with(n))
            || [".sst", ".log"].iter().any(|n| name.ends_with(n));
        if is_database_file {
            fs::copy(&path, to.join(name)).unwrap();
        }
    }
}

/// Returns the changelog and the rows that this version writes. With `MILLSTREAM_WRITE_FORMAT`, also saves them.
fn write_current_format() -> (Vec<ChangelogLine>, String) {
    let dir = tempfile::tempdir().unwrap();
    let engine = engine(dir.path());
    let (mut database, lines) = write(engine.open_task("0_0", &specs()).unwrap());
    let rows = rows_text(&database);
    database.flush().unwrap();
    database.close().unwrap();
    if let Ok(format) = std::env::var("MILLSTREAM_WRITE_FORMAT") {
        let to = fixture_dir(format.parse().unwrap());
        copy_task(&engine.task_dir("0_0").unwrap(), &to.join("0_0"));
        fs::write(to.join("changelog.txt"), changelog_text(&lines)).unwrap();
        fs::write(to.join("rows.txt"), &rows).unwrap();
    }
    (lines, rows)
}

#[test]
fn written_files_match_the_current_format() {
    let (lines, rows) = write_current_format();
    assert_eq!(changelog_text(&lines), fixture(CURRENT_FORMAT, "changelog.txt"));
    assert_eq!(rows, fixture(CURRENT_FORMAT, "rows.txt"));
}

#[test]
fn databases_of_every_format_are_read() {
    for format in 1..=CURRENT_FORMAT {
        let dir = tempfile::tempdir().unwrap();
        copy_task(&fixture_dir(format).join("0_0"), &dir.path().join("app/0_0"));
        let engine = engine(dir.path());
        let database = engine.open_task("0_0", &specs()).unwrap();
        assert_eq!(rows_text(&database), fixture(format, "rows.txt"), "format {format}");
    }
}

#[test]
fn stores_are_restored_from_changelogs_of_every_format() {
    for format in 1..=CURRENT_FORMAT {
        let lines = parse_changelog(&fixture(format, "changelog.txt"));
        let mut database = StateEngine::in_memory().open_task("0_0", &specs()).unwrap();
        for store in 0..specs().len() as u32 {
            let of_store: Vec<&ChangelogLine> = lines.iter().filter(|l| l.0 == store).collect();
            let records: Vec<ChangelogRecord<'_>> = (0..)
                .zip(&of_store)
                .map(|(offset, (_, key, value, timestamp))| changelog_record(key, value.as_deref(), *timestamp, offset))
                .collect();
            let end = records.len() as i64;
            database.restore(StoreIndex(store), &records, end).unwrap();
        }
        assert_eq!(rows_text(&database), fixture(format, "rows.txt"), "format {format}");
    }
}
