//! Pairs a store's definition in the topology with its operator's plan.
use crate::topology::StoreBuilder;

/// A store definition, and the plan from which its operator opens it.
#[derive(Clone)]
pub(crate) struct PlannedStore<P> {
    pub(crate) plan: P,
    pub(crate) store: StoreBuilder,
}
