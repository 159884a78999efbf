//! Plans the creation of the internal topics, and the repair of settings through which they can lose records.

use super::{Action, Context, Plan, partitioning, review::Review};
use crate::{
    cluster::layout::MISSING_INTERNAL_TOPICS,
    dsl::topology::{
        HistoryPlan,
        manifest::{self, Danger, Exposure},
    },
    runtime::{
        io::manifests::StoredManifest,
        startup::facts::{Known, Unknown},
        topics::{Kind, SettingsByTopic, Topic, effect, format_settings},
    },
};

/// Lists the topics, and plans their creation and the exposures to record. Returns the repair, which must follow the manifest.
pub(super) fn check(cx: Context<'_>, review: Option<&Review<'_>>, plan: &mut Plan) -> Known<Option<Action>> {
    let can_create = list(cx, review, plan)?;
    let names = || Unknown::Settings(plan.topics.iter().map(|topic| topic.name().clone()).collect());
    let (found, now_ms) = cx.facts.settings.as_ref().ok_or_else(names)?;
    // The other kinds are created where their absence means something.
    let is_due = |topic: &&Topic| match topic.kind {
        Kind::Changelog | Kind::Repartition => can_create,
        kind => matches!(kind, Kind::Journal | Kind::Rows | Kind::Results | Kind::Versions),
    };
    let missing = plan.topics.iter().filter(|topic| !found.contains_key(topic.name()));
    let missing = Vec::from_iter(missing.filter(is_due).cloned());
    if !missing.is_empty() {
        plan.actions.insert(0, Action::CreateTopics(missing));
    }
    if found.values().any(Option::is_none) {
        plan.warnings.push(format!(
            "the settings of the internal topics cannot be read, so one that loses records would go unnoticed; that takes the \
             request DescribeConfigs, and the ACL DESCRIBE_CONFIGS on the topics with the prefix {}-",
            cx.config.application_id
        ));
    }
    let (mut topics, mut changes, mut current) = (Vec::new(), Vec::new(), Vec::new());
    for topic in &plan.topics {
        let Some(Some(settings)) = found.get(topic.name()) else {
            continue;
        };
        let exposures = settings.exposures(topic);
        if exposures.is_empty() {
            plan.warnings.extend(settings.lack_of_room(topic));
        } else if review.is_some_and(|review| is_reconfigured(review, topic, &exposures)) {
            plan.reconfigured.push(topic.name().clone());
        } else if exposures.iter().all(|exposure| cx.unrepaired.contains(exposure)) {
            current.extend(exposures);
        } else {
            let (repairs, effects) = (settings.repairs(topic), Vec::from_iter(exposures.iter().map(effect)));
            changes.push(format!(
                "{} for {}, because {}",
                format_settings(&repairs),
                topic.name(),
                effects.join(", and ")
            ));
            topics.push(topic.clone());
            current.extend(exposures);
        }
    }
    if let Some(review) = review {
        warn_of_expired_manifest(cx, review, plan)?;
    }
    if !review.is_some_and(Review::accepts_all) {
        let recorded = review.iter().flat_map(|review| &review.old.exposures);
        remember(cx, plan, recorded.cloned().collect(), current, (found, *now_ms))?;
    }
    Ok((!topics.is_empty()).then_some(Action::RepairTopics { topics, changes }))
}

/// Sets the topics of the plan. Returns whether the missing changelogs and repartition topics can be created now.
fn list(cx: Context<'_>, review: Option<&Review<'_>>, plan: &mut Plan) -> Known<bool> {
    let (config, counts, history) = (cx.config, &cx.facts.counts, cx.topology.history_plan());
    let (id, layout) = (
        &config.application_id,
        partitioning::layout(cx, plan).unwrap_or_default(),
    );
    plan.topics = Topic::of_topology(cx.topology, &plan.description, id);
    for Topic { info, .. } in &mut plan.topics {
        let missing = layout.missing.iter().find(|missing| missing.name == info.name);
        let partitions = missing.map(|missing| missing.partitions);
        info.partitions = partitions.or(counts.get(&info.name).copied()).unwrap_or(0);
    }
    for source in history.topics.iter().filter(|_| history.cut_over.is_some()) {
        let topic = Topic::history(config, &(HistoryPlan::prefix(id) + source));
        plan.topics
            .push(topic.with_partitions(counts.get(&**source).copied().unwrap_or(0)));
    }
    let has_own_positions = history.cut_over.is_some() || config.move_state_from.is_some();
    let shared = (cx.version.map(|version| &version.service)).or(cx.connectors.has_sources().then_some(id));
    let mut owners = Vec::from_iter(shared.into_iter().chain(has_own_positions.then_some(id)));
    owners.dedup();
    (plan.topics).extend(owners.into_iter().map(|owner| Topic::positions(config, owner)));
    (plan.topics).extend(cx.version.into_iter().flat_map(|version| version.topics.clone()));
    if review.is_some_and(|review| !matches!(review.stored, StoredManifest::Forbidden)) {
        plan.topics.push(Topic::manifest(config));
    }
    // The leader of a classic group may still reject this topology, and then none of its topics may exist.
    let lacks_topics = review.is_some() && matches!(layout.status, Some((MISSING_INTERNAL_TOPICS, _)));
    Ok(lacks_topics && !(config.group.is_classic() && cx.facts.has_members()?))
}

/// Whether the deployment itself asks for a longer retention. It was right until now, and [`Action::ConfigureTopic`] extends it.
fn is_reconfigured(review: &Review<'_>, topic: &Topic, exposures: &[Exposure]) -> bool {
    let mut stores = review
        .changes
        .iter()
        .filter_map(|change| review.old.stores.get(&change.name));
    exposures.iter().all(Topic::may_have_wanted) && stores.any(|store| store.changelog_topic() == Some(topic.name()))
}

fn warn_of_expired_manifest(cx: Context<'_>, review: &Review<'_>, plan: &mut Plan) -> Known {
    let topic = manifest::topic(&cx.config.application_id);
    let exists = cx.facts.settings.iter().any(|(found, _)| found.contains_key(&topic));
    if exists && !review.has_manifest() && cx.facts.bounds(&topic)?.any(|(_, range)| range.start > 0) {
        plan.warnings.push(format!(
            "retention has deleted the manifest from {topic}, so this start cannot detect a change that the state does not \
             allow; if an operator with state has changed, rebuild that state"
        ));
    }
    Ok(())
}

/// Keeps each exposure that has removed a record or still can, until such a record is no longer needed.
fn remember(
    cx: Context<'_>,
    plan: &mut Plan,
    mut recorded: Vec<Exposure>,
    current: Vec<Exposure>,
    (found, now_ms): (&SettingsByTopic, i64),
) -> Known {
    recorded.retain(|exposure| found.contains_key(&exposure.topic));
    (cx.facts).require_bounds(recorded.iter().chain(&current).map(|exposure| &exposure.topic))?;
    let may_have_harmed = |exposure: &Exposure| {
        let mut ranges = cx.facts.bounds(&exposure.topic)?.map(|(_, range)| range);
        Ok(match exposure.danger {
            Danger::Deletion => ranges.any(|range| range.start > 0),
            _ => ranges.any(|range| range.end > 0),
        })
    };
    for mut exposure in recorded {
        let has_ended = found[&exposure.topic].is_some() && !current.contains(&exposure);
        exposure.ended_ms = exposure.ended_ms.or(has_ended.then_some(now_ms));
        if !has_ended || may_have_harmed(&exposure)? {
            plan.exposures.insert(exposure);
        }
    }
    for exposure in current {
        if may_have_harmed(&exposure)? {
            plan.exposures.insert(exposure);
        }
    }
    plan.exposures.extend(cx.unrepaired.iter().cloned());
    (plan.exposures).retain(|exposure| plan.topics.iter().any(|topic| topic.is_harmed_by(exposure, now_ms)));
    Ok(())
}
