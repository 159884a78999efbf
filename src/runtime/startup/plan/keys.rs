//! Plans for a new key encoding. Tasks convert their keys, and move the rows that hash to other partitions.
//!
//! Start-up *requests* a move in the offset metadata. Brokers accept that commit only while the group has no members, so
//! it precedes every record with the new partitioning. The request contains the end offsets of the repartition topics,
//! which separate the old records from the new.

use std::collections::BTreeSet;

use super::{
    Action, Context, Plan, changed,
    review::Review,
    risks::{holds_results, offsets_of},
};
use crate::{
    config::TopologyChanges,
    dsl::internal::changes,
    error::{Error, ErrorKind},
    runtime::{
        shared::topology::internal_names,
        startup::{
            facts::{Known, Placement, Unknown},
            session::Offsets,
        },
    },
    task::MovePhase,
};

/// Checks that the tasks can convert their keys along with the other changes.
pub(super) fn check_encodings(review: &Review<'_>, plan: &mut Plan) -> Known {
    let facts = review.cx.facts;
    let samples = facts.key_samples.as_ref().ok_or(Unknown::KeySamples)?;
    for store in &samples.outdated {
        plan.migrations
            .push((store.clone(), "its keys are converted to the new encoding"));
    }
    for (name, store) in &review.new.stores {
        let is_changed =
            || review.old.stores.contains_key(name) && review.changes.iter().any(|change| change.name == *name);
        let is_misplaced = samples.misplaced.contains(name);
        let new_topic = store
            .task_inputs
            .iter()
            .find(|topic| !facts.counts.contains_key(*topic));
        // A move is requested in the offsets of the repartition topics, so those must exist.
        let obstacle = if let Some(topic) = new_topic.filter(|_| is_misplaced) {
            format!("the topic {topic} is new")
        } else if !is_changed() || !holds_results(facts, store)? {
            continue;
        } else if offsets_of(facts, &store.task_inputs)?
            .any(|o| MovePhase::of_offset(&o.metadata) >= Some(MovePhase::Aligned))
        {
            "its settings change before that move is complete".to_owned()
        } else if is_misplaced && !plan.moved_stores.contains(name) {
            "its new retention has expired those rows before their results were emitted".to_owned()
        } else {
            continue;
        };
        let error = changed(format!(
            "the key encoding of store {name} has changed, so rows must move between partitions, and {obstacle}"
        ));
        let advice = match review.cx.topology.event_time().is_exact() {
            true => "return to the previous key encoding, or rebuild the state in a new version; see docs/versions.md",
            false => "deploy the new key encoding alone first, without ordering",
        };
        plan.rejections.push(error.store(&**name).advised(advice));
    }
    for store in samples.unreadable.iter().filter(|_| !review.accepts_all()) {
        if !plan.rejects(store) {
            let error = changed(format!(
                "the keys of store {store} cannot be converted, because its serde cannot read them"
            ));
            plan.rejections.push(error.store(&**store).advised(
                "make the serde read what earlier versions wrote (for a new field: #[serde(default)]), or reset the application",
            ));
        }
    }
    Ok(())
}

/// Rejects rows that cannot move or be converted, and a survey that could not be completed.
pub(super) fn check_placement(
    cx: Context<'_>,
    placement: &Placement,
    unconvertible: &BTreeSet<String>,
    plan: &mut Plan,
) {
    let (topology, id) = (&placement.topology, &cx.config.application_id);
    for rows in &placement.misplaced {
        for topic in &rows.changed {
            if let Some(why) = changes::move_obstacle(topology, &topology.subtopologies()[rows.subtopology], topic, id)
            {
                let error = changed(format!(
                    "the key encoding of {topic} has changed, and its rows cannot move: {why}"
                ));
                plan.rejections.push(error.advised(
                    "nothing was changed; return to the previous key encoding, keep the previous partitions with \
                     Repartitioned::partitioner, or reset the application; see docs/keys.md",
                ));
            }
        }
    }
    for store in unconvertible {
        let message = format!(
            "the key encoding of store {store} has changed, and its rows cannot be converted, so no record would find them"
        );
        match cx.config.topology_changes {
            TopologyChanges::Always => plan.warnings.push(message),
            _ => plan.rejections.push(
                changed(message)
                    .store(&**store)
                    .advised("return to the previous key encoding, or rebuild the state; see docs/keys.md"),
            ),
        }
    }
    plan.rejections.extend(placement.conflicts.iter().cloned());
    if let Some(cause) = &placement.failure {
        let message = format!("the partitions of stored keys cannot be checked: {}", cause.message());
        // An ordinary restart must not depend on every changelog partition.
        match placement.is_required || plan.replaces_version() || cx.is_dry_run {
            true => plan
                .rejections
                .push(Error::new(ErrorKind::BrokerUnavailable, message).caused_by(cause.clone())),
            false => plan
                .warnings
                .push(format!("{message}; each task checks its own before it takes input")),
        }
    }
}

pub(super) fn request_move(cx: Context<'_>, placement: &Placement, corrections: &Offsets, plan: &mut Plan) -> Known {
    if placement.misplaced.is_empty() || placement.failure.is_some() {
        return Ok(());
    }
    let (group, mut topics, mut found) = (&cx.config.application_id, Vec::new(), Offsets::new());
    for rows in &placement.misplaced {
        let subtopology = &cx.topology.subtopologies()[rows.subtopology];
        topics.extend(internal_names(&subtopology.sources, group));
        for (partition, offset) in &rows.committed {
            found.insert(partition.clone(), corrections.get(partition).unwrap_or(offset).clone());
        }
        for store in &subtopology.stores {
            let name = store.spec.name.to_string();
            if rows.unrouted.contains(&name) {
                plan.warnings.push(format!("store {name}: records move to other partitions, but the rows of this store stay, because its keys have another type"));
            } else if store.changelog.is_some() {
                plan.migrations.push((name.clone(), "its rows move between partitions"));
                plan.moved_stores.push(name);
            } else if cx.is_dry_run {
                plan.warnings.push(format!(
                    "store {name} has no changelog, so an instance with local rows of it rejects the move"
                ));
            }
        }
    }
    if cx.facts.has_members()? {
        let error = changed(format!(
            "the key encoding of {} has changed, so rows must move between partitions, but other instances of {group} are \
             still running, or were killed less than a session timeout ago",
            topics.join(", ")
        ));
        let error = error.advised("stop all instances, then start this version; see docs/keys.md");
        plan.wait = Some((error, cx.config.startup_timeout + cx.config.group.session_timeout()));
    }
    plan.actions.push(Action::RequestMove { topics, found });
    Ok(())
}
