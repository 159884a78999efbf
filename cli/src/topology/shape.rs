//! Identifies operators by their upstream graph, because the numbers in generated names shift between versions.
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
};

use millstream::internal::dsl::manifest::without_numbers;

use super::parse::{Operator, Operators};
use crate::internal_topics::is_repartition;

/// Three hashes that identify an operator across versions of a topology. All ignore the numbers in generated names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Shape {
    /// Covers the operator and everything upstream.
    pub(super) exact: u64,
    /// Like `exact`, but ignores operator names entirely, so `KSTREAM-MAP-` and `KSTREAM-FILTER-` count as equal.
    pub(super) structure: u64,
    /// Covers the operator and its source topics.
    pub(super) origin: u64,
}

/// The number of upstream steps that are hashed.
const MAX_UPSTREAM_STEPS: usize = 32;

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

pub(super) fn shapes(operators: &Operators) -> BTreeMap<String, Shape> {
    let upstream: BTreeMap<&str, Vec<&str>> = operators
        .iter()
        .map(|(name, o)| (&**name, parents(operators, o)))
        .collect();
    let hash_without_name = |operator: &Operator| {
        let topics: Vec<&String> = operator.topics.iter().filter(|topic| !is_repartition(topic)).collect();
        hash((topics, operator.stores.len(), operator.is_sink))
    };
    let kind = |name: &str| without_numbers(name).unwrap_or_else(|| name.to_owned());
    let exact = with_upstream(
        &upstream,
        operators
            .iter()
            .map(|(name, o)| (&**name, hash((hash_without_name(o), kind(name)))))
            .collect(),
    );
    let structure = with_upstream(
        &upstream,
        operators
            .iter()
            .map(|(name, o)| (&**name, hash_without_name(o)))
            .collect(),
    );
    let shapes = exact.into_iter().map(|(name, exact)| {
        let shape = Shape {
            exact,
            structure: structure.get(name).copied().unwrap_or_default(),
            origin: hash((kind(name), origin(operators, &upstream, name))),
        };
        (name.to_owned(), shape)
    });
    shapes.collect()
}

/// Mixes the hashes of all upstream operators into that of each operator.
fn with_upstream<'a>(
    upstream: &BTreeMap<&'a str, Vec<&'a str>>,
    own: BTreeMap<&'a str, u64>,
) -> BTreeMap<&'a str, u64> {
    let mut hashes = own.clone();
    for _ in 0..MAX_UPSTREAM_STEPS.min(own.len()) {
        let next = own.iter().map(|(name, own)| {
            let parents = upstream.get(name).into_iter().flatten();
            let mut parents: Vec<u64> = parents.filter_map(|parent| hashes.get(parent)).copied().collect();
            parents.sort_unstable();
            (*name, hash((own, parents)))
        });
        hashes = next.collect();
    }
    hashes
}

/// Returns the source topics upstream of an operator, except repartition topics.
fn origin<'a>(
    operators: &'a Operators,
    upstream: &BTreeMap<&'a str, Vec<&'a str>>,
    name: &'a str,
) -> BTreeSet<&'a str> {
    let (mut topics, mut seen, mut pending) = (BTreeSet::new(), BTreeSet::new(), vec![name]);
    while let Some(name) = pending.pop().filter(|_| seen.len() <= operators.len()) {
        if !seen.insert(name) {
            continue;
        }
        if let Some(operator) = operators.get(name).filter(|operator| !operator.is_sink) {
            topics.extend(
                operator
                    .topics
                    .iter()
                    .filter(|topic| !is_repartition(topic))
                    .map(String::as_str),
            );
        }
        pending.extend(upstream.get(name).into_iter().flatten());
    }
    topics
}

/// Returns the parents of an operator. If it reads a repartition topic, the sinks that write that topic are included.
fn parents<'a>(operators: &'a Operators, operator: &'a Operator) -> Vec<&'a str> {
    let mut parents: Vec<&str> = operator.parents.iter().map(String::as_str).collect();
    if !operator.is_sink {
        for topic in operator.topics.iter().filter(|topic| is_repartition(topic)) {
            let writers = operators.iter().filter(|(_, o)| o.is_sink && o.topics.contains(topic));
            parents.extend(writers.map(|(name, _)| &**name));
        }
    }
    parents
}
