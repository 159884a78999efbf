//! Detects a RocksDB manifest that has lost its last edits.
//!
//! RocksDB takes a truncated manifest, or a corrupt record length in it, for an interrupted write, and opens an earlier
//! version of the database. It then replays the write-ahead logs, whose checkpoints cover rows that this version lacks.
//! So after each edit that the logs cannot repeat (the flush during opening, an ingested file, a recreated column
//! family), the manifest's name, length and CRC-32C are saved in one line. RocksDB only appends to a manifest.
use std::path::Path;
use std::{fs, io};

use crate::database::failure::classify_open_error;
use crate::{Result, StateError};

const CHECKSUM_FILE: &str = "millstream-checksum";

/// Saves the checksum of the current manifest. Call this before writing a checkpoint that depends on the last edit.
///
/// The file is not synced. RocksDB has synced the manifest, so an older checksum still matches.
pub(super) fn save_checksum(directory: &Path) -> Result<()> {
    let saved = read_current(directory).and_then(|(name, bytes)| {
        let line = format!("{name} {} {}\n", bytes.len(), crc32c::crc32c(&bytes));
        fs::write(directory.join(CHECKSUM_FILE), line)
    });
    saved.map_err(|error| classify_open_error(directory, true, &format!("cannot write {CHECKSUM_FILE}: {error}")))
}

/// Fails if the manifest no longer starts with the bytes whose checksum was saved.
///
/// There is nothing to compare if an earlier version opened the database last, or if a crash interrupted the saving.
/// RocksDB reports a manifest that cannot be read.
pub(super) fn verify(directory: &Path) -> Result<()> {
    let line = fs::read_to_string(directory.join(CHECKSUM_FILE)).unwrap_or_default();
    let (Some((saved_name, length, checksum)), Ok((name, bytes))) = (parse(&line), read_current(directory)) else {
        return Ok(());
    };
    if saved_name != name || bytes.get(..length).map(crc32c::crc32c) == Some(checksum) {
        return Ok(());
    }
    Err(StateError::Damaged {
        path: directory.to_owned(),
        message: format!("{name} does not match its checksum"),
    })
}

fn parse(line: &str) -> Option<(&str, usize, u32)> {
    let (name, numbers) = line.strip_suffix('\n')?.split_once(' ')?;
    let (length, checksum) = numbers.split_once(' ')?;
    Some((name, length.parse().ok()?, checksum.parse().ok()?))
}

/// Returns the name and the content of the current manifest.
fn read_current(directory: &Path) -> io::Result<(String, Vec<u8>)> {
    let name = fs::read_to_string(directory.join("CURRENT"))?.trim_end().to_owned();
    let bytes = fs::read(directory.join(&name))?;
    Ok((name, bytes))
}
