//! Finds the internal topics of an application that has no manifest, by their names.

use std::collections::BTreeSet;

use crate::{
    dsl::{
        internal::{IntoOrdered, manifest},
        topology::Topology,
    },
    runtime::{REQUEST_TIMEOUT, io::retry::AttemptResult, shared::topology::external_names, startup::session::Session},
};

pub(super) fn list(session: &mut Session<'_>, topology: &Topology) -> AttemptResult<BTreeSet<String>> {
    let id = &session.config.application_id;
    let parts = topology.subtopologies().iter();
    let external = external_names(parts.flat_map(|part| part.sources.iter().chain(&part.sinks))).into_set();
    let all = session.admin.topics(REQUEST_TIMEOUT)?;
    let is_candidate = |topic: &&String| manifest::has_internal_name(id, topic) && !external.contains(*topic);
    let mut topics = all.iter().filter(is_candidate).cloned().into_set();
    // `shop-eu-counts-changelog` belongs to `shop-eu` if that is an application too, unless `shop` has the store `eu-counts`.
    let (own, groups) = (
        manifest::manifest_of(topology, id),
        session.groups.groups(REQUEST_TIMEOUT)?,
    );
    let recorded = all.iter().filter_map(|topic| topic.strip_suffix(&manifest::topic("")));
    let others = recorded.chain(groups.iter().map(String::as_str));
    let used = own.internal_topics();
    for other in others.filter(|other| other.len() > id.len()) {
        topics.retain(|topic| used.contains(topic) || !manifest::has_internal_name(other, topic));
    }
    Ok(topics)
}
