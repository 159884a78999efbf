//! Decides which topics a reset deletes, and which are its inputs.
//!
//! A name proves nothing: `shop-orders-changelog` can be an input of `shop`, or a changelog of `shop-orders`. So a topic is
//! deleted only if a manifest, the group's topology or the user lists it as internal, or if its name is reserved.
use std::collections::{BTreeMap, BTreeSet};

use millstream::{
    cluster::Cluster,
    internal::{
        cluster::codes::GROUP_AUTHORIZATION_FAILED,
        dsl::manifest::{self, Manifest},
    },
};

use super::plan::{backup_group, progress_group};
use crate::{
    admin::{Application, ClusterAdmin, REQUEST_TIMEOUT},
    arguments::Reset,
    escape::escape,
    failure::{Exit, Failure, Result},
    internal_topics::{is_changelog, is_internal},
    visibility::manifests,
};

/// The metadata with which an unfinished reset records an input topic.
pub(super) const INPUT: &str = "input";
/// The value of `--internal-topic` which says that no unlisted topic is internal.
const NONE: &str = "none";

/// The existing topics of an application.
#[derive(Default)]
pub(super) struct Topics {
    pub(super) internal: Vec<String>,
    pub(super) inputs: Vec<String>,
    /// The topics that are kept although their names look internal, each with the application that may own it.
    pub(super) left: BTreeMap<String, Option<String>>,
    /// The topics that may be internal, if no manifest, group or option says which are.
    pub(super) undecided: Vec<String>,
    /// The manifest that counts.
    pub(super) manifest: Option<Manifest>,
}

/// What manifests or a group say about topics.
#[derive(Default)]
struct Listed {
    internal: BTreeSet<String>,
    sources: BTreeSet<String>,
}

impl Listed {
    /// Every generation counts for the internal topics, because those of earlier deployments remain.
    fn in_manifests(all: &[Manifest]) -> Self {
        let mut listed = Self::default();
        for manifest in all {
            listed.internal.extend(manifest.internal_topics().into_iter().cloned());
            let retired = manifest.retired.values().filter_map(|old| old.store.changelog_topic());
            listed.internal.extend(retired.cloned());
        }
        let stores = latest(all).into_iter().flat_map(|manifest| manifest.stores.values());
        listed.sources.extend(stores.flat_map(|store| store.sources.clone()));
        listed
    }
}

/// Returns the first manifest of the highest generation.
fn latest(all: &[Manifest]) -> Option<&Manifest> {
    all.iter().rev().max_by_key(|manifest| manifest.generation)
}

impl Topics {
    pub(super) fn find(
        cluster: &dyn Cluster,
        admin: &mut ClusterAdmin,
        (args, found): (&Reset, &Application),
        existing: &[String],
    ) -> Result<Self> {
        let name = &args.application;
        let all = match existing.contains(&manifest::topic(name)) {
            true => manifests(cluster, admin, name).map_err(|failure| failure.during("reading the manifest"))?,
            false => Vec::new(),
        };
        let (mut listed, mut topics) = (Listed::in_manifests(&all), Self::default());
        let read = add_groups(admin, args, found, &mut listed)?;
        let is_known = !all.is_empty() || found.topology.is_some() || !listed.internal.is_empty();
        let mut others = OtherApplications::read(cluster, admin, name, existing)?;
        for topic in args.internal_topic.iter().filter(|topic| *topic != NONE) {
            let objection = match others.claim_on(topic) {
                _ if !is_internal(name, topic) => {
                    format!("is not a changelog, repartition or subscription topic of {name}")
                }
                _ if listed.sources.contains(topic) => format!("is an input of {name}"),
                Some(other) => format!("is in the manifest of {other}"),
                None => {
                    listed.internal.insert(topic.clone());
                    continue;
                }
            };
            return Err(Failure::new(Exit::Usage, escape(&format!("{topic} {objection}"))));
        }
        for topic in existing.iter().cloned() {
            // The group reads a history topic like a source.
            let is_reserved = topic.starts_with(&format!("{name}-millstream-"));
            let is_candidate = is_internal(name, &topic) && (is_reserved || !listed.sources.contains(&topic));
            let is_listed = is_reserved || listed.internal.contains(&topic);
            if !is_candidate || (!is_listed && read.contains(&topic)) {
                // Without a list, a repartition topic looks like an input.
                topics.undecided.extend(is_candidate.then(|| topic.clone()));
                topics.inputs.extend(read.contains(&topic).then_some(topic));
            } else if is_listed && others.claim_on(&topic).is_none() {
                topics.internal.push(topic);
            } else {
                let owner = others.owner_of(admin, name, &topic)?;
                topics.undecided.extend(owner.is_none().then(|| topic.clone()));
                topics.left.insert(topic, owner);
            }
        }
        if is_known || !args.internal_topic.is_empty() {
            topics.undecided.clear();
        }
        topics.manifest = latest(&all).cloned();
        Ok(topics)
    }
}

/// Adds what the application's groups and `--topic-from` show. Returns the topics that the application reads.
fn add_groups(
    admin: &mut ClusterAdmin,
    args: &Reset,
    found: &Application,
    listed: &mut Listed,
) -> Result<BTreeSet<String>> {
    let (name, mut read) = (&args.application, found.inputs());
    for part in found.topology.iter().flat_map(|topology| &topology.subtopologies) {
        listed
            .internal
            .extend(part.internal_topics().map(|topic| topic.name.clone()));
        listed.sources.extend(part.source_topics.iter().cloned());
    }
    let backup = admin.committed(&backup_group(name))?;
    read.extend(backup.iter().map(|offset| offset.partition.topic.to_string()));
    for offset in admin.committed(&progress_group(name))? {
        let topic = offset.partition.topic.to_string();
        match offset.metadata != INPUT && is_internal(name, &topic) {
            true => _ = listed.internal.insert(topic),
            false => {
                read.insert(topic.clone());
                listed.sources.insert(topic);
            }
        }
    }
    if found.topology.is_none() {
        // Only committed offsets show the input topics of a classic group, and offsets expire. So trust `--topic-from`.
        for (topic, _) in args
            .topic_from
            .iter()
            .filter(|(topic, _)| !listed.internal.contains(topic))
        {
            read.insert(topic.clone());
            listed.sources.insert(topic.clone());
        }
    }
    // No application commits an offset for its own changelog.
    listed
        .sources
        .extend(read.iter().filter(|topic| is_changelog(topic)).cloned());
    Ok(read)
}

/// The applications whose ID starts with this application's ID.
struct OtherApplications {
    /// Those that have a manifest topic.
    recorded: BTreeMap<String, Listed>,
    /// Caches whether a group exists.
    groups: BTreeMap<String, bool>,
}

impl OtherApplications {
    fn read(cluster: &dyn Cluster, admin: &mut ClusterAdmin, name: &str, existing: &[String]) -> Result<Self> {
        let (ids, mut recorded) = (
            existing
                .iter()
                .filter_map(|topic| topic.strip_suffix(&manifest::topic(""))),
            BTreeMap::new(),
        );
        for id in ids.filter(|id| id.starts_with(&format!("{name}-"))) {
            let all = match manifests(cluster, admin, id) {
                Err(failure) if failure.exit == Exit::Forbidden => Vec::new(),
                all => all?,
            };
            recorded.insert(id.to_owned(), Listed::in_manifests(&all));
        }
        Ok(Self {
            recorded,
            groups: BTreeMap::new(),
        })
    }

    /// Returns the application whose manifest lists the topic as internal.
    fn claim_on(&self, topic: &str) -> Option<&String> {
        let mut all = self.recorded.iter();
        all.find_map(|(id, listed)| listed.internal.contains(topic).then_some(id))
    }

    /// Returns the application that may own a topic. `shop-eu-counts-changelog` may belong to `shop-eu` if that has a
    /// manifest or a group. A group that the principal may not describe is assumed to exist.
    fn owner_of(&mut self, admin: &mut ClusterAdmin, name: &str, topic: &str) -> Result<Option<String>> {
        for (at, _) in topic.match_indices('-').filter(|(at, _)| *at > name.len()) {
            let candidate = topic.get(..at).unwrap_or_default();
            let exists = match self.groups.get(candidate) {
                _ if self.recorded.contains_key(candidate) => true,
                Some(known) => *known,
                None => match admin.groups.members(candidate, REQUEST_TIMEOUT) {
                    Err(error) if error.code == GROUP_AUTHORIZATION_FAILED => true,
                    group => group?.is_some(),
                },
            };
            self.groups.insert(candidate.to_owned(), exists);
            if exists {
                return Ok(Some(candidate.to_owned()));
            }
        }
        Ok(None)
    }
}
