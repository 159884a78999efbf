//! Finds out which stores and repartition topics of two versions belong to the same operator.
//!
//! The number in a generated name shifts when an operator is added or removed, and can pass to another operator. So an
//! operator is recognized by the topics upstream and downstream of it.
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Manifest, Retired, Store};
use crate::{
    ordered::IntoOrdered,
    topology::kept_names::{keep_names_call, without_numbers},
};

/// Identifies a store or repartition topic whose name has a number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The name without `keep_names`, or `None` if the program has given the name.
    pub(super) generated: Option<String>,
    /// The source topics upstream. Earlier releases have recorded them only for stores.
    pub(super) sources: Option<BTreeSet<String>>,
    /// The output topics downstream. Earlier releases have not recorded them.
    pub(super) outputs: Option<BTreeSet<String>>,
}

impl Identity {
    fn of_unrecorded(store: Option<&Store>) -> Self {
        Self {
            sources: (store.map(|store| store.sources.clone())).filter(|sources| !sources.is_empty()),
            ..Self::default()
        }
    }

    fn compares(&self, other: &Self, holds: fn(&BTreeSet<String>, &BTreeSet<String>) -> bool) -> bool {
        let both = [(&self.sources, &other.sources), (&self.outputs, &other.outputs)];
        (both.iter()).all(|(own, theirs)| own.as_ref().zip(theirs.as_ref()).is_none_or(|(a, b)| holds(a, b)))
    }

    fn has_same_topics(&self, other: &Self) -> bool {
        self.compares(other, BTreeSet::eq)
    }

    fn only_gains_or_loses_outputs(&self, other: &Self) -> bool {
        (self.sources.as_ref().zip(other.sources.as_ref())).is_none_or(|(own, theirs)| own == theirs)
            && self.only_gains_or_loses_topics(other)
    }

    fn only_gains_or_loses_topics(&self, other: &Self) -> bool {
        self.compares(other, BTreeSet::is_subset) || self.compares(other, BTreeSet::is_superset)
    }

    fn describe(&self) -> String {
        let list = |topics: &Option<BTreeSet<String>>| Vec::from_iter(topics.iter().flatten().cloned()).join(", ");
        let parts = [(" from ", list(&self.sources)), (" to ", list(&self.outputs))];
        let known = parts.iter().filter(|(_, topics)| !topics.is_empty());
        known.flat_map(|(word, topics)| [*word, topics]).collect()
    }

    fn describe_passing(&self, new: &Self) -> String {
        let (was, is) = (self.describe(), new.describe());
        match self.has_same_topics(new) {
            true => format!("may have passed to another operator, because several of its kind lead{is}"),
            false => format!("belonged to an operator{was}, and now belongs to one{is}"),
        }
    }
}

#[derive(Debug)]
struct Resource<'a> {
    name: &'a String,
    identity: Identity,
}

impl Resource<'_> {
    fn generated(&self) -> &str {
        self.identity.generated.as_ref().unwrap_or(self.name)
    }
}

/// How the generated names of one version relate to those of the next.
#[derive(Debug, Default)]
pub struct Shift<'a> {
    /// The old and the new form of each store or topic that both versions have.
    pairs: Vec<(Resource<'a>, Resource<'a>)>,
    /// The names that both versions have, although not for an operator that is known to be the same, with the reason.
    pub(super) taken: BTreeMap<&'a String, String>,
}

impl<'a> Shift<'a> {
    pub fn between(old: &'a Manifest, new: &'a Manifest) -> Self {
        let is_given = |name: &String| new.numbered.get(name).is_some_and(|own| own.generated.is_none());
        // Only names that differ in nothing but their numbers can belong to the same operator.
        let mut families: BTreeMap<String, [Vec<Resource<'a>>; 2]> = BTreeMap::new();
        // During a deployment, a streams group can add the names of yet another version.
        let is_recorded = |name: &&String| old.numbered.is_empty() || old.numbered.contains_key(*name);
        let old_names = old.stores.keys().chain(&old.repartition_topics).filter(is_recorded);
        for (side, name) in old_names
            .map(|name| (0, name))
            .chain(new.numbered.keys().map(|name| (1, name)))
        {
            if let Some(family) = without_numbers(name).filter(|_| !is_given(name)) {
                let identity = [old, new][side].identity(name);
                families.entry(family).or_default()[side].push(Resource { name, identity });
            }
        }
        let mut shift = Self::default();
        for [mut before, mut after] in families.into_values() {
            for side in [&mut before, &mut after] {
                side.sort_by(|a, b| a.generated().cmp(b.generated()));
            }
            let mut taken = reasons(&before, &after);
            shift.pair(&mut before, &mut after, Identity::has_same_topics);
            shift.pair(&mut before, &mut after, Identity::only_gains_or_loses_outputs);
            shift.pair(&mut before, &mut after, Identity::only_gains_or_loses_topics);
            // If an operator that is left has the old name and could be the same too, the topics do not decide.
            let is_rival = |old: &Resource<'a>, new: &Resource<'a>| {
                old.name == new.name && old.identity.only_gains_or_loses_topics(&new.identity)
            };
            shift
                .pairs
                .retain(|(old, _)| !after.iter().any(|new| is_rival(old, new)));
            taken.retain(|name, _| {
                !shift
                    .pairs
                    .iter()
                    .any(|(old, new)| old.name == *name && new.name == *name)
            });
            shift.taken.extend(taken);
        }
        shift
    }

    /// Pairs the resources that match, if both versions have equally many of them. Their order then decides, unless they have
    /// the same names.
    fn pair(
        &mut self,
        before: &mut Vec<Resource<'a>>,
        after: &mut Vec<Resource<'a>>,
        matches: fn(&Identity, &Identity) -> bool,
    ) {
        for name in Vec::from_iter(before.iter().map(|old| old.name)) {
            let matching = |one: Option<&Resource<'a>>, others: &[Resource<'a>]| {
                let is_match = |other: &&Resource<'a>| one.is_some_and(|one| matches(&one.identity, &other.identity));
                others.iter().filter(is_match).map(|other| other.name).into_set()
            };
            let new_names = matching(before.iter().find(|old| old.name == name), after);
            let candidates = after.iter().filter(|new| new_names.contains(new.name));
            let rivals = candidates.map(|new| matching(Some(new), before)).into_set();
            let Some(old_names) = rivals
                .first()
                .filter(|old| rivals.len() == 1 && old.len() == new_names.len())
            else {
                continue;
            };
            let mut olds = Vec::from_iter(before.extract_if(.., |old| old_names.contains(old.name)));
            let mut news = Vec::from_iter(after.extract_if(.., |new| new_names.contains(new.name)));
            if *old_names == new_names {
                olds.sort_by_key(|old| old.name);
                news.sort_by_key(|new| new.name);
            }
            self.pairs.extend(olds.into_iter().zip(news));
        }
    }

    /// Returns whether the new version has the operator of an old store or topic, but another name for it.
    pub(super) fn renames(&self, name: &str) -> bool {
        self.pairs.iter().any(|(old, new)| old.name == name && new.name != name)
    }

    /// Returns the call of `keep_names` that undoes the shift, if there is one. It replaces an earlier call.
    pub fn call(&self) -> Option<String> {
        let names = self.pairs.iter().map(|(old, new)| (new.generated(), &**old.name));
        let has_shifted = self.pairs.iter().any(|(old, new)| old.name != new.name);
        has_shifted.then(|| keep_names_call(names.filter(|(generated, stored)| generated != stored)))
    }
}

/// Says for each name in both lists why it may belong to another operator now.
fn reasons<'a>(before: &[Resource<'a>], after: &[Resource<'a>]) -> BTreeMap<&'a String, String> {
    let reason = |old: &Resource<'a>| {
        let new = after.iter().find(|new| new.name == old.name)?;
        Some((old.name, old.identity.describe_passing(&new.identity)))
    };
    before.iter().filter_map(reason).into_map()
}

impl Manifest {
    /// Says why the generated name of a removed store now belongs to another operator, if it does.
    pub(super) fn reason_against_return(&self, name: &str, retired: &Retired) -> Option<String> {
        let new = self.numbered.get(name).filter(|new| new.generated.is_some())?;
        let old = (retired.identity.clone()).unwrap_or_else(|| Identity::of_unrecorded(Some(&retired.store)));
        (!old.has_same_topics(new)).then(|| old.describe_passing(new))
    }

    fn identity(&self, name: &str) -> Identity {
        (self.numbered.get(name).cloned()).unwrap_or_else(|| Identity::of_unrecorded(self.stores.get(name)))
    }
}
