//! Measures an application's lag from committed offsets and end offsets, so that the result covers all instances.
//!
//! In an *ordered* topology, tasks process repartition topics in event-time order. Upstream tasks write *ordering
//! markers* to those topics, which report event time and carry no data.
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use super::{POLL_INTERVAL, TIMEOUT, markers::MarkerReader, timeout_error};
use crate::{
    clock::before,
    cluster::{
        Admin, Cluster, Isolation, OffsetToCommit, TopicPartition,
        internal::{GroupClient, GroupRequest, GroupResponse},
    },
    dsl::{internal::IntoOrdered, prelude::OffsetReset, topology::Topology},
    error::Result,
    runtime::{
        io::wake::{Park, ThreadWaker},
        restore::identity::TopicIds,
        shared::{patterns::Patterns, topology::repartition_topics},
    },
    task::{
        CommittedMetadata, KnownCounts, LogId, Pending, held_records, next_due_time,
        order::{processed_below, times_seen, version::VersionMarks},
    },
};

/// Queries the cluster for the offsets of the application's source and repartition topics.
pub(crate) struct Progress {
    cluster: Arc<dyn Cluster>,
    application_id: String,
    /// The input topics that are known by name, and the sub-topology that reads each.
    topics: BTreeMap<String, u32>,
    /// The input topics that only this application writes.
    repartition_topics: BTreeSet<String>,
    /// Maps each sub-topology with time-based operators, such as windows, to the topics that it reads by name.
    timed_inputs: BTreeMap<u32, Vec<String>>,
    /// Whether the topology is ordered, so that its repartition topics contain ordering markers.
    is_ordered: bool,
    /// The sources that begin in the journal of another version.
    inherited: BTreeSet<String>,
    /// Pattern subscriptions, whose topics change at run time.
    patterns: Arc<Patterns>,
    /// The static output topics of the topology.
    outputs: BTreeSet<String>,
    /// The topics that this instance has written to, including those chosen per record.
    written_topics: Arc<KnownCounts>,
    /// The start offsets of partitions whose reset policy is not `earliest`. They apply until an offset is committed.
    start_offsets: BTreeMap<TopicPartition, i64>,
    /// Created on first use.
    clients: Mutex<Option<Clients>>,
    /// Separate clients for the web UI, so that its lookups cannot delay an interactive query.
    #[cfg(feature = "http")]
    ui_clients: Mutex<Option<Clients>>,
}

struct Clients {
    markers: MarkerReader,
    admin: Box<dyn Admin>,
    group: Box<dyn GroupClient>,
    waker: Arc<ThreadWaker>,
}

impl Progress {
    /// Looks up where topics that reset to latest or by duration will start. Call it before the application starts.
    pub(crate) fn new(
        cluster: Arc<dyn Cluster>,
        admin: &mut dyn Admin,
        topology: &Topology,
        patterns: Arc<Patterns>,
        written_topics: Arc<KnownCounts>,
        application_id: &str,
        now_ms: i64,
    ) -> Result<Self> {
        let (mut topics, mut resets, mut outputs) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        for subtopology in topology.subtopologies() {
            let sources = subtopology.sources.iter().zip(&subtopology.resets);
            for (source, reset) in sources.filter(|(source, _)| !source.is_pattern()) {
                topics.insert(source.full_name(application_id), subtopology.id);
                let history = topology
                    .plan()
                    .history_plan()
                    .topic_of(application_id, &source.full_name(application_id));
                topics.extend(history.map(|topic| (topic, subtopology.id)));
                resets.insert(source.full_name(application_id), *reset);
            }
            outputs.extend(subtopology.sinks.iter().map(|sink| sink.full_name(application_id)));
        }
        let mut start_offsets = BTreeMap::new();
        for (topic, reset) in &resets {
            start_offsets.extend(start_offsets_of(admin, topic, *reset, now_ms)?);
        }
        let timed_inputs = topology
            .subtopologies()
            .iter()
            .filter(|s| topology.plan().has_clocks(s));
        let timed_inputs =
            timed_inputs.map(|s| (s.id, s.sources.iter().map(|t| t.full_name(application_id)).collect()));
        Ok(Self {
            timed_inputs: timed_inputs.into_map(),
            inherited: resets
                .into_keys()
                .filter(|topic| topology.plan().inherited_since(topic).is_some())
                .into_set(),
            cluster,
            application_id: application_id.to_owned(),
            topics,
            repartition_topics: repartition_topics(topology, application_id).into_set(),
            is_ordered: topology.event_time().ordering_slack().is_some(),
            patterns,
            outputs,
            written_topics,
            start_offsets,
            clients: Mutex::new(None),
            #[cfg(feature = "http")]
            ui_clients: Mutex::new(None),
        })
    }

    pub(crate) fn application(&self) -> (Arc<dyn Cluster>, String) {
        (self.cluster.clone(), self.application_id.clone())
    }

    /// Runs `call` with the shared clients, which are connected on first use.
    fn with_clients<T>(&self, call: impl FnOnce(&mut Clients) -> Result<T>) -> Result<T> {
        self.with_clients_in(&self.clients, call)
    }

    fn with_clients_in<T>(
        &self,
        clients: &Mutex<Option<Clients>>,
        call: impl FnOnce(&mut Clients) -> Result<T>,
    ) -> Result<T> {
        let mut clients = clients.lock().unwrap_or_else(PoisonError::into_inner);
        call(match &mut *clients {
            Some(clients) => clients,
            none => none.insert(Clients::connect(self.cluster.as_ref(), &self.application_id)?),
        })
    }

    /// Returns the partition counts of the given topics, omitting those that do not exist.
    #[cfg(feature = "http")]
    pub(crate) fn partition_counts(&self, topics: &[String]) -> Result<Vec<(String, i32)>> {
        self.with_clients(|clients| Ok(clients.admin.partition_counts(topics, TIMEOUT)?))
    }

    pub(crate) fn remaining(&self) -> Result<Remaining> {
        self.with_clients(|clients| self.measure_remaining(clients))
    }

    /// Returns `None` if no record is in a repartition topic or held by an async operator. Otherwise it returns the time of the
    /// latest stamp among the former, or -1.
    pub(crate) fn in_flight(&self) -> Result<Option<i64>> {
        self.with_clients(|clients| {
            let (mut unread, offsets) = self.uncommitted(clients)?;
            unread.retain(|(p, offsets)| !offsets.is_empty() && self.repartition_topics.contains(&*p.topic));
            let latest = match unread.is_empty() {
                true => None,
                false if !self.is_ordered => Some(-1),
                false => (clients.markers).latest_record(self.cluster.as_ref(), &self.application_id, &unread)?,
            };
            Ok(latest.or((held_records(&offsets) > 0).then_some(-1)))
        })
    }

    /// Returns the window results that a task has yet to emit, from the metadata of its committed offset. Returns
    /// `None` if the task has no time-based operator. If the metadata has no such entry yet, the windows count as open.
    fn pending(&self, offset: &OffsetToCommit) -> Option<Pending> {
        let topic = &*offset.partition.topic;
        let is_timed = self.timed_inputs.values().flatten().any(|input| input == topic)
            || self
                .patterns
                .matching_source(topic)
                .is_some_and(|(id, _)| self.timed_inputs.contains_key(&id));
        is_timed.then(|| {
            Pending::of_offset(&offset.metadata).unwrap_or(Pending {
                is_due: false,
                open_stage: 0,
            })
        })
    }

    /// Returns every input partition with its sub-topology and the number of offsets after the committed one.
    #[cfg(feature = "http")]
    pub(crate) fn partition_lags(&self) -> Result<Vec<(u32, TopicPartition, u64)>> {
        let (uncommitted, ..) = self.with_clients_in(&self.ui_clients, |clients| self.uncommitted(clients))?;
        let lags = uncommitted.into_iter().filter_map(|(partition, offsets)| {
            let by_name = self.topics.get(&*partition.topic).copied();
            let subtopology = by_name.or_else(|| Some(self.patterns.matching_source(&partition.topic)?.0))?;
            Some((subtopology, partition, length(&offsets)))
        });
        Ok(lags.collect())
    }

    /// Returns the uncommitted offset range of every input partition, and the committed offsets.
    fn uncommitted(&self, clients: &mut Clients) -> Result<(Vec<Uncommitted>, Vec<OffsetToCommit>)> {
        let mut topics: Vec<String> = self.topics.keys().cloned().collect();
        if !self.patterns.is_empty() {
            let all = clients.admin.topics(TIMEOUT)?.into_iter();
            topics.extend(all.filter(|topic| self.patterns.matching_source(topic).is_some()));
        }
        let partitions = clients.admin.partitions(&topics, TIMEOUT)?;
        // Read the committed offsets before the end offsets, so that the end offsets include all output of those
        // commits. Zero lag on a topic and its downstream repartition topic then means that both are processed.
        let offsets = clients.committed(&partitions)?;
        let committed = clients.positions(offsets.clone())?;
        // Brokers write transaction markers one partition at a time, so a transaction's offsets may become visible
        // before its output. Repartition topics are therefore measured with `read_uncommitted`. Other topics are
        // measured with `read_committed`, because an open transaction there may belong to another producer and abort.
        let (own, others): (Vec<_>, Vec<_>) = partitions
            .into_iter()
            .partition(|p| self.repartition_topics.contains(&*p.topic));
        let marks = offsets
            .iter()
            .map(|o| (&o.partition, VersionMarks::of_offset(&o.metadata)))
            .into_map();
        let mut uncommitted = Vec::new();
        for (partitions, isolation) in [(own, Isolation::ReadUncommitted), (others, Isolation::ReadCommitted)] {
            let bounds = clients.admin.offsets(&partitions, isolation, TIMEOUT)?;
            for (partition, (first, end)) in partitions.iter().zip(bounds) {
                let done = committed.get(partition).or_else(|| self.start_offsets.get(partition));
                let (done, marks) = (
                    done.copied().unwrap_or(first),
                    marks.get(partition).copied().unwrap_or_default(),
                );
                let done = match marks.has_position() {
                    false if self.inherited.contains(&*partition.topic) => first.min(end - 1),
                    _ if marks.follows() => done,
                    _ => done.max(first),
                };
                uncommitted.push((partition.clone(), done..end));
            }
        }
        Ok((uncommitted, offsets))
    }

    fn measure_remaining(&self, clients: &mut Clients) -> Result<Remaining> {
        let (mut unread, offsets) = self.uncommitted(clients)?;
        let pending: Vec<Pending> = offsets.iter().filter_map(|offset| self.pending(offset)).collect();
        let held = held_records(&offsets);
        unread.retain(|(_, offsets)| !offsets.is_empty());
        let mut lag: u64 = unread.iter().map(|(_, offsets)| length(offsets)).sum();
        let may_be_markers =
            lag > 0 && self.is_ordered && unread.iter().all(|(p, _)| self.repartition_topics.contains(&*p.topic));
        if may_be_markers
            && clients
                .markers
                .contains_only_markers(self.cluster.as_ref(), &self.application_id, &unread)?
        {
            lag = 0;
        }
        let partition_time = |o: &OffsetToCommit| {
            (
                o.partition.topic.clone(),
                CommittedMetadata::decode(&o.metadata).partition_time,
            )
        };
        Ok(Remaining {
            max_fetched_ms: offsets.iter().flat_map(|o| times_seen(&o.metadata)).max(),
            partition_times: offsets.iter().map(partition_time).collect(),
            next_due: offsets.iter().filter_map(|o| next_due_time(&o.metadata)).min(),
            records: (lag + held).max(pending.iter().any(|pending| pending.is_due).into()),
            open_stage: pending
                .iter()
                .map(|pending| pending.open_stage)
                .min()
                .unwrap_or(u32::MAX),
        })
    }

    /// Returns the end offsets of the application's output topics, including open transactions.
    pub(crate) fn output_end_offsets(&self) -> Result<OutputEndOffsets> {
        let mut topics = self.outputs.clone();
        topics.extend(self.written_topics.topics());
        let topics: Vec<String> = topics.into_iter().collect();
        self.with_clients(|clients| {
            let partitions = clients.admin.partitions(&topics, TIMEOUT)?;
            let ends = clients.ends(&partitions, Isolation::ReadUncommitted)?;
            Ok(OutputEndOffsets { partitions, ends })
        })
    }

    /// Returns a partition in which an open transaction still hides some of `results` from `read_committed` consumers.
    pub(crate) fn partition_with_hidden_output(&self, results: &OutputEndOffsets) -> Result<Option<TopicPartition>> {
        let stable = self.with_clients(|clients| clients.ends(&results.partitions, Isolation::ReadCommitted))?;
        let mut pairs = results.partitions.iter().zip(results.ends.iter().zip(stable));
        Ok(pairs
            .find(|(_, (end, stable))| stable < *end)
            .map(|(partition, _)| partition.clone()))
    }
}

/// An input partition, and the range from its committed offset to its end.
type Uncommitted = (TopicPartition, Range<i64>);

fn length(offsets: &Range<i64>) -> u64 {
    u64::try_from(offsets.end - offsets.start).unwrap_or(0)
}

/// The work that the application has left.
pub(crate) struct Remaining {
    /// The number of unprocessed records, including records that async operators still hold. It is at least 1 while the
    /// results of closed windows are being emitted.
    pub(crate) records: u64,
    /// The lowest stage with an open window, or `u32::MAX`. A stage is the number of topics between input and operator.
    pub(crate) open_stage: u32,
    /// The highest input timestamp that any task has fetched, if the topology is ordered.
    pub(crate) max_fetched_ms: Option<i64>,
    /// The highest timestamp processed in each partition, with its topic.
    pub(crate) partition_times: Vec<(Arc<str>, i64)>,
    /// A lower bound for the time of the next timer, expiry or window close, if the topology is ordered.
    pub(crate) next_due: Option<i64>,
}

pub(crate) struct OutputEndOffsets {
    partitions: Vec<TopicPartition>,
    ends: Vec<i64>,
}

/// Returns the offset at which each partition of `topic` starts under `reset`. Empty if the topic resets to earliest.
fn start_offsets_of(
    admin: &mut dyn Admin,
    topic: &str,
    reset: Option<OffsetReset>,
    now_ms: i64,
) -> Result<Vec<(TopicPartition, i64)>> {
    let age = match reset {
        Some(OffsetReset::Latest) => None,
        Some(OffsetReset::ByDuration(age)) => Some(age),
        _ => return Ok(Vec::new()),
    };
    let partitions = admin.partitions(&[topic.to_owned()], TIMEOUT)?;
    let bounds = admin.offsets(&partitions, Isolation::ReadCommitted, TIMEOUT)?;
    let since = match age {
        Some(age) => admin.offsets_since(&partitions, before(now_ms, age), TIMEOUT)?,
        None => vec![None; partitions.len()],
    };
    let start_offsets = bounds
        .into_iter()
        .zip(since)
        .map(|((_, end), since)| since.unwrap_or(end));
    Ok(partitions.into_iter().zip(start_offsets).collect())
}

impl Clients {
    fn connect(cluster: &dyn Cluster, application_id: &str) -> Result<Self> {
        let client_id = format!("{application_id}-progress");
        let waker = Arc::new(ThreadWaker::default());
        Ok(Self {
            markers: MarkerReader::default(),
            admin: cluster.admin(&client_id)?,
            group: cluster.group(&client_id, application_id, waker.clone())?,
            waker,
        })
    }

    fn ends(&mut self, partitions: &[TopicPartition], isolation: Isolation) -> Result<Vec<i64>> {
        let bounds = self.admin.offsets(partitions, isolation, TIMEOUT)?;
        Ok(bounds.into_iter().map(|(_, end)| end).collect())
    }

    /// Returns the committed positions. The position is 0 in a topic that was recreated since the commit.
    fn positions(&mut self, offsets: Vec<OffsetToCommit>) -> Result<BTreeMap<TopicPartition, i64>> {
        let topics = offsets.iter().map(|o| o.partition.topic.to_string());
        let ids = TopicIds::fetch(self.admin.as_mut(), topics.collect(), TIMEOUT)?;
        let position = |o: OffsetToCommit| match LogId::differ(LogId::of_committed(&o), ids.get(&o.partition.topic)) {
            true => (o.partition, 0),
            false => (o.partition, processed_below(o.offset, &o.metadata)),
        };
        Ok(offsets.into_iter().map(position).into_map())
    }

    fn committed(&mut self, partitions: &[TopicPartition]) -> Result<Vec<OffsetToCommit>> {
        let request = self.group.send(GroupRequest::fetch_offsets(partitions.to_vec()));
        let start = Instant::now();
        while start.elapsed() < TIMEOUT {
            match self.group.poll() {
                Some((id, response)) if id == request => {
                    return match response? {
                        GroupResponse::FetchOffsets(offsets) => Ok(offsets),
                        _ => Ok(Vec::new()),
                    };
                }
                Some(_) => {}
                None => self.waker.wait(POLL_INTERVAL),
            }
        }
        Err(timeout_error("has not returned the application's committed offsets"))
    }
}
