//! A model of the broker's coordinator for one classic group.
use std::collections::BTreeMap;

use crate::cluster::{
    ClusterError, ErrorClass, Result,
    internal::classic::{
        ClassicIdentity, ClassicRequest, ClassicResponse, JoinGroup, JoinedGroup, JoinedMember, SyncGroup,
    },
};

pub(super) type CorrelationId = u64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Empty,
    /// Waiting for joins.
    Preparing,
    /// Waiting for the leader's assignment.
    Completing,
    Stable,
}

#[derive(Clone, Debug, Default)]
struct Member {
    instance_id: Option<String>,
    subscription: Vec<u8>,
    session_ms: i64,
    rebalance_ms: i64,
    expires_ms: i64,
    join: Option<CorrelationId>,
    sync: Option<CorrelationId>,
    synced: bool,
    assignment: Vec<u8>,
}

#[derive(Clone, Debug, Default)]
struct Group {
    state: State,
    generation: i32,
    leader: String,
    members: BTreeMap<String, Member>,
}

#[derive(Default)]
pub(super) struct Coordinator {
    group: Group,
    /// The persisted state, which a new coordinator loads.
    stored: Group,
    /// The deadline of the current phase.
    until_ms: i64,
    loading_until_ms: i64,
    /// Changes when another broker becomes the coordinator.
    pub(super) broker: u32,
    ids: u32,
    /// Whether the broker supports `JoinGroup` version 9, which notifies a restarted leader that it still leads.
    pub(super) skips_assignment: bool,
    pub(super) responses: Vec<(CorrelationId, Result<ClassicResponse>)>,
}

pub(super) fn error_of(code: i32) -> ClusterError {
    let class = match code {
        14..=16 | ..0 => ErrorClass::Retry,
        _ => ErrorClass::Fatal,
    };
    ClusterError::new(class, code, format!("error {code}"))
}

impl Coordinator {
    pub(super) fn new() -> Self {
        Self {
            until_ms: i64::MAX,
            skips_assignment: true,
            ..Self::default()
        }
    }

    pub(super) fn state(&self) -> State {
        self.group.state
    }

    pub(super) fn generation(&self) -> i32 {
        self.group.generation
    }

    pub(super) fn has_member(&self, member_id: &str) -> bool {
        self.group.members.contains_key(member_id)
    }

    pub(super) fn accepts_commits(&self, member_id: &str, generation: i32) -> bool {
        let known = self.has_member(member_id) && generation == self.group.generation;
        known && self.group.state != State::Completing
    }

    /// Moves the group to another broker, which loads the persisted state after `for_ms`.
    pub(super) fn fail_over(&mut self, now_ms: i64, for_ms: i64) {
        self.loading_until_ms = now_ms + for_ms;
        self.broker += 1;
        for member in self.group.members.values() {
            let waiting = member.join.iter().chain(&member.sync);
            self.responses
                .extend(waiting.map(|request_id| (*request_id, Err(error_of(16)))));
        }
        self.group = self.stored.clone();
        for member in self.group.members.values_mut() {
            (member.join, member.sync, member.synced) = (None, None, true);
            member.expires_ms = self.loading_until_ms + member.session_ms;
        }
        self.until_ms = i64::MAX;
    }

    pub(super) fn next_ms(&self) -> i64 {
        let alive = |m: &&Member| m.join.is_none() && m.sync.is_none();
        let expiry = self.group.members.values().filter(alive).map(|m| m.expires_ms).min();
        expiry.unwrap_or(i64::MAX).min(self.until_ms)
    }

    pub(super) fn tick(&mut self, now_ms: i64) {
        let expired = |m: &Member| m.join.is_none() && m.sync.is_none() && now_ms >= m.expires_ms;
        let expired: Vec<_> = self.group.members.iter().filter(|(_, m)| expired(m)).collect();
        let expired: Vec<_> = expired.into_iter().map(|(id, _)| id.clone()).collect();
        expired.iter().for_each(|id| self.remove(now_ms, id));
        if now_ms < self.until_ms {
            return;
        }
        self.until_ms = i64::MAX;
        if self.group.state == State::Preparing {
            self.complete(now_ms);
        } else {
            let late = self.group.members.iter().filter(|(_, m)| !m.synced && m.sync.is_none());
            let late: Vec<_> = late.map(|(id, _)| id.clone()).collect();
            late.iter().for_each(|id| self.remove(now_ms, id));
        }
    }

    pub(super) fn handle(&mut self, now_ms: i64, request_id: CorrelationId, request: ClassicRequest) {
        if now_ms < self.loading_until_ms {
            self.responses.push((request_id, Err(error_of(16))));
            return;
        }
        let response = match request {
            ClassicRequest::Join(join) => self.join(now_ms, request_id, join),
            ClassicRequest::Sync(sync) => self.sync(now_ms, request_id, sync),
            ClassicRequest::Beat(identity) => self.heartbeat(now_ms, &identity).map(Some),
            ClassicRequest::Leave(identity) => self.leave(now_ms, identity).map(Some),
            _ => unreachable!(),
        };
        if let Some(response) = response.transpose() {
            self.responses.push((request_id, response));
        }
    }

    fn member_id_of(&self, instance_id: &Option<String>) -> Option<String> {
        let mut members = self.group.members.iter();
        let found = members.find(|(_, m)| instance_id.is_some() && m.instance_id == *instance_id);
        found.map(|(id, _)| id.clone())
    }

    fn member(&mut self, identity: &ClassicIdentity) -> Result<&mut Member> {
        if self
            .member_id_of(&identity.instance_id)
            .is_some_and(|id| id != identity.member_id)
        {
            return Err(error_of(82));
        }
        self.group.members.get_mut(&identity.member_id).ok_or(error_of(25))
    }

    fn join(&mut self, now_ms: i64, request_id: CorrelationId, join: JoinGroup) -> Result<Option<ClassicResponse>> {
        let mut id = join.identity.member_id.clone();
        let mut old_member_id = None;
        let same = if id.is_empty() {
            self.ids += 1;
            let prefix = join.identity.instance_id.as_deref().unwrap_or("client");
            id = format!("{prefix}-{:036}", self.ids);
            old_member_id = self.member_id_of(&join.identity.instance_id);
            let mut member = Member::default();
            if let Some(old) = &old_member_id {
                member = self.group.members.remove(old).unwrap();
                let waiting = member.join.take().into_iter().chain(member.sync.take());
                self.responses
                    .extend(waiting.map(|request_id| (request_id, Err(error_of(82)))));
            }
            self.group.members.insert(id.clone(), member);
            false
        } else {
            self.member(&join.identity)?.subscription == join.protocols[0].1
        };
        let is_leader = old_member_id.as_ref().unwrap_or(&id) == &self.group.leader;
        let reported_leader = match &old_member_id {
            Some(old) if is_leader && !self.skips_assignment => old.clone(),
            _ if is_leader => id.clone(),
            _ => self.group.leader.clone(),
        };
        if is_leader {
            self.group.leader.clone_from(&id);
        }
        let member = self.group.members.get_mut(&id).unwrap();
        member.instance_id = join.identity.instance_id;
        member.subscription = join.protocols[0].1.clone();
        member.session_ms = join.session_timeout_ms.into();
        member.rebalance_ms = join.rebalance_timeout_ms.into();
        member.expires_ms = now_ms + member.session_ms;
        let skips_rebalance = match self.group.state {
            State::Stable => old_member_id.is_some() || (same && !is_leader),
            State::Completing => same,
            _ => false,
        };
        if skips_rebalance {
            if self.group.state == State::Stable {
                self.stored = self.group.clone();
            }
            let mut joined = self.joined(&id, is_leader);
            joined.leader = reported_leader;
            joined.skip_assignment = is_leader && old_member_id.is_some() && self.skips_assignment;
            return Ok(Some(ClassicResponse::Joined(joined)));
        }
        // A superseded join or sync gets no response.
        member.join = Some(request_id);
        if self.group.state != State::Preparing {
            self.prepare(now_ms);
        }
        self.complete_if_all_joined(now_ms);
        Ok(None)
    }

    fn joined(&self, id: &str, is_leader: bool) -> JoinedGroup {
        let members = self.group.members.iter().filter(|_| is_leader);
        JoinedGroup {
            generation: self.group.generation,
            protocol: "millstream".into(),
            leader: self.group.leader.clone(),
            member_id: id.into(),
            members: members
                .map(|(id, m)| JoinedMember {
                    member_id: id.clone(),
                    instance_id: m.instance_id.clone(),
                    subscription: m.subscription.clone(),
                })
                .collect(),
            skip_assignment: false,
        }
    }

    fn prepare(&mut self, now_ms: i64) {
        for member in self.group.members.values_mut() {
            if let Some(request_id) = member.sync.take() {
                member.expires_ms = now_ms + member.session_ms;
                self.responses.push((request_id, Err(error_of(27))));
            }
            member.synced = false;
            member.assignment.clear();
        }
        self.group.state = State::Preparing;
        let timeout_ms = self.group.members.values().map(|m| m.rebalance_ms).max();
        self.until_ms = now_ms + timeout_ms.unwrap_or(0);
    }

    fn complete_if_all_joined(&mut self, now_ms: i64) {
        if self.group.state == State::Preparing && self.group.members.values().all(|m| m.join.is_some()) {
            self.complete(now_ms);
        }
    }

    /// Completes the join phase. Late static members stay in the group with their last subscription.
    fn complete(&mut self, now_ms: i64) {
        self.group
            .members
            .retain(|_, m| m.join.is_some() || m.instance_id.is_some());
        let timeout_ms = self.group.members.values().map(|m| m.rebalance_ms).max();
        self.until_ms = timeout_ms.map_or(i64::MAX, |timeout_ms| now_ms + timeout_ms);
        let mut joined_ids = self
            .group
            .members
            .iter()
            .filter(|(_, m)| m.join.is_some())
            .map(|(id, _)| id);
        let Some(first) = joined_ids.next() else {
            if self.group.members.is_empty() {
                self.group.state = State::Empty;
                self.stored = self.group.clone();
            }
            return;
        };
        if *first != self.group.leader && !joined_ids.any(|id| *id == self.group.leader) {
            self.group.leader = first.clone();
        }
        self.group.generation += 1;
        self.group.state = State::Completing;
        let ids: Vec<_> = self.group.members.keys().cloned().collect();
        for id in ids {
            let joined = self.joined(&id, id == self.group.leader);
            let member = self.group.members.get_mut(&id).unwrap();
            if let Some(request_id) = member.join.take() {
                member.expires_ms = now_ms + member.session_ms;
                self.responses.push((request_id, Ok(ClassicResponse::Joined(joined))));
            }
        }
    }

    fn sync(&mut self, now_ms: i64, request_id: CorrelationId, sync: SyncGroup) -> Result<Option<ClassicResponse>> {
        let (state, generation) = (self.group.state, self.group.generation);
        let is_leader = sync.identity.member_id == self.group.leader;
        let member = self.member(&sync.identity)?;
        match state {
            _ if sync.identity.generation != generation => return Err(error_of(22)),
            State::Preparing | State::Empty => return Err(error_of(27)),
            State::Completing => member.sync = Some(request_id),
            State::Stable => {
                member.synced = true;
                member.expires_ms = now_ms + member.session_ms;
                return Ok(Some(ClassicResponse::Synced(member.assignment.clone())));
            }
        }
        if is_leader {
            let assignments: BTreeMap<_, _> = sync.assignments.into_iter().collect();
            for (id, member) in &mut self.group.members {
                member.assignment = assignments.get(id).cloned().unwrap_or_default();
                if let Some(request_id) = member.sync.take() {
                    member.synced = true;
                    member.expires_ms = now_ms + member.session_ms;
                    let synced = ClassicResponse::Synced(member.assignment.clone());
                    self.responses.push((request_id, Ok(synced)));
                }
            }
            self.group.state = State::Stable;
            self.stored = self.group.clone();
        }
        Ok(None)
    }

    fn heartbeat(&mut self, now_ms: i64, identity: &ClassicIdentity) -> Result<ClassicResponse> {
        let (state, generation) = (self.group.state, self.group.generation);
        let member = self.member(identity)?;
        if identity.generation != generation {
            return Err(error_of(22));
        }
        member.expires_ms = now_ms + member.session_ms;
        match state {
            State::Preparing => Err(error_of(27)),
            _ => Ok(ClassicResponse::Beaten),
        }
    }

    fn leave(&mut self, now_ms: i64, mut identity: ClassicIdentity) -> Result<ClassicResponse> {
        if identity.member_id.is_empty() {
            identity.member_id = self.member_id_of(&identity.instance_id).ok_or(error_of(25))?;
        }
        self.member(&identity)?;
        self.remove(now_ms, &identity.member_id);
        Ok(ClassicResponse::Left)
    }

    fn remove(&mut self, now_ms: i64, id: &str) {
        let Some(member) = self.group.members.remove(id) else {
            return;
        };
        let waiting = member.join.into_iter().chain(member.sync);
        self.responses
            .extend(waiting.map(|request_id| (request_id, Err(error_of(25)))));
        if self.group.state != State::Preparing {
            self.prepare(now_ms);
        }
        self.complete_if_all_joined(now_ms);
    }
}
