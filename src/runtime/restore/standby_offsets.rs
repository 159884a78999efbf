//! Polls the committed offsets for standby tasks. A table that is restored from its source topic must not pass them,
//! and they can show that a changelog has lost records.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use crate::{
    clock::Now,
    cluster::{
        ClusterError, ErrorClass, OffsetToCommit, TaskId, TopicPartition,
        internal::{GroupClient, GroupRequest, GroupResponse, RequestId, Waker},
    },
    dsl::topology::Topology,
    log_throttle,
    runtime::shared::blueprint::Blueprint,
};

const INTERVAL: Duration = Duration::from_millis(500);

enum Poll {
    DueAt(Duration),
    /// The request, and the time at which it was sent in milliseconds since the epoch.
    InFlight(RequestId, i64),
    Done(Result<GroupResponse, ClusterError>, i64),
}

pub(crate) struct StandbyOffsets {
    b: Arc<Blueprint>,
    client_id: String,
    waker: Arc<dyn Waker>,
    /// The client is created on first use, because most applications never need it.
    client: Option<Box<dyn GroupClient>>,
    polls: BTreeMap<TaskId, Poll>,
}

impl StandbyOffsets {
    pub(in crate::runtime) fn new(b: &Arc<Blueprint>, client_id: &str, waker: Arc<dyn Waker>) -> Self {
        Self {
            b: b.clone(),
            client_id: format!("{client_id}-standby-offsets"),
            waker,
            client: None,
            polls: BTreeMap::new(),
        }
    }

    /// Discards a pending response, which could be older than the task's local state by the time it is used.
    pub(in crate::runtime) fn forget(&mut self, task: TaskId) {
        self.polls.remove(&task);
    }

    /// Once a response has arrived, returns the committed offsets of the tables' source topics and the wall-clock time
    /// of the request. Returns an empty list immediately if the task needs none.
    pub(in crate::runtime) fn poll(
        &mut self,
        topology: &Topology,
        task: TaskId,
        now: Now,
    ) -> Option<(Vec<OffsetToCommit>, i64)> {
        let (now, now_ms) = (now.elapsed, now.wall_ms);
        while let Some((id, response)) = self.client.as_mut().and_then(|client| client.poll()) {
            if let Some(poll) = self
                .polls
                .values_mut()
                .find(|poll| matches!(poll, Poll::InFlight(sent, _) if *sent == id))
                && let Poll::InFlight(_, sent_ms) = *poll
            {
                *poll = Poll::Done(response, sent_ms);
            }
        }
        let mut offsets = None;
        let next = match self.polls.remove(&task).unwrap_or(Poll::DueAt(now)) {
            Poll::DueAt(due) if due <= now => {
                let partitions = self.partitions(topology, task);
                if partitions.is_empty() {
                    return Some((Vec::new(), now_ms));
                }
                self.send(partitions)
                    .map_or_else(|error| Poll::Done(Err(error), now_ms), |id| Poll::InFlight(id, now_ms))
            }
            Poll::Done(response, sent_ms) => {
                match response {
                    Ok(GroupResponse::FetchOffsets(committed)) => offsets = Some((committed, sent_ms)),
                    Ok(_) => {}
                    Err(error) => log(&error),
                }
                Poll::DueAt(now + INTERVAL)
            }
            waiting => waiting,
        };
        self.polls.insert(task, next);
        offsets
    }

    fn send(&mut self, partitions: Vec<TopicPartition>) -> Result<RequestId, ClusterError> {
        let connect = || (self.b.cluster).group(&self.client_id, &self.b.config.application_id, self.waker.clone());
        let client = self.client.take().map_or_else(connect, Ok)?;
        // Without `require_stable`, the offsets may be behind the state of a task that was just active here.
        let request = GroupRequest::FetchOffsets {
            identity: None,
            partitions,
            require_stable: true,
        };
        Ok(self.client.insert(client).send(request))
    }

    fn partitions(&self, topology: &Topology, task: TaskId) -> Vec<TopicPartition> {
        let subtopology = topology.subtopologies().iter().filter(|s| s.id == task.subtopology);
        let partition = |topic: Arc<str>| TopicPartition::new(topic, task.partition);
        if self.b.completeness.needs_offsets() {
            let inputs = subtopology.flat_map(|s| &s.sources).filter(|topic| !topic.is_pattern());
            return Vec::from_iter(
                inputs.map(|topic| partition(topic.full_name(&self.b.config.application_id).into())),
            );
        }
        let stores = subtopology.flat_map(|s| &s.stores);
        let topics = stores.filter_map(|store| topology.plan().source_table_topic(&store.spec.name));
        topics.cloned().map(partition).collect()
    }
}

fn log(error: &ClusterError) {
    if error.class == ErrorClass::Retry {
        tracing::debug!(%error, "the committed offsets for a standby task are not available yet");
    } else if let Some(left_out) = log_throttle::left_out(&error.message) {
        tracing::warn!(%error, left_out, "could not fetch the committed offsets for a standby task; retrying");
    }
}
