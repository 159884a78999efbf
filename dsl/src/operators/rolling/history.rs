//! The *head row* of a key, which points to its two logs and holds their newest entries. An old record leaves the log
//! of records and is merged into a *tile*, the aggregate of a fixed period. Old tiles are deleted. Each log entry has a
//! *cell* (a partial aggregate) for each *slot* (an aggregated value). A *horizon* is the period that a feature covers.
use millstream_state::internal::UpdateContext;

use super::{
    distinct::{Counter, Occurrence},
    layout::{Horizon, Layout},
    log::{Log, MAX_VARINT_BYTES},
    partial::{Partial, cell},
    rows::{LogKind, Result, Row, Rows},
};
use crate::serde::framing::{Reader, put_field, put_varint};

/// The most pages that one record removes from a log. It limits the work after a long gap. Later records or a purge do
/// the rest.
const MAX_TRIMMED_PAGES: usize = 4;
/// The most pages that one step of a purge removes from a log.
const MAX_PURGED_PAGES: usize = 256;
/// A tile continues in another entry once it has this size.
const MAX_TILE_BYTES: usize = 256 << 10;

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

    /// Returns whether either log of this head has ever filled a page.
    pub(super) fn has_had_pages(head: &[u8]) -> Result<bool> {
        let (mut head, mut log) = (Reader(head), Log::new(LogKind::Records, 0));
        head.long()?;
        let mut has_had_pages = || log.read(&mut head).map(|()| log.has_had_pages());
        Ok(has_had_pages()? || has_had_pages()?)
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

    /// Returns an upper bound for what [`write`](Self::write) writes, without the counters.
    pub(super) fn max_bytes(&self) -> usize {
        size_of::<i64>() + self.records.max_bytes() + self.tiles.max_bytes() + MAX_VARINT_BYTES
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let counters: usize = self.counters.iter().map(Counter::memory_bytes).sum();
        self.records.heap_bytes() + self.tiles.heap_bytes() + counters
    }

    /// Copies all but the counters.
    pub(super) fn copy_logs_from(&mut self, other: &Self) {
        self.newest = other.newest;
        self.records.copy_from(&other.records);
        self.tiles.copy_from(&other.tiles);
    }

    /// Whether the logs still have all entries that are needed for the horizon of a record at `time`.
    pub(super) fn covers(&self, horizon: Horizon, time: i64) -> bool {
        let (start, records_from) = (horizon.start(time), self.records.complete_from);
        let end = time.saturating_sub(horizon.delay).max(-1);
        match horizon.is_tiled() {
            true => start >= self.tiles.complete_from && end.saturating_add(1) >= records_from,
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
        let floor = layout.longest_exact.start(cutoff);
        let into_tile = &mut |rows: &mut Rows, time, cells: &[u8]| {
            release_values(rows, layout, layout.longest_exact, time, cells)?;
            if !layout.longest.is_tiled() {
                return Ok(());
            }
            let cells = merge_into_tile(tiles, rows, layout, time, cells)?;
            tiles.seal_page_if_full(rows, layout, context)?;
            tiles.push(layout.longest.round(time), &cells);
            Ok(())
        };
        if !layout.has_large_tiles {
            records.trim_pages(rows, floor, MAX_TRIMMED_PAGES, into_tile)?;
            records.trim_tail(rows, floor, into_tile)?;
        } else if records.trim_pages(rows, layout.longest.round(floor), MAX_TRIMMED_PAGES, into_tile)? {
            // Every record rewrites the head row. So a large tile is merged only when it has ended, and leaves at once.
            tiles.seal_page(rows, layout, context)?;
        }
        let floor = layout.longest.start(cutoff);
        let release =
            &mut |rows: &mut Rows, time, cells: &[u8]| release_values(rows, layout, layout.longest, time, cells);
        tiles.trim_pages(rows, floor, MAX_TRIMMED_PAGES, release)?;
        tiles.trim_tail(rows, floor, release)?;
        records.seal_page_if_full(rows, layout, context)
    }

    /// Deletes what records leave behind of the entries that no record at or after `cutoff` needs: a backlog of pages,
    /// entries among newer ones, and their copies in summaries. Returns `false` if it must be called again.
    pub(super) fn purge(
        &mut self,
        rows: &mut Rows,
        layout: &Layout,
        cutoff: i64,
        context: &dyn UpdateContext,
    ) -> Result<bool> {
        // A counter must still visit the entries from its start on.
        let starts = self.counters.iter().map(|counter| layout.longest.round(counter.start));
        let floor @ 1.. = starts.fold(layout.longest.start(cutoff), i64::min) else {
            return Ok(true);
        };
        let release = &mut |rows: &mut Rows, time, cells: &[u8]| {
            release_values(rows, layout, layout.longest_exact, time, cells)?;
            match layout.longest.is_tiled() {
                true => release_values(rows, layout, layout.longest, time, cells),
                false => Ok(()),
            }
        };
        let (mut is_done, mut head) = (true, Vec::new());
        for log in [&mut self.records, &mut self.tiles] {
            is_done &= log.trim_pages(rows, floor, MAX_PURGED_PAGES, release)?;
            log.purge_tail(rows, floor, release)?;
            log.complete_from = log.complete_from.max(floor);
        }
        self.write(layout, &mut head);
        rows.put(Row::Head, &head, context)?;
        rows.delete_obsolete(context)?;
        if is_done {
            self.records.purge_pages(rows, floor, release, context)?;
            self.tiles.purge_pages(rows, floor, release, context)?;
        }
        Ok(is_done)
    }
}

/// Called when an entry leaves the log for `horizon`. Deletes the row of each distinct value that has no newer entry.
fn release_values(rows: &mut Rows, layout: &Layout, horizon: Horizon, time: i64, cells: &[u8]) -> Result<()> {
    for (index, slot) in layout
        .distinct_slots()
        .filter(|(_, slot)| slot.is_tiled == horizon.is_tiled())
    {
        match Occurrence::read(cells, index)? {
            Some(old) if slot.is_delayed => rows.delete_later(Row::Occurrence(index, old.value, time)),
            Some(old) if old.is_newest(rows, index, horizon, time)? => rows.delete_later(Row::Value(index, old.value)),
            _ => {}
        }
    }
    Ok(())
}

/// Removes the tile entry for the record's time from `tiles`, and returns it merged with the record. An entry has room
/// for only one distinct value per slot, so a tile can consist of several entries.
fn merge_into_tile(tiles: &mut Log, rows: &mut Rows, layout: &Layout, time: i64, cells: &[u8]) -> Result<Vec<u8>> {
    let mut values = Vec::new();
    for (index, slot) in layout.distinct_slots() {
        if slot.is_tiled
            && let Some(occurrence) = Occurrence::read(cells, index)?
            && occurrence.is_newest(rows, index, layout.longest, time)?
        {
            values.push(index);
        }
    }
    let start = layout.longest.round(time);
    let has_room = |tile: &[u8]| values.iter().all(|index| matches!(cell(tile, *index), Ok(None)));
    let tile = tiles
        .take(|time, tile| time == start && tile.len() < MAX_TILE_BYTES && has_room(tile))?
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
