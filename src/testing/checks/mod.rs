//! Invariants that are checked during every simulation.
//!
//! In an ordered topology, a *marker* is a record in a repartition topic that only reports the progress of its writer.
//! *Due work* is work that time triggers, such as a timer. A task's offset metadata says when its next work is due.

mod changelog;
mod end_state;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::{
    observation::Observation,
    report::SeenRecord,
    simulator::{Plan, Watch},
    world::{SharedWorld, lock},
};
use crate::{
    cluster::{
        Admin, Cluster, Isolation, StartOffset, TopicPartition,
        internal::{Consumer, ConsumerConfig, Fetched, NoopWaker},
        memory::MemoryCluster,
    },
    dsl::{engine::TopicRef, internal::IntoOrdered},
    runtime::shared::topology::repartition_topics,
    task::{
        held_records, next_due_time,
        order::{is_marker, processed_below, times_seen},
    },
};

const NO_WAIT: Duration = Duration::ZERO;

pub(super) type CheckResult<T = ()> = Result<T, String>;

/// Inspects the cluster directly, bypassing the simulated network.
pub(super) struct Checker {
    pub(super) cluster: MemoryCluster,
    admin: Box<dyn Admin>,
    reader: Box<dyn Consumer>,
    pub(super) watched: Vec<Watched>,
    pub(super) committed: BTreeMap<TopicPartition, i64>,
    pub(super) isolation: Isolation,
    pub(super) application_id: String,
    pub(super) world: SharedWorld,
    /// The repartition topics, which are purged, and the start offsets of their partitions.
    repartitions: Vec<String>,
    purged: BTreeMap<TopicPartition, i64>,
    /// The highest offsets that were committed while no async operator held a record and no timer was due. `None` if
    /// the topology has no async operators and no timers or TTLs.
    drained: Option<BTreeMap<TopicPartition, i64>>,
    /// The highest input timestamp, if the topology is ordered.
    highest_timestamp: i64,
    /// For each input partition, the last committed offset and the time at which its task's next work is due.
    due: BTreeMap<TopicPartition, (i64, i64)>,
    /// The offset and metadata that were evaluated last. Most checks find them unchanged, and decoding is slow.
    evaluated: BTreeMap<TopicPartition, (i64, String)>,
}

pub(super) struct Watched {
    pub(super) topic: Arc<str>,
    /// The records read from each partition, in order.
    pub(super) seen: Vec<Vec<SeenRecord>>,
    watches: Vec<Watch>,
}

impl Checker {
    pub(super) fn new(cluster: &MemoryCluster, plan: &Plan, world: &SharedWorld) -> CheckResult<Self> {
        let mut reader = consumer(cluster, Isolation::ReadCommitted)?;
        let mut watched = Vec::new();
        for (name, partitions) in &plan.topics {
            let topic: Arc<str> = name.as_str().into();
            for partition in 0..*partitions {
                reader
                    .assign(&partition_of(&topic, partition), StartOffset::Earliest)
                    .map_err(error_text)?;
            }
            let of_topic = plan.watches.iter().filter(|(t, _)| t == name);
            watched.push(Watched {
                seen: (0..*partitions).map(|_| Vec::new()).collect(),
                watches: of_topic.map(|(_, make)| make()).collect(),
                topic,
            });
        }
        let mut checker = Self {
            admin: cluster.admin("checker").map_err(error_text)?,
            cluster: cluster.clone(),
            reader,
            watched,
            committed: BTreeMap::new(),
            isolation: match plan.is_exactly_once() {
                true => Isolation::ReadCommitted,
                false => Isolation::ReadUncommitted,
            },
            application_id: plan.config.application_id.clone(),
            world: world.clone(),
            repartitions: Vec::new(),
            purged: BTreeMap::new(),
            highest_timestamp: -1,
            due: BTreeMap::new(),
            evaluated: BTreeMap::new(),
            drained: None,
        };
        checker.expect_version(plan);
        Ok(checker)
    }

    pub(super) fn expect_version(&mut self, plan: &Plan) {
        let (topology, id) = (&plan.topology, &self.application_id);
        self.repartitions = repartition_topics(topology, id)
            .chain(topology.plan().history_plan().history_topics(id))
            .collect();
        self.drained = (topology.plan().has_async() || topology.plan().has_deadlines()).then(BTreeMap::new);
        self.evaluated.clear();
    }

    /// Switches to tracking the offsets of `application_id`, and forgets the offsets tracked so far.
    pub(super) fn switch_to(&mut self, application_id: &str) {
        application_id.clone_into(&mut self.application_id);
        self.committed.clear();
        self.due.clear();
        self.evaluated.clear();
    }

    /// Describes each end offset and committed offset as text, so that comparing two results reveals any write.
    pub(super) fn describe_offsets(&mut self) -> CheckResult<BTreeSet<String>> {
        let offsets = self.cluster.committed_offsets(&self.application_id).into_iter();
        let mut written = offsets
            .map(|offset| format!("the offset {} of {:?}", offset.offset, offset.partition))
            .into_set();
        // The last report of a stopped instance may still be in flight.
        let progress = crate::dsl::internal::manifest::progress_topic("");
        for topic in self
            .cluster
            .topics()
            .into_iter()
            .filter(|topic| !topic.ends_with(&progress))
        {
            for partition in self.partitions(&topic)? {
                let (_, end) = self.bounds(&partition, Isolation::ReadUncommitted)?;
                written.insert(format!("{topic}-{}@{end}", partition.partition));
            }
        }
        Ok(written)
    }

    /// Starts reading the new partitions of a topic.
    pub(super) fn on_partitions_added(&mut self, topic: &str, partitions: i32) -> CheckResult {
        for watched in self.watched.iter_mut().filter(|watched| *watched.topic == *topic) {
            for partition in (0..partitions).skip(watched.seen.len()) {
                let topic_partition = partition_of(&watched.topic, partition);
                self.reader
                    .assign(&topic_partition, StartOffset::Earliest)
                    .map_err(error_text)?;
                watched.seen.push(Vec::new());
            }
        }
        Ok(())
    }

    /// Checks that committed offsets never decrease and that the visible records satisfy the watchers.
    pub(super) fn check_progress(&mut self) -> CheckResult {
        self.check_committed_offsets()?;
        self.check_purged_offsets()?;
        for watched in &mut self.watched {
            let Watched { topic, seen, watches } = watched;
            for (partition, seen) in (0..).zip(seen.iter_mut()) {
                let from = seen.len();
                drain(self.reader.as_mut(), &partition_of(topic, partition), seen)?;
                for record in seen.get(from..).unwrap_or_default() {
                    lock(&self.world).observe(Observation::Seen(record.clone()));
                    for watch in watches.iter_mut() {
                        watch(record).map_err(|e| format!("{topic}-{partition}@{}: {e}", record.offset))?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that committed offsets never decrease under exactly-once. It must be called whenever they may have
    /// changed, because it also records the highest offsets.
    pub(super) fn check_committed_offsets(&mut self) -> CheckResult {
        for committed in self.cluster.committed_offsets(&self.application_id) {
            let end = self.bounds(&committed.partition, Isolation::ReadUncommitted)?.1;
            let before = self.committed.get(&committed.partition).copied();
            let partition_name = || format!("{}-{}", committed.partition.topic, committed.partition.partition);
            if let Some(before) = before.filter(|before| *before > committed.offset) {
                // Under at-least-once, a timed-out commit may arrive after its retry. The resulting duplicates are
                // allowed.
                if self.isolation == Isolation::ReadUncommitted {
                    continue;
                }
                return Err(format!(
                    "the committed offset of {} went back from {before} to {}",
                    partition_name(),
                    committed.offset
                ));
            }
            if committed.offset > end {
                return Err(format!(
                    "the committed offset of {} is {}, but the partition ends at {end}",
                    partition_name(),
                    committed.offset
                ));
            }
            let is_same =
                |(offset, metadata): &(i64, String)| *offset == committed.offset && *metadata == committed.metadata;
            if before == Some(committed.offset) && self.evaluated.get(&committed.partition).is_some_and(is_same) {
                continue;
            }
            lock(&self.world).trace.absorb((committed.offset, &committed.metadata));
            self.highest_timestamp = self
                .highest_timestamp
                .max(times_seen(&committed.metadata).max().unwrap_or(-1));
            let due = (committed.offset, next_due_time(&committed.metadata).unwrap_or(i64::MAX));
            let known = self.due.entry(committed.partition.clone()).or_insert(due);
            // Under at-least-once, this may be an earlier commit that arrived late.
            let is_latest = due > *known || self.isolation == Isolation::ReadCommitted;
            if is_latest {
                *known = due;
            }
            if let Some(drained) = &mut self.drained {
                let is_due = crate::task::Pending::of_offset(&committed.metadata).is_some_and(|pending| pending.is_due);
                if held_records(std::slice::from_ref(&committed)) == 0 && !is_due {
                    drained.insert(committed.partition.clone(), committed.offset);
                } else if is_latest {
                    // Due work can hand records to an async operator while the offset stays the same.
                    drained.remove(&committed.partition);
                }
            }
            if before != Some(committed.offset) {
                let TopicPartition { topic, partition } = committed.partition.clone();
                lock(&self.world).observe(Observation::Committed {
                    topic,
                    partition,
                    offset: committed.offset,
                });
                self.committed.insert(committed.partition.clone(), committed.offset);
            }
            self.evaluated
                .insert(committed.partition, (committed.offset, committed.metadata));
        }
        Ok(())
    }

    /// Checks that repartition topics are purged only below their committed offsets.
    fn check_purged_offsets(&mut self) -> CheckResult {
        for topic in self.repartitions.clone() {
            for partition in self.partitions(&topic)? {
                let first = self.bounds(&partition, Isolation::ReadUncommitted)?.0;
                let committed = self.committed.get(&partition).copied().unwrap_or(0);
                if first > committed {
                    return Err(format!(
                        "{topic}-{} begins at offset {first}, but only {committed} is committed",
                        partition.partition
                    ));
                }
                if first > self.purged.insert(partition, first).unwrap_or(0) {
                    lock(&self.world).count_event("repartition topic purged");
                }
            }
        }
        Ok(())
    }

    pub(super) fn bounds(&mut self, partition: &TopicPartition, isolation: Isolation) -> CheckResult<(i64, i64)> {
        let bounds = self.admin.offsets(std::slice::from_ref(partition), isolation, NO_WAIT);
        bounds
            .map_err(error_text)?
            .first()
            .copied()
            .ok_or_else(|| "no offsets".to_owned())
    }

    pub(super) fn partitions(&mut self, topic: &str) -> CheckResult<Vec<TopicPartition>> {
        self.admin.partitions(&[topic.to_owned()], NO_WAIT).map_err(error_text)
    }

    fn only_markers_are_unstable(&mut self) -> CheckResult<bool> {
        for topic in self.cluster.topics() {
            for partition in self.partitions(&topic)? {
                let (_, stable) = self.bounds(&partition, Isolation::ReadCommitted)?;
                let records = read(&self.cluster, &partition, Isolation::ReadUncommitted, stable)?;
                if !records.iter().all(|record| is_marker(record.value.as_deref())) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Describes any unprocessed input or open transaction. With `to_the_end`, the committed offsets must also be past
    /// the transaction markers at the end of each partition, and no async call or due work may be pending.
    pub(super) fn unfinished_work(&mut self, plan: &Plan, to_the_end: bool) -> CheckResult<Option<String>> {
        let open = self.cluster.open_transactions();
        // In some topologies, idle tasks write markers forever, so a transaction with only markers may always be open.
        let time = plan.topology.event_time();
        let writes_markers_forever =
            time.idle_delay().is_some() || time.ordering_slack().is_some_and(|slack| !slack.is_zero());
        if let Some(id) = open.first()
            && !(to_the_end && writes_markers_forever && self.only_markers_are_unstable()?)
        {
            return Ok(Some(format!("the transaction of {id} is open")));
        }
        self.check_committed_offsets()?;
        // The offsets of a topic that only an earlier version has read never change again.
        let sources = || plan.topology.subtopologies().iter().flat_map(|s| &s.sources);
        let is_read = |topic: &str| sources().any(|s| s.is_pattern() || s.full_name(&self.application_id) == topic);
        let inputs = || self.committed.iter().filter(|(input, _)| is_read(&input.topic));
        if to_the_end
            && let Some(drained) = &self.drained
            && inputs().any(|(input, offset)| drained.get(input) != Some(offset))
        {
            return Ok(Some("async operators hold records, or timers are due".into()));
        }
        let mut due = self.due.iter().filter(|(_, (_, due))| *due <= self.highest_timestamp);
        if to_the_end && let Some((input, _)) = due.find(|(input, _)| is_read(&input.topic)) {
            return Ok(Some(format!(
                "the task of {}-{} has due work",
                input.topic, input.partition
            )));
        }
        let committed = self.committed.clone();
        for subtopology in plan.topology.subtopologies() {
            for source in &subtopology.sources {
                if matches!(source, TopicRef::Pattern(_)) {
                    continue;
                }
                for partition in self.partitions(&source.full_name(&self.application_id))? {
                    let known = committed.get(&partition).copied();
                    let from = known.unwrap_or(0);
                    let is_ordered =
                        matches!(source, TopicRef::Internal(_)) && !plan.topology.plan().order_plan().lanes.is_empty();
                    let mut left = read(&self.cluster, &partition, self.isolation, from)?;
                    if is_ordered && !left.is_empty() {
                        let mut offsets = self.cluster.committed_offsets(&self.application_id).into_iter();
                        let done = offsets
                            .find(|o| o.partition == partition)
                            .map_or(from, |o| processed_below(o.offset, &o.metadata));
                        left.retain(|record| record.offset >= done && !is_marker(record.value.as_deref()));
                    }
                    let left = left.len();
                    if left > 0 {
                        let TopicPartition { topic, partition } = partition;
                        return Ok(Some(format!("{left} records of {topic}-{partition} are not processed")));
                    }
                    let end = self.bounds(&partition, self.isolation)?.1;
                    if to_the_end && !is_ordered && known.is_some_and(|known| known < end) {
                        let TopicPartition { topic, partition } = partition;
                        return Ok(Some(format!(
                            "{topic}-{partition} ends at {end}, only {from} is committed"
                        )));
                    }
                }
            }
        }
        Ok(None)
    }
}

pub(super) fn error_text(error: impl std::fmt::Display) -> String {
    format!("the checker cannot read the cluster: {error}")
}

pub(super) fn partition_of(topic: &Arc<str>, partition: i32) -> TopicPartition {
    TopicPartition::new(topic.clone(), partition)
}

fn consumer(cluster: &MemoryCluster, isolation: Isolation) -> CheckResult<Box<dyn Consumer>> {
    let config = ConsumerConfig::new("checker", isolation);
    cluster.consumer(&config, Arc::new(NoopWaker)).map_err(error_text)
}

/// Returns the visible records of a partition, starting at an offset.
pub(super) fn read(
    cluster: &MemoryCluster,
    partition: &TopicPartition,
    isolation: Isolation,
    from: i64,
) -> CheckResult<Vec<SeenRecord>> {
    let mut reader = consumer(cluster, isolation)?;
    // Skip deleted records.
    let from = if from == 0 {
        StartOffset::Earliest
    } else {
        StartOffset::At(from)
    };
    reader.assign(partition, from).map_err(error_text)?;
    let mut records = Vec::new();
    drain(reader.as_mut(), partition, &mut records)?;
    Ok(records)
}

/// Appends the records that have become visible.
fn drain(reader: &mut dyn Consumer, partition: &TopicPartition, records: &mut Vec<SeenRecord>) -> CheckResult {
    while let Fetched::Records(batch) = reader.fetch(partition, 10_000).map_err(error_text)? {
        for index in 0..batch.len() {
            let record = batch.get(index);
            records.push(SeenRecord {
                topic: partition.topic.clone(),
                partition: partition.partition,
                offset: record.offset,
                timestamp: record.timestamp,
                key: record.key.map(Into::into),
                value: record.value.map(Into::into),
            });
        }
    }
    Ok(())
}
