//! Sorted maps for the records of a promotion. They share a memory budget, and write sorted *runs* to temporary files beyond it.
//!
//! A failure of the disk is kept in the [`Space`], so that reading needs no results. What was read counts only after [`Space::check`].
use std::{
    cell::{Cell, OnceCell},
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    fs::File,
    io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write},
    iter::from_fn,
    ops::Range,
    path::PathBuf,
    rc::Rc,
    time::Duration,
};

use crate::{
    error::{Error, ErrorKind, Result},
    runtime::io::{spill::temporary_file, steps::Timer},
};

/// The memory of an entry besides its bytes.
const ENTRY_BYTES: usize = 128;
const READ_BYTES: usize = 4 << 10;
const WRITE_BYTES: usize = 256 << 10;
/// Beyond this many marks, they are further apart than one read.
const MARKS: u64 = 1 << 16;
const RUNS_PER_MERGE: usize = 256;
/// The thread also confirms the role of the version, and must notice a shutdown.
const ENTRIES_PER_STEP: usize = 20_000;

/// An ID, and the number of one of its parts.
type Position = (u128, u64);
type Entry = (Position, Vec<u8>);
type Entries<'a> = Box<dyn Iterator<Item = Entry> + 'a>;

pub(super) struct Space {
    directory: PathBuf,
    limit: usize,
    used: Cell<usize>,
    failure: OnceCell<io::Error>,
}

impl Space {
    pub(super) fn new(directory: PathBuf, limit: usize) -> Rc<Self> {
        Rc::new(Self {
            directory,
            limit,
            used: Cell::new(0),
            failure: OnceCell::new(),
        })
    }

    fn attempt<T>(&self, result: io::Result<T>) -> Option<T> {
        result.map_err(|error| self.failure.set(error)).ok()
    }

    /// Fails if any map may have lost or omitted an entry.
    pub(super) fn check(&self) -> Result<()> {
        let Some(error) = self.failure.get() else { return Ok(()) };
        let message = format!(
            "a temporary file in {} has failed: {error}; a promotion needs disk space there, see docs/versions.md",
            self.directory.display()
        );
        Err(Error::new(ErrorKind::State, message))
    }
}

struct RunFile(Option<File>);

impl RunFile {
    fn at(&self, position: SeekFrom) -> io::Result<(&File, u64)> {
        let mut file = self.0.as_ref().ok_or(io::ErrorKind::NotFound)?;
        file.seek(position).map(|offset| (file, offset))
    }
}

impl Drop for RunFile {
    /// Freeing a large file is slow, and the tasks wait for this thread at the end of a promotion.
    fn drop(&mut self) {
        let file = self.0.take();
        drop(std::thread::Builder::new().spawn(move || drop(file)));
    }
}

struct Run {
    file: Rc<RunFile>,
    range: Range<u64>,
    /// The IDs and the offsets of some entries.
    marks: Vec<(u128, u64)>,
}

struct Cursor<'a>(&'a RunFile, Range<u64>);

impl Read for Cursor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (file, _) = self.0.at(SeekFrom::Start(self.1.start))?;
        let count = file.take(self.1.end - self.1.start).read(buffer)?;
        self.1.start += count as u64;
        Ok(count)
    }
}

fn read_entry(reader: &mut impl BufRead) -> io::Result<Option<Entry>> {
    if reader.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let (mut id, mut part, mut length) = ([0; 16], [0; 8], [0; size_of::<usize>()]);
    for field in [&mut id[..], &mut part, &mut length] {
        reader.read_exact(field)?;
    }
    let mut bytes = vec![0; usize::from_ne_bytes(length)];
    reader.read_exact(&mut bytes)?;
    Ok(Some(((u128::from_ne_bytes(id), u64::from_ne_bytes(part)), bytes)))
}

impl Run {
    fn entries<'a>(&'a self, space: &'a Space, from: u128) -> Entries<'a> {
        let before = &self.marks[..self.marks.partition_point(|(id, _)| *id < from)];
        let start = before.last().map_or(self.range.start, |(_, offset)| *offset);
        let mut reader = BufReader::with_capacity(READ_BYTES, Cursor(&self.file, start..self.range.end));
        let entries = from_fn(move || space.attempt(read_entry(&mut reader))?);
        Box::new(entries.skip_while(move |((id, _), _)| *id < from))
    }
}

struct RunWriter {
    run: Run,
    mark_distance: u64,
    buffer: Vec<u8>,
}

impl RunWriter {
    fn push(&mut self, ((id, part), bytes): Entry) -> io::Result<()> {
        let offset = self.run.range.end + self.buffer.len() as u64;
        if offset >= self.run.marks.last().map_or(self.run.range.start, |mark| mark.1) + self.mark_distance {
            self.run.marks.push((id, offset));
        }
        for field in [
            &id.to_ne_bytes()[..],
            &part.to_ne_bytes(),
            &bytes.len().to_ne_bytes(),
            &bytes,
        ] {
            self.buffer.extend_from_slice(field);
        }
        if self.buffer.len() < WRITE_BYTES {
            Ok(())
        } else {
            self.flush()
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        let (mut file, _) = self.run.file.at(SeekFrom::Start(self.run.range.end))?;
        self.run.range.end += self.buffer.len() as u64;
        file.write_all(&self.buffer).map(|()| self.buffer.clear())
    }
}

/// Of the entries with one position, that of the last source counts.
fn merge(mut sources: Vec<Entries<'_>>) -> impl Iterator<Item = Entry> {
    let head = |index: usize, source: &mut Entries<'_>| {
        let (position, bytes) = source.next()?;
        Some((Reverse(position), index, bytes))
    };
    let heads = sources.iter_mut().enumerate();
    let (mut heads, mut last) = (
        BinaryHeap::from_iter(heads.filter_map(|(n, source)| head(n, source))),
        None,
    );
    from_fn(move || {
        loop {
            let (Reverse(position), index, bytes) = heads.pop()?;
            heads.extend(head(index, &mut sources[index]));
            if last.replace(position) != Some(position) {
                return Some((position, bytes));
            }
        }
    })
}

pub(super) struct Scratch {
    pub(super) space: Rc<Space>,
    memory: BTreeMap<Position, Vec<u8>>,
    memory_bytes: usize,
    /// All bytes that have been inserted.
    total_bytes: u64,
    /// The oldest first.
    runs: Vec<Run>,
}

impl Scratch {
    pub(super) fn new(space: &Rc<Space>) -> Self {
        Self {
            space: space.clone(),
            memory: BTreeMap::new(),
            memory_bytes: 0,
            total_bytes: 0,
            runs: Vec::new(),
        }
    }

    /// Sets one part of an ID.
    pub(super) fn insert(&mut self, position: Position, bytes: Vec<u8>) {
        self.total_bytes += bytes.len() as u64;
        let added = bytes.capacity() + ENTRY_BYTES;
        let freed = (self.memory.insert(position, bytes)).map_or(0, |old| old.capacity() + ENTRY_BYTES);
        self.resize(self.memory_bytes + added - freed);
        // Idle maps may have the budget. Tiny runs would make each lookup slow.
        if self.space.used.get() > self.space.limit && self.memory_bytes > self.space.limit / 8 {
            let written = self.write_memory();
            self.space.attempt(written);
        }
    }

    fn resize(&mut self, bytes: usize) {
        self.space.used.update(|used| used + bytes - self.memory_bytes);
        self.memory_bytes = bytes;
    }

    /// Appends to the file of the last run.
    fn writer(&self) -> io::Result<RunWriter> {
        let file = match self.runs.last() {
            Some(run) => run.file.clone(),
            None => Rc::new(RunFile(Some(temporary_file(&self.space.directory)?))),
        };
        let (_, end) = file.at(SeekFrom::End(0))?;
        let (range, marks) = (end..end, Vec::new());
        Ok(RunWriter {
            run: Run { file, range, marks },
            mark_distance: (self.total_bytes / MARKS).max(READ_BYTES as u64 / 2),
            buffer: Vec::new(),
        })
    }

    fn write_memory(&mut self) -> io::Result<()> {
        let entries = std::mem::take(&mut self.memory);
        self.resize(0);
        let mut writer = self.writer()?;
        entries.into_iter().try_for_each(|entry| writer.push(entry))?;
        writer.flush().map(|()| self.runs.push(writer.run))
    }

    /// Merges the runs, so that a lookup reads the disk once.
    pub(super) async fn compact(&mut self, timer: &Timer) {
        let space = self.space.clone();
        let merged = async {
            if !self.runs.is_empty() {
                self.write_memory()?;
            }
            while self.runs.len() > 1 {
                for runs in std::mem::take(&mut self.runs).chunks(RUNS_PER_MERGE) {
                    let mut writer = self.writer()?;
                    let sources = runs.iter().map(|run| run.entries(&space, 0));
                    for (count, entry) in (1..).zip(merge(sources.collect())) {
                        writer.push(entry)?;
                        step(timer, count).await;
                    }
                    writer.flush().map(|()| self.runs.push(writer.run))?;
                }
            }
            Ok(())
        };
        space.attempt(merged.await);
    }

    /// Returns how many places a lookup searches.
    pub(super) fn lookup_cost(&self) -> usize {
        self.runs.len() + 1
    }

    fn entries(&self, from: u128) -> impl Iterator<Item = Entry> {
        let mut sources = Vec::from_iter(self.runs.iter().map(|run| run.entries(&self.space, from)));
        let newest = self.memory.range((from, 0)..);
        sources.push(Box::new(newest.map(|(position, bytes)| (*position, bytes.clone()))));
        merge(sources)
    }

    /// Returns the IDs in order, each with the concatenation of its parts.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u128, Vec<u8>)> {
        let mut entries = self.entries(0).peekable();
        from_fn(move || {
            let ((id, _), mut bytes) = entries.next()?;
            while let Some((_, part)) = entries.next_if(|((next, _), _)| *next == id) {
                bytes.extend_from_slice(&part);
            }
            Some((id, bytes))
        })
    }

    /// Returns the concatenation of the parts of an ID.
    pub(super) fn get(&self, id: u128) -> Vec<u8> {
        let parts = self.entries(id).take_while(|((next, _), _)| *next == id);
        Vec::from_iter(parts.map(|(_, part)| part)).concat()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// Ends the step of the thread now and then during a long loop.
pub(super) async fn step(timer: &Timer, count: usize) {
    if count.is_multiple_of(ENTRIES_PER_STEP) {
        timer.pause(Duration::ZERO).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use super::*;
    use crate::{
        clock::Now,
        runtime::io::steps::{Steps, complete},
    };

    #[test]
    fn a_map_of_many_runs_equals_one_in_memory_before_and_after_merging() {
        let directory = tempfile::tempdir().unwrap();
        let space = Space::new(directory.path().into(), 4 << 10);
        let (mut map, mut model) = (Scratch::new(&space), BTreeMap::<u128, BTreeMap<u64, Vec<u8>>>::new());
        for round in 0..3 {
            for n in round * 5_000..(round + 1) * 5_000_u64 {
                let (id, part) = (u128::from(n * 7_919 % 1_009) * 2, n % 3);
                let bytes = n.to_be_bytes().repeat(n as usize % 40);
                model.entry(id).or_default().insert(part, bytes.clone());
                map.insert((id, part), bytes);
                assert!(space.used.get() <= space.limit);
            }
            assert!(map.runs.len() > RUNS_PER_MERGE);
            if round < 2 {
                let compact = async |timer: &Timer| {
                    map.compact(timer).await;
                    Ok(())
                };
                complete(
                    Steps::new(
                        || Now {
                            elapsed: Duration::ZERO,
                            wall_ms: 0,
                        },
                        compact,
                    ),
                    &AtomicBool::new(false),
                )
                .unwrap();
                assert_eq!(map.runs.len(), 1);
            }
            let whole =
                |(id, parts): (&u128, &BTreeMap<_, Vec<u8>>)| (*id, parts.values().flatten().copied().collect());
            let expected = Vec::<(u128, Vec<u8>)>::from_iter(model.iter().map(whole));
            assert!(map.iter().eq(expected.clone()));
            for (id, bytes) in expected.into_iter().step_by(if round < 2 { 1 } else { 50 }) {
                assert_eq!((map.get(id), map.get(id + 1)), (bytes, Vec::new()));
            }
        }
        space.check().unwrap();
        drop(map);
        assert_eq!(space.used.get(), 0);
    }

    #[test]
    fn a_failure_of_the_disk_is_reported() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let space = Space::new(file.path().into(), 100);
        Scratch::new(&space).insert((0, 0), vec![0; 200]);
        assert!(space.check().unwrap_err().message().contains("temporary file"));
    }
}
