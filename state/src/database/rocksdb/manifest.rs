//! Detects a RocksDB manifest that has lost its last edits.
//!
//! RocksDB takes a truncated manifest, or a corrupt record length in it, for an interrupted write, and opens an earlier
//! version of the database. That version lacks rows, and may even get the checkpoints that cover them from a write-ahead
//! log. So the manifest's name, length and CRC-32C are saved in one line. RocksDB only appends to a manifest.
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use crate::database::failure::classify_open_error;
use crate::{Result, StateError};

const CHECKSUM_FILE: &str = "millstream-checksum";

/// The checksum that an open database saved last.
#[derive(Default)]
pub(super) struct Checksum {
    manifest: PathBuf,
    length: u64,
    crc: u32,
}

impl Checksum {
    /// Saves the checksum of the current manifest. Call this before writing a checkpoint that depends on the last edit.
    ///
    /// The file is not synced. RocksDB syncs the manifest, so an older checksum still matches.
    pub(super) fn save(&mut self, directory: &Path) -> Result<()> {
        self.try_save(directory)
            .map_err(|error| classify_open_error(directory, true, &format!("cannot write {CHECKSUM_FILE}: {error}")))
    }

    /// Includes the edits of flushes and compactions, and returns whether there were any. If not, this costs one `stat` call.
    ///
    /// No checkpoint depends on these edits, so a failure only leaves them unchecked until the next call.
    pub(super) fn refresh(&mut self, directory: &Path) -> bool {
        let is_current = fs::metadata(&self.manifest).is_ok_and(|file| file.len() == self.length);
        if !is_current && let Err(error) = self.save(directory) {
            tracing::debug!(%error, "the checksum of the RocksDB manifest was not updated");
        }
        !is_current
    }

    fn try_save(&mut self, directory: &Path) -> io::Result<()> {
        let name = current_name(directory)?;
        let manifest = directory.join(&name);
        let (start, crc) = match manifest == self.manifest {
            true => (self.length, self.crc),
            false => (0, 0),
        };
        let (mut file, mut appended) = (File::open(&manifest)?, Vec::new());
        file.seek(SeekFrom::Start(start))?;
        file.read_to_end(&mut appended)?;
        let (length, crc) = (start + appended.len() as u64, crc32c::crc32c_append(crc, &appended));
        fs::write(directory.join(CHECKSUM_FILE), format!("{name} {length} {crc}\n"))?;
        *self = Self { manifest, length, crc };
        Ok(())
    }
}

/// Fails if the manifest no longer starts with the bytes whose checksum was saved.
///
/// There is nothing to compare if an earlier version opened the database last, or if a crash interrupted the saving.
/// RocksDB reports a manifest that cannot be read.
pub(super) fn verify(directory: &Path) -> Result<()> {
    let line = fs::read_to_string(directory.join(CHECKSUM_FILE)).unwrap_or_default();
    let current = current_name(directory).and_then(|name| Ok((fs::read(directory.join(&name))?, name)));
    let (Some((saved_name, length, checksum)), Ok((bytes, name))) = (parse(&line), current) else {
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

fn current_name(directory: &Path) -> io::Result<String> {
    Ok(fs::read_to_string(directory.join("CURRENT"))?.trim_end().to_owned())
}
