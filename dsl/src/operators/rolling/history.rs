//! The *head row* of a key, which points to its two logs and holds their newest entries. An old record leaves the log
//! of records and is merged into a *tile*, the aggregate of a fixed period. Old tiles are deleted. Each log entry has a
//! *cell* (a partial aggregate) for each *slot* (an aggregated value). A *horizon* is the period that a feature covers.
use millstream_state::UpdateContext;

use super::{
    distinct::{Counter, Occurrence},
    layout::{Horizon, Layout},
    log::Log,
    partial::{Partial, cell},
    rows::{LogKind, Result, Row, Rows},
};
use crate::serde::framing::{Reader, put_field, put_varint};

pub(super) struct History {
    /// The highest timestamp of the key.
    pub(super) newest: i64,
    pub(super) records: Log,
    pub(super) tiles: Log,
    /// One distinct counter for each element of [`Layout::distinct`].
    pub(super) counters: Vec<Counter>,
}

impl History {
    pub(super) fn new(layout: &Layout) -> Self {
        let counters = layout.distinct.iter();
        Self {
            newest: -1,
            records: Log::new(LogKind::Records, 0),
            tiles: Log::new(LogKind::Tiles, 0),
            counters: counters.map(|(slot, horizon)| Counter::new(*slot, *horizon)).collect(),
        }
    }

    /// Resets the history for a key that has no rows. The key may have had records that expired before `cutoff`.
    pub(super) fn clear(&mut self, layout: &Layout, cutoff: i64) {
        self.newest = -1;
        self.records = Log::new(LogKind::Records, layout.longest.start(cutoff));
        self.tiles = Log::new(LogKind::Tiles, layout.longest.start(cutoff));
        self.counters.iter_mut().for_each(Counter::reset);
    }

    pub(super) fn newest_timestamp(head: &[u8]) -> Result<i64> {
        Ok(Reader(head).long()?)
    }

    pub(super) fn read(&mut self, layout: &Layout, head: &[u8]) -> Result<()> {
        let mut head = Reader(head);
        self.newest = head.long()?;
        self.records.read(&mut head)?;
        self.tiles.read(&mut head)?;
        self.counters.iter_mut().for_each(Counter::reset);
        // If the set of features has changed, the stored distinct counters do not apply and are counted again.
        if head.varint()? != layout.generation {
            return Ok(());
        }
        self.counters.iter_mut().try_for_each(|counter| counter.read(&mut head))
    }

    pub(super) fn write(&self, layout: &Layout, head: &mut Vec<u8>) {
        head.clear();
        head.extend(self.newest.to_be_bytes());
        self.records.write(head);
        self.tiles.write(head);
        put_varint(layout.generation, head);
        self.counters.iter().for_each(|counter| counter.write(head));
    }

    /// Whether the logs still have all entries that are needed for a horizon that ends at `time`.
    pub(super) fn covers(&self, horizon: Horizon, time: i64) -> bool {
        let (start, records_from) = (horizon.start(time), self.records.complete_from);
        match horizon.is_tiled() {
            true => start >= self.tiles.complete_from && time.saturating_add(1) >= records_from,
            false => start >= records_from,
        }
    }

    /// Removes the entries that no record at or after `cutoff` needs, and writes full pages.
    pub(super) fn trim_and_seal(
        &mut self,
        rows: &mut Rows,
        layout: &Layout,
        cutoff: i64,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        let Self { records, tiles, .. } = self;
        records.trim(rows, layout.longest_exact.start(cutoff), &mut |rows, time, cells| {
            release_values(rows, layout, layout.longest_exact, time, cells)?;
            if !layout.longest.is_tiled() {
                return Ok(());
            }
            let cells = merge_into_tile(tiles, rows, layout, time, cells)?;
            tiles.seal_page_if_full(rows, layout, context)?;
            tiles.push(layout.longest.round(time), &cells);
            Ok(())
        })?;
        tiles.trim(rows, layout.longest.start(cutoff), &mut |rows, time, cells| {
            release_values(rows, layout, layout.longest, time, cells)
        })?;
        records.seal_page_if_full(rows, layout, context)
    }
}

/// Called when an entry leaves the log for `horizon`. Deletes the row of each distinct value that has no newer entry.
fn release_values(rows: &mut Rows, layout: &Layout, horizon: Horizon, time: i64, cells: &[u8]) -> Result<()> {
    for (index, slot) in layout.slots.iter().enumerate() {
        if slot
            .as_ref()
            .is_some_and(|slot| slot.kind.is_distinct() && slot.is_tiled == horizon.is_tiled())
            && let Some(occurrence) = Occurrence::read(cells, index)?
            && occurrence.is_newest(rows, index, horizon, time)?
        {
            rows.delete_later(Row::Value(index, occurrence.value));
        }
    }
    Ok(())
}

/// Removes the tile entry for the record's time from `tiles`, and returns it merged with the record. An entry has room
/// for only one distinct value per slot, so a tile can consist of several entries.
fn merge_into_tile(tiles: &mut Log, rows: &mut Rows, layout: &Layout, time: i64, cells: &[u8]) -> Result<Vec<u8>> {
    let mut values = Vec::new();
    for (index, slot) in layout.slots.iter().enumerate() {
        if slot
            .as_ref()
            .is_some_and(|slot| slot.kind.is_distinct() && slot.is_tiled)
            && let Some(occurrence) = Occurrence::read(cells, index)?
            && occurrence.is_newest(rows, index, layout.longest, time)?
        {
            values.push(index);
        }
    }
    let start = layout.longest.round(time);
    let has_room = |tile: &[u8]| values.iter().all(|index| matches!(cell(tile, *index), Ok(None)));
    let tile = tiles
        .take(|time, tile| time == start && has_room(tile))?
        .unwrap_or_default();
    let mut merged = Vec::with_capacity(cells.len() + tile.len());
    for (index, slot) in layout.slots.iter().enumerate() {
        match slot.as_ref().filter(|slot| slot.is_tiled) {
            None => put_field(None, &mut merged),
            Some(_) if values.contains(&index) => put_field(cell(cells, index)?, &mut merged),
            Some(slot) if slot.kind.is_distinct() => put_field(cell(&tile, index)?, &mut merged),
            Some(slot) => {
                let mut total = Partial::Empty;
                for cell in [cell(&tile, index)?, cell(cells, index)?].into_iter().flatten() {
                    slot.kind.add(&mut total, cell)?;
                }
                slot.kind.put(&total, &mut merged)?;
            }
        }
    }
    Ok(merged)
}
