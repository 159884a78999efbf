//! Commits an append-only store and decides which runs stay in memory. A *run* is a group of consecutively written
//! rows. The database holds a run either in the *log*, in arrival order (`log.rs`), or as rows under their own keys.
use super::arrivals::Arrivals;
use super::chunk::Chunk;
use super::log::Row;
use super::run::CommitAction;
use super::{AppendOnlyRows, split_prefix};
use crate::database::BatchWriter;

/// The maximum number of runs that are only in the log. Any further run that is evicted is stored by key.
pub(super) const MAX_LOG_ONLY_RUNS: usize = 16;

impl AppendOnlyRows {
    /// Adds the uncommitted rows to `batch`. They count as uncommitted until `committed` is called. Rows whose key is
    /// below `expired` are dropped.
    pub(crate) fn write(&mut self, batch: &mut dyn BatchWriter, expired: Option<&[u8]>) {
        let segments = self.segments();
        let alive_from = expired
            .and_then(split_prefix)
            .map_or(0, |(first, _)| segments.first_time(first));
        self.readable_from = segments.readable_from(self.max_timestamp_ms).max(alive_from);
        self.choose_actions();
        let family = self.committed.family();
        for run in &self.runs {
            match run.action {
                CommitAction::Keep | CommitAction::Evict => {
                    run.log(&mut |key, piece| batch.put(family, key, &[], piece))
                }
                CommitAction::StoreByKey | CommitAction::Expire => {
                    run.for_each_piece_key(&mut |key| batch.delete(family, key))
                }
            }
        }
        self.store_by_key(batch);
    }

    /// Sets the `CommitAction` of each run. The newest runs stay in memory as long as they fit into the budget.
    fn choose_actions(&mut self) {
        let mut room = self.clean_budget_bytes.saturating_sub(self.evicted.memory_bytes());
        let log_only = self.runs.iter().filter(|run| run.rows.is_none());
        let mut log_only_slots = MAX_LOG_ONLY_RUNS.saturating_sub(log_only.count());
        for run in self.runs.iter_mut().rev() {
            run.action = if run.is_before(self.readable_from) {
                CommitAction::Expire
            } else if run.rows.is_none() {
                CommitAction::Keep
            } else if let Some(rest) = room.checked_sub(run.memory_bytes()) {
                room = rest;
                CommitAction::Keep
            } else {
                // Evict all older runs too.
                room = 0;
                let stays_in_log = log_only_slots > 0 && !run.was_fetched && !run.is_cache_only;
                log_only_slots -= usize::from(stays_in_log);
                if stays_in_log {
                    CommitAction::Evict
                } else {
                    CommitAction::StoreByKey
                }
            };
        }
    }

    /// Writes the rows of the runs marked `StoreByKey` under their own keys, packed into chunks (`chunk.rs`).
    fn store_by_key(&self, batch: &mut dyn BatchWriter) {
        let (family, chunks) = (self.committed.family(), self.committed.chunks());
        let segments = chunks.segments();
        let runs = self
            .runs
            .iter()
            .filter(|run| run.action == CommitAction::StoreByKey && !run.is_cache_only);
        let rows = runs.filter_map(|run| run.rows.as_ref()).flat_map(Arrivals::rows);
        let rows = rows.filter(|row| row.suffix.time_ms() >= self.readable_from);
        let mut rows: Vec<(i64, Row<'_>)> = rows.map(|row| (segments.id(row.suffix.time_ms()), row)).collect();
        rows.sort_by(|(a_segment, a), (b_segment, b)| (a_segment, a.key, a.suffix).cmp(&(b_segment, b.key, b.suffix)));
        let mut chunk = Chunk::default();
        let put = &mut |key: &[u8], value: &[u8]| batch.put(family, key, &[], value);
        for same_key_rows in rows.chunk_by(|(a_segment, a), (b_segment, b)| a_segment == b_segment && a.key == b.key) {
            if let Some((segment, first)) = same_key_rows.first() {
                let mut key = [&segment.to_be_bytes()[..], first.key].concat();
                chunks.pack(&mut chunk, &mut key, same_key_rows.iter().map(|(_, row)| *row), put);
            }
        }
    }

    /// Applies each run's `CommitAction` to the in-memory state. Called after the database has applied the batch.
    pub(crate) fn committed(&mut self) {
        for run in &mut self.runs {
            match run.action {
                CommitAction::Keep => run.mark_logged(),
                CommitAction::Evict => {
                    run.mark_logged();
                    run.evict(&mut self.evicted);
                }
                CommitAction::StoreByKey => run.evict(&mut self.evicted),
                CommitAction::Expire => {}
            }
        }
        self.runs
            .retain(|run| matches!(run.action, CommitAction::Keep | CommitAction::Evict));
        self.evicted.drop_filters_before(self.readable_from);
        self.evicted.shrink(self.clean_budget_bytes / 2);
        self.ordered = None;
        self.dirty_bytes = 0;
    }
}
