//! Decides what a start does, or why it is rejected. Planning is a pure function of the application and the [`Facts`].

mod access;
mod actions;
mod backfills;
mod group;
mod keys;
mod offset_metadata;
mod partitioning;
mod producers;
mod record;
mod report;
mod returning;
mod review;
mod risks;
mod takeover;
mod topics;

pub(super) use access::Access;

use crate::dsl::internal::IntoOrdered;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

pub(super) use actions::Action;
pub use report::DeploymentPlan;
use review::Review;

use super::{
    facts::{Facts, Known, Unknown},
    session::Offsets,
    version::Registration,
};
use crate::{
    cluster::internal::{TopologyDescription, derivation::declare_existing},
    config::StreamsConfig,
    dsl::{
        internal::{
            changes::feature_sources,
            manifest::{Exposure, Manifest},
        },
        topology::Topology,
    },
    error::{Error, ErrorKind},
    runtime::{
        connectors::ConnectorSetup,
        shared::topology::{describe, external_names},
        topics::{SettingsByTopic, Topic},
    },
    task::ManifestMark,
};

const CHANGES_DISABLED: &str = "topology_changes is set to Never";
const MAX_LISTED: usize = 8;

/// The input of planning.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub(super) topology: &'a Topology,
    pub(super) manifest: &'a Manifest,
    pub(super) config: &'a StreamsConfig,
    pub(super) connectors: &'a ConnectorSetup,
    pub(super) version: Option<&'a Registration>,
    /// The harmful settings that this start has failed to repair.
    pub(super) unrepaired: &'a [Exposure],
    pub(super) facts: &'a Facts,
    /// A dry run plans on where a start would wait, and foresees what a start leaves to the group and the tasks.
    pub(super) is_dry_run: bool,
}

pub(super) struct Plan {
    /// The topology to run.
    pub(super) topology: Topology,
    /// The description to join with. Repartition topics whose input has grown keep their partition count.
    pub(super) description: TopologyDescription,
    /// The writes, in order. They apply only without `rejections` and `wait`.
    pub(super) actions: Vec<Action>,
    pub(super) rejections: Vec<Error>,
    /// Why other instances must stop first, and how long to wait for that.
    pub(super) wait: Option<(Error, Duration)>,
    /// If a change rules out a rolling upgrade, the offsets of the empty group with which it was accepted.
    pub(super) empty_group: Option<Offsets>,
    /// Whether a change is accepted only because its store is empty and the group has no members.
    pub(super) assumes_no_other_version: bool,
    /// The generation of the stored manifest, or zero.
    pub(super) generation: u64,
    /// See `Manifest::whole_since`.
    pub(super) whole_since: BTreeMap<String, i64>,
    /// All internal topics.
    pub(super) topics: Vec<Topic>,
    /// Their settings, and the harmful ones among them.
    pub(super) settings: SettingsByTopic,
    pub(super) found: Vec<Exposure>,
    /// Lets a later start recognize this version without the stored manifest.
    pub(super) manifest_mark: Option<ManifestMark>,
    /// See `Manifest::exposures`.
    pub(super) exposures: BTreeSet<Exposure>,
    /// The accepted changes.
    pub(super) changes: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// The call of `keep_names` that would undo a shift of generated names.
    keep_names: Option<String>,
    /// Each store that its tasks migrate, with the way in which they do.
    migrations: Vec<(String, &'static str)>,
    moved_stores: Vec<String>,
}

pub(super) fn plan(cx: Context<'_>) -> Known<Plan> {
    let mut plan = Plan {
        topology: cx.topology.clone(),
        description: (*describe(cx.topology, cx.config)).clone(),
        actions: Vec::from_iter((!cx.connectors.is_empty()).then_some(Action::CreateConnectorTopics)),
        rejections: cx.connectors.missing_partitions(&cx.facts.counts).collect(),
        wait: None,
        empty_group: None,
        assumes_no_other_version: false,
        generation: 0,
        whole_since: BTreeMap::new(),
        topics: Vec::new(),
        settings: SettingsByTopic::new(),
        found: Vec::new(),
        manifest_mark: None,
        exposures: BTreeSet::new(),
        changes: Vec::new(),
        warnings: Vec::new(),
        keep_names: None,
        migrations: Vec::new(),
        moved_stores: Vec::new(),
    };
    let topic_settings = (cx.facts.unsuitable_settings.clone()).ok_or(Unknown::UnsuitableSettings)?;
    for message in cx.connectors.warnings().chain(topic_settings) {
        plan.add_hazard(ErrorKind::Configuration, message);
    }
    offset_metadata::check(cx, &mut plan)?;
    declare_existing(&mut plan.description, |topic| partitioning::count_to_keep(cx, topic));
    partitioning::declare_reply_topics(cx, &mut plan);
    partitioning::check_keyed_inputs(cx, &mut plan)?;
    let group_changes = group::compare(cx, &mut plan);
    // While the previous version runs, it may still process the data that a change would put at risk.
    if plan.wait.is_some() && !cx.is_dry_run {
        return Ok(plan);
    }
    let placement = cx.facts.placement.as_ref().ok_or(Unknown::Placement)?;
    // Each unknown fact repeats the work before it, so ask for these before the expensive checks.
    let unconvertible = cx.facts.unconvertible.as_ref().ok_or(Unknown::Unconvertible)?;
    let histories = cx.facts.histories.as_ref().ok_or(Unknown::Histories)?;
    plan.topology = placement.topology.clone();
    producers::check(cx, &mut plan)?;
    let review = cx.facts.can_describe_group.then(|| Review::new(cx)).transpose()?;
    let repair = topics::check(cx, review.as_ref(), &mut plan)?;
    if let Some(review) = review {
        review.judge(&mut plan)?;
        plan.rejections.extend_from_slice(cx.facts.backlog(cx.topology)?);
        group::prepare(&review, group_changes, &mut plan)?;
        let corrections = returning::correct_offsets(&review, &mut plan)?;
        record::record_manifest(&review, &mut plan)?;
        keys::request_move(cx, placement, &corrections, &mut plan)?;
        if cx.is_dry_run || plan.replaces_version() {
            partitioning::check_internal_topics(cx, &mut plan);
            review.check_source_tables(&mut plan)?;
            keys::check_encodings(&review, &mut plan)?;
        }
        backfills::check(&review, placement, &corrections, &mut plan)?;
    }
    plan.actions.extend(repair);
    keys::check_placement(cx, placement, unconvertible, &mut plan);
    plan.actions
        .push(Action::RequestOutputTopics(output_topics(cx.topology)));
    let dead_letters = dead_letter_topics(cx);
    if !dead_letters.is_empty() {
        plan.actions.insert(0, Action::RequireDeadLetterTopics(dead_letters));
    }
    for (topic, verdict) in histories {
        plan.rejections.extend(verdict.clone().err());
        plan.actions.push(Action::LoadHistory(topic.clone()));
    }
    Ok(plan)
}

/// Returns the remedy for every change that the existing state does not allow.
fn common_remedy(rejections: &[Error]) -> Option<&'static str> {
    let is_change = |error: &Error| matches!(error.kind(), ErrorKind::TopologyChanged | ErrorKind::PartitionsAdded);
    rejections.iter().any(is_change).then_some(
        "to make any change with recomputed state, run the previous version with exact() and journal(), start this one \
         under a new application ID with follow(), and run `millstream promote` (docs/versions.md)",
    )
}

impl Plan {
    /// Returns all reasons for a rejection as one error.
    pub(super) fn rejection(&self) -> Option<Error> {
        let (first, others) = self.rejections.split_first()?;
        let mut all = others.iter().fold(first.clone(), Error::and);
        let remedies = self
            .shift_advice()
            .into_iter()
            .chain(common_remedy(&self.rejections).map(str::to_owned));
        for remedy in remedies {
            let remedy = Error::new(all.kind(), remedy).advised(all.advice());
            all = all.and(&remedy);
        }
        Some(match all.kind() {
            ErrorKind::TopologyChanged => all.after("the deployment is rejected"),
            _ => all,
        })
    }

    pub(super) fn shift_advice(&self) -> Option<String> {
        let call = self.keep_names.as_ref()?;
        Some(format!(
            "generated names have shifted; if these are the same operators, put this before the first source, in place of an \
             earlier such call: {call}"
        ))
    }

    /// Whether it loads a history for rolling features. Only a further plan can record where that begins.
    pub(super) fn loads_features(&self) -> bool {
        let feeds = |topic: &str| feature_sources(&self.topology).any(|(_, source)| **source.name() == *topic);
        self.actions
            .iter()
            .any(|action| matches!(action, Action::LoadHistory(topic) if feeds(topic)))
    }

    /// Reports a possible wrong result. It rejects an exact topology, and is a warning otherwise.
    fn add_hazard(&mut self, kind: ErrorKind, message: String) {
        match self.topology.event_time().is_exact() {
            true => self.rejections.push(Error::new(kind, message)),
            false => self.warnings.push(message),
        }
    }

    fn rejects(&self, store: &str) -> bool {
        (self.rejections.iter()).any(|error| error.context().store.as_deref() == Some(store))
    }

    /// Returns whether the actions so far supersede a version that has run. Otherwise a check may be left to the group
    /// or the tasks, because nothing would have to be undone.
    fn replaces_version(&self) -> bool {
        self.actions.iter().any(|action| match action {
            Action::RecordManifest { unrecorded, .. } => unrecorded.manifest.generation > 1,
            _ => matches!(action, Action::RecreateGroup { .. }),
        })
    }
}

fn output_topics(topology: &Topology) -> Vec<String> {
    let sinks = topology.subtopologies().iter().flat_map(|s| &s.sinks);
    let mut topics: Vec<String> = external_names(sinks).collect();
    topics.extend(
        topology
            .plan()
            .dead_letter_topics()
            .iter()
            .map(|(topic, _)| topic.to_string()),
    );
    topics.sort();
    topics.dedup();
    topics
}

fn dead_letter_topics(cx: Context<'_>) -> Vec<String> {
    let of_sources = cx.topology.plan().dead_letter_topics().into_iter();
    let all = of_sources
        .map(|(topic, _)| topic)
        .chain(cx.config.handlers.dead_letter_topic.clone());
    Vec::from_iter(all.map(|topic| topic.to_string()).into_set())
}

fn changed(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::TopologyChanged, message)
}

fn format_list<'a>(sentences: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = sentences.len().saturating_sub(MAX_LISTED);
    let mut list: Vec<String> = sentences.take(MAX_LISTED).cloned().collect();
    list.extend((more > 0).then(|| format!("and {more} more")));
    list.join("; ")
}
