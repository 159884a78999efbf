//! Decides at start-up whether store rows must move between partitions. They must move if a new key encoding makes
//! their keys hash to other partitions of a repartition topic.
//!
//! After checking everything that can prevent the move, start-up commits a *request* in the offset metadata. Brokers
//! accept this commit only while the group has no members, so it precedes every record with the new partitioning. The
//! request contains the end offsets of the repartition topics, which separate the old records from the new. The tasks
//! then [move the rows](crate::restore::Mover).

pub(crate) mod growth;
mod input_partitioning;
mod reader;
mod survey;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use reader::Offsets;
pub(crate) use reader::Reader;
use survey::PlacementSurvey;

use super::{
    REQUEST_TIMEOUT,
    deployment::{BackfillDryRun, ClusterAdmin},
    topology::internal_names,
    updater::retry_if_transient,
};
use crate::{
    cluster::{ErrorClass, Isolation, OffsetToCommit, TaskId, TopicPartition},
    dsl::{
        engine::{Subtopology, Topology},
        topology::{StoreKeys, changes},
    },
    error::{Error, ErrorKind, Result},
    restore::keys::{check_placement, keyed_stores},
    state::StateEngine,
    task::{MovePhase, has_checked_keys, task_name},
};

const BACKOFF: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Writes nothing, and fails if a request would fail.
    Check,
    Request,
}

/// Returns the topology to run, once no rows need to move or the tasks will move them.
pub(crate) async fn prepare<'a>(
    reader: Reader<'a>,
    topology: Topology,
    engine: &'a StateEngine,
    mode: Mode,
) -> Result<Topology> {
    let (timer, config) = (reader.timer, reader.config);
    let mut request = MoveRequest {
        reader,
        topology,
        engine,
        mode,
        found_members: false,
        is_required: false,
    };
    let mut failed_at = None;
    let error = loop {
        let error = match request.attempt().await {
            Err(error) if error.kind() == ErrorKind::Retry => error,
            other => return other.map(|()| request.topology),
        };
        // A killed instance remains a member until its session times out.
        let session = request.found_members.then(|| config.group.session_timeout());
        let (limit, now) = (
            config.startup_timeout + session.unwrap_or_default(),
            timer.now().elapsed,
        );
        if failed_at.is_none() {
            tracing::warn!("waiting up to {limit:?}: {}", error.message());
        }
        if now >= *failed_at.get_or_insert(now) + limit {
            break error;
        }
        timer.pause(BACKOFF).await;
    };
    if request.found_members {
        let error = Error::new(ErrorKind::TopologyChanged, error.message().to_owned());
        return Err(error.advised("stop all instances, then start this version; see docs/keys.md"));
    }
    let message = format!("the partitions of stored keys cannot be checked: {}", error.message());
    if !request.is_required {
        // An ordinary restart must not depend on every changelog partition. Tasks check their own rows anyway.
        tracing::warn!("{message}");
        return Ok(request.topology);
    }
    Err(Error::new(ErrorKind::BrokerUnavailable, message).caused_by(error))
}

struct MoveRequest<'a> {
    reader: Reader<'a>,
    topology: Topology,
    engine: &'a StateEngine,
    mode: Mode,
    found_members: bool,
    /// Whether start-up must fail if the check cannot complete.
    is_required: bool,
}

impl MoveRequest<'_> {
    async fn attempt(&mut self) -> Result<()> {
        let (mut examined_offsets, mut topics) = (Offsets::new(), Vec::new());
        let topology = self.topology.clone();
        // Decide the partitioning of all sub-topologies before examining any. If one keeps its old partitioning, the
        // rows of its upstream sub-topologies also stay in place.
        for subtopology in topology.subtopologies() {
            self.keep_input_partitioning(subtopology).await?;
        }
        for subtopology in topology.subtopologies() {
            if let Some(mut committed) = self.offsets_if_rows_must_move(subtopology).await? {
                examined_offsets.append(&mut committed);
                topics.extend(internal_names(&subtopology.sources, &self.reader.config.application_id));
            }
        }
        if topics.is_empty() {
            return Ok(());
        }
        self.commit(&topics, &examined_offsets).await
    }

    /// Finds the stores whose rows are partitioned by a repartition topic. Returns the logged stores, each with the
    /// name of its changelog, and the unlogged stores that are kept on disk.
    fn routed_stores(&self, subtopology: &Subtopology) -> (Vec<(StoreKeys, String)>, Vec<StoreKeys>) {
        let config = self.reader.config;
        let (mut stores, mut unlogged) = (Vec::new(), Vec::new());
        for store in &subtopology.stores {
            let keys = keyed_stores(&self.topology, &config.application_id, [&store.spec]).pop();
            match (keys.filter(|keys| keys.repartition_topic().is_some()), &store.changelog) {
                (Some(keys), Some(changelog)) => stores.push((keys, changelog.full_name(&config.application_id))),
                (keys, _) => unlogged.extend(keys.filter(|keys| keys.spec.is_on_disk())),
            }
        }
        (stores, unlogged)
    }

    /// Returns the committed offsets of the sub-topology's repartition inputs if its rows must move.
    async fn offsets_if_rows_must_move(&mut self, subtopology: &Subtopology) -> Result<Option<Offsets>> {
        let inputs: Vec<String> = internal_names(&subtopology.sources, &self.reader.config.application_id).collect();
        let (stores, unlogged) = self.routed_stores(subtopology);
        if stores.is_empty() {
            return Ok(None);
        }
        let partitions = self.reader.partitions(&inputs)?;
        let Some(count) = partitions.iter().map(|p| p.partition + 1).max().filter(|n| *n > 1) else {
            return Ok(None);
        };
        let committed = self.reader.committed(partitions.clone(), false).await?;
        let phases = committed.values().filter_map(|o| MovePhase::of_offset(&o.metadata));
        let phases: Vec<_> = phases.collect();
        if phases.len() == partitions.len() || phases.iter().any(|phase| *phase >= MovePhase::Send) {
            return Ok(None);
        }
        self.is_required |= committed.values().any(|o| !has_checked_keys(&o.metadata));
        let survey = PlacementSurvey::new(&self.topology, subtopology, &stores, &committed, &mut self.reader)?;
        let findings = survey.take(&mut self.reader, true).await?;
        // Unreadable keys are left to the tasks to report. If only some offsets have a `MovePhase`, an earlier version
        // has overwritten the rest of a request, so it is repeated.
        if findings.has_unreadable_keys || (findings.changed.is_empty() && phases.is_empty()) {
            return Ok(None);
        }
        self.check_obstacles(subtopology, &findings.changed)?;
        self.check_no_backfill(subtopology).await?;
        (0..count).try_for_each(|partition| self.check_unlogged(subtopology, (partition, count), &unlogged))?;
        for store in findings.unrouted.iter().filter(|_| self.mode == Mode::Request) {
            tracing::warn!(
                store,
                "records move to other partitions, but the rows of this store stay, because its keys have another type"
            );
        }
        Ok(Some(committed))
    }

    fn check_obstacles(&self, subtopology: &Subtopology, changed: &BTreeSet<String>) -> Result<()> {
        for topic in changed {
            if let Some(why) =
                changes::move_obstacle(&self.topology, subtopology, topic, &self.reader.config.application_id)
            {
                let message = format!("the key encoding of {topic} has changed, and its rows cannot move: {why}");
                return Err(Error::new(ErrorKind::TopologyChanged, message).advised(
                    "nothing was changed; return to the previous key encoding, keep the previous partitions with \
                     Repartitioned::partitioner, or reset the application; see docs/keys.md",
                ));
            }
        }
        Ok(())
    }

    async fn check_no_backfill(&mut self, subtopology: &Subtopology) -> Result<()> {
        let (reader, rows) = (&mut self.reader, &BTreeMap::new());
        let Some(mut groups) = reader.cluster.group_admin(&reader.client_id())? else {
            return Ok(());
        };
        let inputs = subtopology.sources.iter().filter(|topic| !topic.is_pattern());
        let inputs = Vec::from_iter(inputs.map(|topic| topic.full_name(&reader.config.application_id)));
        let partitions = reader.partitions(&inputs)?;
        let dry_run = BackfillDryRun {
            topology: &self.topology,
            config: reader.config,
            offsets: &Vec::from_iter(reader.committed(partitions, false).await?.into_values()),
            rows,
            rows_move: true,
        };
        let (groups, topics) = (groups.as_mut(), &mut *reader.admin);
        let error = dry_run.find_backfill_error(&mut ClusterAdmin { groups, topics }, subtopology)?;
        error.map_or(Ok(()), Err)
    }

    /// Fails if a store without a changelog has local rows that a move would lose. `placement` is (partition, count).
    fn check_unlogged(&self, subtopology: &Subtopology, placement: (i32, i32), stores: &[StoreKeys]) -> Result<()> {
        if stores.is_empty() {
            return Ok(());
        }
        let name = task_name(TaskId::new(subtopology.id, placement.0));
        let database = super::updater::open_database(self.engine, &name, subtopology)?;
        check_placement(database, stores.to_vec(), placement).map_err(|error| error.task(name))
    }

    /// Commits the request for the move. Fails if the committed offsets no longer equal `examined_offsets`, or if the
    /// group has members.
    async fn commit(&mut self, topics: &[String], examined_offsets: &Offsets) -> Result<()> {
        let Some(mut groups) = self.reader.cluster.group_admin(&self.reader.client_id())? else {
            return Ok(());
        };
        let bounds = self.reader.bounds(topics, Isolation::ReadUncommitted)?;
        let request = |(partition, range): (&TopicPartition, &Range<i64>)| {
            let committed = examined_offsets.get(partition);
            let metadata = committed.map_or("", |offset| &offset.metadata);
            let offset = committed.map_or(range.start, |offset| offset.offset);
            OffsetToCommit::new(partition.clone(), offset, MovePhase::request(metadata, range.end))
        };
        let offsets: Vec<_> = bounds.iter().map(request).collect();
        let group = &self.reader.config.application_id;
        let current = self.reader.committed(bounds.into_keys().collect(), true).await;
        if self.mode == Mode::Check {
            let found = groups.members(group, REQUEST_TIMEOUT).map_err(retry_if_transient)?;
            if found.is_none_or(|found| found.members.is_empty()) {
                return Ok(());
            }
        } else if current.is_ok_and(|current| current == *examined_offsets) {
            match groups.commit(group, &offsets, REQUEST_TIMEOUT) {
                Err(error) if error.class == ErrorClass::Migrated => {}
                Err(error) => return Err(retry_if_transient(error)),
                Ok(()) => {
                    tracing::info!(
                        ?topics,
                        "the key encoding has changed; rows will move between partitions"
                    );
                    return Ok(());
                }
            }
        }
        self.found_members = true;
        let message = format!(
            "the key encoding of {} has changed, so rows must move between partitions, but other instances of {group} are \
             still running, or were killed less than a session timeout ago",
            topics.join(", ")
        );
        Err(Error::new(ErrorKind::Retry, message))
    }
}
