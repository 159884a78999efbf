//! An external merge sort for restoration. Restored rows are buffered in memory (`load.rs`). Each full buffer is sorted
//! and appended to a scratch file, where it is called a *run*. The runs are then merged and ingested together.
//!
//! A buffer is small, because many stores share the memory, but its keys span the whole key range. If the database
//! ingested each buffer separately, compaction would rewrite every row many times.
use std::cmp::Reverse;
use std::collections::{BinaryHeap, binary_heap::PeekMut};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::database::RowSink;
use crate::task::load::{DELETED, NewestRows};
use crate::{Result, StateError};

/// The size limit of the scratch file. It bounds how long a merge occupies the state updater, and how much work a crash
/// loses.
const MAX_BYTES: u64 = 128 << 20;
/// The maximum number of runs. A merge needs memory for a read buffer and a key for each run.
const MAX_RUNS: usize = 256;
const BUFFER_BYTES: usize = 16 << 10;
const EXTENSION: &str = "runs";

/// Sorted runs of rows in a scratch file. The file is open only while it is used, because a process may restore more
/// stores than it can open files.
pub(crate) struct Runs {
    path: PathBuf,
    /// The byte range of each run, oldest first.
    runs: Vec<Range<u64>>,
}

impl Runs {
    pub(crate) fn new(directory: &Path, family: usize) -> Self {
        Self {
            path: directory.join(format!("restored-{family}.{EXTENSION}")),
            runs: Vec::new(),
        }
    }

    /// Deletes the scratch files left by a killed process. Errors are ignored, because such a file only wastes space.
    pub(crate) fn remove_all(directory: &Path) {
        let paths = fs::read_dir(directory)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == EXTENSION)) {
            let _ = fs::remove_file(path);
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.runs.last().map_or(0, |run| run.end)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes() >= MAX_BYTES || self.runs.len() >= MAX_RUNS
    }

    pub(crate) fn add(&mut self, rows: &NewestRows<'_>) -> Result<()> {
        let start = self.bytes();
        let write = || {
            let file = File::options()
                .write(true)
                .create(start == 0)
                .truncate(start == 0)
                .open(&self.path)?;
            let mut file = BufWriter::with_capacity(16 * BUFFER_BYTES, file);
            file.seek(SeekFrom::Start(start))?;
            rows.encoded().try_for_each(|row| file.write_all(row))?;
            file.flush()?;
            file.stream_position()
        };
        let end = write().map_err(|source| self.error(source))?;
        self.runs.push(start..end);
        Ok(())
    }

    /// Passes the newest row of each key to `sink`, in key order.
    pub(crate) fn merge(&self, sink: RowSink<'_>) -> Result<()> {
        let failed = |source| self.error(source);
        let file = File::open(&self.path).map_err(failed)?;
        let (mut readers, mut heads) = (Vec::new(), BinaryHeap::new());
        for (age, run) in self.runs.iter().rev().enumerate() {
            let mut reader = BufReader::with_capacity(BUFFER_BYTES, RunReader(&file, run.clone()));
            let mut head = Head {
                key: Vec::new(),
                age,
                value_bytes: 0,
            };
            if head.read(&mut reader).map_err(failed)? {
                heads.push(Reverse(head));
            }
            readers.push(reader);
        }
        let (mut last_key, mut value) = (None, Vec::new());
        while let Some(mut first) = heads.peek_mut() {
            let Reverse(head) = &mut *first;
            let (reader, is_present) = (&mut readers[head.age], head.value_bytes != DELETED);
            value.resize(if is_present { head.value_bytes as usize } else { 0 }, 0);
            reader.read_exact(&mut value).map_err(failed)?;
            if last_key.as_ref() != Some(&head.key) {
                sink(&head.key, is_present.then_some(&value))?;
                std::mem::swap(last_key.get_or_insert_default(), &mut head.key);
            }
            if !head.read(reader).map_err(failed)? {
                PeekMut::pop(first);
            }
        }
        Ok(())
    }

    fn error(&self, source: io::Error) -> StateError {
        let path = self.path.clone();
        StateError::Io { path, source }
    }
}

impl Drop for Runs {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// The next row of a run, whose value has not been read yet. `age` is 0 for the newest run, so among rows with equal
/// keys the newest row sorts first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Head {
    key: Vec<u8>,
    age: usize,
    value_bytes: u32,
}

impl Head {
    /// Reads the key and the value length of the run's next row. Returns `false` at the end of the run.
    fn read(&mut self, run: &mut impl BufRead) -> io::Result<bool> {
        if run.fill_buf()?.is_empty() {
            return Ok(false);
        }
        let mut lengths = [[0; 4]; 2];
        run.read_exact(lengths.as_flattened_mut())?;
        self.key.resize(u32::from_ne_bytes(lengths[0]) as usize, 0);
        self.value_bytes = u32::from_ne_bytes(lengths[1]);
        run.read_exact(&mut self.key).map(|()| true)
    }
}

/// Reads the remaining byte range of one run. The read fails if the file ends before the end of that range.
struct RunReader<'a>(&'a File, Range<u64>);

impl Read for RunReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Self(file, rest) = self;
        let count = (rest.end - rest.start).min(buffer.len() as u64);
        file.seek(SeekFrom::Start(rest.start))?;
        file.read_exact(&mut buffer[..count as usize])?;
        rest.start += count;
        Ok(count as usize)
    }
}
