//! Sorts packed rows within a memory budget by their *stamp*, which is a row's position in the order of all input.
use super::{
    packed::{NewRow, RawRow},
    spool::{MergedRuns, Run, Spool},
};
use crate::{dsl::internal::Stamp, error::Result};

/// An external merge sort. Whenever the rows exceed `memory_bytes`, they are sorted and moved to the `Spool` (a
/// temporary file) as one run. The runs are merged at the end.
pub(super) struct Sorter {
    spool: Spool,
    memory_bytes: usize,
    rows: Vec<u8>,
    /// The stamp of each row, and the row's byte offset in `rows`.
    index: Vec<(Stamp, usize)>,
    runs: Vec<Run>,
}

impl Sorter {
    pub(super) fn new(spool: Spool, memory_bytes: usize) -> Self {
        Self {
            spool,
            memory_bytes,
            rows: Vec::new(),
            index: Vec::new(),
            runs: Vec::new(),
        }
    }

    /// Returns whether the sorter holds more than this many bytes in memory, or has spooled any rows.
    #[inline]
    pub(super) fn exceeds(&self, bytes: usize) -> bool {
        self.rows.len() > bytes || !self.runs.is_empty()
    }

    #[inline]
    pub(super) fn push(&mut self, row: &NewRow<'_>) -> Result<()> {
        self.index.push((row.stamp, self.rows.len()));
        row.pack(&mut self.rows);
        if self.rows.len() + size_of_val(&self.index[..]) > self.memory_bytes {
            self.write_run()?;
        }
        Ok(())
    }

    fn write_run(&mut self) -> Result<()> {
        self.index.sort_unstable();
        let mut run = Run::default();
        for row in self
            .index
            .drain(..)
            .filter_map(|(_, at)| RawRow::first(&self.rows[at..]))
        {
            run.buffer(&self.spool)?.extend_from_slice(row.bytes());
        }
        self.rows.clear();
        self.runs.push(run);
        Ok(())
    }

    /// Removes all rows and passes them to `f` in order.
    pub(super) fn drain(&mut self, f: &mut impl FnMut(RawRow<'_>) -> Result<()>) -> Result<()> {
        if self.runs.is_empty() {
            self.index.sort_unstable();
            let mut rows = self
                .index
                .drain(..)
                .filter_map(|(_, at)| RawRow::first(&self.rows[at..]));
            rows.try_for_each(f)?;
            drop(rows);
            self.rows.clear();
            return Ok(());
        }
        self.write_run()?;
        (self.rows, self.index) = Default::default();
        let mut merged = MergedRuns::new(self.runs.drain(..))?;
        while let Some(row) = merged.next_row()? {
            f(row)?;
        }
        Ok(())
    }
}
