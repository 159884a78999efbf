//! Reads several files, either one after another or merged by timestamp. A file stays open only while its rows are due.
use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    path::PathBuf,
};

use millstream::replay::{InputError, Row};
use serde::de::DeserializeOwned;

use super::source::{Decoder, Reader};
use crate::problem::Problem;

/// The maximum number of open files. Files whose time ranges overlap are open together, each with its own buffer.
const MAX_OPEN_FILES: usize = 256;

/// A row's timestamp and the index of its file in `Merge::files`. On equal timestamps, the lower index comes first.
type TimeAndIndex = (i64, usize);

struct File<V, K> {
    path: PathBuf,
    size: u64,
    reader: Option<Box<Reader>>,
    /// The key and value of the file's next row. A whole `Row` is not stored, because it is not `Send`.
    head: (Option<K>, Option<V>),
}

pub(super) struct Merge<V, K> {
    files: Vec<File<V, K>>,
    is_by_time: bool,
    /// The files that are not open yet, sorted by their first row's timestamp, which is 0 unless `is_by_time`.
    unopened: VecDeque<TimeAndIndex>,
    /// A min-heap with the timestamp of each open file's next row.
    heads: BinaryHeap<Reverse<TimeAndIndex>>,
    /// The file to read a row from next. It was just taken from `unopened`, or it supplied the last returned row.
    current: Option<usize>,
    finished_bytes: u64,
}

impl<V: DeserializeOwned, K> Merge<V, K> {
    pub(super) fn new(paths: Vec<(PathBuf, u64)>, by_time: bool, decoder: &Decoder<V, K>) -> Result<Self, InputError> {
        let is_by_time = by_time && paths.len() > 1;
        let (mut files, mut unopened) = (Vec::new(), Vec::new());
        for (path, size) in paths {
            let start = match is_by_time {
                true => first_timestamp(Reader::open(&path, &decoder.settings)?, decoder)?,
                false => 0,
            };
            unopened.push((start, files.len()));
            let (reader, head) = (None, (None, None));
            files.push(File {
                path,
                size,
                reader,
                head,
            });
        }
        unopened.sort_unstable();
        Ok(Self {
            files,
            is_by_time,
            unopened: unopened.into(),
            heads: BinaryHeap::new(),
            current: None,
            finished_bytes: 0,
        })
    }

    pub(super) fn next(&mut self, decoder: &Decoder<V, K>) -> Result<Option<Row<K, V>>, InputError> {
        loop {
            if let Some(index) = self.current {
                let file = &mut self.files[index];
                let reader = match &mut file.reader {
                    Some(reader) => reader,
                    none => none.insert(Box::new(Reader::open(&file.path, &decoder.settings)?)),
                };
                match reader.next(decoder)? {
                    Some(row) if !self.is_by_time => return Ok(Some(row)),
                    Some(row) => {
                        self.heads.push(Reverse((row.timestamp, index)));
                        file.head = (row.key, row.value);
                    }
                    None => {
                        file.reader = None;
                        self.finished_bytes += file.size;
                    }
                }
            }
            let is_due = |start: &mut TimeAndIndex| self.heads.peek().is_none_or(|Reverse(head)| *start < *head);
            let Some((_, index)) = self.unopened.pop_front_if(is_due) else {
                let earliest = self.heads.pop();
                self.current = earliest.map(|Reverse((_, index))| index);
                return Ok(earliest.map(|Reverse((time, index))| {
                    let (key, value) = std::mem::take(&mut self.files[index].head);
                    Row::new(key, value, time)
                }));
            };
            if self.heads.len() >= MAX_OPEN_FILES {
                let cause = format!("more than {MAX_OPEN_FILES} files overlap in time");
                let problem = Problem::setting(cause, "call `sort` on the input");
                return Err(problem.into_input_error(self.files[index].path.display()));
            }
            self.current = Some(index);
        }
    }

    pub(super) fn position(&self) -> Option<String> {
        Some(self.files[self.current?].reader.as_ref()?.position())
    }

    pub(super) fn progress(&self) -> Option<f64> {
        let total: u64 = self.files.iter().map(|file| file.size).sum();
        let readers = self.files.iter().filter_map(|file| file.reader.as_ref());
        let read = self.finished_bytes + readers.map(|reader| reader.bytes_read()).sum::<u64>();
        (total > 0).then(|| (read as f64 / total as f64).min(1.0))
    }
}

/// Returns the timestamp of a file's first readable row. Bad rows are skipped here. They are reported later, when
/// `Merge::next` reads the file from the start.
fn first_timestamp<V: DeserializeOwned, K>(mut reader: Reader, decoder: &Decoder<V, K>) -> Result<i64, InputError> {
    loop {
        match reader.next(decoder) {
            Ok(row) => return Ok(row.map_or(i64::MIN, |row| row.timestamp)),
            Err(InputError::BadRow(_)) => {}
            Err(error) => return Err(error),
        }
    }
}
