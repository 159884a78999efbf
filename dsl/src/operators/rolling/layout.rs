//! The definition of the features, and where a store keeps each input.
//!
//! An *input* is a value that is extracted from each record. A log entry has one *cell*, an encoded partial aggregate,
//! per input. The cell's position is the input's *slot*. The catalog row assigns slots by name and never reuses a slot,
//! so features can be added, removed and reordered without rewriting rows. `mod.rs` defines horizon and tile.
use std::{iter::once, sync::Arc};

use millstream_state::KeyValueStore;

use super::{
    catalog::Catalog,
    columns::{Cell, Columns},
    partial::{Kind, Partial, Sum},
    rows::Result,
};
use crate::serde::framing::{Reader, put_field};
use crate::topology::manifest::{self, Setting, Settings};

/// A value that is extracted from each record.
#[derive(Clone)]
pub(super) struct Input {
    pub(super) name: Arc<str>,
    pub(super) kind: Kind,
    pub(super) horizons: Vec<i64>,
    /// A sample value that shows the type of the input's columns, such as 0.0 for a mean.
    pub(super) sample: Cell,
}

/// The definition, without the functions that read records. Times are in milliseconds.
pub(super) struct Plan {
    pub(super) name: Arc<str>,
    pub(super) grace: i64,
    pub(super) tile: i64,
    pub(super) exact_up_to: i64,
    pub(super) inputs: Vec<Input>,
    /// Empty until the definition is complete.
    pub(super) columns: Columns,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Horizon {
    pub(super) length: i64,
    /// The tile size in milliseconds. The horizon's start is rounded down to a multiple of it, so 1 means exact.
    pub(super) tile: i64,
}

impl Horizon {
    pub(super) fn is_tiled(self) -> bool {
        self.tile > 1
    }

    pub(super) fn round(self, time: i64) -> i64 {
        if self.is_tiled() {
            time.saturating_sub(time.rem_euclid(self.tile))
        } else {
            time
        }
    }

    /// Returns the oldest timestamp within the horizon that ends at `time`.
    pub(super) fn start(self, time: i64) -> i64 {
        self.round(time.saturating_sub(self.length).max(0))
    }
}

impl Plan {
    pub(super) fn settings(&self) -> Settings {
        let name = |(input, horizon): (&Input, Horizon)| {
            format!(
                "{} {} over {} ms",
                input.kind.name() + &input.kind.name_suffix(),
                input.name,
                horizon.length
            )
        };
        let mut features: Vec<String> = self.features().map(name).collect();
        features.sort();
        Settings::of(manifest::Kind::Rolling)
            .with(Setting::Features, format_args!("[{}]", features.join(", ")))
            .with(
                Setting::Tiles,
                format_args!("{} ms above {} ms", self.tile, self.exact_up_to),
            )
            .with_ms(Setting::Grace, self.grace)
    }

    fn horizon(&self, length: i64) -> Horizon {
        let tile = if length > self.exact_up_to { self.tile } else { 1 };
        Horizon { length, tile }
    }

    /// All features, in the order of their handles.
    pub(super) fn features(&self) -> impl Iterator<Item = (&Input, Horizon)> {
        let inputs = self.inputs.iter();
        inputs.flat_map(move |input| input.horizons.iter().map(move |length| (input, self.horizon(*length))))
    }

    /// Returns the longest horizon without tiles. Individual records are kept for this long.
    fn longest_exact(&self) -> Horizon {
        let exact = self.features().map(|(_, horizon)| horizon).filter(|h| !h.is_tiled());
        exact.max().unwrap_or(Horizon { length: 0, tile: 1 })
    }

    /// How long after its newest record a key can affect a result.
    pub(super) fn retention(&self) -> i64 {
        let spans = self.features().map(|(_, h)| h.length.saturating_add(h.tile));
        spans.max().unwrap_or(1).saturating_add(self.grace)
    }

    fn is_tiled(&self, input: &Input) -> bool {
        input.horizons.iter().any(|length| self.horizon(*length).is_tiled())
    }

    pub(super) fn input_id(&self, input: &Input) -> String {
        let id = format!("{} {}", input.kind.name(), input.name);
        match input.kind.is_distinct() && self.is_tiled(input) {
            // The rows of distinct values are valid only for these two settings, so a change must create a new input.
            true => format!("{}/{} {id}", self.tile, self.longest_exact().length),
            false => id,
        }
    }

    pub(super) fn feature_id(&self, input: &Input, horizon: Horizon) -> String {
        format!("{}/{} {}", horizon.length, horizon.tile, self.input_id(input))
    }
}

pub(super) struct Slot {
    /// The index in [`Plan::inputs`].
    pub(super) input: usize,
    pub(super) kind: Kind,
    pub(super) is_tiled: bool,
}

/// A feature with its position in the layout of a store.
pub(super) struct PlacedFeature {
    pub(super) name: Arc<str>,
    pub(super) kind: Kind,
    pub(super) slot: usize,
    pub(super) horizon: Horizon,
    /// The index in [`Layout::horizons`].
    pub(super) band: usize,
    /// Records up to this time may have arrived before the feature existed.
    pub(super) added_at: i64,
}

pub(super) struct Layout {
    pub(super) generation: u64,
    /// The input in each slot, or `None` if it has been removed.
    pub(super) slots: Vec<Option<Slot>>,
    /// The number type of each slot that is a count, a sum or a mean.
    sums: Vec<Option<Sum>>,
    pub(super) features: Vec<PlacedFeature>,
    /// The slots and horizons of the distinct counts, sorted.
    pub(super) distinct: Vec<(usize, Horizon)>,
    /// Whether an input needs the order of records with equal times.
    pub(super) needs_arrival_order: bool,
    /// All horizons without duplicates, shortest first.
    pub(super) horizons: Vec<Horizon>,
    pub(super) longest_exact: Horizon,
    pub(super) longest: Horizon,
}

impl Layout {
    /// Reads the layout. If the definition has changed, also returns the new catalog to write. A new feature is
    /// recorded as added at `now`, or at `added_at_if_new` if the store has no catalog yet.
    pub(super) fn read(
        plan: &Plan,
        store: &KeyValueStore,
        now: i64,
        added_at_if_new: i64,
    ) -> Result<(Self, Option<Catalog>)> {
        let stored = Catalog::read(store)?;
        let now = if stored.is_some() { now } else { added_at_if_new };
        let stored = stored.unwrap_or_default();
        let Catalog {
            inputs: mut ids,
            mut added,
            retention,
            ..
        } = stored.reduced_to(plan);
        let wanted: Vec<_> = plan.inputs.iter().map(|input| Some(plan.input_id(input))).collect();
        let new: Vec<_> = wanted.iter().filter(|id| !ids.contains(id)).cloned().collect();
        ids.extend(new);
        let mut horizons: Vec<_> = plan.features().map(|(_, horizon)| horizon).collect();
        horizons.sort_unstable();
        horizons.dedup();
        let mut features = Vec::new();
        for (input, horizon) in plan.features() {
            let (input_id, id) = (Some(plan.input_id(input)), plan.feature_id(input, horizon));
            let added_at = *added.entry(id).or_insert(now);
            features.push(PlacedFeature {
                name: input.name.clone(),
                kind: input.kind.clone(),
                slot: ids.iter().take_while(|id| **id != input_id).count(),
                horizon,
                band: horizons.partition_point(|other| *other < horizon),
                added_at,
            });
        }
        let generation = stored.generation.wrapping_add(u64::from(added != stored.added));
        let slot = |id: &Option<String>| {
            let input = wanted.iter().position(|wanted| wanted == id)?;
            let (kind, is_tiled) = (plan.inputs[input].kind.clone(), plan.is_tiled(&plan.inputs[input]));
            Some(Slot { input, kind, is_tiled })
        };
        let distinct = features.iter().filter(|feature| feature.kind.is_distinct());
        let mut distinct: Vec<_> = distinct.map(|feature| (feature.slot, feature.horizon)).collect();
        distinct.sort_unstable();
        distinct.dedup();
        let slots: Vec<_> = ids.iter().map(slot).collect();
        let layout = Self {
            generation,
            sums: slots.iter().map(|slot| slot.as_ref()?.kind.sum()).collect(),
            slots,
            features,
            distinct,
            needs_arrival_order: plan.inputs.iter().any(|input| matches!(input.kind, Kind::Last(_))),
            longest_exact: plan.longest_exact(),
            longest: horizons.last().copied().unwrap_or(plan.longest_exact()),
            horizons,
        };
        let catalog = Catalog {
            generation,
            inputs: ids,
            added,
            retention,
        };
        Ok((layout, (catalog != stored).then_some(catalog)))
    }

    /// Merges the cells of an entry or summary into one total per slot.
    #[inline(always)]
    pub(super) fn add(&self, totals: &mut [Partial], cells: &[u8]) -> Result<()> {
        self.add_from(0, totals, cells)
    }

    /// Like [`add`](Self::add), for consecutive entries of `length` bytes each, whose cells start at `offset`. It sums
    /// one slot at a time with `Sum::add_short`. From the first slot where that fails, it adds entry by entry.
    #[inline]
    pub(super) fn add_all(
        &self,
        totals: &mut [Partial],
        entries: &[u8],
        length: usize,
        mut offset: usize,
    ) -> Result<()> {
        let cells_at = |offset: usize| entries.chunks_exact(length).map(move |entry| &entry[offset..]);
        for (slot, sum) in self.sums.iter().enumerate().take(totals.len()) {
            match sum.and_then(|sum| sum.add_short(&mut totals[slot], cells_at(offset))) {
                Some(bytes) => offset += bytes,
                None => return cells_at(offset).try_for_each(|cells| self.add_from(slot, totals, cells)),
            }
        }
        Ok(())
    }

    #[inline(always)]
    fn add_from(&self, first_slot: usize, totals: &mut [Partial], mut cells: &[u8]) -> Result<()> {
        for (index, (sum, total)) in self.sums.iter().zip(totals).enumerate().skip(first_slot) {
            cells = match cells {
                [] => break,
                [0, rest @ ..] => rest,
                _ if let Some(bytes) = sum.and_then(|sum| sum.add_short(total, once(cells))) => &cells[bytes..],
                _ => self.add_cell(index, total, cells)?,
            };
        }
        Ok(())
    }

    /// Merges the first cell into `total`, and returns the remaining cells.
    #[inline(never)]
    fn add_cell<'a>(&self, slot: usize, total: &mut Partial, cells: &'a [u8]) -> Result<&'a [u8]> {
        let mut cells = Reader(cells);
        if let (Some(cell), Some(slot)) = (cells.field()?, &self.slots[slot]) {
            slot.kind.add(total, cell)?;
        }
        Ok(cells.0)
    }

    pub(super) fn put(&self, totals: &[Partial], out: &mut Vec<u8>) -> Result<()> {
        for (slot, total) in self.slots.iter().zip(totals) {
            match slot {
                Some(slot) => slot.kind.put(total, out)?,
                None => put_field(None, out),
            }
        }
        Ok(())
    }
}
