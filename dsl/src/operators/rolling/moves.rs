//! Moves the rows of a rolling store when partitions are added.
use std::{collections::BTreeMap, sync::Arc};

use super::{
    catalog::{self, RETENTION},
    expiry::INDEX,
};
use crate::{
    serde::SerdeError,
    store::composite::key_of,
    topology::{
        keys::KeyCodec,
        moves::{DerivedRows, Destination, Obstacle, OpenMover, Router, RowMover},
    },
};

struct RollingMover {
    router: Router,
    key: Arc<dyn KeyCodec>,
    /// The rows that belong to no key (those of `catalog.rs` and `sweep.rs`), by old partition and row key.
    task_rows: BTreeMap<(i32, Vec<u8>), Vec<u8>>,
}

pub(super) fn mover(key: Arc<dyn KeyCodec>) -> OpenMover {
    Arc::new(move |router, _| {
        let (key, task_rows) = (key.clone(), BTreeMap::new());
        Ok(Box::new(RollingMover { router, key, task_rows }))
    })
}

/// Merges the catalog rows (`catalog.rs`) of two old partitions, or returns `None` if they list different features. If
/// a feature was added at different times, the later time is kept.
fn merge_catalogs(first: &[u8], second: &[u8]) -> Option<Vec<u8>> {
    let parse = |row| serde_json::from_slice::<(u64, serde_json::Value, BTreeMap<String, i64>)>(row).ok();
    let ((generation, inputs, mut added), other) = (parse(first)?, parse(second)?);
    let has_same_features = added.keys().eq(other.2.keys()) && added.get(RETENTION) == other.2.get(RETENTION);
    for (time, other) in added.values_mut().zip(other.2.values()) {
        *time = (*time).max(*other);
    }
    (generation == other.0 && inputs == other.1 && has_same_features)
        .then(|| serde_json::json!([generation, inputs, added]).to_string().into_bytes())
}

impl RowMover for RollingMover {
    fn route(&self, from: i32, row: &[u8], _: Option<&[u8]>) -> Result<Destination, SerdeError> {
        let key = match row {
            _ if row.starts_with(catalog::KEY) => return Ok(Destination::Omitted),
            [INDEX, due_and_key @ ..] => due_and_key.get(8..).map(Vec::from),
            _ => key_of(row),
        };
        key.map_or(Ok(Destination::Misplaced), |key| {
            self.router.route(&*self.key, from, &key)
        })
    }

    fn observe(&mut self, from: i32, key: &[u8], value: Option<&[u8]>) {
        if key.starts_with(catalog::KEY) {
            match value {
                Some(value) => self.task_rows.insert((from, key.to_vec()), value.to_vec()),
                None => self.task_rows.remove(&(from, key.to_vec())),
            };
        }
    }

    fn derived(&mut self) -> Result<DerivedRows, Obstacle> {
        let differ = "its partitions have seen different versions of the features, so their rows cannot share a store";
        let mut rows = DerivedRows::new();
        for ((from, key), value) in &self.task_rows {
            if key != catalog::KEY {
                return Err(Obstacle::UNFINISHED);
            }
            for to in self.router.growth.successors(*from) {
                let known = rows.entry((to, key.clone())).or_insert_with(|| value.clone());
                if known != value {
                    *known = merge_catalogs(known, value).ok_or(Obstacle(differ, Obstacle::NEEDS_MULTIPLE))?;
                }
            }
        }
        Ok(rows)
    }
}
