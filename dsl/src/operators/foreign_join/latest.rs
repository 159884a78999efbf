//! Tracks the latest subscription of each row in a task. A response carries the hash of the row's value. If the row now
//! has another hash, it has either changed or only serializes differently. Only a changed row has subscribed again.
use std::cell::RefCell;

use rustc_hash::FxHashMap;

use super::{
    hash::{Hash, hash128},
    wire::Subscription,
};

/// The number of rows at which the map is cleared. That is safe: at worst, a row's latest result is emitted twice.
const MAX_ROWS: usize = 4_096;

/// Maps the hash of a primary key to the value hash in that row's latest subscription (`None` for a deleted row).
#[derive(Default)]
pub(super) struct LatestSubscriptions(RefCell<FxHashMap<Hash, Option<Hash>>>);

impl LatestSubscriptions {
    pub(super) fn record(&self, subscription: &Subscription) {
        let mut rows = self.0.borrow_mut();
        if rows.len() >= MAX_ROWS {
            rows.clear();
        }
        rows.insert(hash128(&subscription.primary_key), subscription.hash);
    }

    /// Whether the row is known to have subscribed again after the subscription with this hash.
    pub(super) fn supersedes(&self, primary_key: &[u8], hash: Option<Hash>) -> bool {
        let rows = self.0.borrow();
        rows.get(&hash128(primary_key)).is_some_and(|latest| *latest != hash)
    }
}
