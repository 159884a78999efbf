//! One member of a classic group, over a connection of its own.
//!
//! A task on the wire thread serves the member. What is asked next replaces what is under way: the broker keeps the answer to a join
//! back until everybody has joined, and answers nothing behind it on the same connection.
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use millstream_cluster::{
    ClassicMember, Result, Waker,
    classic::{ClassicIdentity, ClassicRequest, ClassicResponse},
};
use tokio::{select, sync::mpsc, time::timeout};

use crate::{
    connection::{Shared, errors::fatal},
    pool::{Pool, coordinator::Coordinator},
    protocol::classic as codec,
};

/// How much longer than the others may take we wait for a join or a sync.
const GRACE: Duration = Duration::from_secs(5);
/// How long a member that leaves waits to hear its own name: a broker tells it at once.
const NAMING: Duration = Duration::from_secs(1);

/// Answers, each with the number of its request.
type Responses = Arc<Mutex<VecDeque<(u64, Result<ClassicResponse>)>>>;

/// The caller's end.
pub(crate) struct WireMember {
    requests: mpsc::UnboundedSender<(u64, ClassicRequest)>,
    answers: Responses,
    /// Of the request that was sent last. Answers to others are not wanted any more.
    number: u64,
    // Keeps the thread that serves the task.
    _shared: Arc<Shared>,
}

impl WireMember {
    pub(crate) fn start(shared: Arc<Shared>, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Self {
        let (requests, inbox) = mpsc::unbounded_channel();
        let answers = Responses::default();
        let member = Member {
            coordinator: Coordinator::new(Pool::new(shared.settings.clone(), client_id), group_id),
            patience: GRACE,
            member_id: String::new(),
        };
        shared.spawn(serve(member, inbox, answers.clone(), waker));
        Self {
            requests,
            answers,
            number: 0,
            _shared: shared,
        }
    }
}

fn deliver(answers: &Responses, number: u64, answer: Result<ClassicResponse>) {
    let mut answers = answers.lock().unwrap_or_else(PoisonError::into_inner);
    answers.push_back((number, answer));
}

impl ClassicMember for WireMember {
    fn send(&mut self, request: ClassicRequest) {
        self.number += 1;
        if self.requests.send((self.number, request)).is_err() {
            let error = fatal(0, "the Kafka client thread has stopped".into());
            deliver(&self.answers, self.number, Err(error));
        }
    }

    fn poll(&mut self) -> Option<Result<ClassicResponse>> {
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some((number, answer)) = answers.pop_front() {
            if number == self.number {
                return Some(answer);
            }
        }
        None
    }
}

async fn serve(
    mut member: Member,
    mut inbox: mpsc::UnboundedReceiver<(u64, ClassicRequest)>,
    answers: Responses,
    waker: Arc<dyn Waker>,
) {
    let mut next = inbox.recv().await;
    while let Some((number, request)) = next {
        // Nothing overtakes a member that leaves, not even the end of its client.
        let leaves = matches!(request, ClassicRequest::Leave(_));
        let is_nameless = is_nameless(&request);
        let mut overtaking = None;
        let answer = {
            let answer = member.answer(request);
            tokio::pin!(answer);
            select! {
                biased;
                answer = &mut answer => Some(answer),
                other = inbox.recv(), if !leaves => {
                    // The broker is about to make a member id. Unless we know it, nobody can take it out of the group again.
                    if is_nameless && other.is_some() {
                        let _ = timeout(NAMING, answer).await;
                    }
                    overtaking = Some(other);
                    None
                }
            }
        };
        if let Some(answer) = answer {
            deliver(&answers, number, answer);
            waker.wake();
        }
        next = match overtaking {
            Some(other) => {
                member.coordinator.hang_up();
                other
            }
            None => inbox.recv().await,
        };
    }
}

fn is_nameless(request: &ClassicRequest) -> bool {
    matches!(request, ClassicRequest::Join(join) if is_nobody(&join.identity))
}

fn is_nobody(identity: &ClassicIdentity) -> bool {
    identity.member_id.is_empty() && identity.instance_id.is_none()
}

/// The task's state.
struct Member {
    coordinator: Coordinator,
    /// For what waits for other members.
    patience: Duration,
    /// The id that the broker has made last; the caller may not have heard of it yet.
    member_id: String,
}

impl Member {
    async fn answer(&mut self, request: ClassicRequest) -> Result<ClassicResponse> {
        let mut answer = self.attempt(request).await;
        self.coordinator.heed(&mut answer);
        match &answer {
            Ok(ClassicResponse::Named(id)) => self.member_id.clone_from(id),
            Ok(ClassicResponse::Joined(group)) => self.member_id.clone_from(&group.member_id),
            Ok(ClassicResponse::Left) => self.member_id.clear(),
            _ => {}
        }
        answer
    }

    async fn attempt(&mut self, request: ClassicRequest) -> Result<ClassicResponse> {
        let group_id = self.coordinator.group_id.clone();
        match request {
            ClassicRequest::Join(join) => {
                let rebalance = u64::try_from(join.rebalance_timeout_ms).unwrap_or_default();
                self.patience = Duration::from_millis(rebalance) + GRACE;
                let request = codec::join_request(&group_id, &join);
                let connection = self.coordinator.connection().await?;
                let answer = connection.request_within(self.patience, &request, codec::JOIN).await?;
                codec::joined(&group_id, &join, answer)
            }
            ClassicRequest::Sync(sync) => {
                let request = codec::sync_request(&group_id, &sync);
                let connection = self.coordinator.connection().await?;
                let answer = connection.request_within(self.patience, &request, codec::SYNC).await?;
                codec::synced(&group_id, &sync, &answer)
            }
            ClassicRequest::Beat(identity) => {
                let request = codec::beat_request(&group_id, &identity);
                let connection = self.coordinator.connection().await?;
                let answer = connection.request(&request, codec::BEAT).await?;
                codec::beaten(&group_id, &identity, &answer)
            }
            ClassicRequest::Leave(mut identity) => {
                if is_nobody(&identity) {
                    identity.member_id.clone_from(&self.member_id);
                }
                if is_nobody(&identity) {
                    return Ok(ClassicResponse::Left);
                }
                let request = codec::leave_request(&group_id, &identity);
                let connection = self.coordinator.connection().await?;
                let answer = connection.request(&request, codec::LEAVE).await?;
                codec::left(&group_id, &identity, &answer)
            }
            _ => Err(fatal(0, "unsupported classic group request".into())),
        }
    }
}
