//! Drives the members of a streams group, one per stream thread.

use std::sync::{
    Arc,
    mpsc::{Receiver, TryRecvError},
};

use super::{
    arrangements::arrangements,
    join_errors::{is_other_topology, join_error},
    millis,
    status::{CoordinatorOutage, StatusMonitor},
    takeover::Takeover,
    wait_until,
};
use crate::{
    clock::Now,
    cluster::{
        ClusterError, ErrorClass,
        internal::{
            GroupClient, GroupRequest, GroupResponse, HeartbeatResponse, MemberDescription, RequestId,
            TopologyDescription, Waker, codes::UNKNOWN_SERVER_ERROR,
        },
    },
    error::Error,
    hosting::assignment::{Heartbeats, MemberStatus},
    membership::{Action, Membership},
    runtime::{
        Next,
        restore::{positions::Positions, source_tables::warn_of_missing_standbys},
        shared::{
            blueprint::Blueprint,
            link::{ThreadLink, ToControl, ToThread},
            topology::describe,
        },
    },
};

struct Member {
    link: ThreadLink,
    membership: Membership,
    /// The heartbeat or describe request in flight.
    in_flight: Option<RequestId>,
    /// Whether `in_flight` is a describe request.
    describing: bool,
    monitor: StatusMonitor,
    heartbeats: Heartbeats,
    /// The index in [`JoinTopologies::arrangements`] of the topology description that the member sends.
    arrangement: usize,
    /// The number of consecutive arrangements that the group has rejected.
    rejections: usize,
    finished: bool,
}

/// The topology descriptions with which members try to join.
struct JoinTopologies {
    /// The same topology with its copartition groups in different orders. The group accepts only its stored order.
    arrangements: Vec<Arc<TopologyDescription>>,
    /// Whether an input topic has gained partitions, so that the descriptions declare the existing partition counts.
    input_has_grown: bool,
}

/// Drives every [`Membership`] of the process over one group client.
pub(crate) struct StreamsControl {
    blueprint: Arc<Blueprint>,
    group: Box<dyn GroupClient>,
    positions: Arc<Positions>,
    commands: Receiver<ToControl>,
    members: Vec<Member>,
    topologies: JoinTopologies,
    /// The index of the arrangement that the group last accepted. New members try it first.
    accepted_arrangement: usize,
    outage: CoordinatorOutage,
    takeover: Option<Takeover>,
}

impl StreamsControl {
    pub(crate) fn new(
        b: &Arc<Blueprint>,
        client_id: &str,
        positions: &Arc<Positions>,
        commands: Receiver<ToControl>,
        waker: Arc<dyn Waker>,
    ) -> Result<Self, Error> {
        warn_of_missing_standbys(&b.topology, &b.config);
        let group_id = &b.config.application_id;
        Ok(Self {
            blueprint: b.clone(),
            group: b.cluster.group(&format!("{client_id}-control"), group_id, waker)?,
            positions: positions.clone(),
            commands,
            members: Vec::new(),
            topologies: JoinTopologies {
                arrangements: arrangements(&b.description, &b.topology, group_id),
                input_has_grown: b.description != describe(&b.topology, &b.config),
            },
            accepted_arrangement: 0,
            outage: CoordinatorOutage::default(),
            takeover: Takeover::new(b, client_id)?,
        })
    }

    pub(crate) fn step(&mut self, now: Now) -> Next {
        loop {
            match self.commands.try_recv() {
                Ok(ToControl::Stop) | Err(TryRecvError::Disconnected) => return Next::Stopped,
                Ok(command) => self.command(command),
                Err(TryRecvError::Empty) => break,
            }
        }
        let b = &self.blueprint;
        let is_active = |task: &_| {
            self.members
                .iter()
                .any(|m| m.membership.target().active.binary_search(task).is_ok())
        };
        self.group.set_task_offsets(self.positions.of_inactive_tasks(is_active));
        while let Some((id, result)) = self.group.poll() {
            let Some(index) = self.members.iter().position(|m| m.in_flight == Some(id)) else {
                continue;
            };
            self.outage.record_result(&b.state, result.as_ref().err(), now.elapsed);
            if let Some(member) = self.members.get_mut(index) {
                member.in_flight = None;
                let was_member = member.membership.identity().is_some();
                let fatal = member.on_response(self.group.as_mut(), now, result);
                if let Some(takeover) = self.takeover.as_mut().filter(|_| !member.finished)
                    && member.membership.identity().is_some() != was_member
                {
                    takeover.membership_changed(!was_member);
                }
                if let Some(error) = fatal {
                    member.on_fatal(&self.topologies, error);
                }
                self.accepted_arrangement = member.arrangement;
            }
        }
        if let Some(endpoints) = self.group.take_endpoints() {
            b.owners.set_endpoints(endpoints);
        }
        if let Some(takeover) = self.takeover.as_mut().filter(|_| !self.members.is_empty()) {
            takeover.step(self.group.as_mut(), now.elapsed);
            // A fenced member must not rejoin while its thread stops.
            for member in self.members.iter_mut().filter(|_| takeover.has_failed) {
                member.membership.leave();
            }
        }
        let mut wake_ms = i64::MAX;
        for member in &mut self.members {
            if let Some(error) = member.step(self.group.as_mut(), now, None) {
                member.on_fatal(&self.topologies, error);
            }
            if let Some(error) = member.monitor.take_expired(now.elapsed, &b.config) {
                member.link.notify(ToThread::Failed(error));
            }
            wake_ms = wake_ms.min(member.membership.next_wake_ms());
        }
        self.members.retain(|m| !m.finished);
        b.owners.update_members(self.members.iter().map(|m| MemberStatus {
            member: m.link.member,
            tasks: m.membership.target(),
            epoch: m.membership.identity().map(|identity| identity.member_epoch),
            settled: m.membership.is_settled(),
            heartbeats: m.heartbeats,
        }));
        wait_until(wake_ms, now)
    }

    fn command(&mut self, command: ToControl) {
        match command {
            ToControl::Join(link) => {
                let mut member = Member {
                    membership: Membership::new(link.config.clone()),
                    link: *link,
                    in_flight: None,
                    describing: false,
                    monitor: StatusMonitor::default(),
                    heartbeats: Heartbeats::default(),
                    arrangement: self.accepted_arrangement,
                    rejections: 0,
                    finished: false,
                };
                member.join_with(&self.topologies);
                self.members.push(member);
            }
            ToControl::Acknowledge { member, owned } => {
                if let Some(m) = self.member(member) {
                    m.membership.acknowledge(owned);
                }
            }
            ToControl::Leave {
                member,
                shutdown_application,
            } => {
                if let Some(m) = self.member(member) {
                    if shutdown_application {
                        m.membership.request_shutdown();
                    }
                    m.membership.leave();
                }
            }
            ToControl::HandOver(_) | ToControl::Stop => {}
        }
    }

    fn member(&mut self, key: u64) -> Option<&mut Member> {
        self.members.iter_mut().find(|m| m.link.member == key)
    }
}

fn parse_heartbeat(result: Result<GroupResponse, ClusterError>) -> Result<HeartbeatResponse, ClusterError> {
    match result? {
        GroupResponse::Heartbeat(response) => Ok(response),
        _ => Err(unexpected_response()),
    }
}

fn parse_description(result: Result<GroupResponse, ClusterError>) -> Result<Option<MemberDescription>, ClusterError> {
    match result? {
        GroupResponse::Member(description) => Ok(description),
        _ => Err(unexpected_response()),
    }
}

fn unexpected_response() -> ClusterError {
    ClusterError::new(
        ErrorClass::Fatal,
        UNKNOWN_SERVER_ERROR,
        "the group coordinator's response does not match the request",
    )
}

impl Member {
    /// Restarts the membership with the current arrangement of the topology.
    fn join_with(&mut self, topologies: &JoinTopologies) {
        if let Some(topology) = topologies.arrangements.get(self.arrangement) {
            self.link.config.topology = topology.clone();
            self.membership = Membership::new(self.link.config.clone());
        }
    }

    /// Handles a fatal error. After a topology mismatch, tries the remaining arrangements first.
    fn on_fatal(&mut self, topologies: &JoinTopologies, error: ClusterError) {
        let count = topologies.arrangements.len();
        if is_other_topology(&error) && self.rejections + 1 < count {
            self.rejections += 1;
            self.arrangement = (self.arrangement + 1) % count;
            self.join_with(topologies);
            return;
        }
        let error = join_error(error, topologies.input_has_grown);
        self.link.notify(ToThread::Failed(error));
        self.link.notify(ToThread::Left);
        self.finished = true;
    }

    /// Handles a response, and returns any fatal error.
    fn on_response(
        &mut self,
        group: &mut dyn GroupClient,
        now: Now,
        result: Result<GroupResponse, ClusterError>,
    ) -> Option<ClusterError> {
        if std::mem::take(&mut self.describing) {
            self.membership
                .described(millis(now.elapsed), parse_description(result));
            self.step(group, now, None)
        } else {
            if result.is_ok() {
                self.heartbeats.on_success();
                self.rejections = 0;
            }
            let result = self.monitor.retry_server_error(result, now.elapsed);
            self.step(group, now, Some(parse_heartbeat(result)))
        }
    }

    fn step(
        &mut self,
        group: &mut dyn GroupClient,
        now: Now,
        result: Option<Result<HeartbeatResponse, ClusterError>>,
    ) -> Option<ClusterError> {
        let mut fatal = None;
        let actions = self.membership.step(millis(now.elapsed), result);
        self.link
            .publish(self.membership.identity(), self.membership.is_settled());
        for action in actions {
            match action {
                Action::Send(request) => {
                    self.heartbeats.on_request(now.wall_ms);
                    self.in_flight = Some(group.send(GroupRequest::Heartbeat(request)));
                }
                Action::Describe => {
                    let member_id = self.link.config.member_id.clone();
                    self.in_flight = Some(group.send(GroupRequest::DescribeMember { member_id }));
                    self.describing = true;
                }
                Action::Revoke(lists) => self.link.notify(ToThread::Revoke(lists)),
                Action::Assign(lists) => self.link.notify(ToThread::Assign(lists)),
                Action::Lost => self.link.notify(ToThread::Lost),
                Action::Status(status) => {
                    if self
                        .monitor
                        .on_status(&self.link.config.member_id, &status, now.elapsed)
                    {
                        self.link.notify(ToThread::ShutdownRequested);
                    }
                }
                Action::Fatal(error) => fatal = Some(error),
                Action::Left => {
                    self.link.notify(ToThread::Left);
                    self.finished = true;
                }
            }
        }
        fatal
    }
}
