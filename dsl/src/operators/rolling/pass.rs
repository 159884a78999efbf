//! Groups the features whose horizons have the same end. One *pass* through the logs of a key computes each group.
use std::collections::BTreeMap;

use super::layout::{Horizon, PlacedFeature};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Before the record is added to the log.
    WithoutRecord,
    WithRecord,
    /// Computes the sums of the first stage with the record, only to reject one that would overflow later results.
    OverflowCheck,
}

pub(super) struct Pass {
    pub(super) stage: Stage,
    pub(super) delay: i64,
    /// Without duplicates, shortest first.
    pub(super) horizons: Vec<Horizon>,
    /// For each feature, its index in the layout and the index of its horizon.
    pub(super) features: Vec<(usize, usize)>,
    /// The indexes of the distinct counters.
    pub(super) counters: Vec<usize>,
}

/// `distinct` has the slot and the horizon of each distinct counter.
pub(super) fn passes(features: &[PlacedFeature], distinct: &[(usize, Horizon)]) -> Vec<Pass> {
    let mut groups = BTreeMap::<_, Vec<(usize, Horizon)>>::new();
    for (index, feature) in features.iter().enumerate() {
        let mut add =
            |stage, horizon: Horizon| groups.entry((stage, horizon.delay)).or_default().push((index, horizon));
        let Horizon { length, delay, tile } = feature.horizon;
        if feature.has_current {
            add(Stage::WithRecord, feature.horizon);
            continue;
        }
        add(Stage::WithoutRecord, feature.horizon);
        if feature.kind.sum().is_some() {
            let length = (length - delay).saturating_add(tile - 1);
            add(
                Stage::OverflowCheck,
                Horizon {
                    length,
                    delay: 0,
                    tile: 1,
                },
            );
        }
    }
    let passes = groups.into_iter().map(|((stage, delay), members)| {
        let mut horizons = Vec::from_iter(members.iter().map(|(_, horizon)| *horizon));
        horizons.sort_unstable();
        horizons.dedup();
        let band = |horizon: &Horizon| horizons.partition_point(|other| other < horizon);
        let is_member = |n: &usize| members.iter().any(|(index, _)| features[*index].slot == distinct[*n].0);
        Pass {
            stage,
            delay,
            features: members.iter().map(|(index, horizon)| (*index, band(horizon))).collect(),
            counters: (0..distinct.len()).filter(is_member).collect(),
            horizons,
        }
    });
    passes.collect()
}
