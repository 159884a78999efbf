//! The catalog is the store row that lists the rolling features: JSON `[generation, [input or null], {feature: time}]`.
//! An *input* is a value extracted from each record, and its *slot* is its position in the stored rows.
use std::collections::BTreeMap;

use millstream_state::internal::{KeyValueStore, UpdateContext};

use super::{
    layout::Plan,
    rows::{Result, RollingError},
};
use crate::ordered::IntoOrdered;

pub(super) const KEY: &[u8] = &[0];
/// The retention is stored under this key in the map of features, so that earlier versions can still parse the row.
pub(super) const RETENTION: &str = "retention";

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Catalog {
    /// A counter that increases whenever the set of features changes.
    pub(super) generation: u64,
    /// The input in each slot, or `None` if it has been removed.
    pub(super) inputs: Vec<Option<String>>,
    /// The event time at which each feature was added. The feature has counted all records after that time.
    pub(super) added: BTreeMap<String, i64>,
    /// The retention from which the expiry times of keys were computed. `None` if an earlier version wrote the row.
    pub(super) retention: Option<i64>,
}

impl Catalog {
    pub(super) fn read(store: &KeyValueStore) -> Result<Option<Self>> {
        let mut row = Vec::new();
        if store.get(KEY, &mut row)?.is_none() {
            return Ok(None);
        }
        let (generation, inputs, mut added): (_, _, BTreeMap<String, i64>) =
            serde_json::from_slice(&row).map_err(|_| RollingError::Malformed)?;
        Ok(Some(Self {
            generation,
            inputs,
            retention: added.remove(RETENTION),
            added,
        }))
    }

    pub(super) fn write(&self, store: &KeyValueStore, context: &dyn UpdateContext) -> Result<()> {
        let mut added = self.added.clone();
        added.extend(self.retention.map(|retention| (RETENTION.to_owned(), retention)));
        let row = serde_json::json!([self.generation, self.inputs, added]).to_string();
        Ok(store.put(KEY, Some(row.as_bytes()), -1, context)?)
    }

    /// Returns the catalog without the inputs and features that are no longer in `plan`.
    pub(super) fn reduced_to(&self, plan: &Plan) -> Self {
        let inputs: Vec<_> = plan.inputs.iter().map(|input| plan.input_id(input)).collect();
        let features = plan.features().map(|(input, horizon)| plan.feature_id(input, horizon));
        let added: BTreeMap<_, _> = features
            .filter_map(|id| Some((id.clone(), *self.added.get(&id)?)))
            .into_map();
        Self {
            generation: self.generation.wrapping_add(u64::from(added != self.added)),
            inputs: self
                .inputs
                .iter()
                .map(|id| id.clone().filter(|id| inputs.contains(id)))
                .collect(),
            added,
            retention: Some(plan.retention()),
        }
    }

    /// Returns the recorded retention, or else the longest horizon plus `grace`.
    pub(super) fn retention_or(&self, grace: i64) -> i64 {
        let span = |id: &String| {
            let (length, tile) = id.split_once(' ')?.0.split_once('/')?;
            Some(length.parse::<i64>().ok()?.saturating_add(tile.parse().ok()?))
        };
        let longest = self.added.keys().filter_map(span).max().unwrap_or(1);
        self.retention.unwrap_or(longest.saturating_add(grace))
    }
}
