//! Drives this process's members of a classic group, each over its own connection. The assignment that the group leader
//! sends to a member is called `Instructions`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        mpsc::{Receiver, TryRecvError},
    },
    time::Duration,
};

use sha2::{Digest, Sha256};

use super::{
    compatibility::{FINGERPRINT_TAG, is_rejection, membership_error},
    leader::{FromLeader, LeaderHandle, ToLeader, or_fatal},
    millis,
    status::{CoordinatorOutage, StatusMonitor},
    takeover::duplicate_name,
    wait_until,
};
use crate::{
    assignor::{Instructions, PayloadError, Subscription},
    clock::Now,
    cluster::{
        ClusterError, ErrorClass, TaskId, TopicPartition,
        internal::{
            TaskLists, Waker,
            classic::{ClassicIdentity, ClassicMember, ClassicRequest, ClassicResponse, JoinGroup},
            codes::{FENCED_INSTANCE_ID, INVALID_SESSION_TIMEOUT, UNKNOWN_SERVER_ERROR},
            derivation::all_inputs,
        },
    },
    config::KAFKA_SESSION_TIMEOUT,
    dsl::internal::IntoOrdered,
    hosting::assignment::{Heartbeats, MemberStatus},
    membership::{
        GroupStatus, StatusCode,
        classic::{Assigned, ClassicAction, ClassicConfig, ClassicMembership, Response},
    },
    runtime::{
        Next,
        restore::{positions::Positions, source_tables::is_restored},
        shared::{
            blueprint::Blueprint,
            link::{ThreadLink, ToControl, ToThread},
            state_machine::State,
        },
    },
};

/// The protocol name of Millstream members. The coordinator rejects members without a protocol in common.
const PROTOCOL: &str = "millstream";
/// Kafka Streams' name for the same protocol.
const JAVA_PROTOCOL: &str = "stream";
/// The interval is short, because only heartbeats announce a rebalance, and they are cheap for brokers.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// How often a join checks whether the commit that it waits for has ended.
const JOIN_POLL: Duration = Duration::from_millis(5);
/// How long the first join waits for the scan of the state directory.
const STATE_SCAN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a member that requests an application shutdown waits for the request to reach the other members.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
/// How many times a member rejoins after an assignment that does not match its topology, before it fails. A mismatch
/// can be transient: a static member first inherits an old assignment, or a broker does not know a new topic yet.
const MAX_REJOINS: u32 = 3;
/// With the subscriptions, assignments of this size can exceed the brokers' default limit for a group, 1 MiB.
const LARGE_ASSIGNMENT_BYTES: usize = 512 << 10;

/// The state that all members of this process share.
struct ClassicParts {
    blueprint: Arc<Blueprint>,
    /// The IDs of the sub-topologies that have a store to restore.
    stateful: BTreeSet<u32>,
    /// A hash of the topology's topics; see the module `compatibility`.
    fingerprint: String,
    client_id: String,
    positions: Arc<Positions>,
    waker: Arc<dyn Waker>,
    /// Set once the instance is closing: when it stops, even if no other instance is ready for its tasks.
    handover_deadline: Option<Duration>,
}

impl ClassicParts {
    /// Returns a protocol name that includes the fingerprint. The coordinator selects this protocol only if all members
    /// have the same fingerprint. If a static member restarts with another topology, the change forces a rebalance.
    fn preferred_protocol(&self) -> String {
        format!("{PROTOCOL}-{}", self.fingerprint)
    }
}

/// Drives every [`ClassicMembership`] of the process.
pub(crate) struct ClassicControl {
    parts: ClassicParts,
    /// All input topics of the application.
    topics: Vec<String>,
    commands: Receiver<ToControl>,
    leader: LeaderHandle,
    was_leader: bool,
    members: Vec<Member>,
    outage: CoordinatorOutage,
}

struct Member {
    link: ThreadLink,
    membership: ClassicMembership,
    session_timeout: Duration,
    client: Box<dyn ClassicMember>,
    /// The input partitions of the member's past, current and pending tasks.
    inputs: BTreeMap<TaskId, Vec<TopicPartition>>,
    running: Vec<TaskId>,
    /// Incremented for each new subscription, and sent as [`Subscription::unique`].
    join_count: i8,
    /// The generation, the owned tasks and the encoded subscription of the last join request, until it succeeds. A
    /// retry sends the same bytes, so that it causes no extra rebalance.
    last_join: Option<(i32, TaskLists, Vec<u8>)>,
    /// A join that has been waiting for a commit since this time.
    next_join: Option<(JoinGroup, Duration)>,
    /// Whether all members of this generation have the same fingerprint.
    has_uniform_fingerprint: bool,
    /// An assignment that is being checked against this topology. The result of the check arrives in `verification`.
    unverified: Option<Instructions>,
    verification: Option<Result<(), ClusterError>>,
    /// The number of consecutive assignments that did not match this topology.
    rejections: u32,
    /// The size of the assignments in the request in flight.
    assignment_bytes: usize,
    /// How often in a row the coordinator could not store large assignments.
    failed_syncs: u32,
    address_checked: bool,
    monitor: StatusMonitor,
    heartbeats: Heartbeats,
    /// Set while this member requests an application shutdown. The member leaves once the group confirms the request,
    /// or at this deadline.
    shutdown_deadline: Option<Duration>,
    finished: bool,
}

impl ClassicControl {
    pub(crate) fn new(
        b: &Arc<Blueprint>,
        client_id: &str,
        positions: &Arc<Positions>,
        commands: Receiver<ToControl>,
        leader: LeaderHandle,
        waker: Arc<dyn Waker>,
    ) -> Self {
        let subtopologies = b.topology.subtopologies().iter();
        let stateful = subtopologies.filter(|s| s.stores.iter().any(is_restored));
        Self {
            parts: ClassicParts {
                blueprint: b.clone(),
                stateful: stateful.map(|s| s.id).into_set(),
                fingerprint: leader.fingerprint.clone(),
                client_id: client_id.to_owned(),
                positions: positions.clone(),
                waker,
                handover_deadline: None,
            },
            topics: all_inputs(&b.description),
            commands,
            leader,
            was_leader: false,
            members: Vec::new(),
            outage: CoordinatorOutage::default(),
        }
    }

    pub(crate) fn step(&mut self, now: Now) -> Next {
        loop {
            match self.commands.try_recv() {
                Ok(ToControl::Stop) | Err(TryRecvError::Disconnected) => {
                    self.leader.send(ToLeader::Stop);
                    return Next::Stopped;
                }
                Ok(command) => self.command(command, now),
                Err(TryRecvError::Empty) => break,
            }
        }
        if !self.parts.positions.is_state_scan_done() && now.elapsed < STATE_SCAN_TIMEOUT {
            self.check_handover(now);
            return Next::WaitUntil(now.elapsed + Duration::from_millis(5));
        }
        while let Ok(event) = self.leader.responses.try_recv() {
            self.on_leader_response(event, now);
        }
        let mut wake_ms = i64::MAX;
        for index in 0..self.members.len() {
            self.step_member(index, now);
            if let Some(member) = self.members.get(index) {
                let retry_ms = (member.next_join.as_ref()).map_or(i64::MAX, |_| millis(now.elapsed + JOIN_POLL));
                wake_ms = wake_ms.min(member.membership.next_wake_ms()).min(retry_ms);
            }
        }
        self.members.retain(|m| !m.finished);
        let owners = &self.parts.blueprint.owners;
        owners.update_members(self.members.iter().map(|m| MemberStatus {
            member: m.link.member,
            tasks: m.membership.target(),
            epoch: m.membership.identity().map(|identity| identity.member_epoch),
            settled: m.membership.is_settled(),
            heartbeats: m.heartbeats,
        }));
        let leads = self.members.iter().any(|m| m.membership.is_leader());
        if self.was_leader && !leads {
            self.leader.send(ToLeader::StopWatching);
        }
        self.was_leader = leads;
        wait_until(wake_ms.min(self.check_handover(now).map_or(i64::MAX, millis)), now)
    }

    /// Stops a closing instance once the leader has taken its stateful tasks away. Returns the deadline until then.
    fn check_handover(&self, now: Now) -> Option<Duration> {
        let b = &self.parts.blueprint;
        let deadline = self.parts.handover_deadline.filter(|_| !b.stop.requested())?;
        let confirmed = self.members.iter().filter(|m| !m.membership.is_unconfirmed());
        let tasks = confirmed.flat_map(|m| &m.membership.target().active);
        let tasks = tasks
            .filter(|task| self.parts.stateful.contains(&task.subtopology))
            .count();
        if tasks > 0 && now.elapsed < deadline {
            return Some(deadline);
        }
        if tasks > 0 {
            tracing::warn!(
                tasks,
                "closing before other instances have the state of these tasks, so output stops until they have \
                 restored it; use standby_replicas, or raise the timeout of CloseOptions"
            );
        }
        b.state.transition_to(State::PendingShutdown);
        b.stop.request();
        None
    }

    fn command(&mut self, command: ToControl, now: Now) {
        match command {
            ToControl::Join(link) => self.join(*link),
            ToControl::Acknowledge { member, owned } => {
                let with_state = owned
                    .active
                    .iter()
                    .filter(|task| self.parts.stateful.contains(&task.subtopology));
                self.parts.positions.set_active(member, with_state.copied().collect());
                if let Some(m) = self.member(member) {
                    m.running.clone_from(&owned.active);
                    m.membership.acknowledge(owned);
                }
            }
            ToControl::Leave {
                member,
                shutdown_application,
            } => {
                if let Some(m) = self.member(member) {
                    if shutdown_application {
                        m.shutdown_deadline = Some(now.elapsed + SHUTDOWN_TIMEOUT);
                        m.membership.join_again();
                    } else {
                        m.membership.leave();
                    }
                }
            }
            ToControl::HandOver(timeout) => {
                self.parts
                    .handover_deadline
                    .get_or_insert(now.elapsed.saturating_add(timeout));
                if self.check_handover(now).is_some() {
                    for m in &mut self.members {
                        // A retry of the last join would lack the tag.
                        m.last_join = None;
                        m.membership.join_again();
                    }
                }
            }
            ToControl::Stop => {}
        }
    }

    fn join(&mut self, link: ThreadLink) {
        let (b, client_id) = (&self.parts.blueprint, format!("{}-group", self.parts.client_id));
        let (group_id, session_timeout) = (&b.config.application_id, b.config.group.session_timeout());
        let client = b.cluster.classic_member(&client_id, group_id, self.parts.waker.clone());
        let client = match client {
            Ok(client) => client,
            Err(error) => {
                link.notify(ToThread::Failed(error.into()));
                return link.notify(ToThread::Left);
            }
        };
        self.members.push(Member {
            membership: new_membership(&link, group_id, session_timeout),
            session_timeout,
            link,
            client,
            inputs: BTreeMap::new(),
            running: Vec::new(),
            join_count: 0,
            last_join: None,
            next_join: None,
            has_uniform_fingerprint: false,
            unverified: None,
            verification: None,
            rejections: 0,
            assignment_bytes: 0,
            failed_syncs: 0,
            address_checked: false,
            monitor: StatusMonitor::default(),
            heartbeats: Heartbeats::default(),
            shutdown_deadline: None,
            finished: false,
        });
    }

    fn member(&mut self, key: u64) -> Option<&mut Member> {
        self.members.iter_mut().find(|m| m.link.member == key)
    }

    fn on_leader_response(&mut self, event: FromLeader, now: Now) {
        match event {
            FromLeader::Planned {
                member,
                generation,
                plan,
                inputs,
            } => {
                // Subscribe to new inputs, because the group retains only the offsets of subscribed topics.
                let has_new_topics = inputs.iter().any(|topic| !self.topics.contains(topic));
                if has_new_topics {
                    self.topics = inputs;
                }
                if let Some(m) = self.member(member) {
                    m.membership.planned(millis(now.elapsed), generation, plan);
                    if has_new_topics {
                        m.membership.join_again();
                    }
                }
            }
            FromLeader::Verified { member, result } => {
                if let Some(m) = self.member(member) {
                    m.verification = Some(result);
                }
            }
            FromLeader::TopicsChanged { member } => {
                if let Some(m) = self.member(member) {
                    tracing::info!("the application's topics have changed; reassigning its tasks");
                    m.membership.join_again();
                }
            }
        }
    }

    /// Passes any response to a member's state machine, and performs the resulting actions.
    fn step_member(&mut self, index: usize, now: Now) {
        let Self {
            parts,
            topics,
            leader,
            members,
            outage,
            ..
        } = self;
        let Some(member) = members.get_mut(index) else { return };
        let response = member.poll(outage, parts, now.elapsed);
        let has_response = response.is_some();
        let response = match response {
            Some(response) => response
                .map(|response| member.convert_response(response, parts, leader, now))
                .transpose(),
            None => member.take_verified_response(parts, leader, now),
        };
        let actions = member.membership.step(millis(now.elapsed), response);
        let membership = &member.membership;
        member.heartbeats.is_rebalancing = membership.is_rebalancing();
        member.link.publish(membership.identity(), membership.is_settled());
        if has_response {
            member.link.shared.generation.end_join();
        }
        for action in actions {
            match action {
                ClassicAction::Join { identity, owned } => match member.join(identity, &owned, parts, topics) {
                    Ok(request) => member.next_join = Some((request, now.elapsed)),
                    Err(error) => {
                        member.link.notify(ToThread::Failed(error.into()));
                        member.end(parts);
                    }
                },
                ClassicAction::Sync(request) => {
                    if membership_leads_without_plan(&member.membership, &request.assignments) {
                        leader.send(ToLeader::Watch {
                            member: member.link.member,
                        });
                    }
                    member.heartbeats.sent_ms = now.wall_ms;
                    member.assignment_bytes = request.assignments.iter().map(|(_, bytes)| bytes.len()).sum();
                    member.client.send(ClassicRequest::Sync(request));
                }
                ClassicAction::Beat(identity) => {
                    member.heartbeats.on_request(now.wall_ms);
                    member.client.send(ClassicRequest::Beat(identity));
                }
                ClassicAction::Leave(identity) => member.leave(identity),
                ClassicAction::Plan(group) => leader.send(ToLeader::Plan {
                    member: member.link.member,
                    generation: group.generation,
                    members: group.members,
                }),
                ClassicAction::Revoke(lists) => member.link.notify(ToThread::Revoke(lists)),
                ClassicAction::Assign(lists) => member.link.notify(ToThread::Assign(lists)),
                ClassicAction::Lost => member.link.notify(ToThread::Lost),
                ClassicAction::Fatal(error) => member.fail(error, parts),
                ClassicAction::Left => member.end(parts),
            }
        }
        member.send_join(now.elapsed);
        // After `Lost`, so that the thread does not resume tasks that it is about to drop.
        member.link.publish_unconfirmed(member.membership.is_unconfirmed());
        if let Some(error) = member.monitor.take_expired(now.elapsed, &parts.blueprint.config) {
            member.link.notify(ToThread::Failed(error));
        }
        if member.shutdown_deadline.is_some_and(|at| at <= now.elapsed) {
            member.shutdown_deadline = None;
            member.membership.leave();
        }
    }
}

fn new_membership(link: &ThreadLink, group_id: &str, session_timeout: Duration) -> ClassicMembership {
    ClassicMembership::new(ClassicConfig {
        group_id: group_id.to_owned(),
        instance_id: link.config.member_id.clone(),
        session_timeout_ms: i32::try_from(session_timeout.as_millis()).unwrap_or(i32::MAX),
        beat_interval_ms: millis(HEARTBEAT_INTERVAL.min(session_timeout / 10)),
    })
}

/// Returns whether this member is the leader but has computed no assignment, as after a static member's restart.
fn membership_leads_without_plan(membership: &ClassicMembership, assignments: &[(String, Vec<u8>)]) -> bool {
    membership.is_leader() && assignments.is_empty()
}

impl Member {
    fn join(
        &mut self,
        identity: ClassicIdentity,
        owned: &TaskLists,
        parts: &ClassicParts,
        topics: &[String],
    ) -> Result<JoinGroup, ClusterError> {
        let subscription = match self.last_join.take() {
            Some((generation, claimed, bytes)) if generation == identity.generation && claimed == *owned => bytes,
            _ => self.subscribe(&identity, owned, parts, topics)?,
        };
        self.last_join = Some((identity.generation, owned.clone(), subscription.clone()));
        let mut protocols = vec![
            (parts.preferred_protocol(), subscription.clone()),
            (PROTOCOL.to_owned(), subscription.clone()),
        ];
        let settings = &parts.blueprint.config.group;
        if settings.with_kafka_streams {
            protocols.push((JAVA_PROTOCOL.to_owned(), subscription));
        }
        Ok(JoinGroup {
            identity,
            session_timeout_ms: i32::try_from(self.session_timeout.as_millis()).unwrap_or(i32::MAX),
            rebalance_timeout_ms: self.link.config.rebalance_timeout_ms,
            protocols,
        })
    }

    fn poll(
        &mut self,
        outage: &mut CoordinatorOutage,
        parts: &ClassicParts,
        now: Duration,
    ) -> Option<Result<ClassicResponse, ClusterError>> {
        let response = self.monitor.retry_server_error(self.client.poll()?, now);
        let response = self.check_group_size(response);
        outage.record_result(&parts.blueprint.state, response.as_ref().err(), now);
        Some(response)
    }

    fn send_join(&mut self, now: Duration) {
        let generation = &self.link.shared.generation;
        let may_join = |(_, since): &mut (JoinGroup, Duration)| generation.try_join(now.saturating_sub(*since));
        if let Some((request, _)) = self.next_join.take_if(may_join) {
            self.client.send(ClassicRequest::Join(request));
        }
    }

    /// Encodes the member's subscription.
    fn subscribe(
        &mut self,
        identity: &ClassicIdentity,
        owned: &TaskLists,
        parts: &ClassicParts,
        topics: &[String],
    ) -> Result<Vec<u8>, ClusterError> {
        self.join_count = self.join_count.wrapping_add(1);
        let config = &self.link.config;
        let reads = owned.active.iter().filter_map(|task| self.inputs.get(task));
        let mut tags = config.client_tags.clone();
        tags.push((FINGERPRINT_TAG.to_owned(), parts.fingerprint.clone()));
        tags.push((Subscription::DESCRIBES_TAG.to_owned(), String::new()));
        if parts.handover_deadline.is_some() {
            tags.push((Subscription::CLOSING_TAG.to_owned(), String::new()));
        }
        let subscription = Subscription {
            topics: topics.to_vec(),
            owned: reads.flatten().cloned().collect(),
            generation: identity.generation,
            process_id: process_uuid(&config.process_id),
            endpoint: config.user_endpoint.clone(),
            positions: parts.positions.reported_by(self.link.member),
            unique: self.join_count,
            shutdown: self.shutdown_deadline.is_some(),
            tags,
        };
        or_fatal(subscription.encode())
    }

    /// Fails the leader if the coordinator keeps failing to store the group. It gives no reason, and rebalances again.
    fn check_group_size<T>(&mut self, response: Result<T, ClusterError>) -> Result<T, ClusterError> {
        let bytes = std::mem::take(&mut self.assignment_bytes);
        response.map_err(|error| {
            let may_be_too_large = error.code == UNKNOWN_SERVER_ERROR && bytes > LARGE_ASSIGNMENT_BYTES;
            self.failed_syncs += u32::from(may_be_too_large);
            if !may_be_too_large || self.failed_syncs < MAX_REJOINS {
                return error;
            }
            let message = format!(
                "the coordinator cannot store the group, whose assignments have {bytes} bytes: raise max.message.bytes of the \
                 topic __consumer_offsets, or use fewer stream threads ({error})"
            );
            ClusterError::new(ErrorClass::Fatal, error.code, message)
        })
    }

    fn leave(&mut self, identity: ClassicIdentity) {
        // A pending verification must not be mistaken for the response to this request.
        (self.unverified, self.next_join) = (None, None);
        self.link.shared.generation.end_join();
        self.client.send(ClassicRequest::Leave(identity));
    }

    /// Converts a response. Returns `None` for an assignment that must be verified first.
    fn convert_response(
        &mut self,
        response: ClassicResponse,
        parts: &ClassicParts,
        leader: &LeaderHandle,
        now: Now,
    ) -> Option<Response> {
        self.heartbeats.on_success();
        Some(match response {
            ClassicResponse::Joined(group) => {
                self.last_join = None;
                self.has_uniform_fingerprint = group.protocol == parts.preferred_protocol();
                Response::Joined(group)
            }
            ClassicResponse::Named(member_id) => Response::Named(member_id),
            ClassicResponse::Synced(bytes) => match decode(&bytes) {
                Some(instructions) if !self.has_uniform_fingerprint => {
                    leader.send(ToLeader::Verify {
                        member: self.link.member,
                        instructions: Box::new(instructions.clone()),
                    });
                    self.unverified = Some(instructions);
                    return None;
                }
                instructions => Response::Synced(instructions.map(|i| self.apply_assignment(i, parts, leader, now))),
            },
            ClassicResponse::Beaten => Response::Beaten,
            ClassicResponse::Left => Response::Left,
            // A member sends no other request.
            _ => return None,
        })
    }

    /// Returns the response to the last sync, once its assignment has been verified.
    fn take_verified_response(
        &mut self,
        parts: &ClassicParts,
        leader: &LeaderHandle,
        now: Now,
    ) -> Option<Result<Response, ClusterError>> {
        let verification = self.verification.take()?;
        let instructions = self.unverified.take()?;
        let Err(error) = verification else {
            let assigned = self.apply_assignment(instructions, parts, leader, now);
            return Some(Ok(Response::Synced(Some(assigned))));
        };
        if is_rejection(&error) && self.rejections < MAX_REJOINS {
            self.rejections += 1;
            return Some(Ok(Response::Synced(None)));
        }
        if error.class == ErrorClass::Fatal {
            return Some(Err(error));
        }
        tracing::warn!(%error, "could not verify the assignment; joining the group again");
        Some(Ok(Response::Synced(None)))
    }

    fn apply_assignment(
        &mut self,
        instructions: Instructions,
        parts: &ClassicParts,
        leader: &LeaderHandle,
        now: Now,
    ) -> Assigned {
        (self.rejections, self.failed_syncs) = (0, 0);
        self.handle_status(&instructions, now);
        self.revoke_changed_tasks(&instructions);
        // A restarted static member inherits an assignment with its old endpoint. Rejoin to announce the new endpoint.
        if let Some((host, port)) = &self.link.config.user_endpoint
            && !std::mem::replace(&mut self.address_checked, true)
            && !instructions
                .endpoints
                .iter()
                .any(|e| e.host == *host && e.port == *port)
        {
            self.membership.join_again();
        }
        match instructions.omits_endpoints {
            true => leader.send(ToLeader::FindEndpoints),
            false => parts.blueprint.owners.set_endpoints(instructions.endpoints),
        }
        let tasks = TaskLists {
            active: instructions.active.iter().map(|(task, _)| *task).collect(),
            standby: instructions.standby.iter().map(|(task, _)| *task).collect(),
            warmup: Vec::new(),
        };
        self.inputs.extend(instructions.active);
        self.link.shared.set_inputs(&self.inputs);
        let to_monotonic_ms =
            |wall_ms: i64| millis(now.elapsed).saturating_add(wall_ms.saturating_sub(now.wall_ms).max(0));
        Assigned {
            tasks,
            join_again_ms: instructions.join_again_ms.map(to_monotonic_ms),
        }
    }

    /// Revokes the running tasks whose input partitions have changed. `ClassicMembership` then sees that the thread no
    /// longer owns these tasks, and assigns them again.
    fn revoke_changed_tasks(&self, instructions: &Instructions) {
        let has_changed = |(task, inputs): &&(TaskId, Vec<TopicPartition>)| {
            self.running.contains(task) && self.inputs.get(task).is_some_and(|before| before != inputs)
        };
        let changed = instructions.active.iter().filter(has_changed);
        let active: Vec<TaskId> = changed.map(|(task, _)| *task).collect();
        if !active.is_empty() {
            self.link.notify(ToThread::Revoke(TaskLists::of_active(active)));
        }
    }

    /// Handles the status and the error code of an assignment.
    fn handle_status(&mut self, instructions: &Instructions, now: Now) {
        let single_status = |code, detail: &str| {
            vec![GroupStatus {
                code,
                detail: detail.into(),
            }]
        };
        let status = match (&instructions.status, instructions.error) {
            (Some((code, detail)), _) => single_status(StatusCode::of(*code), detail),
            (None, Instructions::NONE) => Vec::new(),
            (None, Instructions::SHUTDOWN) => {
                single_status(StatusCode::ShutdownApplication, "A member asked all others to stop.")
            }
            (None, Instructions::MISSING_SOURCES) => {
                single_status(StatusCode::MissingSourceTopics, "Source topics are missing.")
            }
            (None, code) => {
                let detail = format!(
                    "Creation failed, or the tasks could not be assigned: see the group leader's log ({code})."
                );
                single_status(StatusCode::MissingInternalTopics, &detail)
            }
        };
        let stop = self
            .monitor
            .on_status(&self.link.config.member_id, &status, now.elapsed);
        if stop && self.shutdown_deadline.take().is_some() {
            self.membership.leave();
        } else if stop {
            self.link.notify(ToThread::ShutdownRequested);
        }
    }

    fn fail(&mut self, error: ClusterError, parts: &ClassicParts) {
        let (b, group_id) = (&parts.blueprint, &parts.blueprint.config.application_id);
        let has_short_default =
            b.config.group.session_timeout.is_none() && self.session_timeout < KAFKA_SESSION_TIMEOUT;
        if error.code == INVALID_SESSION_TIMEOUT && has_short_default {
            tracing::warn!(
                "the brokers reject a session timeout of {:?}, so output stops for {KAFKA_SESSION_TIMEOUT:?} if an \
                 instance dies; set session_timeout to their group.min.session.timeout.ms",
                self.session_timeout
            );
            self.session_timeout = KAFKA_SESSION_TIMEOUT;
            self.membership = new_membership(&self.link, group_id, self.session_timeout);
            return;
        }
        match &b.config.group.instance_name {
            // Bypasses the error handler: a replacement thread would fence the other process again.
            Some(name) if error.code == FENCED_INSTANCE_ID => {
                let error = duplicate_name(group_id, name);
                tracing::error!(%error, "stopping this instance");
                b.state.fail(error);
                self.link.notify(ToThread::ShutdownRequested);
            }
            _ => self.link.notify(ToThread::Failed(membership_error(error, group_id))),
        }
        self.end(parts);
    }

    fn end(&mut self, parts: &ClassicParts) {
        parts.positions.set_active(self.link.member, Vec::new());
        self.link.notify(ToThread::Left);
        self.finished = true;
    }
}

/// Decodes an assignment, or logs why it is invalid.
fn decode(bytes: &[u8]) -> Option<Instructions> {
    let log = |error: &PayloadError| match bytes.is_empty() {
        true => tracing::debug!(%error, "the assignment from the group leader omits this member"),
        false => tracing::warn!(%error, "the assignment from the group leader cannot be read"),
    };
    Instructions::decode(bytes).inspect_err(log).ok()
}

/// Converts a process ID to the UUID that the protocol requires. An ID that is not a UUID is hashed.
fn process_uuid(process_id: &str) -> [u8; 16] {
    let digits: String = process_id.chars().filter(|c| *c != '-').collect();
    match u128::from_str_radix(&digits, 16) {
        Ok(id) if digits.len() == 32 => id.to_be_bytes(),
        _ => {
            let hash: [u8; 32] = Sha256::digest(process_id).into();
            std::array::from_fn(|i| hash.get(i).copied().unwrap_or_default())
        }
    }
}
