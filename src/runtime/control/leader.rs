//! The leader of a classic group: looks up topics, creates the internal ones and assigns the tasks.
//!
//! These steps block on brokers, so they run on their own thread, where they cannot delay heartbeats. This thread also
//! checks this process's assignments if the leader may run another version, because that check blocks too.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        mpsc::{Receiver, Sender, TryRecvError},
    },
    time::Duration,
};

use super::{
    compatibility::{Admission, Compatibility, rejection},
    status::{NOT_CREATED, UNAUTHORIZED},
};
use crate::{
    assignor::{Instructions, PayloadError, Settings, Subscription, TaskFacts, endpoints, plan},
    clock::Now,
    cluster::{
        Admin, ClusterError, ErrorClass, GroupAdmin, Isolation, TaskId, TopicInfo, TopicPartition,
        internal::{
            TopologyDescription, Waker,
            classic::JoinedMember,
            derivation::{all_inputs, inputs},
            layout::{Layout, MISSING_INTERNAL_TOPICS, MISSING_SOURCE_TOPICS, configure},
        },
    },
    dsl::internal::IntoOrdered,
    error::Error,
    runtime::{
        Next, REQUEST_TIMEOUT,
        restore::source_tables::source_changelogs,
        shared::blueprint::Blueprint,
        topics::{self, Topic},
    },
};

/// The timeout for fetching committed offsets. It is short, because the whole group waits for the leader, and an
/// assignment can also be computed without these offsets.
const OFFSET_FETCH_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_millis(100);
/// The interval of metadata checks while topics are missing or misconfigured.
const DEGRADED_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which failed topic creation is retried.
const CREATE_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How long the replicas of an instance that has left are not replaced, because it may be restarting.
const RESTART_TIME_MS: i64 = 60_000;
/// TOPIC_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED.
const AUTHORIZATION_ERRORS: [i32; 2] = [29, 31];

/// The encoded assignment of each member ID.
pub(super) type Assignments = Vec<(String, Vec<u8>)>;

pub(super) enum ToLeader {
    /// A member was elected leader and needs an assignment for the group.
    Plan {
        member: u64,
        generation: i32,
        members: Vec<JoinedMember>,
    },
    /// A restarted static member became the leader without a rebalance. It only needs to monitor the topics.
    Watch {
        member: u64,
    },
    /// Checks a member's assignment against this topology, because the leader that sent it may run another version.
    Verify {
        member: u64,
        instructions: Box<Instructions>,
    },
    /// Derives the query endpoints from the group's description, because an assignment has omitted them.
    FindEndpoints,
    /// No member of this process is the leader.
    StopWatching,
    Stop,
}

pub(super) enum FromLeader {
    Planned {
        member: u64,
        generation: i32,
        plan: Result<Assignments, ClusterError>,
        /// All input topics of the application.
        inputs: Vec<String>,
    },
    /// The result of [`ToLeader::Verify`].
    Verified {
        member: u64,
        result: Result<(), ClusterError>,
    },
    /// The topics have changed since this member assigned the tasks.
    TopicsChanged { member: u64 },
}

/// The control thread's channels to and from the [`GroupLeader`].
pub(crate) struct LeaderHandle {
    pub(super) requests: Sender<ToLeader>,
    pub(super) responses: Receiver<FromLeader>,
    pub(super) waker: Arc<dyn Waker>,
    /// The hash of this topology. The leader assigns tasks only to members that send the same hash.
    pub(super) fingerprint: String,
}

impl LeaderHandle {
    pub(super) fn send(&self, request: ToLeader) {
        if self.requests.send(request).is_ok() {
            self.waker.wake();
        }
    }
}

struct PendingAssignment {
    member: u64,
    generation: i32,
    members: Vec<JoinedMember>,
    retry_at: Duration,
    deadline: Duration,
}

/// The topic metadata that the current assignment is based on.
struct TopicWatch {
    member: u64,
    /// `None` if the assignment was inherited from before a restart.
    counts: Option<PartitionCounts>,
    check_at: Duration,
    interval: Duration,
    /// When to rebalance even if the topics are unchanged.
    rebalance_at: Option<Duration>,
}

type PartitionCounts = BTreeMap<String, i32>;
/// The assignments of all members, and all input topics of the application.
type Plan = (Assignments, Vec<String>);

pub(crate) struct GroupLeader {
    blueprint: Arc<Blueprint>,
    admin: Box<dyn Admin>,
    groups: Box<dyn GroupAdmin>,
    compatibility: Compatibility,
    /// Source topics that serve as changelogs.
    source_changelogs: BTreeSet<Arc<str>>,
    settings: Settings,
    requests: Receiver<ToLeader>,
    responses: Sender<FromLeader>,
    control: Arc<dyn Waker>,
    planning: Option<PendingAssignment>,
    watching: Option<TopicWatch>,
    find_endpoints_at: Option<Duration>,
    /// The processes of the last assignment that this process has computed, without those that were closing.
    processes: Option<BTreeSet<[u8; 16]>>,
}

impl GroupLeader {
    /// `waker` wakes the leader's thread, and `control` the thread that receives its responses.
    pub(crate) fn new(
        b: &Arc<Blueprint>,
        client_id: &str,
        waker: Arc<dyn Waker>,
        control: Arc<dyn Waker>,
    ) -> Result<(Self, LeaderHandle), Error> {
        let group = &b.config.group;
        let (to_leader, requests) = std::sync::mpsc::channel();
        let (responses, from_leader) = std::sync::mpsc::channel();
        let leader = Self {
            blueprint: b.clone(),
            admin: b.cluster.admin(&format!("{client_id}-leader"))?,
            groups: b.cluster.group_admin(&format!("{client_id}-leader"))?,
            compatibility: Compatibility::new(&b.topology, &b.config.application_id, b.patterns.clone()),
            source_changelogs: source_changelogs(&b.topology),
            settings: Settings {
                standbys: group.standby_replicas.unwrap_or(0),
                warmups: group.warmup_replicas,
                acceptable_lag: i64::try_from(group.acceptable_recovery_lag).unwrap_or(i64::MAX),
                spread_over: group.standby_tags.clone(),
                probing_interval_ms: super::millis(group.probing_interval),
                replace_replicas_at_ms: i64::MIN,
            },
            requests,
            responses,
            control,
            planning: None,
            watching: None,
            find_endpoints_at: None,
            processes: None,
        };
        let handle = LeaderHandle {
            requests: to_leader,
            responses: from_leader,
            waker,
            fingerprint: leader.compatibility.fingerprint().to_owned(),
        };
        Ok((leader, handle))
    }

    pub(crate) fn step(&mut self, now: Now) -> Next {
        loop {
            match self.requests.try_recv() {
                Ok(ToLeader::Plan {
                    member,
                    generation,
                    members,
                }) => {
                    self.watching = None;
                    self.planning = Some(PendingAssignment {
                        member,
                        generation,
                        members,
                        retry_at: now.elapsed,
                        // Give up early, because the coordinator removes a member that exceeds the rebalance timeout.
                        deadline: now.elapsed + self.blueprint.config.rebalance_timeout / 2,
                    });
                }
                Ok(ToLeader::Watch { member }) => self.watch(member, None, now),
                Ok(ToLeader::Verify { member, instructions }) => {
                    let result = self.verify(&instructions);
                    self.respond(FromLeader::Verified { member, result });
                }
                Ok(ToLeader::FindEndpoints) => self.find_endpoints_at = Some(now.elapsed),
                Ok(ToLeader::StopWatching) => (self.watching, self.processes) = (None, None),
                Ok(ToLeader::Stop) | Err(TryRecvError::Disconnected) => return Next::Stopped,
                Err(TryRecvError::Empty) => break,
            }
        }
        if let Some(planning) = self.planning.take_if(|planning| planning.retry_at <= now.elapsed) {
            self.plan(planning, now);
        }
        self.check_topics(now);
        if self.find_endpoints_at.take_if(|at| *at <= now.elapsed).is_some() {
            self.find_endpoints(now);
        }
        let planning = self.planning.as_ref().map(|planning| planning.retry_at);
        let watching = self.watching.as_ref().map(|watching| watching.check_at);
        let idle = now.elapsed + Duration::from_secs(3600);
        Next::WaitUntil(
            [planning, watching, self.find_endpoints_at]
                .into_iter()
                .flatten()
                .min()
                .unwrap_or(idle),
        )
    }

    fn respond(&self, response: FromLeader) {
        if self.responses.send(response).is_ok() {
            self.control.wake();
        }
    }

    fn verify(&mut self, own: &Instructions) -> Result<(), ClusterError> {
        let (topology, counts) = self.fetch_metadata()?;
        // Ignore errors here. Checking the member's own assignment is enough to prevent it from running a wrong task.
        let group = self.fetch_assignments().unwrap_or_default().unwrap_or_default();
        self.compatibility.verify(own, &group, &counts)?;
        // A leader creates all its internal topics before it assigns tasks, so a missing topic means another topology.
        let has_tasks = !own.active.is_empty() || !own.standby.is_empty();
        match configure(&topology, |name| counts.get(name).copied()).missing.first() {
            Some(topic) if has_tasks => Err(rejection(&format!(
                "the group does not have the internal topic {}",
                topic.name
            ))),
            _ => Ok(()),
        }
    }

    fn find_endpoints(&mut self, now: Now) {
        match self.fetch_assignments() {
            Ok(assignments) => {
                let assignments = Vec::from_iter(assignments.into_iter().flatten().map(|(_, assignment)| assignment));
                self.blueprint.owners.set_endpoints(endpoints(&assignments));
            }
            // Usually the next rebalance has begun.
            Err(error) => {
                tracing::debug!(%error, "could not find the addresses of the other instances; retrying");
                self.find_endpoints_at = Some(now.elapsed + DEGRADED_INTERVAL);
            }
        }
    }

    /// Postpones new replicas if a process has left. A new leader must assume so, because its predecessor may have.
    fn note_departures(&mut self, members: &[JoinedMember], now: Now) {
        let subscriptions = members
            .iter()
            .flat_map(|member| Subscription::decode(&member.subscription));
        let staying = subscriptions.filter(|s| s.tags.iter().all(|(tag, _)| tag != Subscription::CLOSING_TAG));
        let processes = staying.map(|subscription| subscription.process_id).into_set();
        let (at_ms, latest_ms) = (&mut self.settings.replace_replicas_at_ms, now.wall_ms + RESTART_TIME_MS);
        *at_ms = match self
            .processes
            .as_ref()
            .is_some_and(|before| before.is_subset(&processes))
        {
            // The clock may have been set back.
            true => latest_ms.min(*at_ms),
            false => latest_ms,
        };
        self.processes = Some(processes);
    }

    /// Returns the current assignment of each member ID, or `None` if the cluster does not report them.
    fn fetch_assignments(&mut self) -> Result<Option<Vec<(String, Instructions)>>, ClusterError> {
        let found = match self
            .groups
            .members(&self.blueprint.config.application_id, REQUEST_TIMEOUT)
        {
            Err(error) if error.code == crate::cluster::internal::codes::UNSUPPORTED_VERSION => return Ok(None),
            found => found?,
        };
        let members = found.map(|found| found.members).unwrap_or_default();
        let decoded = members
            .into_iter()
            .map(|member| match Instructions::decode(&member.assignment) {
                Ok(instructions) => Ok((member.id, instructions)),
                Err(_) => Err(ClusterError::new(
                    ErrorClass::Retry,
                    0,
                    format!("the member {} has no assignment yet", member.id),
                )),
            });
        decoded.collect::<Result<_, _>>().map(Some)
    }

    fn plan(&mut self, mut planning: PendingAssignment, now: Now) {
        let (plan, inputs) = match self.try_plan(&planning, now) {
            Ok(Some((assignments, inputs))) => (Ok(assignments), inputs),
            Ok(None) => {
                planning.retry_at = now.elapsed;
                self.planning = Some(planning);
                return;
            }
            Err(error) if error.class != ErrorClass::Fatal && now.elapsed < planning.deadline => {
                if let Some(left_out) = crate::log_throttle::left_out(&format!("assignment: {error}")) {
                    tracing::warn!(%error, left_out, "the group leader cannot assign tasks; retrying");
                }
                planning.retry_at = now.elapsed + BACKOFF;
                self.planning = Some(planning);
                return;
            }
            Err(error) => (Err(error), Vec::new()),
        };
        self.respond(FromLeader::Planned {
            member: planning.member,
            generation: planning.generation,
            plan,
            inputs,
        });
    }

    /// Computes the assignments. Returns `None` if it had to create topics; the caller then retries with new metadata.
    fn try_plan(&mut self, planning: &PendingAssignment, now: Now) -> Result<Option<Plan>, ClusterError> {
        // Check the members' versions first, because a leader whose version is rejected must not create its topics.
        let admission = self.compatibility.admit(&planning.members)?;
        let (topology, counts) = self.fetch_metadata()?;
        let layout = configure(&topology, |name| counts.get(name).copied());
        let status = match &layout.status {
            None => None,
            Some((MISSING_INTERNAL_TOPICS, _)) => match self.create_internal_topics(&layout.missing)? {
                None => return Ok(None),
                rejected => rejected,
            },
            other_status => other_status.clone(),
        };
        let assignments = match &status {
            None => self.assign_tasks(admission, &topology, &layout, &counts, now)?,
            Some(status) => empty_assignments(&planning.members, status)?,
        };
        self.watch(planning.member, Some(counts), now);
        if let (Some((code, _)), Some(watching)) = (status, &mut self.watching) {
            watching.interval = DEGRADED_INTERVAL;
            watching.check_at = now.elapsed + DEGRADED_INTERVAL;
            watching.rebalance_at = (code == MISSING_INTERNAL_TOPICS).then_some(now.elapsed + CREATE_RETRY_INTERVAL);
        }
        Ok(Some((assignments, all_inputs(&topology))))
    }

    /// Returns the topology with its patterns resolved, and the partition counts of its topics.
    fn fetch_metadata(&mut self) -> Result<(Arc<TopologyDescription>, PartitionCounts), ClusterError> {
        let (admin, description, patterns) = (&mut self.admin, &self.blueprint.description, &self.blueprint.patterns);
        let topology = match patterns.is_empty() {
            true => description.clone(),
            false => Arc::new(patterns.with_matching_topics(description, &admin.topics(REQUEST_TIMEOUT)?)),
        };
        let topics: Vec<String> = topology.topic_names().into_iter().map(str::to_owned).collect();
        let counts = admin.partition_counts(&topics, REQUEST_TIMEOUT)?;
        Ok((topology, counts.into_iter().into_map()))
    }

    /// Creates the missing topics. If that fails permanently, returns the reason as a group status.
    fn create_internal_topics(&mut self, missing: &[TopicInfo]) -> Result<Option<(i8, String)>, ClusterError> {
        let b = &self.blueprint;
        let mut wanted = Topic::of_topology(&b.topology, &b.description, &b.config);
        wanted.retain_mut(|topic| topic.take_partitions(missing));
        let created = topics::create(self.admin.as_mut(), &wanted);
        let names = || {
            let names: Vec<&str> = missing.iter().map(|topic| topic.name.as_str()).collect();
            names.join(", ")
        };
        match created {
            Ok(_) => {
                tracing::info!(topics = names(), "internal topics created");
                Ok(None)
            }
            Err(error) if AUTHORIZATION_ERRORS.contains(&error.code) => Ok(Some((
                MISSING_INTERNAL_TOPICS,
                format!("{UNAUTHORIZED} on topics {}.", names()),
            ))),
            Err(error) if error.class == ErrorClass::Fatal => Ok(Some((
                MISSING_INTERNAL_TOPICS,
                format!("{NOT_CREATED}: {}", error.message),
            ))),
            Err(error) => Err(error),
        }
    }

    fn assign_tasks(
        &mut self,
        admission: Admission,
        topology: &TopologyDescription,
        layout: &Layout,
        counts: &PartitionCounts,
        now: Now,
    ) -> Result<Assignments, ClusterError> {
        let mut tasks = task_facts(topology, layout, counts);
        for task in tasks.values_mut() {
            let tables = task.inputs.iter().filter(|p| self.source_changelogs.contains(&p.topic));
            task.changelogs.extend(tables.cloned());
        }
        self.fetch_end_offsets(&mut tasks);
        self.note_departures(&admission.admitted, now);
        let mut plan = plan(&admission.admitted, &tasks, &self.settings, now.wall_ms);
        admission.add_excluded_members(&mut plan.instructions);
        for (member, error) in &plan.unreadable {
            tracing::warn!(member, %error, "a subscription in the group cannot be read; its member gets no tasks");
        }
        let encoded = plan.instructions.into_iter();
        encoded
            .map(|(id, instructions)| Ok((id, or_fatal(instructions.encode())?)))
            .collect()
    }

    /// Fetches the end offsets of the changelogs. Without them, the assignor moves no task.
    fn fetch_end_offsets(&mut self, tasks: &mut BTreeMap<TaskId, TaskFacts>) {
        let changelogs: Vec<TopicPartition> = tasks
            .values()
            .flat_map(|task| task.changelogs.iter().cloned())
            .collect();
        let ends = match self
            .admin
            .offsets(&changelogs, Isolation::ReadUncommitted, REQUEST_TIMEOUT)
        {
            Ok(ends) => ends,
            Err(error) => {
                tracing::warn!(%error, "could not fetch the end offsets of changelogs; keeping the assignment");
                return;
            }
        };
        let committed = self.committed_table_offsets();
        let mut ends = changelogs
            .iter()
            .zip(ends)
            .map(|(partition, (_, end))| committed.get(partition).copied().unwrap_or(end));
        for task in tasks.values_mut() {
            task.end = Some(ends.by_ref().take(task.changelogs.len()).sum());
        }
    }

    /// Returns the group's committed offsets, if any table uses its source topic as its changelog. Such a table is
    /// restored only up to the committed offset. If that is unavailable, the caller uses the log end offset instead.
    fn committed_table_offsets(&mut self) -> BTreeMap<TopicPartition, i64> {
        let groups = (!self.source_changelogs.is_empty()).then_some(&mut self.groups);
        let group_id = &self.blueprint.config.application_id;
        let committed = groups.and_then(|groups| groups.committed(group_id, OFFSET_FETCH_TIMEOUT).ok());
        committed
            .into_iter()
            .flatten()
            .map(|o| (o.partition, o.offset))
            .into_map()
    }

    fn watch(&mut self, member: u64, counts: Option<PartitionCounts>, now: Now) {
        let interval = self.blueprint.config.metadata_max_age;
        self.watching = Some(TopicWatch {
            member,
            counts,
            check_at: now.elapsed + interval,
            interval,
            rebalance_at: None,
        });
    }

    /// Returns whether every input partition is assigned to a task. A partition is unassigned if it was added while the
    /// leader was restarting.
    fn all_inputs_are_assigned(&mut self, inputs: &[String], counts: &PartitionCounts) -> Result<bool, ClusterError> {
        let Some(assignments) = self.fetch_assignments()? else {
            return Ok(true);
        };
        let active = assignments
            .into_iter()
            .flat_map(|(_, instructions)| instructions.active);
        let read: BTreeSet<TopicPartition> = active.flat_map(|(_, partitions)| partitions).into_set();
        let all = inputs.iter().flat_map(|topic| {
            let name: Arc<str> = topic.as_str().into();
            (0..counts.get(topic).copied().unwrap_or(0))
                .map(move |partition| TopicPartition::new(name.clone(), partition))
        });
        Ok(all.into_iter().all(|partition| read.contains(&partition)))
    }

    /// Requests a rebalance if topics have grown, appeared or been deleted.
    fn check_topics(&mut self, now: Now) {
        if self
            .watching
            .as_ref()
            .is_none_or(|watching| watching.check_at > now.elapsed)
        {
            return;
        }
        let current_counts = self.fetch_metadata().and_then(|(topology, counts)| {
            let inherited = self.watching.as_ref().is_some_and(|watching| watching.counts.is_none());
            let all_read = !inherited || self.all_inputs_are_assigned(&all_inputs(&topology), &counts)?;
            Ok((counts, all_read))
        });
        let Some(watching) = &mut self.watching else { return };
        watching.check_at = now.elapsed + watching.interval;
        let (current_counts, all_read) = match current_counts {
            Ok(current_counts) => current_counts,
            Err(error) => return tracing::debug!(%error, "could not check the topics; retrying later"),
        };
        let due = watching.rebalance_at.is_some_and(|at| at <= now.elapsed);
        let has_same_counts = watching.counts.get_or_insert_with(|| current_counts.clone()) == &current_counts;
        if due || !has_same_counts || !all_read {
            let member = watching.member;
            self.watching = None;
            self.respond(FromLeader::TopicsChanged { member });
        }
    }
}

fn empty_assignments(members: &[JoinedMember], status: &(i8, String)) -> Result<Assignments, ClusterError> {
    let error = match status.0 {
        MISSING_SOURCE_TOPICS => Instructions::MISSING_SOURCES,
        _ => Instructions::ASSIGNMENT_FAILED,
    };
    let instructions = Instructions {
        error,
        status: Some(status.clone()),
        ..Instructions::default()
    };
    let bytes = or_fatal(instructions.encode())?;
    Ok(members
        .iter()
        .map(|member| (member.member_id.clone(), bytes.clone()))
        .collect())
}

/// Converts an encoding error, which means that a list or a name is too long for the protocol.
pub(super) fn or_fatal(bytes: Result<Vec<u8>, PayloadError>) -> Result<Vec<u8>, ClusterError> {
    bytes.map_err(|error| {
        ClusterError::new(
            ErrorClass::Fatal,
            0,
            format!("could not encode the application's metadata for the group: {error}"),
        )
    })
}

/// Returns the input and changelog partitions of each task.
fn task_facts(
    topology: &TopologyDescription,
    layout: &Layout,
    counts: &PartitionCounts,
) -> BTreeMap<TaskId, TaskFacts> {
    let task_partitions = |topics: &mut dyn Iterator<Item = &str>, task: &TaskId| -> Vec<TopicPartition> {
        let count = |name: &str| counts.get(name).copied().unwrap_or(0);
        let topics_with_partition = topics.filter(|name| task.partition < count(name));
        topics_with_partition
            .map(|name| TopicPartition::new(name, task.partition))
            .collect()
    };
    let mut tasks = BTreeMap::new();
    for task in &layout.tasks {
        let subtopology = topology
            .subtopologies
            .iter()
            .find(|s| s.id.parse() == Ok(task.subtopology));
        let Some(subtopology) = subtopology else { continue };
        let changelogs = subtopology.state_changelog_topics.iter();
        tasks.insert(
            *task,
            TaskFacts {
                inputs: task_partitions(&mut inputs(subtopology), task),
                changelogs: task_partitions(&mut changelogs.map(|topic| topic.name.as_str()), task),
                end: None,
            },
        );
    }
    tasks
}
