//! Checks the partition counts of the topics that hold state or feed it.

use std::collections::BTreeMap;

use super::{Context, Plan};
use crate::{
    cluster::internal::{
        derivation::derive,
        layout::{Layout, configure},
    },
    dsl::topology::TopicRef,
    error::{Error, ErrorKind},
    runtime::{control::status::partitions_added_error, startup::facts::Known},
};

/// Returns the partition count of an existing topic. A new topic of `Consumed::repartition` takes the count of the
/// state that it feeds, because its source topic may have grown since that state was written.
pub(super) fn count_to_keep(cx: Context<'_>, topic: &str) -> Option<i32> {
    let (id, counts) = (&cx.config.application_id, &cx.facts.counts);
    let of_state = || {
        let mut inputs = cx.topology.plan().input_repartitions();
        let (_, reader) = inputs.find(|(input, _)| input.full_name(id) == topic)?;
        let mut stores = reader.stores.iter();
        stores.find_map(|store| counts.get(&store.changelog.as_ref()?.full_name(id)))
    };
    counts.get(topic).or_else(of_state).copied()
}

/// Gives each reply store the partition count of its request IDs, or the count that it has, whatever the counts of the
/// operators in between.
pub(super) fn declare_reply_topics(cx: Context<'_>, plan: &mut Plan) {
    let (id, parts) = (&cx.config.application_id, cx.topology.subtopologies());
    for (_, retries) in cx.topology.plan().reply_stores() {
        let Some(store) = parts.iter().find(|part| part.sources.contains(retries)) else {
            continue;
        };
        let counts = counts(cx, plan);
        let writer_tasks = |topic: &TopicRef| {
            let inputs = parts
                .iter()
                .filter(|part| part.sinks.contains(topic))
                .flat_map(|part| &part.sources);
            inputs
                .filter_map(|input| counts.get(&input.full_name(id)))
                .max()
                .copied()
        };
        let names = Vec::from_iter(store.sources.iter().map(|topic| topic.full_name(id)));
        let changelogs = store
            .stores
            .iter()
            .filter_map(|store| Some(store.changelog.as_ref()?.full_name(id)));
        let existing = changelogs
            .chain(names.clone())
            .find_map(|topic| cx.facts.counts.get(&topic).copied());
        if let Some(wanted) = existing.or(writer_tasks(retries))
            && store.sources.iter().filter_map(writer_tasks).max() != Some(wanted)
        {
            let topics = plan
                .description
                .subtopologies
                .iter_mut()
                .flat_map(|s| &mut s.repartition_source_topics);
            topics
                .filter(|topic| names.contains(&topic.name))
                .for_each(|topic| topic.partitions = wanted);
        }
    }
}

/// Returns the partition counts that the topics have, or will be created with.
pub(super) fn counts(cx: Context<'_>, plan: &Plan) -> BTreeMap<String, i32> {
    let topics = plan
        .description
        .subtopologies
        .iter()
        .flat_map(|s| &s.repartition_source_topics);
    let declared = topics.filter(|topic| topic.partitions > 0);
    let mut counts = cx.facts.counts.clone();
    counts.extend(declared.map(|topic| (topic.name.clone(), topic.partitions)));
    derive(&plan.description, &mut counts);
    counts
}

/// Returns the internal topics as the group will compute them, unless they depend on a topic pattern.
pub(super) fn layout(cx: Context<'_>, plan: &Plan) -> Option<Layout> {
    let mut sources = cx.topology.subtopologies().iter().flat_map(|s| &s.sources);
    (!sources.any(TopicRef::is_pattern))
        .then(|| configure(&plan.description, |topic| cx.facts.counts.get(topic).copied()))
}

/// Rejects internal topics that have another partition count than their input.
pub(super) fn check_internal_topics(cx: Context<'_>, plan: &mut Plan) {
    let status = layout(cx, plan).and_then(|layout| layout.status);
    plan.rejections
        .extend(status.and_then(|(_, detail)| partitions_added_error(&detail)));
}

/// Rejects the start if an operator's topics differ in their partition counts. If the operator already has state,
/// `like_kafka_streams()` only warns, because a running application may be correct: its topics may have no key in common.
pub(super) fn check_keyed_inputs(cx: Context<'_>, plan: &mut Plan) -> Known {
    let (topology, application_id, counts) = (cx.topology, &cx.config.application_id, counts(cx, plan));
    for keyed in topology.plan().keyed_inputs() {
        let names = keyed.topics.iter().map(|topic| topic.full_name(application_id));
        let known: Vec<_> = names.filter_map(|name| counts.get_key_value(&name)).collect();
        if known.windows(2).all(|pair| pair[0].1 == pair[1].1) {
            continue;
        }
        let list: Vec<_> = known
            .iter()
            .map(|(name, count)| format!("{name} has {count}"))
            .collect();
        let message = keyed.mismatch(&list.join(", "));
        let changelog = keyed.changelog.as_ref().map(|topic| topic.full_name(application_id));
        match keyed.is_required && !cx.facts.has_records(changelog.as_ref())? {
            true => plan
                .rejections
                .push(Error::new(ErrorKind::IncorrectlyPartitioned, message)),
            false => plan.add_hazard(ErrorKind::IncorrectlyPartitioned, message),
        }
    }
    Ok(())
}
