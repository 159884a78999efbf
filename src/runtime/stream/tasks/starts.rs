//! Commits the start offset of an input that has no committed offset, before its task is built. Also reopens tasks
//! whose input topic may have been recreated.
//!
//! Without that commit, a restart after a crash would apply `OffsetReset::Latest` again and skip records. The task
//! would also have state but no offsets, which looks as if its offsets had expired.

use std::collections::BTreeSet;

use super::{TaskManager, slot::Slot};
use crate::{
    clock::Now,
    cluster::{
        OffsetToCommit, TaskId,
        internal::{GroupRequest, GroupResponse, RequestId},
    },
    commit::Outcome,
    runtime::{
        restore::{
            idle::Former,
            updater::{Command, Opened, OpenedTask},
        },
        stream::context::BACKOFF,
    },
    task::task_name,
};

/// Restored tasks that wait for the commit of their start positions.
#[derive(Default)]
pub(super) struct StartOffsets {
    /// The waiting tasks. The number is the *ticket*, which identifies one attempt to open a task.
    pub(super) waiting: Vec<(u64, TaskId, OpenedTask)>,
    /// Tasks whose offsets are being read a second time.
    confirming: Vec<(u64, TaskId, OpenedTask, RequestId)>,
    /// Whether the commit in flight is a commit of start offsets.
    in_flight: bool,
    /// Tasks that seemed to have lost an offset at the last attempt to open them.
    pub(super) suspected_offset_loss: BTreeSet<TaskId>,
}

/// A commit that must precede further processing.
pub(in crate::runtime::stream) enum RequiredCommit {
    /// A regular commit of the running tasks.
    Regular,
    /// A commit of only the start positions of the waiting tasks.
    StartOffsets(Vec<OffsetToCommit>),
}

impl TaskManager {
    /// Fetches a task's offsets again, because the first fetch came before the lookup of its topic IDs. If a topic was
    /// recreated in between, an old offset without a topic ID would be applied to the new topic. Brokers delete the
    /// offsets of a deleted topic, so an offset that the second fetch still finds belongs to the current topic.
    pub(super) fn confirm_offsets(&mut self, ticket: u64, task: TaskId, opened: OpenedTask) {
        let request = self
            .offsets
            .send(GroupRequest::fetch_offsets(opened.checked_logs.unconfirmed.clone()));
        self.starts.confirming.push((ticket, task, opened, request));
    }

    pub(super) fn poll_offset_confirmations(&mut self, now: Now) {
        for (ticket, task, mut opened, request) in std::mem::take(&mut self.starts.confirming) {
            let Some(response) = self.offsets.response(request) else {
                self.starts.confirming.push((ticket, task, opened, request));
                continue;
            };
            if let Ok(GroupResponse::FetchOffsets(offsets)) = response {
                opened
                    .checked_logs
                    .unconfirmed
                    .retain(|partition| !offsets.iter().any(|o| o.partition == *partition && o.offset >= 0));
            }
            if !opened.checked_logs.unconfirmed.is_empty() {
                self.restart_task(task);
                self.resume_at = now.elapsed + BACKOFF;
            }
            self.requeue_opened(ticket, task, opened);
        }
    }

    /// Passes the task to `handle_opened_task` again, which builds it, or closes it if its ticket is outdated.
    fn requeue_opened(&self, ticket: u64, task: TaskId, opened: OpenedTask) {
        // The send cannot fail, because this thread owns the receiver.
        let _never = self.opened.0.send(Opened {
            ticket,
            task,
            result: Ok(opened),
        });
    }

    /// Reopens tasks whose input may have been recreated. Returns a commit that the caller must start before
    /// processing.
    pub(in crate::runtime::stream) fn prepare_inputs(&mut self, now: Now) -> Option<RequiredCommit> {
        let mut reopen = Vec::new();
        for task in self.slots.values_mut().filter_map(Slot::running_mut) {
            self.commit_requested |= task.take_commit_request();
            reopen.extend(task.logs().wants_reopening.then(|| task.id()));
        }
        let (has_starts, exactly_once) = (!self.starts.waiting.is_empty(), self.cx.config.exactly_once());
        let is_blocked = has_starts && exactly_once && self.output.in_transaction();
        if is_blocked || (!reopen.is_empty() && self.anything_to_commit()) {
            return Some(RequiredCommit::Regular);
        }
        for id in reopen {
            tracing::info!(
                task = task_name(id),
                "reopening the task because a source topic may have been recreated or has lost records, or its version was promoted"
            );
            self.restart_task(id);
            self.resume_at = now.elapsed + BACKOFF;
        }
        self.starts.in_flight |= has_starts;
        let waiting = self.starts.waiting.iter_mut();
        let offsets = waiting.flat_map(|(.., task)| std::mem::take(&mut task.checked_logs.start_offsets));
        has_starts.then(|| RequiredCommit::StartOffsets(offsets.collect()))
    }

    /// Returns true if `outcome` is a successful commit of start offsets. Such a commit does not affect running tasks.
    pub(in crate::runtime::stream) fn finish_start_offsets_commit(&mut self, outcome: &Outcome, now: Now) -> bool {
        if !std::mem::take(&mut self.starts.in_flight) {
            return false;
        }
        let is_committed = matches!(outcome, Outcome::Committed);
        for (ticket, task, opened) in std::mem::take(&mut self.starts.waiting) {
            if !is_committed {
                self.restart_task(task);
            }
            self.requeue_opened(ticket, task, opened);
        }
        self.expiry.probe_soon(now);
        is_committed
    }

    pub(super) fn cancel_opening(&mut self, ticket: u64) {
        self.cx.updater.send(Command::Cancel(ticket));
        for (_, id, task, request) in self
            .starts
            .confirming
            .extract_if(.., |(waiting, ..)| *waiting == ticket)
        {
            self.offsets.cancel(request);
            self.cx.updater.release(id, task.database, Former::Other);
        }
        for (_, id, task) in self.starts.waiting.extract_if(.., |(waiting, ..)| *waiting == ticket) {
            self.cx.updater.release(id, task.database, Former::Other);
        }
    }
}
