//! Applies one record to its key: first computes the features without writing, then writes the new rows. An *input* is
//! a value extracted from the record. It is stored as a *cell*, at the position called its *slot*.
use std::sync::Arc;

use millstream_state::internal::{Admission, UpdateContext};

use super::{
    cache::{KeyCache, Unwritten, WriteHead},
    catalog::Catalog,
    distinct::Occurrence,
    evaluate::Bands,
    expiry::IdleKeys,
    features::Features,
    history::History,
    layout::{Layout, Plan},
    pass::Stage,
    recent::Position,
    rows::{Result, Row, Rows},
};
use crate::{
    engine::{TaskContext, mutants::is_injected},
    serde::framing::{Reader, put_field},
};

/// The cell that is stored if an input ignores the record, for example because its value is `None`.
const NULL_CELL: u8 = 0;
/// A purge leaves the entries that have only just expired to the next record of their key.
const PURGE_DELAY_MS: i64 = 1_000;

/// The state for processing one record. Only `layout` and `cache` carry information over to the next record.
pub(super) struct Update {
    layout: Layout,
    /// The changed list of features, if it has yet to be written to the store.
    catalog: Option<Catalog>,
    pub(super) rows: Rows,
    history: History,
    cache: KeyCache,
    bands: Bands,
    pub(super) features: Features,
    pub(super) key: Vec<u8>,
    /// The inputs in which the record does not count for later ones.
    pub(super) withheld: Vec<usize>,
    cells: Vec<u8>,
    buffer: Vec<u8>,
    incomplete_until: i64,
}

impl Update {
    /// Reads the layout of the store. New features count as added at `now`, or at `added_at_if_new` in a new store.
    pub(super) fn open(plan: &Arc<Plan>, rows: Rows, now: i64, added_at_if_new: i64) -> Result<Box<Self>> {
        let (layout, catalog) = Layout::read(plan, &rows.store, now, added_at_if_new)?;
        Ok(Box::new(Self {
            history: History::new(&layout),
            layout,
            catalog,
            rows,
            cache: KeyCache::default(),
            bands: Bands::default(),
            features: Features::new(plan),
            key: Vec::new(),
            withheld: Vec::new(),
            cells: Vec::new(),
            buffer: Vec::new(),
            incomplete_until: -1,
        }))
    }

    /// Makes all features count as added no earlier than `until`. Queries learn that from the catalog.
    #[inline]
    pub(super) fn limit_completeness(&mut self, until: i64) -> Result<()> {
        if until <= self.incomplete_until {
            return Ok(());
        }
        if self.catalog.is_none() && self.layout.features.iter().any(|feature| feature.added_at < until) {
            self.catalog = Catalog::read(&self.rows.store)?;
        }
        let stored = self.catalog.iter_mut().flat_map(|catalog| catalog.added.values_mut());
        let used = self.layout.features.iter_mut().map(|feature| &mut feature.added_at);
        stored.chain(used).for_each(|time| *time = until.max(*time));
        self.incomplete_until = until;
        Ok(())
    }

    /// Logs a warning if the catalog has changed and features were added at one of these times.
    pub(super) fn warn_of_new_features(&self, operator: &str, added_at: [i64; 2]) {
        let times = self.layout.features.iter().map(|feature| feature.added_at);
        let since = times.filter(|time| *time >= 0 && added_at.contains(time)).max();
        if let Some(since_ms) = since.filter(|_| self.catalog.is_some()) {
            crate::engine::repeats::warn(
                "new rolling features are incomplete until their horizon has passed",
                format!("operator {operator}, since {since_ms}"),
            );
        }
    }

    fn make_cells(&mut self, time: i64, extract: impl Fn(usize, &mut Vec<u8>) -> Result<bool>) -> Result<()> {
        let arrival = match self.layout.needs_arrival_order {
            true => self.history.records.next_arrival(time)?,
            false => 0,
        };
        self.cells.clear();
        for (index, slot) in self.layout.slots.iter().enumerate() {
            self.buffer.clear();
            if let Some(slot) = slot
                && extract(slot.input, &mut self.buffer)?
            {
                if slot.kind.is_distinct() {
                    let value = &self.buffer[..];
                    let previous = if slot.is_delayed {
                        -1
                    } else {
                        self.rows.last_seen(index, value)?
                    };
                    Occurrence { previous, value }.put(&mut self.cells);
                } else {
                    slot.kind
                        .put_record(&self.buffer, Position { time, arrival }, &mut self.cells)?;
                }
            } else {
                put_field(None, &mut self.cells);
            }
        }
        Ok(())
    }

    /// Computes the features of the selected key without writing to the store. `extract` writes the record's value for an
    /// input. If `is_emitted` is false, the computation may be skipped.
    pub(super) fn evaluate(
        &mut self,
        time: i64,
        cutoff: i64,
        is_emitted: bool,
        extract: impl Fn(usize, &mut Vec<u8>) -> Result<bool>,
    ) -> Result<()> {
        if !self.cache.take(&self.key, &mut self.history, &mut self.rows.pages) {
            match self.rows.get(Row::Head)? {
                Some(head) => self.history.read(&self.layout, head)?,
                None => self.history.clear(&self.layout, cutoff),
            }
        }
        self.make_cells(time, extract)?;
        self.withheld.clear();
        let may_lack_record = !is_emitted || self.layout.passes.len() > 1;
        let may_overflow = may_lack_record && may_overflow(&self.layout, &self.cells)?;
        if !is_emitted && self.history.counters.is_empty() && !may_overflow {
            self.push(time);
            return Ok(());
        }
        // The horizons of a label from before the cutoff are no longer stored.
        let at = match time < cutoff || is_injected("RollingSeesLaterRecords") {
            true => time.max(cutoff).max(self.history.newest),
            false => time,
        };
        self.run(Stage::WithoutRecord, at)?;
        self.push(time);
        self.run(Stage::WithRecord, at)?;
        if may_overflow {
            self.run(Stage::OverflowCheck, at)?;
        }
        Ok(())
    }

    fn push(&mut self, time: i64) {
        if self.cells.iter().any(|byte| *byte != NULL_CELL) {
            self.history.records.push(time, &self.cells);
        }
    }

    #[inline]
    fn run(&mut self, stage: Stage, time: i64) -> Result<()> {
        let Self {
            layout, history, bands, ..
        } = self;
        for pass in layout.passes.iter().filter(|pass| pass.stage == stage) {
            let cells: &[u8] = if stage == Stage::WithoutRecord {
                &[]
            } else {
                &self.cells
            };
            bands.fill(&mut self.rows, layout, pass, history, time)?;
            bands.finish(layout, pass, history, time, cells, &mut self.features)?;
        }
        Ok(())
    }

    /// Replaces the record's entry with one that lacks the withheld inputs.
    fn withhold(&mut self, time: i64) -> Result<()> {
        let is_own = |other: i64, cells: &[u8]| other == time && cells == self.cells;
        let Some(all) = self.history.records.take(is_own)? else {
            return Ok(());
        };
        self.cells.clear();
        let mut all = Reader(&all);
        for slot in &self.layout.slots {
            let counts = slot.as_ref().is_some_and(|slot| !self.withheld.contains(&slot.input));
            put_field(all.field()?.filter(|_| counts), &mut self.cells);
        }
        self.push(time);
        Ok(())
    }

    fn write_catalog(&mut self, context: &dyn UpdateContext) -> Result<()> {
        if let Some(catalog) = &self.catalog {
            catalog.write(&self.rows.store, context)?;
            self.catalog = None;
        }
        Ok(())
    }

    /// Runs one step of [`History::purge`] for a key that is not in the cache.
    pub(super) fn purge(&mut self, key: &[u8], cutoff: i64, context: &dyn UpdateContext) -> Result<bool> {
        self.write_catalog(context)?;
        self.rows.select(key);
        let Some(head) = self.rows.get(Row::Head)? else {
            return Ok(true);
        };
        self.history.read(&self.layout, head)?;
        // Queries can go back by the grace period from the newest record of the key.
        let queried_from = self.history.newest.saturating_sub(self.features.plan.grace);
        let cutoff = cutoff.min(queried_from).saturating_sub(PURGE_DELAY_MS);
        self.history.purge(&mut self.rows, &self.layout, cutoff, context)
    }

    /// Stores the record that `evaluate` has prepared. `cutoff` is the oldest timestamp that can still have a result.
    /// If `may_defer` is set, the head may stay unwritten until [`flush`](Self::flush).
    pub(super) fn store(
        &mut self,
        cx: &TaskContext,
        idle_keys: &IdleKeys,
        cutoff: i64,
        may_defer: bool,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        let time = context.timestamp();
        self.write_catalog(context)?;
        if !self.withheld.is_empty() {
            self.withhold(time)?;
        }
        let Self {
            layout, rows, history, ..
        } = self;
        for counter in &mut history.counters {
            counter.add(rows, time, &self.cells)?;
        }
        let is_new = history.newest < 0;
        if is_new {
            idle_keys.schedule(&self.key, time, context)?;
        }
        history.newest = history.newest.max(time);
        // An old label must stay in the log of records until its distinct values have their rows.
        let keep_from = if is_injected("RollingTrimsWithinGrace") {
            time
        } else {
            cutoff.min(time)
        };
        history.trim_and_seal(rows, layout, keep_from, context)?;
        // Distinct values have rows that must follow the head.
        let changes_only_head = !is_new && !rows.has_changes && history.counters.is_empty();
        let bytes = rows.head_key_bytes() + history.max_bytes();
        // The changelog can reject a large row. A handler can skip the record only if that happens now.
        let can_wait = bytes <= Admission::UNCHECKED_BYTES || cx.errors_stop_task();
        let unwritten = (may_defer && changes_only_head && can_wait).then_some(Unwritten { time, bytes });
        if unwritten.is_none() {
            self.write_rows(context)?;
        }
        let state = (&mut self.history, &mut self.rows.pages);
        self.cache.keep(&self.layout, &self.key, state, unwritten);
        let (budget, key) = (self.cache_budget(), std::mem::take(&mut self.key));
        let shrunk = self.with_cache(cx, |cache, write| cache.shrink(budget, &key, write));
        self.key = key;
        shrunk
    }

    /// Writes the head, and then the changes that must follow it.
    fn write_rows(&mut self, context: &dyn UpdateContext) -> Result<()> {
        let (layout, rows, time) = (&self.layout, &mut self.rows, context.timestamp());
        self.history.write(layout, &mut self.buffer);
        rows.put(Row::Head, &self.buffer, context)?;
        self.cache.mark_written();
        rows.delete_obsolete(context)?;
        for (index, slot) in layout.distinct_slots() {
            match Occurrence::read(&self.cells, index)? {
                Some(new) if slot.is_delayed => rows.put(Row::Occurrence(index, new.value, time), &[], context)?,
                Some(new) if new.previous < time => {
                    rows.put(Row::Value(index, new.value), &time.to_be_bytes(), context)?
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Must follow each record that has failed after the start of `evaluate`.
    pub(super) fn roll_back(&mut self) {
        self.cache.roll_back();
        self.cache.report_to(&self.rows.store);
    }

    /// Returns the cache's part of the row cache. The rows of distinct values are larger than the logs, and need the rest.
    fn cache_budget(&self) -> usize {
        let quarters = if self.layout.distinct.is_empty() { 3 } else { 1 };
        self.rows.store.row_cache_bytes() / 4 * quarters
    }

    #[inline]
    fn with_cache(
        &mut self,
        cx: &TaskContext,
        f: impl FnOnce(&mut KeyCache, WriteHead<'_>) -> Result<()>,
    ) -> Result<()> {
        let result = f(&mut self.cache, &mut |key, history, time| {
            history.write(&self.layout, &mut self.buffer);
            self.rows.select(key);
            let context = cx.update_context(time, cx.no_headers());
            self.rows.put(Row::Head, &self.buffer, &context)
        });
        self.cache.report_to(&self.rows.store);
        result
    }

    /// Writes all unwritten heads.
    pub(super) fn flush(&mut self, cx: &TaskContext) -> Result<()> {
        let budget = self.cache_budget();
        self.with_cache(cx, |cache, write| cache.flush(budget, write))
    }

    /// Must precede any other access to the rows of a key.
    pub(super) fn evict(&mut self, cx: &TaskContext, key: &[u8]) -> Result<()> {
        self.with_cache(cx, |cache, write| cache.evict(key, write))
    }
}

/// Returns whether the record may overflow a sum. Its features must then be computed even if they are not emitted.
/// Otherwise the record would be stored, and the overflow would fail the key's later records instead.
fn may_overflow(layout: &Layout, cells: &[u8]) -> Result<bool> {
    let mut cells = Reader(cells);
    for slot in &layout.slots {
        if let (Some(slot), Some(cell)) = (slot, cells.field()?)
            && slot.kind.may_overflow(cell)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}
