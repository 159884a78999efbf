//! Commits the start positions of new inputs before their tasks are built, and reopens tasks whose input was replaced.
//!
//! Without that commit, a crash would make `OffsetReset::Latest` skip records, and would leave state without offsets, which looks
//! like expired offsets.

use std::collections::BTreeSet;

use super::{TaskManager, slot::Slot};
use crate::{
    clock::Now,
    cluster::{GroupRequest, GroupResponse, OffsetToCommit, RequestId, TaskId},
    commit::Outcome,
    runtime::stream::context::BACKOFF,
    runtime::updater::{Command, Opened, OpenedTask},
    task::task_name,
};

/// Restored tasks that wait for the commit of their start positions.
#[derive(Default)]
pub(super) struct StartOffsets {
    /// The waiting tasks, each with its ticket.
    pub(super) waiting: Vec<(u64, TaskId, OpenedTask)>,
    /// Tasks whose offsets are being read a second time.
    confirming: Vec<(u64, TaskId, OpenedTask, RequestId)>,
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
    /// Fetches a task's offsets again, because they were read before its topic IDs. If a topic was recreated in
    /// between, an offset without an ID would be mistaken for one of the new topic. Brokers delete offsets with their
    /// topic, so an offset that still exists belongs to the current ID.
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

    /// Queues the task again, so that it is built like any other, or closed if its ticket is outdated.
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
            self.commit_requested |= std::mem::take(&mut task.logs.wants_commit);
            reopen.extend(task.logs.wants_reopening.then(|| task.id()));
        }
        let (has_starts, exactly_once) = (!self.starts.waiting.is_empty(), self.cx.config.exactly_once());
        let is_blocked = has_starts && exactly_once && self.output.in_transaction();
        if is_blocked || (!reopen.is_empty() && self.anything_to_commit()) {
            return Some(RequiredCommit::Regular);
        }
        for id in reopen {
            tracing::info!(
                task = task_name(id),
                "reopening the task because a source topic may have been recreated"
            );
            self.restart_task(id);
            self.resume_at = now.elapsed + BACKOFF;
        }
        self.starts.in_flight |= has_starts;
        let waiting = self.starts.waiting.iter_mut();
        let offsets = waiting.flat_map(|(.., task)| std::mem::take(&mut task.checked_logs.start_offsets));
        has_starts.then(|| RequiredCommit::StartOffsets(offsets.collect()))
    }

    /// Returns true if the outcome is a successful commit of start positions, in which running tasks had no part.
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
            self.cx.updater.send(Command::Close(task_name(id), task.database));
        }
        for (_, id, task) in self.starts.waiting.extract_if(.., |(waiting, ..)| *waiting == ticket) {
            self.cx.updater.send(Command::Close(task_name(id), task.database));
        }
    }
}
