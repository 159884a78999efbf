//! The channels and the shared state between a stream thread and the control thread.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
        mpsc::{Receiver, Sender},
    },
    time::Duration,
};

use super::generation::GenerationLock;
use crate::{
    cluster::{
        TaskId, TopicPartition,
        internal::{GroupIdentity, TaskLists, Waker},
    },
    error::Error,
    membership::MemberConfig,
};

/// A group event for a stream thread. Events are handled in order.
#[derive(Debug)]
pub(crate) enum ToThread {
    /// Commit and close these tasks, then acknowledge with the list of tasks that are still owned.
    Revoke(TaskLists),
    /// Create these additional tasks, then acknowledge with the list of all owned tasks.
    Assign(TaskLists),
    /// Drop all tasks, then acknowledge an empty list.
    Lost,
    /// The membership has ended with an error.
    Failed(Error),
    /// An instance requested a shutdown of the whole application.
    ShutdownRequested,
    /// The member has left the group.
    Left,
}

/// Requests to the control thread.
pub(crate) enum ToControl {
    Join(Box<ThreadLink>),
    Acknowledge {
        member: u64,
        owned: TaskLists,
    },
    Leave {
        member: u64,
        shutdown_application: bool,
    },
    /// Stops the instance once other instances can take its tasks without a restoration, or after this time.
    HandOver(Duration),
    /// Ends the control thread, after all members have left.
    Stop,
}

/// The control thread's end of the link to a stream thread.
pub(crate) struct ThreadLink {
    pub(crate) member: u64,
    pub(crate) config: MemberConfig,
    pub(crate) to_thread: Sender<ToThread>,
    pub(crate) waker: Arc<dyn Waker>,
    pub(crate) shared: Arc<MemberShared>,
}

impl ThreadLink {
    /// Publishes the identity with which the member commits. Call it before sending the events of the same step. A
    /// thread may commit as soon as it is assigned tasks, and it must not commit after it has lost them.
    pub(crate) fn publish(&self, identity: Option<GroupIdentity>, settled: bool) {
        if self.shared.publish(identity, settled) {
            self.waker.wake();
        }
    }

    pub(crate) fn publish_unconfirmed(&self, is_unconfirmed: bool) {
        if self.shared.is_unconfirmed.swap(is_unconfirmed, SeqCst) != is_unconfirmed {
            self.waker.wake();
        }
    }

    pub(crate) fn notify(&self, event: ToThread) {
        tracing::debug!(member = self.config.member_id, ?event, "group");
        if self.to_thread.send(event).is_err() {
            tracing::debug!("received a message for a thread that has ended");
        }
        self.waker.wake();
    }
}

/// Membership state that the stream thread can read at any time.
#[derive(Debug, Default)]
pub(crate) struct MemberShared {
    identity: Mutex<Option<GroupIdentity>>,
    pub(crate) generation: GenerationLock,
    settled: AtomicBool,
    is_unconfirmed: AtomicBool,
    /// The input partitions of each task, if the group protocol assigns them.
    inputs: Mutex<BTreeMap<TaskId, Vec<TopicPartition>>>,
}

impl MemberShared {
    pub(crate) fn identity(&self) -> Option<GroupIdentity> {
        self.identity.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns whether the member has no assignment change pending.
    pub(crate) fn is_settled(&self) -> bool {
        self.settled.load(SeqCst)
    }

    /// Returns whether the coordinator has been silent for a session timeout, so that others may have the member's tasks.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.is_unconfirmed.load(SeqCst)
    }

    pub(crate) fn set_inputs(&self, inputs: &BTreeMap<TaskId, Vec<TopicPartition>>) {
        self.inputs
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone_from(inputs);
    }

    pub(crate) fn inputs(&self, task: TaskId) -> Vec<TopicPartition> {
        let inputs = self.inputs.lock().unwrap_or_else(PoisonError::into_inner);
        inputs.get(&task).cloned().unwrap_or_default()
    }

    /// Updates the identity and the settled flag, and returns whether either changed.
    pub(crate) fn publish(&self, identity: Option<GroupIdentity>, settled: bool) -> bool {
        let mut own = self.identity.lock().unwrap_or_else(PoisonError::into_inner);
        let changed = *own != identity;
        if changed {
            *own = identity;
        }
        self.settled.swap(settled, SeqCst) != settled || changed
    }
}

/// The stream thread's end of the link.
pub(crate) struct MemberLink {
    pub(crate) member: u64,
    pub(crate) events: Receiver<ToThread>,
    pub(crate) control: ControlHandle,
    pub(crate) shared: Arc<MemberShared>,
}

impl MemberLink {
    pub(crate) fn acknowledge(&self, owned: TaskLists) {
        self.control.send(ToControl::Acknowledge {
            member: self.member,
            owned,
        });
    }

    pub(crate) fn leave(&self, shutdown_application: bool) {
        self.control.send(ToControl::Leave {
            member: self.member,
            shutdown_application,
        });
    }
}

/// Sends requests to the control thread.
#[derive(Clone)]
pub(crate) struct ControlHandle {
    pub(crate) sender: Sender<ToControl>,
    pub(crate) waker: Arc<dyn Waker>,
}

impl ControlHandle {
    pub(crate) fn send(&self, message: ToControl) {
        // The control thread outlives the stream threads, so a failed send needs no handling.
        if self.sender.send(message).is_ok() {
            self.waker.wake();
        }
    }
}
