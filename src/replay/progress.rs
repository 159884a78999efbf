//! The row counts of a replay. They are shown on the terminal while the replay runs, and returned in its report.
use std::{
    fmt,
    io::{Write, stderr},
    sync::{
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::Duration,
};

use super::source::SourceProgress;

const INTERVAL: Duration = Duration::from_millis(250);

/// The counts and the duration of a finished [`Replay`](super::Replay). It is displayed as one line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The rows of all inputs, including unreadable ones.
    pub read: u64,
    /// The rows that the outputs have written.
    pub written: u64,
    /// The records that operators dropped because they were late.
    pub late: u64,
    /// The rows and records that were dropped for another reason, such as an error that a handler skipped or a null key.
    pub skipped: u64,
    /// The results that were not written, because their topic has no output or because the output omitted them.
    pub left_out: u64,
    /// The rows that were behind their partition by more than `sort_within`, or without it although an operator depends on
    /// their order. It is not displayed, because a warning names each such source and the bound that would have covered it.
    pub out_of_order: u64,
    /// The duration of the replay.
    pub elapsed: Duration,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [read, written, late, skipped] = [self.read, self.written, self.late, self.skipped].map(with_commas);
        write!(f, "{read} rows read, {written} written, {late} late, {skipped} skipped")?;
        if self.left_out > 0 {
            write!(f, ", {} results left out", with_commas(self.left_out))?;
        }
        write!(f, " in {:.1} s", self.elapsed.as_secs_f64())
    }
}

/// Formats a number with a comma between groups of three digits.
fn with_commas(number: u64) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", with_commas(number / 1000), number % 1000),
    }
}

#[derive(Default)]
pub(super) struct Progress {
    pub(super) sources: Vec<SourceProgress>,
    pub(super) written: AtomicU64,
    pub(super) left_out: AtomicU64,
}

impl Progress {
    pub(super) fn sum(&self, count: impl Fn(&SourceProgress) -> &AtomicU64) -> u64 {
        self.sources.iter().map(|source| count(source).load(Relaxed)).sum()
    }

    /// Keeps a progress line on standard error up to date. Erases the line and returns when `running` is closed.
    pub(super) fn show(&self, running: &Receiver<()>) {
        let mut width = 0;
        // Write errors are ignored, because a closed terminal must not fail the replay.
        while running.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let line = self.line();
            width = line.len().max(width);
            let _ = write!(stderr(), "\r{line:width$}");
        }
        if width > 0 {
            let _ = write!(stderr(), "\r{:width$}\r", "");
        }
    }

    fn line(&self) -> String {
        let (read, delivered) = (self.sum(|source| &source.read), self.sum(|source| &source.delivered));
        let total = |source: &SourceProgress| {
            (source.read.load(Relaxed).saturating_mul(1_000_000)).checked_div(source.millionths.load(Relaxed))
        };
        // The percentage is based on the rows that have left the sorter, not on the rows read. An input that needs
        // sorting is read completely long before it is processed.
        let total: Option<u64> = self.sources.iter().map(total).sum();
        let percent = total.and_then(|total| (delivered * 100).checked_div(total));
        let percent = percent
            .map(|percent| format!("{} %, ", percent.min(100)))
            .unwrap_or_default();
        let written = with_commas(self.written.load(Relaxed));
        format!("replay: {percent}{} rows read, {written} written", with_commas(read))
    }
}
