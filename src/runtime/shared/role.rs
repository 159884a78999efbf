//! Passes the role of a version from the thread that reads it to those that act on it.
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::{
    cluster::{Admin, Isolation, TopicPartition, internal::Waker},
    error::{Error, ErrorKind, Result},
    runtime::{
        REQUEST_TIMEOUT,
        io::retry::{AUTHORIZATION_ERRORS, retry_if_transient},
    },
    task::order::version::{Instruction, versions_topic},
};

pub(crate) struct SharedRole {
    /// The name of the service.
    pub(crate) service: String,
    state: Mutex<RoleState>,
}

#[derive(Default)]
struct RoleState {
    instruction: Arc<Instruction>,
    /// The names of the sources that this version runs.
    sources: Vec<String>,
    /// The last ticket that was issued, and the last one after which the role has been read.
    requested: u64,
    confirmed: u64,
    reader: Option<Arc<dyn Waker>>,
    threads: BTreeMap<usize, Arc<dyn Waker>>,
}

impl SharedRole {
    pub(in crate::runtime) fn new(service: String) -> Self {
        Self {
            service,
            state: Mutex::new(RoleState {
                requested: 1,
                ..RoleState::default()
            }),
        }
    }

    fn lock(&self) -> MutexGuard<'_, RoleState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn instruction(&self) -> Arc<Instruction> {
        self.lock().instruction.clone()
    }

    /// Both this and [`is_live`](Self::is_live) are false until the role has been read.
    pub(crate) fn is_follower(&self) -> bool {
        self.instruction().follows.is_some()
    }

    pub(crate) fn is_live(&self) -> bool {
        let instruction = self.instruction();
        instruction.generation > 0 && instruction.follows.is_none()
    }

    pub(in crate::runtime) fn runs_source(&self, name: &String) -> bool {
        self.lock().sources.contains(name)
    }

    /// Asks for the role to be read again, and returns a ticket for [`is_confirmed`](Self::is_confirmed). A stream thread does
    /// so for each assignment: a forced promotion assumes that no member that joins the old group later opens a task.
    pub(in crate::runtime) fn request(&self, thread: usize, waker: Arc<dyn Waker>) -> u64 {
        let mut state = self.lock();
        state.threads.insert(thread, waker);
        state.requested += 1;
        state.reader.iter().for_each(|reader| reader.wake());
        state.requested
    }

    pub(in crate::runtime) fn is_confirmed(&self, ticket: u64) -> bool {
        let state = self.lock();
        state.confirmed >= ticket && state.instruction.generation > 0
    }

    pub(in crate::runtime) fn set_reader(&self, waker: Arc<dyn Waker>) {
        self.lock().reader = Some(waker);
    }

    pub(in crate::runtime) fn unconfirmed(&self) -> Option<u64> {
        let state = self.lock();
        (state.requested > state.confirmed).then_some(state.requested)
    }

    pub(in crate::runtime) fn confirm(&self, ticket: u64) {
        let mut state = self.lock();
        state.confirmed = ticket;
        state.threads.values().for_each(|thread| thread.wake());
    }

    pub(in crate::runtime) fn publish(&self, instruction: Instruction, sources: Vec<String>) {
        let mut state = self.lock();
        (state.instruction, state.sources) = (Arc::new(instruction), sources);
        state.threads.values().for_each(|thread| thread.wake());
    }
}

/// Fails if the application is a version. Without `journal`, it would ignore its role and write beside the live one.
pub(in crate::runtime) fn require_no_role(admin: &mut dyn Admin, id: &str) -> Result<()> {
    let found = match admin.partition_counts(&[versions_topic(id)], REQUEST_TIMEOUT) {
        Err(error) if AUTHORIZATION_ERRORS.contains(&error.code) => None,
        found => found.map_err(retry_if_transient)?.pop(),
    };
    let Some((topic, _)) = found else { return Ok(()) };
    // An administrator may have created the topic ahead of the deployment that needs it.
    let partition = TopicPartition::new(topic.as_str(), 0);
    let bounds = admin.offsets(&[partition], Isolation::ReadUncommitted, REQUEST_TIMEOUT);
    if bounds.map_err(retry_if_transient)?.iter().all(|(_, end)| *end == 0) {
        return Ok(());
    }
    let message = format!(
        "the topic {topic} makes {id} a version of a service, which needs journal() and whose state does not move"
    );
    Err(Error::new(ErrorKind::TopologyChanged, message).advised("see docs/versions.md"))
}
