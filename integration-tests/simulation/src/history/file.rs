//! Holds, reads and writes a *history*: the events of a simulation or chaos test, stored as one JSON object per line.

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use super::event::{Event, RunHeader, TimedEvent};

/// The events of one run, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The description of the run.
    pub about: RunHeader,
    /// The events, in order.
    pub events: Vec<TimedEvent>,
}

/// An error reading or writing a history.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// An I/O operation failed.
    #[error("the history {path} cannot be read or written: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// A line could not be parsed.
    #[error("line {line} of the history {path} is not understood: {source}")]
    Line {
        /// The file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        /// The parse error.
        source: serde_json::Error,
    },
    /// The file is empty.
    #[error("the history {0} is empty: it must begin with a description of the run")]
    Empty(PathBuf),
}

impl History {
    /// Creates an empty history.
    pub fn new(about: RunHeader) -> Self {
        Self {
            about,
            events: Vec::new(),
        }
    }

    /// Appends an event.
    pub fn add(&mut self, at_ms: u64, event: Event) {
        self.events.push(TimedEvent { at_ms, event });
    }

    /// Reads a file.
    ///
    /// # Errors
    /// When the file cannot be read, is empty, or has an invalid or truncated line.
    pub fn read(path: &Path) -> Result<Self, HistoryError> {
        let failed = |source| HistoryError::Io {
            path: path.to_owned(),
            source,
        };
        let file = BufReader::new(File::open(path).map_err(failed)?);
        let mut history = None;
        for (number, line) in (1..).zip(file.lines()) {
            let line = line.map_err(failed)?;
            let parse_error = |source| HistoryError::Line {
                path: path.to_owned(),
                line: number,
                source,
            };
            match &mut history {
                None => history = Some(Self::new(serde_json::from_str(&line).map_err(parse_error)?)),
                Some(Self { events, .. }) => events.push(serde_json::from_str(&line).map_err(parse_error)?),
            }
        }
        history.ok_or_else(|| HistoryError::Empty(path.to_owned()))
    }

    /// Writes the history to a file, replacing any existing one.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), HistoryError> {
        let recorder = Recorder::create(path, &self.about)?;
        for timed in &self.events {
            recorder.line(timed)?;
        }
        recorder.finish()
    }
}

/// Appends events to a history file while a test runs. It can be shared between threads.
#[derive(Debug)]
pub struct Recorder {
    path: PathBuf,
    began: Instant,
    file: Mutex<BufWriter<File>>,
}

impl Recorder {
    /// Creates the file, replacing any existing one.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn create(path: &Path, about: &RunHeader) -> Result<Self, HistoryError> {
        let file = File::create(path).map_err(|source| HistoryError::Io {
            path: path.to_owned(),
            source,
        })?;
        let recorder = Self {
            path: path.to_owned(),
            began: Instant::now(),
            file: Mutex::new(BufWriter::new(file)),
        };
        recorder.line(about)?;
        Ok(recorder)
    }

    /// Appends an event with the current time.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn add(&self, event: Event) -> Result<(), HistoryError> {
        let at_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.line(&TimedEvent { at_ms, event })
    }

    fn line(&self, line: &impl serde::Serialize) -> Result<(), HistoryError> {
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let written = serde_json::to_writer(&mut *file, line).map_err(std::io::Error::from);
        written
            .and_then(|()| file.write_all(b"\n"))
            .map_err(|source| self.failed(source))
    }

    fn failed(&self, source: std::io::Error) -> HistoryError {
        HistoryError::Io {
            path: self.path.clone(),
            source,
        }
    }

    /// Flushes all events to the file.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn finish(self) -> Result<(), HistoryError> {
        let flushed = self.file.lock().unwrap_or_else(PoisonError::into_inner).flush();
        flushed.map_err(|source| self.failed(source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::applications::Application;
    use crate::history::Record;

    fn history() -> History {
        let mut history = History::new(RunHeader::new(Application::Count, "a test", true));
        history.add(3, Event::Found(Record::new("in", 0, 0, Some(b"k"), None).at_ms(5)));
        history.add(4, Event::Cleared);
        history.add(
            9,
            Event::Fault {
                who: "1".into(),
                what: "killed".into(),
            },
        );
        history
    }

    #[test]
    fn history_round_trips_through_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        history().write(file.path()).unwrap();
        assert_eq!(History::read(file.path()).unwrap(), history());
    }

    #[test]
    fn invalid_history_is_rejected_with_file_and_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = || History::read(file.path()).unwrap_err().to_string();
        assert!(read().contains("is empty"), "{}", read());
        std::fs::write(file.path(), "hello\n").unwrap();
        assert!(read().contains("line 1"), "{}", read());
        history().write(file.path()).unwrap();
        let whole = std::fs::read_to_string(file.path()).unwrap();
        std::fs::write(file.path(), &whole[..whole.len() - 8]).unwrap();
        assert!(read().contains("line 4"), "{}", read());
        std::fs::remove_file(file.path()).unwrap();
        assert!(read().contains("cannot be read"), "{}", read());
    }
}
