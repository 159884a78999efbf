//! Queues of packed rows (*runs*) that spill to a temporary file when they exceed a memory budget. Runs can be merged
//! by *stamp*, which is a row's position in the order of all input.
use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque, binary_heap::PeekMut},
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::packed::{CHUNK_BYTES, RawRow};
use crate::{
    dsl::internal::Stamp,
    error::{Error, ErrorKind, Result},
    runtime::io::spill::temporary_file,
};

/// A memory budget and a temporary file that several runs share. Clones refer to the same budget and file.
#[derive(Clone)]
pub(crate) struct Spool(Arc<Mutex<SpoolState>>);

struct SpoolState {
    directory: PathBuf,
    free_bytes: usize,
    /// The temporary file, which exists only while a chunk is on disk.
    file: Option<File>,
    chunks_on_disk: usize,
}

enum ChunkLocation {
    Memory(Vec<u8>),
    Disk(u64),
}

struct Chunk {
    spool: Spool,
    location: ChunkLocation,
    length: usize,
}

impl Spool {
    pub(crate) fn new(directory: PathBuf, memory_bytes: usize) -> Self {
        Self(Arc::new(Mutex::new(SpoolState {
            directory,
            free_bytes: memory_bytes,
            file: None,
            chunks_on_disk: 0,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, SpoolState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn store_chunk(&self, bytes: Vec<u8>) -> Result<Chunk> {
        let (mut state, length) = (self.lock(), bytes.len());
        let location = match state.free_bytes.checked_sub(length) {
            Some(free_bytes) => {
                state.free_bytes = free_bytes;
                ChunkLocation::Memory(bytes)
            }
            None => ChunkLocation::Disk(state.append(&bytes).map_err(|e| state.io_error(e))?),
        };
        Ok(Chunk {
            spool: self.clone(),
            location,
            length,
        })
    }
}

impl SpoolState {
    fn append(&mut self, bytes: &[u8]) -> io::Result<u64> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(temporary_file(&self.directory)?),
        };
        let at = file.seek(SeekFrom::End(0))?;
        file.write_all(bytes)?;
        self.chunks_on_disk += 1;
        Ok(at)
    }

    fn read(&mut self, at: u64, length: usize) -> io::Result<Vec<u8>> {
        let (file, mut bytes) = (self.file.as_mut().ok_or(io::ErrorKind::NotFound)?, vec![0; length]);
        file.seek(SeekFrom::Start(at))?;
        file.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn io_error(&self, error: io::Error) -> Error {
        let message = format!("rows cannot be buffered in {}: {error}", self.directory.display());
        Error::new(ErrorKind::State, message)
            .advised("choose a writable directory with more free space, or raise the memory budget")
            .caused_by(error)
    }
}

impl Chunk {
    fn load(mut self) -> Result<Vec<u8>> {
        match &mut self.location {
            ChunkLocation::Memory(bytes) => Ok(std::mem::take(bytes)),
            ChunkLocation::Disk(at) => {
                let mut state = self.spool.lock();
                state.read(*at, self.length).map_err(|e| state.io_error(e))
            }
        }
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        let mut state = self.spool.lock();
        match self.location {
            ChunkLocation::Memory(_) => state.free_bytes += self.length,
            ChunkLocation::Disk(_) => state.chunks_on_disk -= 1,
        }
        if state.chunks_on_disk == 0 {
            state.file = None;
        }
    }
}

/// A queue of packed rows.
#[derive(Default)]
pub(super) struct Run {
    full: VecDeque<Chunk>,
    last: Vec<u8>,
}

impl Run {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.last.is_empty() && self.full.is_empty()
    }

    /// Returns the buffer to which the next row must be appended.
    #[inline]
    pub(super) fn buffer(&mut self, spool: &Spool) -> Result<&mut Vec<u8>> {
        if self.last.len() >= CHUNK_BYTES {
            let mut full = std::mem::replace(&mut self.last, Vec::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 8));
            full.shrink_to_fit();
            self.full.push_back(spool.store_chunk(full)?);
        }
        Ok(&mut self.last)
    }

    /// Removes and returns the first chunk of rows. Returns an empty chunk if the run is empty.
    pub(super) fn take_chunk(&mut self) -> Result<Vec<u8>> {
        match self.full.pop_front() {
            Some(chunk) => chunk.load(),
            None => Ok(std::mem::take(&mut self.last)),
        }
    }

    pub(super) fn for_each(mut self, mut f: impl FnMut(RawRow<'_>) -> Result<()>) -> Result<()> {
        while !self.is_empty() {
            RawRow::all(&self.take_chunk()?).try_for_each(&mut f)?;
        }
        Ok(())
    }
}

/// Merges runs by stamp. For equal stamps, the row of the earlier run comes first.
#[derive(Default)]
pub(super) struct MergedRuns {
    /// Each run with its current chunk and the byte offset of the next row in that chunk.
    runs: Vec<(Run, Vec<u8>, usize)>,
    /// A min-heap with the stamp of each run's next row, and the run's index in `runs`.
    heads: BinaryHeap<Reverse<(Stamp, usize)>>,
    /// The size of the row that was returned last.
    last_row_bytes: usize,
}

impl MergedRuns {
    pub(super) fn new(runs: impl IntoIterator<Item = Run>) -> Result<Self> {
        let mut merged = Self::default();
        for mut run in runs {
            let chunk = run.take_chunk()?;
            let head = RawRow::first(&chunk).map(|row| Reverse((row.stamp(), merged.runs.len())));
            merged.heads.extend(head);
            merged.runs.push((run, chunk, 0));
        }
        Ok(merged)
    }

    #[inline]
    pub(super) fn next_row(&mut self) -> Result<Option<RawRow<'_>>> {
        if let Some(mut first) = self.heads.peek_mut().filter(|_| self.last_row_bytes > 0) {
            let (run, chunk, at) = &mut self.runs[first.0.1];
            *at += self.last_row_bytes;
            if *at >= chunk.len() {
                (*chunk, *at) = (run.take_chunk()?, 0);
            }
            match RawRow::first(&chunk[*at..]) {
                Some(row) => first.0.0 = row.stamp(),
                None => _ = PeekMut::pop(first),
            }
        }
        let first = self.heads.peek().map(|Reverse((_, n))| &self.runs[*n]);
        let row = first.and_then(|(_, chunk, at)| RawRow::first(&chunk[*at..]));
        self.last_row_bytes = row.map_or(0, |row| row.bytes().len());
        Ok(row)
    }
}
