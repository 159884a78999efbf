//! Keeps the offsets of idle partitions from expiring, and makes an expiry detectable.
//!
//! If the offset of a stateless task expires, the task cannot notice that. Reprocessing its input would still corrupt
//! the state downstream. Each thread therefore sends *probes*, which are offset fetches, to find out which source
//! partitions have an offset. It stores this set, the *coverage*, in the metadata of its own offsets.
//!
//! Idle offsets are committed again only after a probe has succeeded. During a broker outage the commit would fail, and
//! could stop an idle application that would otherwise survive the outage.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{TaskManager, slot::Slot};
use crate::{
    clock::Now,
    cluster::{
        ErrorClass, OffsetToCommit, TopicPartition,
        internal::{GroupRequest, GroupResponse, RequestId},
    },
    dsl::internal::{IntoOrdered, Marks, changes::limit_completeness},
    runtime::{
        restore::identity::guards_offsets,
        stream::context::{BACKOFF, ThreadContext},
    },
    task::{CommittedMetadata, Lineage, LogId, LogPosition, Task},
};

const RECOMMIT_INTERVAL: Duration = Duration::from_secs(60);
/// A probe fetches the offsets of this many partitions from partition 0, and of this many after the covered partitions.
const PROBED_PARTITIONS: i32 = 32;

pub(super) struct OffsetExpiry {
    /// The coverage: for each source topic, its ID and a count `n`. Partitions `0..n` have had a committed offset.
    covered: BTreeMap<Arc<str>, (Option<LogId>, i32)>,
    /// The request ID of the probe in flight, and whether idle offsets are committed again after its response.
    probe: Option<(RequestId, bool)>,
    probe_at: Duration,
    backoff: Duration,
    recommit_at: Duration,
    /// Partitions of running tasks that had no offset before the last recommit.
    missing: BTreeSet<TopicPartition>,
    /// The result of the last probe.
    pub(super) offsets: Vec<OffsetToCommit>,
    /// The entries of `offsets` that report skipped input.
    pub(super) gaps: Vec<(String, i64)>,
    /// Whether the coverage is known. No task is opened until it is.
    pub(super) has_coverage: bool,
}

impl OffsetExpiry {
    pub(super) fn new(cx: &ThreadContext, now: Now) -> Self {
        let sources = cx.topology.subtopologies().iter().flat_map(|s| &s.sources);
        let sources = sources.filter(|topic| !topic.is_pattern() && guards_offsets(&cx.topology));
        let covered: BTreeMap<_, _> = sources
            .map(|topic| (topic.full_name(&cx.config.application_id).into(), (None, 0)))
            .into_map();
        Self {
            has_coverage: covered.is_empty(),
            covered,
            probe: None,
            probe_at: now.elapsed,
            backoff: BACKOFF,
            recommit_at: now.elapsed + RECOMMIT_INTERVAL,
            missing: BTreeSet::new(),
            offsets: Vec::new(),
            gaps: Vec::new(),
        }
    }

    /// Probes immediately, then at growing intervals, because other members may also be committing start positions.
    pub(super) fn probe_soon(&mut self, now: Now) {
        (self.probe_at, self.backoff) = (now.elapsed, BACKOFF);
    }

    pub(super) fn coverage(&self) -> Lineage {
        let logs = self
            .covered
            .iter()
            .map(|(topic, (id, count))| LogPosition::coverage(topic, *id, (*count).into()));
        Lineage {
            logs: logs.collect(),
            ..Lineage::default()
        }
    }

    fn partitions(&self) -> BTreeSet<TopicPartition> {
        let mut all = BTreeSet::new();
        for (topic, (_, count)) in &self.covered {
            let numbers = (0..PROBED_PARTITIONS).chain(*count..count.saturating_add(PROBED_PARTITIONS));
            all.extend(numbers.map(|partition| TopicPartition::new(topic.clone(), partition)));
        }
        all
    }

    /// Returns whether the coverage has changed.
    fn update_coverage(&mut self, offsets: &[OffsetToCommit]) -> bool {
        let before = self.covered.clone();
        let lineage =
            |o: &OffsetToCommit| Lineage::of_offset(&o.partition.topic, o.offset, &o.metadata).unwrap_or_default();
        let found: BTreeMap<_, _> = offsets.iter().map(|o| (&o.partition, lineage(o))).into_map();
        for (topic, (id, count)) in &mut self.covered {
            let of_topic = found.iter().filter(|(p, _)| p.topic == *topic);
            let ids: BTreeMap<i32, _> = of_topic
                .map(|(p, lineage)| (p.partition, lineage.position(topic).and_then(|log| log.id)))
                .into_map();
            let reported = || found.values().filter_map(|lineage| lineage.coverage(topic));
            let current = ids
                .values()
                .find_map(|id| *id)
                .or(*id)
                .or_else(|| reported().find_map(|log| log.id));
            if LogId::differ(*id, current) {
                *count = 0;
            }
            *id = current;
            let counts = reported().filter(|log| !LogId::differ(log.id, current));
            *count = counts
                .filter_map(|log| i32::try_from(log.offset).ok())
                .fold(*count, i32::max);
            while ids.get(count).is_some_and(|id| !LogId::differ(*id, current)) {
                *count += 1;
            }
        }
        before != self.covered
    }
}

impl TaskManager {
    /// Sends a probe if one is due, and handles its response.
    pub(super) fn watch_offsets(&mut self, now: Now) {
        let expiry = &mut self.expiry;
        if expiry.probe.is_none() && now.elapsed >= expiry.probe_at && !self.slots.is_empty() {
            let mut partitions = expiry.partitions();
            let recommits = now.elapsed >= expiry.recommit_at;
            if recommits {
                partitions.extend(
                    self.slots
                        .values()
                        .filter_map(Slot::running)
                        .flat_map(Task::partitions)
                        .cloned(),
                );
            }
            expiry.backoff = (expiry.backoff * 2).min(RECOMMIT_INTERVAL);
            expiry.probe_at =
                (now.elapsed + expiry.backoff).min(expiry.recommit_at.max(now.elapsed + Duration::from_secs(1)));
            if !partitions.is_empty() {
                let request = GroupRequest::fetch_offsets(partitions.into_iter().collect());
                expiry.probe = Some((self.offsets.send(request), recommits));
                self.offsets.collect_responses();
            }
        }
        let Some((id, recommits)) = expiry.probe else { return };
        let Some(response) = self.offsets.response(id) else {
            return;
        };
        expiry.probe = None;
        match response {
            Ok(GroupResponse::FetchOffsets(offsets)) => self.on_probe_response(&offsets, recommits, now),
            Err(error) if error.class != ErrorClass::Fatal => {
                tracing::debug!(%error, "could not read the group's offsets; retrying");
                expiry.probe_at = now.elapsed + BACKOFF;
            }
            // Ignore a fatal error here: opening a task or committing will report it.
            _ => self.on_probe_response(&[], recommits, now),
        }
    }

    fn on_probe_response(&mut self, offsets: &[OffsetToCommit], recommits: bool, now: Now) {
        let expiry = &mut self.expiry;
        expiry.has_coverage = true;
        expiry.offsets = offsets.to_vec();
        let entries = offsets
            .iter()
            .flat_map(|o| CommittedMetadata::decode(&o.metadata).processors);
        let gaps = Vec::from_iter(entries.filter(|(name, _)| Marks::is_gap(name)));
        if gaps != expiry.gaps {
            for task in self.slots.values().filter_map(Slot::running) {
                limit_completeness(&self.cx.topology, task.graph(), &self.cx.whole_since, &gaps);
            }
            expiry.gaps = gaps;
        }
        if expiry.update_coverage(offsets) {
            expiry.probe_soon(now);
            for task in self.slots.values_mut().filter_map(Slot::running_mut) {
                task.set_coverage(expiry.coverage().logs);
                task.recommit(|_| true);
            }
        }
        if recommits {
            expiry.recommit_at = now.elapsed + RECOMMIT_INTERVAL;
            let found: BTreeSet<_> = offsets.iter().map(|o| &o.partition).into_set();
            let previously_missing = std::mem::take(&mut expiry.missing);
            for task in self.slots.values_mut().filter_map(Slot::running_mut) {
                // Recommit a missing offset only after one more interval: its topic may just have been deleted, and
                // brokers would reject the commit.
                task.recommit(|p| found.contains(p) || previously_missing.contains(p));
                task.repeat_markers();
                expiry
                    .missing
                    .extend(task.partitions().filter(|p| !found.contains(p)).cloned());
            }
        }
    }
}
