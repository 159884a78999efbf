//! Checks that the input topics of each operator that keeps state by key are co-partitioned.

use std::collections::BTreeMap;

use crate::{
    cluster::{
        TopologyDescription,
        derivation::{all_inputs, derive},
    },
    dsl::{engine::Topology, topology::TopicRef},
    error::{Error, ErrorKind},
    runtime::{
        REQUEST_TIMEOUT,
        io::{
            cluster_admin::ClusterAdmin,
            retry::{AttemptResult, Failure},
        },
    },
};

/// Fails if an operator's topics differ in their partition counts. If the operator already has state, this only warns,
/// because a running application may be correct: its topics may have no key in common.
pub(super) fn check_copartitioned(
    topology: &Topology,
    application_id: &str,
    description: &TopologyDescription,
    admin: &mut ClusterAdmin<'_>,
) -> AttemptResult {
    if topology.keyed_inputs().is_empty() {
        return Ok(());
    }
    let declared = description
        .subtopologies
        .iter()
        .flat_map(|subtopology| &subtopology.repartition_source_topics);
    let declared = declared.filter(|topic| topic.partitions > 0);
    let mut counts: BTreeMap<_, _> = declared.map(|topic| (topic.name.clone(), topic.partitions)).collect();
    counts.extend(
        admin
            .topics
            .partition_counts(&all_inputs(description), REQUEST_TIMEOUT)?,
    );
    derive(description, &mut counts);
    for keyed in topology.keyed_inputs() {
        let names = keyed.topics.iter().map(|topic| topic.full_name(application_id));
        let known: Vec<_> = names.filter_map(|name| counts.get_key_value(&name)).collect();
        if known.windows(2).all(|pair| pair[0].1 == pair[1].1) {
            continue;
        }
        let list: Vec<_> = known
            .iter()
            .map(|(name, count)| format!("{name} has {count}"))
            .collect();
        let message = format!(
            "{} keeps state by key, but its topics differ in their number of partitions ({}), so equal keys reach \
             different tasks; call repartition() before it",
            keyed.operator,
            list.join(", ")
        );
        let changelog = keyed.changelog.iter().cloned().map(TopicRef::Internal);
        let changelog: Vec<_> = changelog.map(|topic| topic.full_name(application_id)).collect();
        if keyed.is_required && admin.non_empty_topics(&changelog)?.is_empty() {
            return Err(Failure::Fatal(Error::new(ErrorKind::IncorrectlyPartitioned, message)));
        }
        tracing::warn!("{message}");
    }
    Ok(())
}
