//! Hashes the structure, names and stores of a topology, on which its state depends.
use super::Subtopology;
use crate::fnv;

pub(super) fn fingerprint(description: &str, subtopologies: &[Subtopology]) -> u64 {
    let add = |hash: u64, text: &str| fnv::extend(hash, text.bytes().chain([0]));
    let stores = subtopologies.iter().flat_map(|subtopology| &subtopology.stores);
    stores.fold(add(fnv::EMPTY, description), |hash, store| {
        add(hash, &format!("{}:{:?}", store.spec.name, store.spec.kind))
    })
}
