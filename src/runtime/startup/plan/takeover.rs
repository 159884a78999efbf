//! Checks the first start on data that has no manifest, such as that of a Kafka Streams application in a classic group.
//!
//! Only the names of its internal topics say what that application has stored. A port with one more operator has other
//! generated names, and would start empty beside them.

use std::collections::BTreeSet;

use super::{Plan, changed, format_list, review::Review, risks};
use crate::{
    cluster::TopicPartition,
    dsl::internal::{
        IntoOrdered,
        manifest::{self, Changelog, EMITTED, Manifest, Risk, Shift, Store, without_numbers},
    },
    runtime::startup::facts::{Counted, Known, Unknown},
    task::Lineage,
};

const OVERRIDE_ADVICE: &str = "compare both topologies with `millstream topology diff`, and apply the remedy; or accept the \
    loss with topology_changes(TopologyChanges::Always) for one deployment";

pub(super) fn check(review: &Review<'_>, plan: &mut Plan) -> Known {
    let facts = review.cx.facts;
    // A streams group lists its topics, which the review has compared.
    let is_reviewed = review.has_manifest() || review.old != Manifest::default();
    if is_reviewed || review.accepts_all() || !facts.has_offsets.ok_or(Unknown::HasOffsets)? {
        return Ok(());
    }
    let existing = facts.internal_topics.as_ref().ok_or(Unknown::InternalTopics)?;
    let (used, mut old) = (review.new.internal_topics(), Manifest::default());
    let changelogs = review.new.stores.values().filter_map(|store| store.changelog_topic());
    let missing = Vec::from_iter(changelogs.filter(|topic| !existing.contains(*topic)));
    let prefix = format!("{}-", review.cx.config.application_id);
    for topic in existing {
        let store = topic
            .strip_prefix(&prefix)
            .and_then(|rest| rest.strip_suffix("-changelog"));
        let Some(store) = store else {
            old.repartition_topics.insert(topic.clone());
            if !used.contains(topic)
                && let Some(found) = risks::find(review, plan, topic, Risk::UnreadRecords)?
            {
                let message = format!(
                    "the earlier application's topic {topic} is not used: its unprocessed records would be skipped \
                     ({found}). Remedy: keep its name, or first take over with a topology that has it, and close that \
                     with CloseOptions::drain"
                );
                plan.rejections.push(changed(message).advised(OVERRIDE_ADVICE));
            }
            continue;
        };
        let changelog = Changelog {
            topic: topic.clone(),
            cleanup_policy: String::new(),
        };
        old.include(store, changelog, false);
        // A table that is now restored from its source topic has lost nothing.
        if !review.new.stores.contains_key(store) && !missing.is_empty() && facts.has_records(Some(topic))? {
            let message = format!(
                "the earlier application's store {store} is not used: the rows in {topic} would be given up, and a store \
                 would start empty ({}). Remedy: keep its name, or delete that topic if its rows are not needed",
                format_list(missing.iter().copied())
            );
            plan.rejections
                .push(changed(message).store(store).advised(OVERRIDE_ADVICE));
        }
    }
    if plan.rejections.is_empty() {
        check_numbers(review, plan, existing)?;
    }
    if !plan.rejections.is_empty() {
        plan.keep_names = Shift::between(&old, review.new).call();
    }
    Ok(())
}

/// Rejects a port with more or fewer unnamed stores of one kind. Their numbers may then have passed to other operators.
fn check_numbers(review: &Review<'_>, plan: &mut Plan, existing: &BTreeSet<String>) -> Known {
    let facts = review.cx.facts;
    let used = (review.new.stores.values().filter_map(Store::changelog_topic)).into_set();
    let unused = existing.iter().filter(|topic| !used.contains(topic));
    for odd in unused.chain(used.iter().copied().filter(|topic| !existing.contains(*topic))) {
        let Some(kind) = without_numbers(odd) else { continue };
        for inherited in used
            .iter()
            .filter(|topic| without_numbers(topic).as_ref() == Some(&kind))
        {
            if facts.has_records(Some(inherited))? && (used.contains(odd) || facts.has_records(Some(odd))?) {
                let message = format!(
                    "only one of this topology and the earlier application has {odd}, so the rows in {inherited} may belong to \
                     another operator. Remedy: take over with the same operators, and change them in a later deployment; \
                     delete a topic that was obsolete before"
                );
                plan.rejections.push(changed(message).advised(OVERRIDE_ADVICE));
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Rejects the stores that only an exact topology has, if Kafka Streams has updated their tables since they were written.
pub(super) fn check_emitted(review: &Review<'_>, plan: &mut Plan) -> Known {
    let (facts, id) = (review.cx.facts, &review.cx.config.application_id);
    let stores = (review.new.stores.iter()).filter(|(name, _)| name.ends_with(EMITTED) && !review.accepts_all());
    let stores = Vec::from_iter(stores.filter_map(|(name, store)| Some((name, store, store.changelog_topic()?))));
    if stores.is_empty() {
        return Ok(());
    }
    let cluster = facts.cluster.ok_or(Unknown::Cluster)?;
    if !(facts.last_offsets()?.values()).any(|offset| Lineage::is_foreign(offset, cluster)) {
        return Ok(());
    }
    let offsets = facts.offsets()?;
    facts.require_bounds(stores.iter().map(|(.., topic)| *topic))?;
    for (name, store, topic) in stores {
        // A task commits its own offsets with its first rows, so a first start leaves no rows beside those of Java.
        let mut is_outdated = false;
        for (written, _) in facts.bounds(topic)?.filter(|(_, range)| !range.is_empty()) {
            let committed = |input: &String| offsets.get(&TopicPartition::new(&**input, written.partition));
            is_outdated |= (store.inputs.iter().filter_map(committed)).any(|own| Lineage::is_foreign(own, cluster));
        }
        if is_outdated && facts.count(Counted::Rows(topic.clone()))? > 0 {
            let manifest = review.has_manifest().then(|| format!(" and {}", manifest::topic(id)));
            let message = format!(
                "Kafka Streams has processed input since the store {name} was written, so wrong results would be retracted. \
                 Remedy: delete the topic {topic}{}",
                manifest.unwrap_or_default()
            );
            plan.rejections.push(changed(message).store(&**name));
        }
    }
    Ok(())
}
