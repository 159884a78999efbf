//! One pass over the store after the features have changed. It deletes the values of removed distinct counts, and
//! reschedules the expiry of keys if the retention has become shorter.
//!
//! While the pass is incomplete, the `POSITION` row holds the row key at which it continues.
use std::{cell::RefCell, rc::Rc};

use millstream_state::internal::{KeyValueStore, UpdateContext};

use super::{
    catalog::Catalog,
    expiry::{INDEX, IdleKeys},
    layout::Plan,
    partial::Kind,
    rows::{Result, RollingError, Rows, slot_of_value},
};
use crate::{engine::time::HasTime, store::composite::KEYED};

/// This key sorts before the expiry index, because earlier versions read the index up to the end of the store.
const POSITION: &[u8] = &[0, 1];

pub(super) struct Sweep {
    store: Rc<KeyValueStore>,
    start_key: RefCell<Option<Vec<u8>>>,
}

/// Returns the row key at which the pass must start, or `None` if the change from `catalog` to `plan` needs no pass.
fn first_affected_key(catalog: &Catalog, plan: &Plan) -> Option<Vec<u8>> {
    let reduced = catalog.reduced_to(plan);
    let mut removed = catalog
        .inputs
        .iter()
        .zip(&reduced.inputs)
        .filter(|(_, kept)| kept.is_none());
    if removed.any(|(id, _)| id.as_ref().is_some_and(|id| id.contains(&Kind::Distinct.name()))) {
        return Some(vec![KEYED]);
    }
    (catalog.retention_or(plan.grace) > plan.retention()).then(|| vec![INDEX])
}

impl Sweep {
    pub(super) fn open(plan: &Plan, store: Rc<KeyValueStore>) -> Result<Self> {
        let mut row = Vec::new();
        let interrupted = store.get(POSITION, &mut row)?.map(|_| row);
        let new = match Catalog::read(&store) {
            // The error is reported when the first record is processed.
            Err(RollingError::Malformed) => None,
            catalog => catalog?.and_then(|catalog| first_affected_key(&catalog, plan)),
        };
        let start_key = RefCell::new(interrupted.into_iter().chain(new).min());
        Ok(Self { store, start_key })
    }

    pub(super) fn is_due(&self) -> bool {
        self.start_key.borrow().is_some()
    }

    pub(super) fn run(
        &self,
        plan: &Plan,
        idle_keys: &IdleKeys,
        context: &dyn UpdateContext,
        has_time: HasTime<'_>,
    ) -> Result<()> {
        let Some(start_key) = self.start_key.borrow().clone() else {
            return Ok(());
        };
        // Write `POSITION` first: once the catalog (the stored list of features) is updated, nothing else shows after a
        // crash that a pass is needed. Write the catalog before any deletion, so it never lists a feature without rows.
        let stored = Catalog::read(&self.store)?.unwrap_or_default();
        let catalog = stored.reduced_to(plan);
        if catalog != stored {
            self.store.put(POSITION, Some(&start_key), -1, context)?;
            catalog.write(&self.store, context)?;
        }
        let (mut rows, mut next, mut has_time_left) = (Rows::new(self.store.clone()), None, true);
        for row in self.store.range(Some(&start_key), None, false) {
            let key = row?.key;
            if !has_time_left {
                next = Some(key.to_vec());
                break;
            }
            if key.first() == Some(&INDEX) {
                idle_keys.reschedule(&key, &mut rows, context)?;
            } else if slot_of_value(&key).is_some_and(|slot| catalog.inputs.get(slot) == Some(&None)) {
                self.store.put(&key, None, -1, context)?;
            }
            has_time_left = has_time();
        }
        self.store.put(POSITION, next.as_deref(), -1, context)?;
        self.start_key.replace(next);
        // Call `has_time` even if there was no row, because the call also reports that work was done.
        has_time();
        Ok(())
    }
}
