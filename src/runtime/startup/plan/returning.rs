//! Removes stale offset metadata of *returning* operators: those that were removed earlier and are now added again.
//!
//! While the topology does not read a topic, no task commits its offsets, so their metadata still describes the removed
//! operator. A task would wrongly conclude that the changelog was lost, or that it has already sent the operator the
//! existing rows of its table (the back-fill).

use std::collections::BTreeSet;

use super::{Action, Plan, changed, review::Review};
use crate::{
    cluster::OffsetToCommit,
    dsl::internal::{changes, manifest::EMITTED},
    runtime::startup::{facts::Known, session::Offsets},
    task::CommittedMetadata,
};

/// Plans the corrections, and returns the corrected offsets.
pub(super) fn correct_offsets(review: &Review<'_>, plan: &mut Plan) -> Known<Offsets> {
    let (Review { cx, old, new, .. }, topology) = (review, review.cx.topology);
    // Without a manifest, a missing changelog is a loss, unless Kafka Streams could not have had the store.
    let is_added = |name: &String| !old.stores.contains_key(name) && (review.has_manifest() || name.ends_with(EMITTED));
    let added = new.stores.iter().filter(|(name, _)| is_added(name));
    if added.clone().next().is_none() {
        return Ok(Offsets::new());
    }
    let (is_alone, offsets) = (!cx.facts.has_members()?, cx.facts.offsets()?);
    let logged = added
        .clone()
        .filter_map(|(name, store)| Some((&**name, store.changelog_topic()?)));
    cx.facts.require_bounds(logged.clone().map(|(_, topic)| topic))?;
    // The offsets were read first, so a missing changelog proves that no task of this version wrote them.
    let mut discarded = Vec::new();
    for (store, topic) in logged {
        discarded.extend((!cx.facts.exists(topic)?).then_some((store, &**topic)));
    }
    let (stores, mut returning) = (
        Vec::from_iter(discarded.iter().map(|(store, _)| *store)),
        BTreeSet::new(),
    );
    // A returning input was not read for a while. If its task read other inputs meanwhile, their joins missed updates.
    let was_read = |topic: &String| old.stores.values().any(|store| store.task_inputs.contains(topic));
    for (_, store) in added.filter(|(_, store)| is_alone && store.task_inputs.iter().any(was_read)) {
        returning.extend(store.inputs.iter().filter(|topic| !was_read(topic)).map(String::as_str));
    }
    let outdated = changes::outdated_entries(topology, &stores, false);
    let with_joins = (!returning.is_empty()).then(|| changes::outdated_entries(topology, &stores, true));
    let correct = |offset: &OffsetToCommit| {
        let is_returning = returning.contains(&*offset.partition.topic);
        let outdated = with_joins.as_ref().filter(|_| is_returning).unwrap_or(&outdated);
        let metadata = CommittedMetadata::without(&offset.metadata, &discarded, outdated)?;
        Some((
            offset.partition.clone(),
            OffsetToCommit {
                metadata,
                ..offset.clone()
            },
        ))
    };
    let corrected = Offsets::from_iter(offsets.values().filter_map(correct));
    if corrected.is_empty() {
        return Ok(corrected);
    }
    if !is_alone {
        let error = changed(
            "an operator that was removed earlier returns, and its offsets cannot be updated while the group has members",
        );
        let error = error.advised("stop all instances, then start this version");
        plan.wait.get_or_insert((error, cx.config.startup_timeout));
    }
    // Once such a changelog exists, neither a retry nor another instance would correct the offsets.
    let mut changelogs = Vec::new();
    plan.actions.retain_mut(|action| {
        let Action::CreateTopics(topics) = action else {
            return true;
        };
        changelogs.extend(topics.extract_if(.., |topic| discarded.iter().any(|(_, name)| name == topic.name())));
        !topics.is_empty()
    });
    plan.actions.push(Action::CorrectOffsets {
        found: offsets.clone(),
        corrected: corrected.clone(),
    });
    (plan.actions).extend((!changelogs.is_empty()).then_some(Action::CreateTopics(changelogs)));
    Ok(corrected)
}
