//! Plans the creation of the internal topics, and the repair of settings through which they can lose records.

use super::{Action, Context, Plan, changed, partitioning, review::Review};
use crate::{
    cluster::internal::layout::MISSING_INTERNAL_TOPICS,
    dsl::internal::{
        HistoryPlan,
        manifest::{self, Danger, Exposure},
    },
    runtime::{
        io::manifests::StoredManifest,
        startup::{
            facts::{Known, Unknown, has_processed},
            required_topics::unchecked,
        },
        topics::{Kind, Settings, SettingsByTopic, Topic, effect, format_settings},
    },
    task::ManifestMark,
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
    if !cx.config.accepts_unchecked_topics {
        let is_first_start = review.is_some() && !has_processed(cx.facts.last_offsets()?.values());
        check_readable(cx, found, is_first_start, plan);
    }
    plan.settings = found.clone();
    let (mut early, mut late) = (Vec::new(), Vec::new());
    for topic in &plan.topics {
        let Some(Some(settings)) = found.get(topic.name()) else {
            continue;
        };
        let mut exposures = settings.exposures(topic);
        for exposure in &mut exposures {
            exposure.begins_ms = review.and_then(|review| onset(review, exposure, *now_ms));
        }
        if exposures
            .iter()
            .any(|exposure| exposure.begins_ms.is_none_or(|begins_ms| begins_ms <= *now_ms))
        {
            late.extend(
                (!exposures.iter().all(|e| cx.unrepaired.contains(e))).then(|| (topic.clone(), settings.clone())),
            );
        } else if !exposures.iter().all(|e| cx.unrepaired.contains(e)) || settings.lack_of_room(topic).is_some() {
            // Nothing is lost yet. After the manifest, another instance could not tell that.
            early.push((topic.clone(), settings.clone()));
        }
        plan.found.extend(exposures);
    }
    plan.actions.extend(repair(early));
    let mut recorded = Vec::from_iter(review.iter().flat_map(|review| &review.old.exposures).cloned());
    if let Some(review) = review
        && check_expired_manifest(review, plan, *now_ms)?
    {
        // What it remembered is lost. A compacted changelog that lacks its first offsets has then had the same policy.
        let compacted = plan.topics.iter().filter(|topic| topic.is_compacted_changelog());
        recorded.extend(compacted.map(|topic| Exposure {
            topic: topic.name().clone(),
            danger: Danger::Deletion,
            setting: "cleanup.policy".to_owned(),
            value: "delete".to_owned(),
            begins_ms: None,
            ended_ms: None,
        }));
        recorded.retain(|lost| found.get(&lost.topic).is_some_and(Option::is_some));
    }
    match review.is_some_and(Review::accepts_all) {
        true => plan.warnings.extend(recorded.iter().map(|lost| {
            format!(
                "topology_changes is Always, so no later restore is refused because {} may have lost records: {}",
                lost.topic,
                effect(lost)
            )
        })),
        false => remember(cx, plan, recorded, *now_ms)?,
    }
    Ok(repair(late))
}

/// Refuses a first start that cannot read the settings of its own topics. A later one continues, and stops at any gap.
fn check_readable(cx: Context<'_>, found: &SettingsByTopic, is_first_start: bool, plan: &mut Plan) {
    if is_first_start {
        let of_sources = cx.connectors.source_endpoints().map(|source| source.topic.clone());
        let own = plan.topics.iter().map(|topic| topic.name().clone()).chain(of_sources);
        let unknown = Vec::from_iter(own.filter(|topic| !found.contains_key(topic)));
        // A topic that another instance has just created may only seem unreadable, so a start waits for it.
        let unreadable = found.iter().filter(|(_, settings)| settings.is_none());
        let topics = Vec::from_iter(unreadable.map(|(topic, _)| topic.clone()).chain(unknown));
        plan.actions
            .extend((!topics.is_empty()).then_some(Action::RequireSettings(topics)));
        plan.rejections.extend(unchecked(found).filter(|_| cx.is_dry_run));
    } else if found.values().any(Option::is_none) {
        plan.warnings.push(format!(
            "the settings of the internal topics cannot be read, so one that loses records would go unnoticed; that takes the \
             request DescribeConfigs, and the ACL DESCRIBE_CONFIGS on the topics with the prefix {}-",
            cx.config.application_id
        ));
    }
}

fn repair(found: Vec<(Topic, Settings)>) -> Option<Action> {
    let describe = |(topic, settings): &(Topic, Settings)| {
        let (mut repairs, exposures) = (settings.repairs(topic), settings.exposures(topic));
        let mut effects = Vec::from_iter(exposures.iter().map(effect));
        if let Some(bytes) = settings.lack_of_room(topic) {
            repairs.push(("max.message.bytes".to_owned(), bytes.to_string()));
            effects.push("it has no room for the largest records that it copies".to_owned());
        }
        format!(
            "{} for {}, because {}",
            format_settings(&repairs),
            topic.name(),
            effects.join(", and ")
        )
    };
    let changes = Vec::from_iter(found.iter().map(describe));
    (!found.is_empty()).then_some(Action::RepairTopics { found, changes })
}

/// Sets the topics of the plan. Returns whether the missing changelogs and repartition topics can be created now.
fn list(cx: Context<'_>, review: Option<&Review<'_>>, plan: &mut Plan) -> Known<bool> {
    let (config, counts, history) = (cx.config, &cx.facts.counts, cx.topology.plan().history_plan());
    let (id, layout) = (
        &config.application_id,
        partitioning::layout(cx, plan).unwrap_or_default(),
    );
    plan.topics = Topic::of_topology(cx.topology, &plan.description, config);
    for topic in &mut plan.topics {
        topic.info.partitions = counts.get(topic.name()).copied().unwrap_or(0);
        topic.take_partitions(&layout.missing);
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
    (plan.topics).extend(
        config
            .reports_progress(cx.topology)
            .then(|| Topic::progress(&config.application_id, config)),
    );
    // The leader of a classic group may still reject this topology, and then none of its topics may exist.
    let lacks_topics = review.is_some() && matches!(layout.status, Some((MISSING_INTERNAL_TOPICS, _)));
    Ok(lacks_topics && !(config.group.is_classic() && cx.facts.has_members()?))
}

/// Returns when a setting becomes harmful, if it has kept all that the store needed until a deployment extended its retention.
fn onset(review: &Review<'_>, found: &Exposure, now_ms: i64) -> Option<i64> {
    let mut known = review.cx.unrepaired.iter().chain(&review.old.exposures);
    if let Some(known) = known.find(|known| known.continues_as(found)) {
        return known.begins_ms;
    }
    let [old_ms, new_ms] = [&review.old, review.new].map(|manifest| {
        let mut stores = manifest.stores.values();
        stores
            .find(|store| store.changelog_topic() == Some(&found.topic))?
            .retention_ms()
    });
    let spare_ms = Topic::kept_ms(found)? - old_ms?;
    (spare_ms >= 0 && old_ms < new_ms).then(|| now_ms.saturating_add(spare_ms))
}

/// If retention has deleted the manifest, only the version that has run last may start. Only an ordered topology records
/// which that is, because the offset metadata of any other has the large format of Kafka Streams. Returns whether it has expired.
fn check_expired_manifest(review: &Review<'_>, plan: &mut Plan, now_ms: i64) -> Known<bool> {
    let (facts, topic) = (review.cx.facts, manifest::topic(&review.cx.config.application_id));
    let ordering = review.cx.topology.event_time().ordering_slack();
    plan.manifest_mark = ordering.map(|_| ManifestMark::new(review.new, now_ms));
    let may_have_expired = plan.settings.contains_key(&topic) && matches!(review.stored, StoredManifest::Nothing);
    if !may_have_expired || facts.bounds(&topic)?.all(|(_, range)| range.start == 0) {
        return Ok(false);
    }
    let message = format!(
        "retention has deleted the manifest from {topic}, so this start cannot detect a change that the state does not allow"
    );
    let last = ManifestMark::latest(facts.last_offsets()?.values().map(|offset| &*offset.metadata));
    match last.zip(plan.manifest_mark) {
        Some((last, own)) if last.agrees_with(own) => {}
        Some(_) if !review.accepts_all() => {
            let error = changed(format!(
                "{message}, and the stores or topics differ from those of the previous version"
            ));
            plan.rejections.push(error.advised(
                "set cleanup.policy=compact for that topic, and start the previous version once, which records the manifest \
                 again; or accept the risk with topology_changes(TopologyChanges::Always) for one deployment",
            ));
        }
        _ => (plan.warnings).push(format!(
            "{message}; if an operator with state has changed, rebuild that state"
        )),
    }
    Ok(true)
}

/// Keeps each exposure that has removed a record or still can, until such a record is no longer needed.
fn remember(cx: Context<'_>, plan: &mut Plan, mut recorded: Vec<Exposure>, now_ms: i64) -> Known {
    let (found, current) = (&plan.settings, &plan.found);
    recorded.retain(|exposure| found.contains_key(&exposure.topic));
    (cx.facts).require_bounds(recorded.iter().chain(current).map(|exposure| &exposure.topic))?;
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
        if exposure.begins_ms.is_none_or(|begins_ms| begins_ms <= now_ms) && may_have_harmed(exposure)? {
            plan.exposures.insert(exposure.clone());
        }
    }
    plan.exposures.extend(cx.unrepaired.iter().cloned());
    plan.exposures.retain(|exposure| {
        let time = now_ms.max(exposure.begins_ms.filter(|_| exposure.ended_ms.is_none()).unwrap_or(0));
        plan.topics
            .iter()
            .any(|topic| topic.is_harmed_by(exposure, time, i64::MAX))
    });
    Ok(())
}
