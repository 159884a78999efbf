//! A chaos scenario in which an instance finds local state that another version of Millstream has written.
//!
//! It simulates this by rewriting a store's metadata in RocksDB. If the metadata names another format or none, the
//! instance must restore the store from its changelog. If it names an unknown kind of store, the instance must fail.
//! `state/tests/on_disk/formats.rs` tests that the current format stays readable byte for byte.

use std::path::{Path, PathBuf};

use rocksdb::{DB, Options};

use super::super::{ApplicationFailure, scene::TestApp};
use super::super::{ChaosResult, Execution, Scenario, TestAppOptions};
use super::disk::task_dirs;
use super::{END_LIMIT, restart, stop_with_long_timeout};

pub(super) const SCENARIOS: &[Scenario] = &[Scenario {
    id: "R07",
    fault: "each instance in turn finds state from another version: a newer, older or missing format, or an unknown \
            store type",
    full_count: 20,
    seconds_each: 16.0,
    run: other_versions,
}];

/// The current format version, as in `state/src/database/layout.rs`.
const CURRENT_FORMAT: u32 = 1;
const METADATA_FAMILY: &str = "millstream-marks";
const LAYOUT_KEY: &[u8] = b"\0layout counts";

/// The store metadata that another version would have written.
#[derive(Clone, Copy)]
enum StoredFormat {
    /// Another format version.
    Format(u32),
    Nothing,
    UnknownKind,
}

fn other_versions(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, round| match round % 4 {
        0 => restart_with_format(s, app, StoredFormat::Format(CURRENT_FORMAT + 1)),
        1 => unknown_kind(s, app, (round / 4) as usize % 2),
        2 => restart_with_format(s, app, StoredFormat::Format(CURRENT_FORMAT - 1)),
        _ => restart_with_format(s, app, StoredFormat::Nothing),
    })
}

/// Restarts the instances one at a time, each with state from another version.
fn restart_with_format(s: &mut Execution<'_>, app: &mut TestApp, stored_format: StoredFormat) -> ChaosResult {
    s.outcome.variant(match stored_format {
        StoredFormat::Nothing => "no format",
        _ => "another format",
    });
    for index in 0..2 {
        s.env.random_pause(300, 1_000);
        stop_with_long_timeout(app, index)?;
        rewrite_all(app, index, stored_format)?;
        restart(app, index)?;
    }
    Ok(())
}

/// Gives the store an unknown kind, so the instance must fail. The other instance is stopped so that it takes no task.
fn unknown_kind(s: &mut Execution<'_>, app: &mut TestApp, index: usize) -> ChaosResult {
    s.outcome.variant("unknown kind");
    stop_with_long_timeout(app, 1 - index)?;
    s.env.random_pause(1_000, 2_000);
    stop_with_long_timeout(app, index)?;
    let written = rewrite_all(app, index, StoredFormat::UnknownKind)?;
    app.start(index, &[])?;
    let mut process = app.take(index)?;
    if !process.wait_until_ended(END_LIMIT) {
        return Err(ApplicationFailure("an unknown store kind was accepted".into()).into());
    }
    let error = process.error().unwrap_or_default();
    if !error.contains("counts") {
        s.outcome
            .violation(format!("ended without naming the store of an unknown kind: {error:?}"));
    }
    // Put the original metadata back, so that the instances can start again.
    for (task, before) in written {
        let database = open(&task)?;
        let metadata_family = database.cf_handle(METADATA_FAMILY).ok_or("no metadata family")?;
        database.put_cf(metadata_family, LAYOUT_KEY, before)?;
    }
    restart(app, index)?;
    restart(app, 1 - index)
}

/// Rewrites the store metadata of a stopped instance. Returns the path and previous metadata of each changed database.
fn rewrite_all(app: &TestApp, index: usize, stored_format: StoredFormat) -> ChaosResult<Vec<(PathBuf, Vec<u8>)>> {
    let mut written = Vec::new();
    for task in task_dirs(app, index)? {
        if let Some(before) = rewrite(&task, stored_format)? {
            written.push((task, before));
        }
    }
    if written.is_empty() {
        return Err("no task of the instance has a store".into());
    }
    Ok(written)
}

fn open(task: &Path) -> ChaosResult<DB> {
    let options = Options::default();
    let families = DB::list_cf(&options, task)?;
    Ok(DB::open_cf(&options, task, families)?)
}

/// Rewrites the metadata of the store `counts` in one task. Returns the old metadata, or `None` if there is none.
fn rewrite(task: &Path, stored_format: StoredFormat) -> ChaosResult<Option<Vec<u8>>> {
    let database = open(task)?;
    let metadata_family = database.cf_handle(METADATA_FAMILY).ok_or("no metadata family")?;
    let Some(before) = database.get_cf(metadata_family, LAYOUT_KEY)? else {
        return Ok(None);
    };
    let text = String::from_utf8(before.clone())?;
    let new_layout = match stored_format {
        StoredFormat::Nothing => {
            database.delete_cf(metadata_family, LAYOUT_KEY)?;
            return Ok(Some(before));
        }
        StoredFormat::Format(number) => text.replace(&format!("format {CURRENT_FORMAT}"), &format!("format {number}")),
        StoredFormat::UnknownKind => format!("heap of {text}"),
    };
    if new_layout == text {
        return Err(format!("the layout {text:?} has no format").into());
    }
    database.put_cf(metadata_family, LAYOUT_KEY, new_layout)?;
    Ok(Some(before))
}
