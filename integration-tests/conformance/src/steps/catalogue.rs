//! Maps each state store to its serdes, so that the runner can decode the store's rows. A store holds only bytes, so
//! the serdes are taken from the topology step (the DSL call in the test case) that creates the store.
use std::collections::{HashMap, VecDeque};

use millstream_dsl::topology::Topology;

use crate::{arguments::Args, serdes::SerdeKind};

/// Serdes of one store.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreSerdes {
    pub(crate) key: SerdeKind,
    pub(crate) value: SerdeKind,
}

impl StoreSerdes {
    pub(crate) fn parse(key: &str, value: &str) -> Result<Self, String> {
        Ok(Self {
            key: SerdeKind::parse(key)?,
            value: SerdeKind::parse(value)?,
        })
    }

    /// Returns the serdes that a step names.
    pub(crate) fn of(step: Args<'_>) -> Result<Self, String> {
        let (key, value) = step.serde_names();
        Self::parse(key, value)
    }
}

/// The serdes of each store of a topology, by store name.
#[derive(Debug, Default)]
pub(crate) struct Catalogue {
    named: HashMap<String, StoreSerdes>,
    /// The serdes of stores whose names are not generated yet. They are keyed by name prefix, and in step order.
    generated: HashMap<String, VecDeque<StoreSerdes>>,
    /// The string serdes, for stores that no step has described.
    text: StoreSerdes,
}

impl Catalogue {
    /// Registers the serdes of the store that `step` creates. If the step does not name the store, the DSL will
    /// generate a name that starts with `prefix`.
    pub(crate) fn register(&mut self, step: Args<'_>, prefix: &str, serdes: StoreSerdes) {
        match step.nested("store").and_then(|s| s.text("name")) {
            Some(name) => self.register_named(name, serdes),
            None => self.generated.entry(prefix.to_owned()).or_default().push_back(serdes),
        }
    }

    pub(crate) fn register_named(&mut self, name: &str, serdes: StoreSerdes) {
        self.named.insert(name.to_owned(), serdes);
    }

    /// Matches the serdes in `generated` with the store names of the built topology. A generated name ends in a
    /// counter, so sorting the names by that counter gives the order of the steps.
    pub(crate) fn resolve(&mut self, topology: &Topology) {
        let mut names: Vec<&str> = topology.all_stores().map(|s| &*s.spec.name).collect();
        names.sort_by_key(|name| name.rsplit('-').next().and_then(|n| n.parse::<u64>().ok()));
        for name in names {
            let waiting = self
                .generated
                .iter_mut()
                .find(|(prefix, _)| name.starts_with(prefix.as_str()));
            if let Some(serdes) = waiting.and_then(|(_, waiting)| waiting.pop_front()) {
                self.named.insert(name.to_owned(), serdes);
            }
        }
    }

    /// Returns the serdes of a store, or the string serdes if none were registered.
    pub(crate) fn serdes(&self, store: &str) -> &StoreSerdes {
        self.named.get(store).unwrap_or(&self.text)
    }
}
