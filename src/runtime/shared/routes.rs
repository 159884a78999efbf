//! Finds the stores and the bytes that the key encoding of a repartition topic affects.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::{
    dsl::{
        internal::{KeyRoute, StoreKeys},
        topology::{Subtopology, Topology},
    },
    restore::keys::keyed_stores,
};

/// Finds the stores whose rows are partitioned by a repartition topic. Returns the logged stores, each with the
/// name of its changelog, and the unlogged stores that are kept on disk.
pub(in crate::runtime) fn routed_stores(
    topology: &Topology,
    subtopology: &Subtopology,
    id: &str,
) -> (Vec<(StoreKeys, String)>, Vec<StoreKeys>) {
    let (mut stores, mut unlogged) = (Vec::new(), Vec::new());
    for store in &subtopology.stores {
        let keys = keyed_stores(topology, id, [&store.spec]).pop();
        match (keys.filter(|keys| keys.repartition_topic().is_some()), &store.changelog) {
            (Some(keys), Some(changelog)) => stores.push((keys, changelog.full_name(id))),
            (keys, _) => unlogged.extend(keys.filter(|keys| keys.spec.is_on_disk())),
        }
    }
    (stores, unlogged)
}

/// Returns the bytes by which `key` is partitioned now, or `None` if it has another type or cannot be deserialized.
pub(in crate::runtime) fn partition_key(route: &KeyRoute, key: &[u8]) -> Option<Vec<u8>> {
    catch_unwind(AssertUnwindSafe(|| route.partition_key(key))).ok()?.ok()?
}
