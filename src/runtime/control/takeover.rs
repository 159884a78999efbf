//! Lets an instance with an `instance_name` replace its predecessor in a streams group, which has no static membership.
//!
//! Two processes must never share a member ID, because the broker would accept commits from both. Instead, each member
//! ID starts with the instance name. At start-up, a process removes the existing members with its name, so the broker
//! fences them. If a process later finds a new member with its name, it has been replaced itself, and it stops.

use std::{sync::Arc, time::Duration};

use crate::{
    cluster::{
        self, ErrorClass, GroupAdmin, GroupKind,
        internal::{GroupClient, GroupRequest, HeartbeatRequest},
    },
    error::{Error, ErrorKind, Result},
    runtime::shared::{blueprint::Blueprint, ids::member_prefix, state_machine::StateMachine, stop_flags::StopFlags},
};

/// The timeout is short, because the request blocks the control thread's heartbeats.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// Returns the IDs of the members with this instance name, and the total number of members in the group.
pub(crate) fn find_members_by_name(
    groups: &mut dyn GroupAdmin,
    group: &str,
    name: &str,
) -> cluster::Result<(Vec<String>, usize)> {
    let found = groups.members(group, REQUEST_TIMEOUT)?;
    let found = found.filter(|group| group.kind == GroupKind::Streams);
    let members = found.map(|group| group.members).unwrap_or_default();
    let total = members.len();
    let ids = members.into_iter().map(|member| member.id);
    let named = ids.filter(|id| id.split_once('@').is_some_and(|(found, _)| found == name));
    Ok((named.collect(), total))
}

/// Leaves the group on behalf of another member.
pub(crate) fn remove_member(group: &mut dyn GroupClient, member_id: &str) {
    tracing::warn!(
        member = member_id,
        "removing a member of an earlier instance with the same instance_name from the group"
    );
    group.send(GroupRequest::Heartbeat(HeartbeatRequest {
        member_id: member_id.to_owned(),
        member_epoch: -1,
        rebalance_timeout_ms: -1,
        ..HeartbeatRequest::default()
    }));
}

pub(super) fn duplicate_name(group: &str, name: &str) -> Error {
    let what = format!("another process has joined the group {group} with the instance_name `{name}`");
    Error::new(ErrorKind::Configuration, what)
        .advised("give each running instance its own instance_name; if this instance was replaced, leave it stopped")
}

pub(crate) struct Takeover {
    groups: Box<dyn GroupAdmin>,
    group_id: String,
    name: String,
    own_prefix: String,
    /// The members that this process may remove; `None` until the group has been described.
    predecessors: Option<Vec<String>>,
    joined: bool,
    pub(super) has_failed: bool,
    check_at: Option<Duration>,
    state: Arc<StateMachine>,
    stop: Arc<StopFlags>,
}

impl Takeover {
    /// Returns `None` for an instance without a name.
    pub(crate) fn new(b: &Blueprint, client_id: &str) -> Result<Option<Self>> {
        let Some(name) = b.config.group.instance_name.clone() else {
            return Ok(None);
        };
        let groups = b.cluster.group_admin(&format!("{client_id}-takeover"))?;
        Ok(Some(Self {
            groups,
            group_id: b.config.application_id.clone(),
            name,
            own_prefix: member_prefix(&b.config, b.engine.process_id()),
            predecessors: None,
            joined: false,
            has_failed: false,
            check_at: Some(Duration::ZERO),
            state: b.state.clone(),
            stop: b.stop.clone(),
        }))
    }

    /// Schedules a check for other members with this name, after a member of this process joined or was fenced. If two
    /// processes start together, the one that joins later finds the other in this check.
    pub(super) fn membership_changed(&mut self, is_member: bool) {
        self.check_at = Some(Duration::ZERO);
        self.joined = true;
        if !is_member {
            // A predecessor may have restarted and removed this process. Do not remove it in turn, or the two would
            // keep removing each other.
            self.predecessors = Some(Vec::new());
        }
    }

    /// Runs the check if it is due. Call it before the members send their heartbeats.
    pub(super) fn step(&mut self, group: &mut dyn GroupClient, now: Duration) {
        if self.stop.requested() || self.check_at.take_if(|check_at| *check_at <= now).is_none() {
            return;
        }
        let (mut others, total) = match find_members_by_name(self.groups.as_mut(), &self.group_id, &self.name) {
            Ok(found) => found,
            Err(error) if error.class == ErrorClass::Fatal => return self.fail(error.into(), true),
            Err(error) => {
                tracing::debug!(%error, "could not list the members of the group; retrying");
                self.check_at = Some(now + REQUEST_TIMEOUT + RETRY_BACKOFF);
                return;
            }
        };
        let is_member = others.iter().any(|id| id.starts_with(&self.own_prefix));
        others.retain(|id| !id.starts_with(&self.own_prefix));
        let predecessors = self.predecessors.get_or_insert_with(|| others.clone());
        // A restarted predecessor has its old member ID, and may remove this process before a heartbeat reveals that.
        let is_removed = self.joined && !is_member;
        if others.iter().any(|id| is_removed || !predecessors.contains(id)) {
            return self.fail(duplicate_name(&self.group_id, &self.name), is_member);
        }
        predecessors.clone_from(&others);
        // Before this process has joined, remove only one member. Our first join triggers an assignment, and the other
        // instances keep their tasks only if the member count is then unchanged. Do not remove the group's only member
        // yet, because joining an empty group incurs the initial rebalance delay.
        let count = if self.joined {
            others.len()
        } else {
            usize::from(total > 1)
        };
        for id in others.iter().take(count) {
            remove_member(group, id);
            self.check_at = Some(now + RETRY_BACKOFF);
        }
    }

    /// Stops the instance without calling the error handler, because a replacement thread would keep fencing the
    /// producers of the other process.
    fn fail(&mut self, error: Error, is_member: bool) {
        tracing::error!(%error, "stopping this instance");
        self.state.fail(error);
        self.has_failed = true;
        match is_member {
            true => self.stop.request(),
            // This process is fenced, so it must not flush. Under at-least-once, a flush would append old rows to the
            // changelogs after the rows of the new owner.
            false => self.stop.request_kill(),
        }
    }
}
