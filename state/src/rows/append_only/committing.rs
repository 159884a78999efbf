//! Commits an append-only store and decides which runs stay in memory.
use super::arrivals::Arrivals;
use super::chunk::Chunk;
use super::log::Row;
use super::run::Next;
use super::{Appended, parts};
use crate::database::BatchWriter;

/// The maximum number of evicted runs that stay in the log.
pub(super) const MAX_WAITING: usize = 16;

impl Appended {
    /// Writes the uncommitted rows, which stay dirty until `committed`. Rows below `expired` are dropped.
    pub(crate) fn write(&mut self, batch: &mut dyn BatchWriter, expired: Option<&[u8]>) {
        let segments = self.segments();
        let alive_from = expired
            .and_then(parts)
            .map_or(0, |(first, _)| segments.first_time(first));
        self.readable_from = segments.readable_from(self.observed).max(alive_from);
        self.decide();
        let family = self.committed.family();
        for run in &self.runs {
            match run.next {
                Next::Stay | Next::Evict => run.log(&mut |key, piece| batch.put(family, key, &[], piece)),
                Next::File | Next::Expire => run.each_piece(&mut |key| batch.delete(family, key)),
            }
        }
        self.file(batch);
    }

    /// Decides what happens to each run. The newest stay in memory while there is room.
    fn decide(&mut self) {
        let mut room = self.clean_budget_bytes.saturating_sub(self.left.memory());
        let waiting = self.runs.iter().filter(|run| run.rows.is_none());
        let mut may_wait = MAX_WAITING.saturating_sub(waiting.count());
        for run in self.runs.iter_mut().rev() {
            run.next = if run.is_before(self.readable_from) {
                Next::Expire
            } else if run.rows.is_none() {
                Next::Stay
            } else if let Some(rest) = room.checked_sub(run.memory()) {
                room = rest;
                Next::Stay
            } else {
                // Evict all older runs too.
                room = 0;
                let waits = may_wait > 0 && !run.was_fetched && !run.is_copy;
                may_wait -= usize::from(waits);
                if waits { Next::Evict } else { Next::File }
            };
        }
    }

    /// Writes rows to the database under their own keys.
    fn file(&self, batch: &mut dyn BatchWriter) {
        let (family, chunks) = (self.committed.family(), self.committed.chunks());
        let segments = chunks.segments();
        let runs = self.runs.iter().filter(|run| run.next == Next::File && !run.is_copy);
        let rows = runs.filter_map(|run| run.rows.as_ref()).flat_map(Arrivals::rows);
        let rows = rows.filter(|row| row.at.millis() >= self.readable_from);
        let mut rows: Vec<(i64, Row<'_>)> = rows.map(|row| (segments.id(row.at.millis()), row)).collect();
        rows.sort_by(|(a_segment, a), (b_segment, b)| (a_segment, a.key, a.at).cmp(&(b_segment, b.key, b.at)));
        let mut chunk = Chunk::default();
        let put = &mut |key: &[u8], value: &[u8]| batch.put(family, key, &[], value);
        for group in rows.chunk_by(|(a_segment, a), (b_segment, b)| a_segment == b_segment && a.key == b.key) {
            if let Some((segment, first)) = group.first() {
                let mut key = [&segment.to_be_bytes()[..], first.key].concat();
                chunks.pack(&mut chunk, &mut key, group.iter().map(|(_, row)| *row), put);
            }
        }
    }

    /// Called after the database has applied the batch.
    pub(crate) fn committed(&mut self) {
        for run in &mut self.runs {
            match run.next {
                Next::Stay => run.mark_logged(),
                Next::Evict => {
                    run.mark_logged();
                    run.evict(&mut self.left);
                }
                Next::File => run.evict(&mut self.left),
                Next::Expire => {}
            }
        }
        self.runs.retain(|run| matches!(run.next, Next::Stay | Next::Evict));
        self.left.forget_before(self.readable_from);
        self.left.shrink(self.clean_budget_bytes / 2);
        self.ordered = None;
        self.dirty_bytes = 0;
    }
}
