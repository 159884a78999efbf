//! The definition of the features, and where a store keeps each input.
//!
//! An *input* is a value that is extracted from each record. A log entry has one *cell*, an encoded partial aggregate,
//! per input. The cell's position is the input's *slot*. The catalog row assigns slots by name and never reuses a slot,
//! so features can be added, removed and reordered without rewriting rows. `mod.rs` defines horizon and tile.
use std::{
    iter::{from_fn, once},
    ops::Range,
    sync::Arc,
};

use millstream_state::internal::KeyValueStore;

use super::{
    catalog::Catalog,
    columns::{Cell, Columns},
    partial::{Kind, Partial, Sum},
    pass::{Pass, passes},
    rows::Result,
};
use crate::serde::framing::{Reader, put_field};
use crate::topology::manifest::{self, Setting, Settings};

/// The options that all horizons of an input share.
#[derive(Clone, Copy, Default)]
pub(super) struct Frame {
    pub(super) delay: i64,
    pub(super) without_current: bool,
    pub(super) has_open_start: bool,
}

/// A value that is extracted from each record.
#[derive(Clone)]
pub(super) struct Input {
    pub(super) name: Arc<str>,
    pub(super) kind: Kind,
    /// The lengths, with both ends included. An open start has made them one millisecond shorter.
    pub(super) horizons: Vec<i64>,
    pub(super) frame: Frame,
    /// False for an input of a further stream.
    pub(super) has_results: bool,
    /// Whether a record counts for later ones only if its result allows it.
    pub(super) is_conditional: bool,
    /// A sample value that shows the type of the input's columns, such as 0.0 for a mean.
    pub(super) sample: Cell,
}

impl Input {
    fn is_delayed_distinct(&self) -> bool {
        self.kind.is_distinct() && self.frame.delay > 0
    }

    /// Describes the options whose change makes a feature incomplete.
    fn stored_options(&self) -> String {
        let delay = (self.frame.delay > 0).then(|| format!(" delayed by {} ms", self.frame.delay));
        delay.unwrap_or_default()
            + if self.is_conditional {
                " if the result allows"
            } else {
                ""
            }
    }

    /// Describes the option that changes only how the stored values are read.
    pub(super) fn read_option(&self) -> &'static str {
        if self.frame.without_current {
            " without the current record"
        } else {
            ""
        }
    }
}

const MIN_DEFAULT_GRACE_MS: i64 = 3_600_000;

/// The definition, without the functions that read records. Times are in milliseconds.
pub(super) struct Plan {
    pub(super) name: Arc<str>,
    /// Unless it is stated, it is known only when the definition is complete.
    pub(super) grace: i64,
    pub(super) states_grace: bool,
    pub(super) tile: i64,
    pub(super) exact_up_to: i64,
    pub(super) inputs: Vec<Input>,
    /// For each further stream, the owner of its handles and the indexes of its features.
    pub(super) other_owners: Vec<(u64, Range<usize>)>,
    /// Empty until the definition is complete.
    pub(super) columns: Columns,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Horizon {
    /// The time from its start to the record, which includes the delay.
    pub(super) length: i64,
    pub(super) delay: i64,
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

    /// Returns the oldest timestamp within the horizon of a record at `time`.
    pub(super) fn start(self, time: i64) -> i64 {
        self.round(time.saturating_sub(self.length).max(0))
    }
}

impl Plan {
    pub(super) fn settings(&self) -> Settings {
        let name = |(input, horizon): (&Input, Horizon)| {
            format!(
                "{} {} over {} ms{}{}",
                input.kind.name() + &input.kind.name_suffix(),
                input.name,
                horizon.length - horizon.delay,
                input.stored_options(),
                input.read_option()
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

    fn horizon(&self, length: i64, delay: i64) -> Horizon {
        let length = length.saturating_add(delay);
        let tile = if length > self.exact_up_to { self.tile } else { 1 };
        Horizon { length, delay, tile }
    }

    /// All features, in the order of their handles.
    pub(super) fn features(&self) -> impl Iterator<Item = (&Input, Horizon)> {
        let inputs = self.inputs.iter();
        inputs.flat_map(move |input| {
            input
                .horizons
                .iter()
                .map(move |length| (input, self.horizon(*length, input.frame.delay)))
        })
    }

    /// Returns the horizon for which individual records are kept. The end of a tiled horizon is exact too.
    fn longest_exact(&self) -> Horizon {
        let lengths = self.features().map(|(input, horizon)| match horizon.is_tiled() {
            true if !input.is_delayed_distinct() => horizon.delay,
            _ => horizon.length.saturating_add(horizon.tile - 1),
        });
        Horizon {
            length: lengths.max().unwrap_or(0),
            delay: 0,
            tile: 1,
        }
    }

    pub(super) fn longest(&self) -> Horizon {
        let horizons = self.features().map(|(_, horizon)| horizon);
        horizons.max().unwrap_or(self.horizon(0, 0))
    }

    /// Returns the grace period that admits every record which the result of the newest record includes.
    pub(super) fn default_grace(&self) -> i64 {
        let reaches = self.features().map(|(_, h)| h.length.saturating_add(h.tile - 1));
        reaches.fold(MIN_DEFAULT_GRACE_MS, i64::max)
    }

    /// How long after its newest record a key can affect a result.
    pub(super) fn retention(&self) -> i64 {
        let spans = self.features().map(|(_, h)| h.length.saturating_add(h.tile));
        spans.max().unwrap_or(1).saturating_add(self.grace)
    }

    fn is_tiled(&self, input: &Input) -> bool {
        let is_tiled = |length: &i64| self.horizon(*length, input.frame.delay).is_tiled();
        input.horizons.iter().any(is_tiled) && !input.is_delayed_distinct()
    }

    pub(super) fn input_id(&self, input: &Input) -> String {
        let id = format!("{} {}", input.kind.name(), input.name);
        match input.kind.is_distinct() && self.is_tiled(input) {
            // The rows of distinct values are valid only for these two settings, so a change must create a new input.
            true => format!("{}/{} {id}", self.tile, self.longest_exact().length),
            false if input.is_delayed_distinct() => format!("delayed {id}"),
            false => id,
        }
    }

    pub(super) fn feature_id(&self, input: &Input, horizon: Horizon) -> String {
        format!("{}/{} {}", horizon.length, horizon.tile, self.input_id(input)) + &input.stored_options()
    }
}

pub(super) struct Slot {
    /// The index in [`Plan::inputs`].
    pub(super) input: usize,
    pub(super) kind: Kind,
    pub(super) is_tiled: bool,
    pub(super) is_delayed: bool,
}

/// A feature with its position in the layout of a store.
pub(super) struct PlacedFeature {
    pub(super) name: Arc<str>,
    pub(super) kind: Kind,
    pub(super) slot: usize,
    pub(super) horizon: Horizon,
    /// Whether a record counts in its own result.
    pub(super) has_current: bool,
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
    /// Whether a tile can be many times as large as a record.
    pub(super) has_large_tiles: bool,
    pub(super) passes: Vec<Pass>,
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
        let mut features = Vec::new();
        for (input, horizon) in plan.features() {
            let (input_id, id) = (Some(plan.input_id(input)), plan.feature_id(input, horizon));
            let added_at = *added.entry(id).or_insert(now);
            features.push(PlacedFeature {
                name: input.name.clone(),
                kind: input.kind.clone(),
                slot: ids.iter().take_while(|id| **id != input_id).count(),
                horizon,
                has_current: horizon.delay == 0 && !input.frame.without_current,
                added_at,
            });
        }
        let generation = stored.generation.wrapping_add(u64::from(added != stored.added));
        let slot = |id: &Option<String>| {
            let input = wanted.iter().position(|wanted| wanted == id)?;
            let (kind, is_tiled) = (plan.inputs[input].kind.clone(), plan.is_tiled(&plan.inputs[input]));
            let is_delayed = plan.inputs[input].frame.delay > 0;
            Some(Slot {
                input,
                kind,
                is_tiled,
                is_delayed,
            })
        };
        let distinct = features.iter().filter(|feature| feature.kind.is_distinct());
        let mut distinct: Vec<_> = distinct.map(|feature| (feature.slot, feature.horizon)).collect();
        distinct.sort_unstable();
        distinct.dedup();
        let slots: Vec<_> = ids.iter().map(slot).collect();
        let is_large = |slot: &Slot| slot.is_tiled && matches!(slot.kind, Kind::Last(_) | Kind::Quantile(_));
        let layout = Self {
            has_large_tiles: slots.iter().flatten().any(is_large),
            passes: passes(&features, &distinct),
            generation,
            sums: slots.iter().map(|slot| slot.as_ref()?.kind.sum()).collect(),
            slots,
            features,
            distinct,
            needs_arrival_order: plan.inputs.iter().any(|input| matches!(input.kind, Kind::Last(_))),
            longest_exact: plan.longest_exact(),
            longest: plan.longest(),
        };
        let catalog = Catalog {
            generation,
            inputs: ids,
            added,
            retention,
        };
        Ok((layout, (catalog != stored).then_some(catalog)))
    }

    /// Returns the slots of the distinct counts, with their indexes.
    pub(super) fn distinct_slots(&self) -> impl Iterator<Item = (usize, &Slot)> {
        let slots = self.slots.iter().enumerate();
        slots.filter_map(|(index, slot)| Some((index, slot.as_ref().filter(|slot| slot.kind.is_distinct())?)))
    }

    /// Merges the cells of an entry or summary into one total per slot.
    #[inline(always)]
    pub(super) fn add(&self, totals: &mut [Partial], cells: &[u8]) -> Result<()> {
        self.add_from(0, totals, cells)
    }

    /// Like [`add`](Self::add), for consecutive entries of `length` bytes each, whose cells start at `offset`. It sums
    /// one slot at a time with `Sum::add_short`. From the first slot where that fails, it adds entry by entry.
    #[inline(never)]
    pub(super) fn add_all(
        &self,
        totals: &mut [Partial],
        entries: &[u8],
        length: usize,
        mut offset: usize,
    ) -> Result<()> {
        // `chunks_exact` would divide, which takes as long as adding the entries.
        let cells_at = |offset: usize| {
            let mut rest = entries;
            from_fn(move || rest.split_off(..length)?.get(offset..))
        };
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
