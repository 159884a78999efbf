//! Pairs a store's definition in the topology with its operator's plan.
use crate::topology::StoreBuilder;

/// `store` defines a store in the topology. `plan` holds the name and serdes that its operator needs to open it.
#[derive(Clone)]
pub(crate) struct PlannedStore<P> {
    pub(crate) plan: P,
    pub(crate) store: StoreBuilder,
}
