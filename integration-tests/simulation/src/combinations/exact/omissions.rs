//! What a new user leaves out or gets wrong, although the topology itself is sound. Each causes a rejection.

use super::super::super::scenarios::SeedRng;
use super::super::plan::{Op, Plan};
use super::mishaps::Mishap;

/// The default is a user who gets everything right.
#[derive(Clone, Copy, Debug, Default)]
pub(in super::super) struct Omissions {
    /// Whether tables take their time from an extractor, although it equals the Kafka timestamp.
    has_table_extractors: bool,
    /// Whether the extractors of tables return seconds.
    pub(in super::super) unit: bool,
    /// Whether a source with an extractor and sorted input lacks its bound of zero.
    pub(in super::super) bounds: bool,
    pub(in super::super) tombstone_time: bool,
    /// Whether a key that can be null is counted before its nulls are dropped.
    pub(in super::super) null_filter: bool,
    /// Whether `default_serde` follows the operators. `None` if the program does not call it.
    pub(in super::super) has_late_serde: Option<bool>,
    /// Whether `deduplicate` gets a computed struct.
    pub(in super::super) has_structs: bool,
    /// Whether a table is also counted by a group that can be null.
    pub(in super::super) null_group: bool,
    /// A branch of each source stream that the user removes after its rejection.
    pub(in super::super) stray: Option<Stray>,
    pub(super) mishap: Option<Mishap>,
}

#[derive(Clone, Copy, Debug)]
pub(in super::super) enum Stray {
    SecondExtractor,
    CountWithoutSerde,
    OptionInAnotherFormat,
}

const STRAYS: [Stray; 3] = [
    Stray::SecondExtractor,
    Stray::CountWithoutSerde,
    Stray::OptionInAnotherFormat,
];

impl Plan {
    /// Has its own random numbers, so that the topology of a seed stays the same.
    pub(in super::super) fn draw_omissions(&mut self, seed: u64) {
        let mut draw = SeedRng::new(seed.wrapping_mul(0xd6e8_feb8_6659_fd93).rotate_left(31));
        let mut one_in = |count: u64| draw.next_below(count) == 0;
        self.exact_mut().omissions = Omissions {
            has_table_extractors: self.sorting.is_none() && one_in(4),
            unit: one_in(3),
            bounds: true,
            tombstone_time: true,
            null_filter: true,
            has_late_serde: one_in(16).then_some(true),
            has_structs: one_in(3),
            null_group: one_in(3),
            stray: STRAYS.into_iter().find(|_| one_in(24)),
            mishap: Mishap::ALL.into_iter().find(|_| one_in(24)),
        };
    }

    pub(in super::super) fn omissions(&self) -> Omissions {
        self.exact.as_ref().map(|exact| exact.omissions).unwrap_or_default()
    }

    pub(in super::super) fn has_table_extractor(&self, source: usize) -> bool {
        self.omissions().has_table_extractors && matches!(self.nodes[source].op, Op::SourceTable { .. })
    }
}
