//! Compares this version's *manifest* (its stores, their settings and its internal topics) with the stored manifest. An
//! incompatible change rejects the deployment only if the cluster has data that the change would harm.

use super::{CHANGES_DISABLED, Context, Plan, changed, format_list, risks, takeover};
use crate::{
    cluster::{GroupDescription, internal::derivation::all_inputs},
    config::TopologyChanges,
    dsl::internal::{
        HistoryPlan,
        manifest::{Change, Changelog, Manifest, Risk, Shift, Verdict, compare},
    },
    runtime::{
        io::manifests::StoredManifest,
        shared::preparations::{incomplete_source_error, non_rolling_change},
        startup::facts::{Known, Unknown, has_processed},
    },
    task::order::HistoryPhase,
};

const OVERRIDE_ADVICE: &str =
    "apply the remedy, or accept the consequence with topology_changes(TopologyChanges::Always) for one deployment";

pub(super) struct Review<'a> {
    pub(super) cx: Context<'a>,
    pub(super) stored: &'a StoredManifest,
    /// The stored manifest, plus the internal topics that the streams group lists.
    pub(super) old: Manifest,
    pub(super) new: &'a Manifest,
    pub(super) changes: Vec<Change>,
}

impl<'a> Review<'a> {
    pub(super) fn new(cx: Context<'a>) -> Known<Self> {
        let (stored, id) = (
            cx.facts.manifest.as_ref().ok_or(Unknown::Manifest)?,
            &cx.config.application_id,
        );
        let (mut old, new) = (stored.get().cloned().unwrap_or_default(), cx.manifest);
        complete_from_group(&mut old, cx.facts.group.as_ref(), id);
        Ok(Self {
            cx,
            stored,
            changes: compare(&old, new),
            old,
            new,
        })
    }

    pub(super) fn has_manifest(&self) -> bool {
        self.stored.get().is_some()
    }

    pub(super) fn has_other_topics(&self) -> bool {
        self.old.internal_topics() != self.new.internal_topics()
    }

    pub(super) fn accepts_all(&self) -> bool {
        self.cx.config.topology_changes == TopologyChanges::Always
    }

    /// Accepts or rejects each change.
    pub(super) fn judge(&self, plan: &mut Plan) -> Known {
        let Context { config, facts, .. } = self.cx;
        if config.topology_changes == TopologyChanges::Never && self.has_other_topics() && self.has_manifest() {
            let all = format_list(self.changes.iter().map(|change| &change.what));
            plan.rejections.push(changed(format!("{CHANGES_DISABLED}: {all}")));
        }
        plan.keep_names = Shift::between(&self.old, self.new).call();
        let non_rolling_change = self.non_rolling_change();
        // Count the members before looking at the data. A member that leaves meanwhile may write more first.
        if let Some(Change { what, .. }) = non_rolling_change
            && facts.has_members()?
        {
            let message = format!(
                "{what}: the previous version is running or was killed less than a minute ago, and its results could be lost"
            );
            let error = changed(message).advised("stop all its instances, then start this version");
            plan.wait.get_or_insert((error, config.startup_timeout));
        } else if non_rolling_change.is_some() {
            plan.empty_group = Some(facts.offsets()?.clone());
        }
        self.check_removed_history(plan)?;
        self.check_added_stores(plan)?;
        let at_risk = self
            .changes
            .iter()
            .filter(|change| matches!(change.verdict, Verdict::Rejected { .. }));
        facts.require_bounds(at_risk.filter_map(|change| self.old.stores.get(&change.name)?.changelog_topic()))?;
        self.changes
            .iter()
            .try_for_each(|change| self.judge_change(change, plan))?;
        // Without a stored manifest, most changes are not real. The group just does not know these details.
        if !self.has_manifest() && (!self.has_other_topics() || self.old == Manifest::default()) {
            plan.changes.clear();
        }
        takeover::check(self, plan)?;
        takeover::check_emitted(self, plan)
    }

    fn judge_change(&self, change: &Change, plan: &mut Plan) -> Known {
        let Change { name, what, verdict } = change;
        match verdict {
            Verdict::Compatible => plan.changes.push(change.to_string()),
            Verdict::Migrated(how) => {
                plan.changes.push(change.to_string());
                plan.migrations.push((name.clone(), how));
            }
            Verdict::Rejected { .. } if self.accepts_all() => {
                plan.warnings
                    .push(format!("accepted because topology_changes is Always: {change}"));
            }
            Verdict::Rejected { risk, loss, remedy } => match risks::find(self, plan, name, *risk)? {
                Some(found) => {
                    let mut message = format!("{what}: {loss} ({found}). Remedy: {remedy}");
                    if self.old.exact && !self.new.exact {
                        message = self.cx.topology.plan().with_builder_location(message);
                    }
                    let error = changed(message).advised(OVERRIDE_ADVICE);
                    let is_topic = self.old.repartition_topics.contains(name) || self.new.history.contains_key(name);
                    let is_store = !is_topic && *risk != Risk::LaterResults;
                    plan.rejections
                        .push(if is_store { error.store(&**name) } else { error });
                }
                None => {
                    plan.assumes_no_other_version |= *risk == Risk::Conflict;
                    plan.changes.push(format!("{what}; no data is affected"));
                }
            },
        }
        Ok(())
    }

    pub(super) fn non_rolling_change(&self) -> Option<&Change> {
        if self.accepts_all() || !self.has_manifest() {
            return None;
        }
        non_rolling_change(&self.old, self.new, &self.changes)
    }

    /// Rejects a table that would be restored from a source topic with fewer rows than its changelog.
    pub(super) fn check_source_tables(&self, plan: &mut Plan) -> Known {
        let facts = self.cx.facts;
        for store in self.cx.topology.all_stores().filter(|_| !self.accepts_all()) {
            let changelog = self
                .old
                .stores
                .get(&*store.spec.name)
                .and_then(|old| old.changelog_topic());
            if let Some(source) = store.source_changelog.as_deref().map(str::to_owned)
                && facts.has_records(changelog)?
                && let Some((partition, range)) = facts.bounds(&source)?.find(|(_, range)| range.start > 0)
                && !*facts.only_compacts.get(&source).ok_or(Unknown::CleanupPolicy(source))?
            {
                plan.rejections
                    .push(incomplete_source_error(&store.spec.name, partition, range.start));
            }
        }
        Ok(())
    }

    /// Rejects an added store whose changelog has rows that the manifest does not know, as after a return from Kafka Streams.
    fn check_added_stores(&self, plan: &mut Plan) -> Known {
        let is_added = |name: &String| !self.old.stores.contains_key(name) && !self.old.retired.contains_key(name);
        let stores =
            (self.new.stores.iter()).filter(|(name, _)| self.has_manifest() && !self.accepts_all() && is_added(name));
        let changelogs = Vec::from_iter(stores.filter_map(|(name, store)| Some((name, store.changelog_topic()?))));
        (self.cx.facts).require_bounds(changelogs.iter().map(|(_, topic)| *topic))?;
        for (name, topic) in changelogs {
            if self.cx.facts.has_records(Some(topic))? {
                let message = format!(
                    "the store {name} is new, but its changelog has rows from an earlier run, which may not match the input \
                     that has been processed. Remedy: delete the topic {topic}"
                );
                plan.rejections
                    .push(changed(message).store(&**name).advised(OVERRIDE_ADVICE));
            }
        }
        Ok(())
    }

    /// Rejects the removal of a topic's history during a warm start, which only the previous version can finish.
    fn check_removed_history(&self, plan: &mut Plan) -> Known {
        let removed = self
            .old
            .history
            .keys()
            .find(|topic| !self.new.history.contains_key(*topic));
        let Some(topic) = removed.filter(|_| !self.accepts_all()) else {
            return Ok(());
        };
        let history = HistoryPlan::prefix(&self.cx.config.application_id) + topic;
        let (inputs, offsets) = (all_inputs(&plan.description), self.cx.facts.offsets()?);
        let mut own = offsets
            .values()
            .filter(|o| inputs.iter().any(|input| *input == *o.partition.topic));
        let has_begun = has_processed(offsets.values()) && offsets.keys().any(|p| *p.topic == history);
        if has_begun && !own.all(|o| HistoryPhase::of_offset(&o.metadata) == Some(HistoryPhase::Done)) {
            let error = changed(format!(
                "the topic {topic} has no history any more, but the warm start is not complete, so records would be \
                 lost or counted twice"
            ));
            plan.rejections
                .push(error.advised("run the previous version until it is ready, or run `millstream reset`"));
        }
        Ok(())
    }
}

/// Adds the internal topics of a streams group to `manifest`. If no manifest was recorded, only the group knows them.
fn complete_from_group(manifest: &mut Manifest, group: Option<&GroupDescription>, application_id: &str) {
    let topology = group.and_then(|group| group.topology.as_ref());
    for subtopology in topology.iter().flat_map(|topology| &topology.subtopologies) {
        let repartitioned = &subtopology.repartition_source_topics;
        manifest
            .repartition_topics
            .extend(repartitioned.iter().map(|topic| topic.name.clone()));
        for topic in &subtopology.state_changelog_topics {
            let name = topic
                .name
                .strip_prefix(application_id)
                .and_then(|name| name.strip_prefix('-'));
            let name = name
                .and_then(|name| name.strip_suffix("-changelog"))
                .unwrap_or(&topic.name);
            let policy = topic.configs.iter().find(|(name, _)| name == "cleanup.policy");
            let changelog = Changelog {
                topic: topic.name.clone(),
                cleanup_policy: policy.map(|(_, value)| value.clone()).unwrap_or_default(),
            };
            manifest.include(name, changelog, !repartitioned.is_empty());
        }
    }
}
