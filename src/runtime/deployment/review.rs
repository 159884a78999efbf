//! Compares this version's *manifest* (its stores, their settings and its internal topics) with the stored manifest. An
//! incompatible change rejects the deployment only if the cluster has data that the change would harm.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
};

use super::{
    AttemptResult, CHANGES_DISABLED, ClusterAdmin, Deployment, Failure, REQUEST_TIMEOUT, ReviewedManifest,
    backfills::BackfillDryRun,
    manifests::{StoredManifest, UnrecordedManifest},
    returning::{MetadataCorrection, corrections},
    scan::{Ranges, Scan},
};
use crate::{
    cluster::{
        Cluster, GroupDescription, OffsetToCommit, TopologyDescription,
        codes::UNSUPPORTED_VERSION,
        derivation::{all_inputs, derive},
    },
    config::{StreamsConfig, TopologyChanges},
    dsl::{
        engine::{RawRecord, Topology},
        topology::manifest::{self, Change, Changelog, Manifest, Retired, Risk, Store, Verdict, compare},
        topology::{HistoryPlan, changes},
    },
    error::{Error, ErrorKind},
    runtime::hash,
    state::StoreKind,
    task::{
        CommittedMetadata, Pending, held_records,
        order::{HistoryPhase, is_marker, processed_below},
        partition_of,
    },
};

/// The number of records that are sampled at the end of each changelog partition. The count of unread records also
/// stops at this number.
const SAMPLE_RECORDS: i64 = 10_000;
const MAX_LISTED: usize = 8;

pub(super) struct Review {
    config: Arc<StreamsConfig>,
    cluster: Arc<dyn Cluster>,
    topology: Topology,
    description: Arc<TopologyDescription>,
    stored: StoredManifest,
    /// The stored manifest, plus the internal topics that the streams group lists.
    old: Manifest,
    new: Manifest,
    changes: Vec<Change>,
    /// The cached result of `find_non_rolling_change`: a change that rules out a rolling upgrade.
    non_rolling_change: Option<Change>,
    /// The number of entries of `changes` that have been examined. `run` resumes there when it is called again.
    examined_count: usize,
    /// For each rejected change, the name of its store or topic and the explanation.
    rejections: Vec<(String, String)>,
    /// The number of group members. It is known from the start in a streams group, and otherwise fetched on demand.
    members: Option<usize>,
    offsets: Option<Vec<OffsetToCommit>>,
    /// The corrections of the offset metadata. Once they are computed, they are also applied to `offsets`.
    corrections: Option<Vec<MetadataCorrection>>,
    /// The scan for the current change, and hashes of the rows that it has found.
    scan: Option<(Scan, HashSet<u64>)>,
    /// The index of the next sub-topology for `check_backfills`, which checks that new operators can receive old rows.
    next_backfill_check: usize,
    /// The number of rows in the changelogs of `suppress` that have been scanned.
    suppress_row_counts: BTreeMap<String, usize>,
    /// Whether a change was accepted only because the store is empty and the group has no members.
    pub(super) assumes_no_other_version: bool,
}

impl Review {
    pub(super) fn new(deployment: &Deployment, stored: StoredManifest) -> Self {
        let (config, group) = (&deployment.config, deployment.group.as_ref());
        let mut old = match &stored {
            StoredManifest::Manifest(manifest) => manifest.clone(),
            _ => Manifest::default(),
        };
        complete_from_group(&mut old, group, &config.application_id);
        let mut review = Self {
            config: config.clone(),
            cluster: deployment.cluster.clone(),
            topology: deployment.topology.clone(),
            description: deployment.description.clone(),
            stored,
            changes: compare(&old, &deployment.manifest),
            old,
            new: deployment.manifest.clone(),
            non_rolling_change: None,
            examined_count: 0,
            rejections: Vec::new(),
            members: (!config.group.is_classic()).then(|| group.map_or(0, |group| group.members)),
            offsets: None,
            corrections: None,
            scan: None,
            next_backfill_check: 0,
            suppress_row_counts: BTreeMap::new(),
            assumes_no_other_version: false,
        };
        review.non_rolling_change = review.find_non_rolling_change().cloned();
        review
    }

    /// Returns the generation of the stored manifest, or zero.
    pub(super) fn generation(&self) -> u64 {
        self.old.generation
    }

    /// Runs the review. Returns the manifest to record, or `None` if it is already stored, unneeded or inaccessible.
    pub(super) fn run(&mut self, admin: &mut ClusterAdmin<'_>) -> AttemptResult<Option<ReviewedManifest>> {
        let policy = self.config.topology_changes;
        let has_other_topics = self.old.internal_topics() != self.new.internal_topics();
        if policy == TopologyChanges::Never && has_other_topics && matches!(self.stored, StoredManifest::Manifest(_)) {
            let all = format_list(self.changes.iter().map(|change| &change.what));
            return Err(Failure::Fatal(Error::new(
                ErrorKind::TopologyChanged,
                format!("{CHANGES_DISABLED}: {all}"),
            )));
        }
        // Count the members before looking at the data. A member that leaves during the review may write more first.
        let overlap = match self.non_rolling_change.clone() {
            Some(change) if self.count_members(admin)? > 0 => Some(change),
            _ => None,
        };
        self.check_removed_history(admin)?;
        while let Some(change) = self.changes.get(self.examined_count).cloned() {
            if let Verdict::Rejected { risk, loss, remedy } = &change.verdict {
                let found = match policy {
                    TopologyChanges::Always => None,
                    _ => self.describe_data_at_risk(admin, &change.name, *risk)?,
                };
                let sentence = |found| format!("{}: {loss} ({found}). Remedy: {remedy}", change.what);
                self.rejections
                    .extend(found.map(|found| (change.name.clone(), sentence(found))));
            }
            self.examined_count += 1;
        }
        if let Some((name, _)) = self.rejections.first() {
            let message = format!(
                "the deployment is rejected: {}",
                Vec::from_iter(self.rejections.iter().map(|(_, why)| why.as_str())).join("; ")
            );
            let error = Error::new(ErrorKind::TopologyChanged, message).advised(
                "apply the remedy, or accept the consequence with topology_changes(TopologyChanges::Always) for one deployment",
            );
            return Err(Failure::Fatal(
                match self.old.repartition_topics.contains(name) || self.new.history.contains_key(name) {
                    true => error,
                    false => error.store(name.as_str()),
                },
            ));
        }
        if let Some(change) = overlap {
            let message = format!(
                "{}: the previous version is running or was killed less than a minute ago, and its results could be lost",
                change.what
            );
            let error = Error::new(ErrorKind::TopologyChanged, message);
            return Err(Failure::Retriable(
                error.advised("stop all its instances, then start this version"),
            ));
        }
        self.correct_offsets(admin)?;
        if policy != TopologyChanges::Always && !self.changes.is_empty() {
            self.check_backfills(admin)?;
        }
        self.manifest_to_record(admin, has_other_topics)
    }

    /// Returns a change that rules out a rolling upgrade. Such a change is safe only if the previous version writes
    /// nothing more and is never assigned a task again.
    fn find_non_rolling_change(&self) -> Option<&Change> {
        if self.config.topology_changes == TopologyChanges::Always
            || !matches!(self.stored, StoredManifest::Manifest(_))
        {
            return None;
        }
        let mut rollback = compare(&self.new, &self.old);
        rollback.retain(|change| {
            matches!(
                change.verdict,
                Verdict::Rejected {
                    risk: Risk::OpenWindows,
                    ..
                }
            ) && self.old.stores.contains_key(&change.name)
        });
        self.changes.iter().find(|change| match change.verdict {
            // `describe_history_conflict` checks for running members itself.
            Verdict::Rejected { risk, .. } => !matches!(risk, Risk::ProcessedInput | Risk::LoadedHistory),
            _ => rollback.iter().any(|back| back.name == change.name),
        })
    }

    pub(super) fn log_changes(&self) {
        let has_other_topics = self.old.internal_topics() != self.new.internal_topics();
        // Without a stored manifest, most reported changes are not real. The group just does not know these details.
        let is_informative =
            matches!(self.stored, StoredManifest::Manifest(_)) || (has_other_topics && self.old != Manifest::default());
        for change in self.changes.iter().filter(|_| is_informative) {
            match (&change.verdict, self.config.topology_changes) {
                (Verdict::Rejected { .. }, TopologyChanges::Always) => {
                    tracing::warn!("accepted because topology_changes is Always: {change}");
                }
                (Verdict::Rejected { .. }, _) => tracing::info!("{}; no data is affected", change.what),
                (verdict, _) => tracing::info!(verdict = verdict.name(), "{change}"),
            }
        }
    }

    fn correct_offsets(&mut self, admin: &mut ClusterAdmin<'_>) -> AttemptResult {
        let adds_stores = self.new.stores.keys().any(|name| !self.old.stores.contains_key(name));
        if self.corrections.is_some() || !adds_stores || !matches!(self.stored, StoredManifest::Manifest(_)) {
            return Ok(());
        }
        let (is_alone, mut offsets) = (self.count_members(admin)? == 0, self.fetch_offsets(admin)?.to_vec());
        let found = corrections(admin, &self.topology, (&self.old, &self.new), &offsets, is_alone)?;
        for (offset, metadata) in &found {
            if let Ok(index) = offsets.binary_search_by(|other| other.partition.cmp(&offset.partition)) {
                offsets[index].metadata.clone_from(metadata);
            }
        }
        (self.offsets, self.corrections) = (Some(offsets), Some(found));
        Ok(())
    }

    fn check_backfills(&mut self, admin: &mut ClusterAdmin<'_>) -> AttemptResult {
        self.fetch_offsets(admin)?;
        let topology = self.topology.clone();
        while let Some(subtopology) = topology.subtopologies().get(self.next_backfill_check) {
            let buffers = subtopology
                .stores
                .iter()
                .filter(|store| matches!(store.spec.kind, StoreKind::Suppress));
            let mut buffers =
                buffers.filter_map(|store| Some(store.changelog.as_ref()?.full_name(&self.config.application_id)));
            let unscanned = buffers.find(|topic| !self.suppress_row_counts.contains_key(topic));
            if self.scan.is_none() {
                let dry_run = BackfillDryRun {
                    topology: &topology,
                    config: &self.config,
                    offsets: self.offsets.as_deref().unwrap_or_default(),
                    rows: &self.suppress_row_counts,
                    rows_move: false,
                };
                let Some(error) = dry_run.find_backfill_error(admin, subtopology)? else {
                    self.next_backfill_check += 1;
                    continue;
                };
                if unscanned.is_none() {
                    return Err(Failure::Fatal(error));
                }
            }
            // The error may be due to a `suppress` buffer that is in fact empty. Count its rows, then check again.
            if let Some(topic) = unscanned {
                let rows = self.count_rows(admin, &topic, None)?;
                self.suppress_row_counts.insert(topic, rows);
            }
        }
        Ok(())
    }

    /// Rejects the removal of a topic's history during a warm start, which only the previous version can finish.
    fn check_removed_history(&mut self, admin: &mut ClusterAdmin<'_>) -> AttemptResult {
        let removed = self
            .old
            .history
            .keys()
            .find(|topic| !self.new.history.contains_key(*topic));
        let Some(topic) = removed
            .filter(|_| self.config.topology_changes != TopologyChanges::Always)
            .cloned()
        else {
            return Ok(());
        };
        let history = HistoryPlan::prefix(&self.config.application_id) + &topic;
        let (inputs, offsets) = (all_inputs(&self.description), self.fetch_offsets(admin)?);
        let mut own = offsets
            .iter()
            .filter(|o| inputs.iter().any(|input| *input == *o.partition.topic));
        let has_begun = has_processed(offsets) && offsets.iter().any(|o| *o.partition.topic == history);
        if !has_begun || own.all(|o| HistoryPhase::of_offset(&o.metadata) == Some(HistoryPhase::Done)) {
            return Ok(());
        }
        let message = format!(
            "the deployment is rejected: the topic {topic} has no history any more, but the warm start is not complete, so \
             records would be lost or counted twice"
        );
        let error = Error::new(ErrorKind::TopologyChanged, message);
        Err(Failure::Fatal(error.advised(
            "run the previous version until it is ready, or run `millstream reset`",
        )))
    }

    /// Returns why a source topic cannot get a new warm-start history or cut-over time, or `None` if it can.
    fn describe_history_conflict(
        &mut self,
        admin: &mut ClusterAdmin<'_>,
        source: &str,
        risk: Risk,
    ) -> AttemptResult<Option<String>> {
        let topic = HistoryPlan::prefix(&self.config.application_id) + source;
        let is_loaded = admin.bounds(&topic)?.iter().any(|(_, (_, end))| *end > 0);
        let is_known = matches!(self.stored, StoredManifest::Manifest(_));
        let offsets = self.fetch_offsets(admin)?;
        // The application already uses this history: its removal was rolled back, or the manifest is missing. The
        // history loader checks the cut-over time in that case.
        if risk == Risk::ProcessedInput && offsets.iter().any(|o| *o.partition.topic == topic) {
            return Ok(None);
        }
        Ok(if has_processed(offsets) {
            Some("the application has processed input".to_owned())
        } else if risk == Risk::LoadedHistory && is_loaded {
            Some(format!("{topic} is not empty"))
        } else {
            (is_known && self.count_members(admin)? > 0).then(|| "the other version is running".to_owned())
        })
    }

    fn manifest_to_record(
        &mut self,
        admin: &mut ClusterAdmin<'_>,
        has_other_topics: bool,
    ) -> AttemptResult<Option<ReviewedManifest>> {
        let is_stateless =
            self.new.internal_topics().is_empty() && self.new.stores.is_empty() && self.new.history.is_empty();
        let may_be_rejected = match &self.stored {
            StoredManifest::Manifest(stored) if stored.agrees_with(&self.new) => return Ok(None),
            // Record a change that rules out a rolling upgrade immediately. Otherwise the next instance of this version
            // would compare itself with the old manifest, and wait for this instance to leave.
            StoredManifest::Manifest(_) => has_other_topics && self.non_rolling_change.is_none(),
            _ if is_stateless && self.old.stores.is_empty() => return Ok(None),
            StoredManifest::Nothing => self.count_members(admin)? > 0,
            StoredManifest::Forbidden => {
                let topic = manifest::topic(&self.config.application_id);
                tracing::warn!(
                    topic,
                    "could not read the manifest, so changed operator settings go unnoticed; grant the ACLs CREATE, READ \
                     and WRITE on the topic"
                );
                return Ok(None);
            }
        };
        let mut manifest = self.new.clone();
        manifest.generation = self.old.generation.saturating_add(1);
        manifest.reads_compact_offsets = self.old.reads_compact_offsets || self.may_use_compact_offsets(admin)?;
        manifest.retired = self.old.retired.clone();
        for (name, store) in self.old.stores.clone() {
            if store.changelog.is_some() && !self.new.stores.contains_key(&name) {
                let offsets = self.input_offset_sum(admin, &store)?;
                manifest.retired.insert(name, Retired { store, offsets });
            }
        }
        // A store is *retired* if it was removed while its changelog still has rows. A store that is added again
        // without a changelog stays retired, in case it gets its changelog back.
        let is_logged = |name: &String| self.new.stores.get(name).is_some_and(|store| store.changelog.is_some());
        let mut retired = BTreeMap::new();
        for (name, entry) in manifest.retired.into_iter().filter(|(name, _)| !is_logged(name)) {
            if has_rows(admin, &entry.store)? {
                retired.insert(name, entry);
            }
        }
        manifest.retired = retired;
        let awaits_tasks = may_be_rejected && self.config.group.is_classic();
        let changed_changelogs = self
            .changes
            .iter()
            .filter_map(|change| self.old.stores.get(&change.name));
        let changed_changelogs = changed_changelogs.filter_map(Store::changelog_topic).cloned().collect();
        let has_run_before = self.generation() == 0 && has_processed(self.fetch_offsets(admin)?);
        Ok(Some(ReviewedManifest {
            unrecorded: UnrecordedManifest {
                manifest,
                has_run_before,
            },
            awaits_tasks,
            changed_changelogs,
            corrections: self.corrections.clone().unwrap_or_default(),
        }))
    }

    /// Returns whether the compact format of offset metadata may be enabled. Earlier releases cannot read it. Such a
    /// release may still be in the group, or may come back if the deployment of the first manifest is rolled back.
    fn may_use_compact_offsets(&mut self, admin: &mut ClusterAdmin<'_>) -> AttemptResult<bool> {
        let (is_alone, has_manifest) = (self.count_members(admin)? == 0, self.generation() > 0);
        let offsets = self.fetch_offsets(admin)?;
        let has_started = offsets.iter().any(|o| CommittedMetadata::is_compact(&o.metadata));
        Ok(has_started || (is_alone && (has_manifest || offsets.is_empty())))
    }

    /// Describes the data that the change to the store or topic `name` would harm. Returns `None` if there is none.
    fn describe_data_at_risk(
        &mut self,
        admin: &mut ClusterAdmin<'_>,
        name: &str,
        risk: Risk,
    ) -> AttemptResult<Option<String>> {
        match risk {
            Risk::UnreadRecords => {
                let unread = self.unread_records(admin, &[name.to_owned()])?;
                Ok(describe_count(unread, "or more records"))
            }
            Risk::RecordsInFlight if self.count_members(admin)? > 0 => {
                Ok(Some("the other version is running".to_owned()))
            }
            Risk::RecordsInFlight => {
                let topics = Vec::from_iter(self.old.repartition_topics.iter().cloned());
                let unread = self.unread_records(admin, &topics)?;
                Ok(describe_count(unread, "or more records are unprocessed"))
            }
            Risk::ProcessedInput | Risk::LoadedHistory => self.describe_history_conflict(admin, name, risk),
            Risk::UnstoredRows => self.describe_unstored_rows(admin, name),
            _ => self.describe_rows_at_risk(admin, name, risk),
        }
    }

    fn describe_rows_at_risk(
        &mut self,
        admin: &mut ClusterAdmin<'_>,
        name: &str,
        risk: Risk,
    ) -> AttemptResult<Option<String>> {
        let retired = self.old.retired.get(name).cloned();
        let Some(store) = self
            .old
            .stores
            .get(name)
            .or(retired.as_ref().map(|r| &r.store))
            .cloned()
        else {
            return Ok(None);
        };
        let Some(topic) = store.changelog_topic() else {
            return Ok(Some("the state directories may have rows".to_owned()));
        };
        // A removed store may be added again if it has missed no input. But if it aggregates a table, the tasks no
        // longer know that it has received the table's rows, and would send them again.
        if let Some(retired) = retired.filter(|_| matches!(risk, Risk::Rows | Risk::PendingRows))
            && retired.offsets == self.input_offset_sum(admin, &store)?
        {
            let repeats = changes::aggregates_table(&self.topology, name) && has_rows(admin, &store)?;
            return Ok(repeats.then(|| {
                "it has missed no input, but a back-fill would count the rows of its table again".to_owned()
            }));
        }
        let not_empty = || Some(format!("{topic} is not empty"));
        Ok(match risk {
            Risk::Rows | Risk::Conflict if has_rows(admin, &store)? => not_empty(),
            Risk::Conflict if self.count_members(admin)? > 0 => Some("the other version is running".to_owned()),
            Risk::Conflict => {
                self.assumes_no_other_version = true;
                None
            }
            Risk::HeldRecords if held_records(self.fetch_offsets(admin)?) == 0 => None,
            Risk::PendingRows | Risk::HeldRecords => {
                describe_count(self.count_rows(admin, topic, None)?, "are pending")
            }
            Risk::OpenWindows if self.has_open_windows(admin, &store)? && has_rows(admin, &store)? => {
                Some("its tasks have open windows".to_owned())
            }
            Risk::MisplacedKeys => {
                let partitions = self.input_partitions(admin, name)?;
                let count = self.count_rows(admin, topic, Some((name, partitions)))?;
                describe_count(
                    count,
                    &format!("sampled rows of {topic} belong to another of {partitions} partitions"),
                )
            }
            Risk::Rows
            | Risk::OpenWindows
            | Risk::UnreadRecords
            | Risk::RecordsInFlight
            | Risk::UnstoredRows
            | Risk::ProcessedInput
            | Risk::LoadedHistory => None,
        })
    }

    fn describe_unstored_rows(&mut self, admin: &mut ClusterAdmin<'_>, name: &str) -> AttemptResult<Option<String>> {
        let store = self.new.stores.get(name).cloned();
        // Without a stored manifest, the store may seem new although it existed before.
        let Some(store) = store.filter(|_| matches!(self.stored, StoredManifest::Manifest(_))) else {
            return Ok(None);
        };
        let own = Vec::from_iter(offsets_of_topics(self.fetch_offsets(admin)?, &store.converted_inputs).cloned());
        Ok((has_processed(&own) && !has_rows(admin, &store)?).then(|| "its input has been processed".to_owned()))
    }

    fn count_members(&mut self, admin: &mut ClusterAdmin<'_>) -> AttemptResult<usize> {
        if let Some(members) = self.members {
            return Ok(members);
        }
        let group = match admin.groups.members(&self.config.application_id, REQUEST_TIMEOUT) {
            Err(error) if error.code == UNSUPPORTED_VERSION => None,
            group => group?,
        };
        Ok(*self.members.insert(group.map_or(0, |group| group.members.len())))
    }

    /// Returns the committed offsets, including those that an interrupted deployment left in the backup group.
    fn fetch_offsets(&mut self, admin: &mut ClusterAdmin<'_>) -> AttemptResult<&[OffsetToCommit]> {
        if self.offsets.is_none() {
            let id = &self.config.application_id;
            let all = admin.backup_offsets(id)?.into_iter().chain(admin.committed(id)?);
            let newest: BTreeMap<_, _> = all.map(|offset| (offset.partition.clone(), offset)).collect();
            self.offsets = Some(newest.into_values().collect());
        }
        Ok(self.offsets.as_deref().unwrap_or_default())
    }

    /// Returns the sum of the committed offsets of the store's input topics. It changes whenever input is processed.
    fn input_offset_sum(&mut self, admin: &mut ClusterAdmin<'_>, store: &Store) -> AttemptResult<i64> {
        let own = offsets_of_topics(self.fetch_offsets(admin)?, &store.sources);
        Ok(own.fold(0, |sum, offset| sum.wrapping_add(offset.offset)))
    }

    fn has_open_windows(&mut self, admin: &mut ClusterAdmin<'_>, store: &Store) -> AttemptResult<bool> {
        let own = offsets_of_topics(self.fetch_offsets(admin)?, &store.task_inputs);
        let mut pending = own.filter_map(|offset| Pending::of_offset(&offset.metadata));
        Ok(pending.any(|pending| pending.is_due || pending.open_stage != u32::MAX))
    }

    /// Returns the partition count that the new input of a store has, or will be created with.
    fn input_partitions(&self, admin: &mut ClusterAdmin<'_>, store: &str) -> AttemptResult<i32> {
        let inputs = all_inputs(&self.description);
        let mut counts = BTreeMap::from_iter(admin.topics.partition_counts(&inputs, REQUEST_TIMEOUT)?);
        let declared = self
            .description
            .subtopologies
            .iter()
            .flat_map(|s| &s.repartition_source_topics);
        counts.extend(
            declared
                .filter(|t| t.partitions > 0)
                .map(|t| (t.name.clone(), t.partitions)),
        );
        derive(&self.description, &mut counts);
        let own = self.new.stores.get(store).into_iter().flat_map(|store| &store.inputs);
        // The count is unknown downstream of a source with a topic pattern. Use the changelog's partition count,
        // because the group leader rejects any other count.
        if let Some(count) = own.filter_map(|topic| counts.get(topic)).max() {
            return Ok(*count);
        }
        let changelog = Vec::from_iter(self.old.stores.get(store).and_then(Store::changelog_topic).cloned());
        let counts = admin.topics.partition_counts(&changelog, REQUEST_TIMEOUT)?;
        Ok(counts.first().map_or(1, |(_, count)| *count))
    }

    /// Counts the rows of a changelog. If `misplaced` is `Some((store, partition count))`, reads only the last records,
    /// and counts the rows whose key would belong to another partition.
    fn count_rows(
        &mut self,
        admin: &mut ClusterAdmin<'_>,
        topic: &str,
        misplaced: Option<(&str, i32)>,
    ) -> AttemptResult<usize> {
        let topology = self.topology.clone();
        let start = |first: i64, end: i64| misplaced.map_or(first, |_| first.max(end - SAMPLE_RECORDS));
        let ranges = |admin: &mut ClusterAdmin<'_>| {
            let bounds = admin.bounds(topic)?.into_iter();
            Ok(bounds.map(|(p, (first, end))| (p, start(first, end)..end)).collect())
        };
        self.scan_and_count(admin, ranges, |found, partition, record| {
            let key = record.key.unwrap_or_default();
            let counts = misplaced.is_none_or(|(store, partitions)| {
                let key = crate::dsl::store::record_key(&topology, store, key);
                key.is_some_and(|key| partition_of(&key, partitions) != partition)
            });
            match record.value.is_some() && counts {
                true => found.insert(hash((partition, key))),
                false => found.remove(&hash((partition, key))),
            };
            true
        })
    }

    /// Counts the unprocessed records of `topics`. Ordering markers, aborted records and transaction markers are
    /// excluded.
    fn unread_records(&mut self, admin: &mut ClusterAdmin<'_>, topics: &[String]) -> AttemptResult<usize> {
        let offsets = self.fetch_offsets(admin)?.to_vec();
        let ranges = |admin: &mut ClusterAdmin<'_>| {
            let bounds: Result<Vec<_>, _> = topics.iter().map(|topic| admin.bounds(topic)).collect();
            let unread = bounds?.into_iter().flatten().map(|(partition, (first, end))| {
                let committed = offsets.iter().find(|offset| offset.partition == partition);
                let start = committed.map_or(first, |o| processed_below(o.offset, &o.metadata).max(first));
                (partition, start..end)
            });
            Ok(unread.collect())
        };
        self.scan_and_count(admin, ranges, |found, partition, record| {
            if !is_marker(record.value) {
                found.insert(hash((partition, record.offset)));
            }
            (found.len() as i64) < SAMPLE_RECORDS
        })
    }

    /// Starts or continues the scan for the current change, and returns the size of the set that `visit` has built.
    fn scan_and_count(
        &mut self,
        admin: &mut ClusterAdmin<'_>,
        ranges: impl FnOnce(&mut ClusterAdmin<'_>) -> AttemptResult<Ranges>,
        mut visit: impl FnMut(&mut HashSet<u64>, i32, RawRecord<'_>) -> bool,
    ) -> AttemptResult<usize> {
        let (mut scan, mut found) = match self.scan.take() {
            Some(running) => running,
            None => {
                let scan = Scan::new(&*self.cluster, &self.config.application_id, ranges(admin)?)?;
                (scan, HashSet::new())
            }
        };
        let polled = scan.poll(|partition, record| visit(&mut found, partition, record));
        let count = found.len();
        if matches!(polled, Err(Failure::Pending(_) | Failure::Unfinished(_))) {
            self.scan = Some((scan, found));
        }
        polled.map(|()| count)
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

/// Returns whether any task has processed a record, as opposed to only committing its start offsets.
pub(in crate::runtime) fn has_processed(offsets: &[OffsetToCommit]) -> bool {
    (offsets.iter()).any(|offset| CommittedMetadata::decode(&offset.metadata).partition_time >= 0)
}

fn describe_count(count: usize, what: &str) -> Option<String> {
    (count > 0).then(|| format!("{count} {what}"))
}

fn has_rows(admin: &mut ClusterAdmin<'_>, store: &Store) -> AttemptResult<bool> {
    let topics = Vec::from_iter(store.changelog_topic().cloned());
    Ok(!admin.non_empty_topics(&topics)?.is_empty())
}

/// Returns the offsets of `topics`, or all offsets if `topics` is empty.
fn offsets_of_topics<'a>(
    offsets: &'a [OffsetToCommit],
    topics: &'a BTreeSet<String>,
) -> impl Iterator<Item = &'a OffsetToCommit> {
    (offsets.iter()).filter(|offset| topics.is_empty() || topics.contains(&*offset.partition.topic))
}

pub(super) fn format_list<'a>(sentences: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = sentences.len().saturating_sub(MAX_LISTED);
    let mut list: Vec<String> = sentences.take(MAX_LISTED).cloned().collect();
    list.extend((more > 0).then(|| format!("and {more} more")));
    list.join("; ")
}
