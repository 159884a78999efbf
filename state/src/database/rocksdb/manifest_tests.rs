//! Recovery from a manifest that is truncated or corrupt.
use std::fs;

use tempfile::TempDir;

use super::*;
use crate::{StoreBackend, StoreKind};

/// The distance between the corrupted positions. Every edit in a manifest is longer.
const STEP: usize = 7;

fn open(path: &Path) -> Result<RocksDatabase> {
    let kind = StoreKind::KeyValue { timestamped: false };
    let spec = StoreSpec::logged("store", kind, StoreBackend::Persistent);
    RocksDatabase::open(path, &[spec], &Budget::new(8 << 20))
}

/// Writes the row for a changelog offset with its checkpoint. `bytes` decides whether it is ingested as a file.
fn write(database: &mut RocksDatabase, offset: u8, bytes: usize) {
    let checkpoint = Checkpoint::at(offset.into(), 0);
    let loaded = database.load(0, &mut |sink| sink(&[offset], Some(b"")), bytes, checkpoint);
    loaded.unwrap();
}

/// Returns the files of a database with the rows 1 to 3, where the rows or the checkpoint depend on the manifest's last `edit`.
fn database_after(edit: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut database = open(dir.path()).unwrap();
    if edit == "wipe" {
        write(&mut database, 9, 0);
        database.wipe(0).unwrap();
    }
    write(&mut database, 1, 0);
    write(&mut database, 2, if edit == "ingest" { MIN_INGEST_BYTES } else { 0 });
    if edit == "reopen" {
        drop(database);
        database = open(dir.path()).unwrap();
    } else if edit == "flush before a crash" {
        flush_memtables(&database);
    }
    write(&mut database, 3, 0);
    if edit == "flush before closing" {
        flush_memtables(&database);
        return dir;
    }
    copy_of(dir.path())
}

fn flush_memtables(database: &RocksDatabase) {
    for name in ["store-store", CHECKPOINT_FAMILY] {
        database.database.flush_cf(database.handle(name).unwrap()).unwrap();
    }
}

fn manifest(directory: &Path) -> PathBuf {
    directory.join(fs::read_to_string(directory.join("CURRENT")).unwrap().trim_end())
}

fn copy_of(directory: &Path) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for file in fs::read_dir(directory).unwrap().map(|file| file.unwrap()) {
        // An open database deletes obsolete files in the background.
        let copied = fs::copy(file.path(), copy.path().join(file.file_name()));
        assert!(copied.is_ok() || !file.path().exists(), "{copied:?}");
    }
    copy
}

/// Returns the checkpoint and the keys of the store.
fn content(directory: &Path) -> Result<(Option<i64>, Vec<u8>)> {
    let database = open(directory)?;
    let rows = database.page(0, (Bound::Unbounded, Bound::Unbounded), false, 10)?;
    Ok((database.checkpoint(0).offset, rows.iter().map(|row| row.0[0]).collect()))
}

#[test]
fn rows_match_their_checkpoint_despite_a_corrupt_manifest() {
    let complete = (Some(3), vec![1, 2, 3]);
    let mut wrong = BTreeSet::new();
    for edit in [
        "reopen",
        "ingest",
        "wipe",
        "flush before a crash",
        "flush before closing",
    ] {
        let original = database_after(edit);
        assert_eq!(content(copy_of(original.path()).path()).unwrap(), complete, "{edit}");
        let bytes = fs::read(manifest(original.path())).unwrap();
        let mut corruptions = Vec::from_iter((0..bytes.len()).step_by(STEP).map(|at| ("cut", bytes[..at].to_vec())));
        // A record's header is a checksum of four bytes, a length of two and a type.
        let mut at = 0;
        while let Some(&[low, high]) = bytes.get(at + 4..at + 6) {
            let mut flipped = bytes.clone();
            flipped[at + 5] ^= 0x40;
            corruptions.push(("length", flipped));
            at += 7 + usize::from(u16::from_le_bytes([low, high]));
        }
        for (corruption, bytes) in corruptions {
            let dir = copy_of(original.path());
            fs::write(manifest(dir.path()), bytes).unwrap();
            match content(dir.path()) {
                Ok(found) if found == complete => {}
                Ok(found) => drop(wrong.insert(format!("{corruption} after {edit}: {found:?}"))),
                Err(error) => assert!(error.is_corruption(), "{corruption} after {edit}: {error}"),
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn database_opens_whole_without_a_current_checksum() {
    let original = database_after("ingest");
    let line = fs::read(original.path().join("millstream-checksum")).unwrap();
    // After this opening, `line` describes a manifest that is gone, as after a rollback to an earlier version.
    drop(open(original.path()).unwrap());
    let current = fs::read(original.path().join("millstream-checksum")).unwrap();
    let incomplete = [0, current.len() / 2, current.len() - 2].map(|length| current[..length].to_vec());
    for saved in incomplete.into_iter().chain([line, vec![0; 40], vec![0xff; 40]]) {
        let dir = copy_of(original.path());
        fs::write(dir.path().join("millstream-checksum"), saved).unwrap();
        assert_eq!(content(dir.path()).unwrap(), (Some(3), vec![1, 2, 3]));
    }
}
