//! Moves rows between tasks after a new key encoding has changed their partitions. The [`Mover`] of a task writes each
//! such row to the changelog of its new partition, under a temporary *staged* key. The receiving task then merges the
//! row into its store. Tasks wait for each other by fetching each other's committed offsets.

use std::time::Duration;

use super::{OpenMode, Preparation, TaskManager};
use crate::{
    clock::Now,
    cluster::{
        ErrorClass, OffsetToCommit, TaskId, TopicPartition,
        internal::{GroupRequest, GroupResponse, RequestId},
    },
    dsl::{
        engine::TopicRef,
        internal::{GraphPart, changes, repeats},
    },
    error::{Error, ErrorKind, Result},
    restore::{Mover, MovingStore},
    runtime::{restore::updater::OpenedTask, stream::context::BACKOFF},
    state::internal::StoreIndex,
    task::{CommittedInput, MovePhase, Task, task_name},
};

/// The committed offsets of all tasks that take part in a move. Their metadata shows the progress of each task.
#[derive(Default)]
pub(super) struct PeerOffsets {
    request: Option<(RequestId, Vec<TopicPartition>)>,
    fetch_at: Duration,
    last_response: (Vec<TopicPartition>, Vec<OffsetToCommit>),
}

impl PeerOffsets {
    /// Returns the offset metadata of these partitions, if it has been fetched.
    pub(super) fn metadata(&self, partitions: &[TopicPartition]) -> Option<Vec<String>> {
        let (requested, offsets) = &self.last_response;
        let metadata_of = |partition: &TopicPartition| {
            requested.binary_search(partition).ok()?;
            let found = offsets.binary_search_by(|offset| offset.partition.cmp(partition));
            Some(found.map_or(String::new(), |index| offsets[index].metadata.clone()))
        };
        partitions.iter().map(metadata_of).collect()
    }
}

impl TaskManager {
    /// Selects the operators of a task. From `MovePhase::Send` on, its stores can contain staged keys that no processor
    /// may read, so the processors are not initialized.
    pub(in crate::runtime::stream::tasks) fn graph_part(
        &self,
        id: TaskId,
        inputs: &[CommittedInput],
    ) -> GraphPart<'static> {
        match self.preparation.modes.get(&id) {
            _ if MovePhase::of_inputs(inputs) >= Some(MovePhase::Send) => GraphPart::DormantTask(id.subtopology),
            Some(OpenMode::Backfilling) => GraphPart::BackfillingTask(id.subtopology),
            _ => GraphPart::Task(id.subtopology),
        }
    }

    /// Empties the stores that have no changelog. Their rows cannot be moved, and would be in the wrong partition.
    pub(in crate::runtime::stream::tasks) fn discard_unlogged(&self, id: TaskId, task: &mut OpenedTask) -> Result<()> {
        let is_merging = MovePhase::of_inputs(&task.inputs) == Some(MovePhase::Merge);
        let stores = self
            .subtopology(id)
            .filter(|_| is_merging)
            .map_or(&[][..], |s| &s.stores);
        for (index, store) in (0..).zip(stores).filter(|(_, store)| !store.spec.logging) {
            let keys = changes::store_keys(&self.cx.topology, &store.spec, &self.cx.config.application_id);
            if keys.is_some_and(|keys| keys.repartition_topic().is_some()) {
                let (name, store) = (task_name(id), &*store.spec.name);
                repeats::warn(
                    &format!("store {store} has no changelog, so it is empty after the move"),
                    format!("task {name}"),
                );
                let failed = |cause| Error::new(ErrorKind::State, "the store cannot be emptied").caused_by(cause);
                task.database.wipe(StoreIndex(index)).map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Returns the move that a newly built task takes part in.
    pub(super) fn plan_move(&mut self, task: &Task) -> Option<Preparation> {
        task.move_phase()?;
        // Discard the fetched offsets and the request in flight, because they may describe an earlier move.
        if let Some((request, _)) = std::mem::take(&mut self.preparation.peers).request {
            self.offsets.cancel(request);
        }
        let (part, application_id) = (self.subtopology(task.id())?, &self.cx.config.application_id);
        let count = |topic: &String| self.cx.views.partitions(std::slice::from_ref(topic));
        let stores = part.stores.iter().filter_map(|store| {
            let keys = changes::store_keys(&self.cx.topology, &store.spec, application_id)?;
            let partitions = count(keys.repartition_topic()?)?;
            let changelog = store.changelog.as_ref()?.full_name(application_id);
            let changelog = TopicPartition::new(changelog, task.id().partition);
            let rows = task.graph().state().rekeying(&store.spec.name)?;
            Some(MovingStore::new(keys, rows, self.output.clone(), changelog, partitions))
        });
        let mut inputs = Vec::new();
        for topic in part.sources.iter().filter(|t| matches!(t, TopicRef::Internal(_))) {
            let topic = topic.full_name(application_id);
            inputs.extend((0..count(&topic).unwrap_or(0)).map(|n| TopicPartition::new(topic.as_str(), n)));
        }
        Some(Preparation::Move {
            mover: Mover::new(stores.collect()),
            inputs,
            is_draining: false,
        })
    }

    /// Handles a response, or fetches the offsets of `awaited_partitions` again. Returns whether a response arrived.
    pub(super) fn watch_peers(&mut self, mut awaited_partitions: Vec<TopicPartition>, now: Now) -> Result<bool> {
        let peers = &mut self.preparation.peers;
        if let Some((request, requested)) = peers.request.take() {
            match self.offsets.response(request) {
                None => peers.request = Some((request, requested)),
                Some(Ok(GroupResponse::FetchOffsets(mut offsets))) => {
                    offsets.sort_by(|a, b| a.partition.cmp(&b.partition));
                    peers.last_response = (requested, offsets);
                    return Ok(true);
                }
                Some(Err(error)) if error.class == ErrorClass::Fatal => return Err(error.into()),
                Some(_) => tracing::debug!("could not read the progress of other tasks; retrying"),
            }
        } else if !awaited_partitions.is_empty() && now.elapsed >= peers.fetch_at {
            awaited_partitions.sort();
            awaited_partitions.dedup();
            let request = self
                .offsets
                .send(GroupRequest::fetch_offsets(awaited_partitions.clone()));
            (peers.request, peers.fetch_at) = (Some((request, awaited_partitions)), now.elapsed + BACKOFF);
            self.offsets.collect_responses();
        }
        Ok(false)
    }
}
