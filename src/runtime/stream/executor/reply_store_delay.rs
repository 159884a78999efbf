//! Under `commit_when_idle`, briefly delays the tasks of a reply store, so that they store replies in batches. A *reply
//! store* keeps the reply to each request, so that a retry of the request gets the same reply.
//!
//! Without the delay, each of these tasks would add a changelog partition and an offset to every transaction. The delay
//! affects only retries, because the reply to a first attempt is sent before it is stored.

use std::{collections::BTreeMap, time::Duration};

use super::round::RoundOutcome;
use crate::{cluster::TaskId, dsl::internal::IntoOrdered, runtime::stream::context::ThreadContext, task::Task};

/// The maximum delay. It also applies to a retry that is already waiting in the store for the result of its request.
const PERIOD_MS: u64 = 50;
/// The tasks of consecutive partitions resume this far apart.
const STAGGER_MS: u64 = 9;

pub(super) struct ReplyStoreDelay {
    /// For each sub-topology with a reply store, the topic on which retried requests arrive.
    retries: BTreeMap<u32, String>,
    /// When each task resumes. An entry stays until its task has no input, so a backlog is delayed only once.
    resume_at: BTreeMap<TaskId, Duration>,
    buffered_records: usize,
}

impl ReplyStoreDelay {
    pub(super) fn new(cx: &ThreadContext) -> Self {
        let stores = cx.topology.plan().reply_stores().filter(|_| cx.config.commit_when_idle);
        Self {
            retries: stores
                .map(|(id, topic)| (id, topic.full_name(&cx.config.application_id)))
                .into_map(),
            resume_at: BTreeMap::new(),
            buffered_records: cx.config.buffered_records,
        }
    }

    /// Returns whether the task should leave its buffered records to a later round.
    pub(super) fn can_wait(&mut self, task: &Task, now: Duration, work: &mut RoundOutcome) -> bool {
        let id = task.id();
        let Some(retries) = self.retries.get(&id.subtopology) else {
            return false;
        };
        let mut ready = task.progress().filter(|input| input.next_ms.is_some()).peekable();
        if ready.peek().is_none() {
            self.resume_at.remove(&id);
            return false;
        }
        let resume_at = *self.resume_at.entry(id).or_insert_with(|| {
            let phase = (now.as_millis() as u64 + id.partition as u64 * STAGGER_MS) % PERIOD_MS;
            now + Duration::from_millis(PERIOD_MS - phase)
        });
        let has_room = (0..task.inputs()).all(|input| task.wanting(input, self.buffered_records).is_some());
        let can_wait = now < resume_at && has_room && ready.all(|input| *input.partition.topic != **retries);
        if can_wait {
            work.wake_by(resume_at);
        }
        can_wait
    }
}
