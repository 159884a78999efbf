//! Applies one record to its key: first computes the features without writing, then writes the new rows. An *input* is
//! a value extracted from the record. It is stored as a *cell*, at the position called its *slot*.
use std::sync::Arc;

use millstream_state::UpdateContext;

use super::{
    catalog::Catalog,
    distinct::Occurrence,
    evaluate::Bands,
    expiry::IdleKeys,
    features::Features,
    history::History,
    layout::{Layout, Plan},
    recent::Position,
    rows::{Result, Row, Rows},
};
use crate::{
    engine::mutants::is_injected,
    serde::framing::{Reader, put_field},
};

/// The cell that is stored if an input ignores the record, for example because its value is `None`.
const NULL_CELL: u8 = 0;

/// The state for processing one record. Only `layout` and the page cache carry information over to the next record.
pub(super) struct Update {
    layout: Layout,
    /// The changed list of features, if it has yet to be written to the store.
    catalog: Option<Catalog>,
    pub(super) rows: Rows,
    history: History,
    bands: Bands,
    pub(super) features: Features,
    pub(super) key: Vec<u8>,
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
            bands: Bands::default(),
            features: Features::new(plan),
            key: Vec::new(),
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
                    let (previous, value) = (self.rows.last_seen(index, &self.buffer)?, &self.buffer[..]);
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
        match self.rows.get(Row::Head)? {
            Some(head) => self.history.read(&self.layout, head)?,
            None => self.history.clear(&self.layout, cutoff),
        }
        self.make_cells(time, extract)?;
        let (layout, history) = (&self.layout, &mut self.history);
        if self.cells.iter().any(|byte| *byte != NULL_CELL) {
            history.records.push(time, &self.cells);
        }
        if !is_emitted && history.counters.is_empty() && !may_overflow(layout, &self.cells)? {
            return Ok(());
        }
        let end = if is_injected("RollingSeesLaterRecords") {
            time.max(history.newest)
        } else {
            time
        };
        self.bands.fill(&mut self.rows, layout, history, end)?;
        for counter in &mut history.counters {
            counter.add(time, &self.cells)?;
        }
        self.bands
            .finish(layout, history, time, &self.cells, &mut self.features)
    }

    /// Writes the record that `evaluate` has prepared. `cutoff` is the oldest timestamp that is not late.
    pub(super) fn store(&mut self, idle_keys: &IdleKeys, cutoff: i64, context: &dyn UpdateContext) -> Result<()> {
        let Self {
            layout, rows, history, ..
        } = self;
        let time = context.timestamp();
        if let Some(catalog) = &self.catalog {
            catalog.write(&rows.store, context)?;
            self.catalog = None;
        }
        if history.newest < 0 {
            idle_keys.schedule(&self.key, time, context)?;
        }
        history.newest = history.newest.max(time);
        history.trim_and_seal(
            rows,
            layout,
            if is_injected("RollingTrimsWithinGrace") {
                time
            } else {
                cutoff
            },
            context,
        )?;
        history.write(layout, &mut self.buffer);
        rows.put(Row::Head, &self.buffer, context)?;
        rows.delete_obsolete(context)?;
        for (index, slot) in layout.slots.iter().enumerate() {
            if slot.as_ref().is_some_and(|slot| slot.kind.is_distinct())
                && let Some(Occurrence { previous, value }) = Occurrence::read(&self.cells, index)?
                && previous < time
            {
                rows.put(Row::Value(index, value), &time.to_be_bytes(), context)?;
            }
        }
        Ok(())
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
