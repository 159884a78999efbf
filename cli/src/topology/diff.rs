//! Matches the operators, stores and repartition topics of two topologies.
//!
//! Generated names change between versions, so resources are also matched by their *shape*: hashes of the operators
//! upstream of them (see `shape.rs`).
use std::collections::BTreeMap;

use millstream::internal::dsl::manifest::{keep_names_call, without_numbers};

use super::{
    parse::{Operators, TIMER_INDEX, TTL_INDEX},
    shape::{Shape, hash, shapes},
};
use crate::internal_topics::is_repartition;

type Shapes = BTreeMap<String, Shape>;
/// The name and shape of an operator, store or topic.
type Resource<'a> = (&'a String, &'a Shape);

/// The changed names of one kind of resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    pub(super) added: Vec<String>,
    pub(super) lost: Vec<String>,
    /// Old and new names.
    pub(super) renamed: Vec<(String, String)>,
}

pub(super) struct Diff {
    pub(super) operators: Changes,
    /// The changed stores, except those of global tables.
    pub(super) stores: Changes,
    pub(super) repartition_topics: Changes,
    /// The names of the stores that have gained or lost a TTL. `timers` lists the same for timers.
    pub(super) ttls: Changes,
    pub(super) timers: Changes,
    /// Stores whose generated name now belongs to a different operator. That operator would read the old one's rows.
    pub(super) misread: Vec<String>,
}

impl Diff {
    pub(super) fn between(old: &Operators, new: &Operators) -> Self {
        let stores = changes(&stores(old), &stores(new));
        let existed_before = |name: &&String| self::stores(old).contains_key(*name);
        let names = stores.renamed.iter().map(|(_, name)| name).chain(&stores.added);
        Self {
            misread: names.filter(existed_before).cloned().collect(),
            stores,
            ttls: index_changes(old, new, TTL_INDEX),
            timers: index_changes(old, new, TIMER_INDEX),
            operators: changes(&shapes(old), &shapes(new)),
            repartition_topics: changes(&repartition_topics(old), &repartition_topics(new)),
        }
    }

    /// Returns the call that keeps the renamed stores and topics, as far as their names are generated.
    pub(super) fn keep_names(&self) -> Option<String> {
        let renamed = self.stores.renamed.iter().chain(&self.repartition_topics.renamed);
        let generated = renamed.filter(|(_, new)| without_numbers(new).is_some());
        let pairs = Vec::from_iter(generated.map(|(old, new)| (&**new, &**old)));
        (!pairs.is_empty()).then(|| keep_names_call(pairs))
    }

    pub(super) fn loses_state(&self) -> bool {
        !self.stores.lost.is_empty() || !self.stores.renamed.is_empty()
    }
}

/// Returns the stores that have gained or lost an index. `suffix` selects the kind: `TTL_INDEX` or `TIMER_INDEX`.
fn index_changes(old: &Operators, new: &Operators, suffix: &str) -> Changes {
    let only_in = |own: &Operators, other: &Operators| {
        let indexes = own.values().flat_map(|operator| &operator.indexes);
        let missing = indexes.filter(|index| other.values().all(|operator| !operator.indexes.contains(*index)));
        missing
            .filter_map(|index| index.strip_suffix(suffix))
            .map(str::to_owned)
            .collect()
    };
    Changes {
        added: only_in(new, old),
        lost: only_in(old, new),
        renamed: Vec::new(),
    }
}

/// Derives the shape of each store or topic from the shapes of the operators that use it.
fn shapes_from_users<'a>(users: impl Iterator<Item = (&'a String, Shape)>) -> Shapes {
    let mut shapes: BTreeMap<String, Vec<Shape>> = BTreeMap::new();
    for (name, shape) in users {
        shapes.entry(name.clone()).or_default().push(shape);
    }
    let combine_shapes = |shapes: Vec<Shape>| {
        // Each part is sorted alone, so that a change to one of them cannot reorder the others.
        let all = |part: fn(&Shape) -> u64| {
            let mut parts = Vec::from_iter(shapes.iter().map(part));
            parts.sort_unstable();
            hash(parts)
        };
        Shape {
            exact: all(|shape| shape.exact),
            structure: all(|shape| shape.structure),
            origin: all(|shape| shape.origin),
        }
    };
    shapes
        .into_iter()
        .map(|(name, shapes)| (name, combine_shapes(shapes)))
        .collect()
}

fn stores(operators: &Operators) -> Shapes {
    let shapes = shapes(operators);
    let with_state = operators.iter().filter(|(_, operator)| !operator.is_global);
    shapes_from_users(with_state.flat_map(|(name, operator)| {
        let shape = shapes.get(name).copied().unwrap_or_default();
        operator.stores.iter().map(move |store| (store, shape))
    }))
}

fn repartition_topics(operators: &Operators) -> Shapes {
    let shapes = shapes(operators);
    let writers = operators.iter().filter(|(_, operator)| operator.is_sink);
    shapes_from_users(writers.flat_map(|(name, operator)| {
        let shape = shapes.get(name).copied().unwrap_or_default();
        let topics = operator.topics.iter().filter(|topic| is_repartition(topic));
        topics.map(move |topic| (topic, shape))
    }))
}

/// Matches each old resource with a new one, using the most reliable criteria first.
fn changes(old: &Shapes, new: &Shapes) -> Changes {
    let (mut old, mut new, mut renamed) = (old.clone(), new.clone(), Vec::new());
    let mut pair = |is_same: &dyn Fn(Resource<'_>, Resource<'_>) -> bool| {
        old.retain(|name, shape| {
            let found = new
                .iter()
                .find(|(other, theirs)| is_same((name, shape), (other, theirs)));
            let Some(found) = found.map(|(found, _)| found.clone()) else {
                return true;
            };
            new.remove(&found);
            if *name != found {
                renamed.push((name.clone(), found));
            }
            false
        });
    };
    // An explicit name always identifies the same resource.
    pair(&|(a, _), (b, _)| a == b && without_numbers(a).is_none());
    pair(&|(a, before), (b, after)| a == b && before.exact == after.exact);
    pair(&|(_, before), (_, after)| before.exact == after.exact);
    pair(&|(a, before), (b, after)| a == b && before.origin == after.origin);
    pair(&|(_, before), (_, after)| before.origin == after.origin);
    pair(&|(_, before), (_, after)| before.structure == after.structure);
    renamed.sort();
    Changes {
        added: new.into_keys().collect(),
        lost: old.into_keys().collect(),
        renamed,
    }
}
