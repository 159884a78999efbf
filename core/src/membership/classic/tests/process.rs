//! A simulated process: a `ClassicMembership`, and the *driver* that performs its actions with random delays.
use std::collections::{BTreeMap, VecDeque};

use super::{
    coordinator::{CorrelationId, error_of},
    leader::{Tasks, assign, assigned, lists, subscription, tasks},
    world::{Event, HEARTBEAT_MS, REBALANCE_MS, SESSION_MS, World},
};
use crate::{
    cluster::{
        Result,
        internal::{
            TaskLists,
            classic::{ClassicIdentity, ClassicRequest, ClassicResponse, JoinGroup},
        },
    },
    membership::classic::{ClassicAction, ClassicConfig, ClassicMembership, Response},
};

#[derive(Clone, Debug)]
pub(super) enum Command {
    Revoke(Tasks),
    Assign(Tasks),
    Lost,
}

pub(super) struct Process {
    pub(super) machine: ClassicMembership,
    pub(super) instance_id: String,
    /// The running tasks. The value is the task's commit count when this process last opened or committed the task.
    pub(super) owns: BTreeMap<u8, u32>,
    /// Whether commits are suspended, which they are from the JoinGroup response until the SyncGroup response.
    pub(super) holds_commits: bool,
    pub(super) commands: VecDeque<Command>,
    pub(super) busy: bool,
    pub(super) waits_for: Option<CorrelationId>,
    pub(super) last_join: Option<(ClassicIdentity, TaskLists)>,
    pub(super) join_failed: bool,
    pub(super) unique: u8,
    pub(super) frozen_until_ms: i64,
    /// The broker that this process believes to be the coordinator.
    pub(super) broker: u32,
    pub(super) exit: Option<Result<()>>,
    pub(super) log: Vec<(i64, ClassicAction)>,
}

pub(super) fn new_member(instance_id: &str) -> ClassicMembership {
    ClassicMembership::new(ClassicConfig {
        group_id: "app".into(),
        instance_id: instance_id.into(),
        session_timeout_ms: SESSION_MS,
        beat_interval_ms: HEARTBEAT_MS,
    })
}

impl Process {
    pub(super) fn new(instance_id: &str, broker: u32) -> Self {
        Self {
            machine: new_member(instance_id),
            instance_id: instance_id.into(),
            owns: BTreeMap::new(),
            holds_commits: false,
            commands: VecDeque::new(),
            busy: false,
            waits_for: None,
            last_join: None,
            join_failed: false,
            unique: 0,
            frozen_until_ms: 0,
            broker,
            exit: None,
            log: Vec::new(),
        }
    }
}

impl World {
    pub(super) fn complete_command(&mut self, number: usize) {
        let process = self.processes.get_mut(&number).unwrap();
        match process.commands.pop_front() {
            Some(Command::Revoke(tasks)) => {
                self.commit(number);
                let process = self.processes.get_mut(&number).unwrap();
                process.owns.retain(|task, _| !tasks.contains(task));
            }
            Some(Command::Assign(tasks)) => {
                self.assert_no_other_owner(number, &tasks);
                let process = self.processes.get_mut(&number).unwrap();
                let begin = |task| (task, self.commits[&task]);
                process.owns.extend(tasks.into_iter().map(begin));
            }
            Some(Command::Lost) | None => process.owns.clear(),
        }
        let process = &self.processes[&number];
        let owned = lists(process.owns.keys().copied());
        let more = !process.commands.is_empty();
        self.schedule(0, number, Event::Acknowledge(owned));
        if more {
            let delay_ms = self.random.next_below(self.faults.driver_ms);
            self.schedule(delay_ms, number, Event::CommandDone);
        }
    }

    fn command(&mut self, number: usize, command: Command) {
        let lost = matches!(command, Command::Lost);
        assert!(
            !self.processes[&number].busy || lost,
            "{number} gets a second command: {}",
            self.logs()
        );
        let process = self.processes.get_mut(&number).unwrap();
        process.busy = true;
        process.commands.push_back(command);
        if process.commands.len() == 1 {
            let delay_ms = self.random.next_below(self.faults.driver_ms);
            self.schedule(delay_ms, number, Event::CommandDone);
        }
    }

    pub(super) fn step(&mut self, number: usize, response: Option<Result<Response>>) {
        let process = self.processes.get_mut(&number).unwrap();
        if process.exit.is_some() {
            return;
        }
        for action in process.machine.step(self.now_ms, response) {
            let process = self.processes.get_mut(&number).unwrap();
            process.log.push((self.now_ms, action.clone()));
            match action {
                ClassicAction::Join { identity, owned } => {
                    let join = Some((identity.clone(), owned.clone()));
                    if !process.join_failed || process.last_join != join {
                        process.unique = process.unique.wrapping_add(1);
                    }
                    process.last_join = join;
                    let subscription = subscription(process.unique, identity.generation, &owned);
                    let join = JoinGroup {
                        identity,
                        session_timeout_ms: SESSION_MS,
                        rebalance_timeout_ms: REBALANCE_MS,
                        protocols: vec![("millstream".into(), subscription)],
                    };
                    self.request(number, ClassicRequest::Join(join), i64::from(REBALANCE_MS) + 5_000);
                }
                ClassicAction::Sync(sync) => {
                    self.request(number, ClassicRequest::Sync(sync), i64::from(REBALANCE_MS) + 5_000);
                }
                ClassicAction::Beat(identity) => self.request(number, ClassicRequest::Beat(identity), 2_000),
                ClassicAction::Leave(identity) => self.request(number, ClassicRequest::Leave(identity), 2_000),
                ClassicAction::Plan(group) => {
                    let plan = match self.random.with_percent_chance(self.faults.plan_failure_percent) {
                        true => Err(error_of(-185)),
                        false => Ok(assign(&group, self.partitions)),
                    };
                    let delay_ms = self.random.next_below(self.faults.plan_ms);
                    self.schedule(delay_ms, number, Event::Planned(group.generation, plan));
                }
                ClassicAction::Revoke(lists) => self.command(number, Command::Revoke(tasks(&lists))),
                ClassicAction::Assign(lists) => self.command(number, Command::Assign(tasks(&lists))),
                ClassicAction::Lost => self.command(number, Command::Lost),
                ClassicAction::Fatal(error) => process.exit = Some(Err(error)),
                ClassicAction::Left => process.exit = Some(Ok(())),
            }
        }
    }

    /// Commits the running tasks if the group accepts that, and asserts that no other member has committed them since.
    pub(super) fn commit(&mut self, number: usize) {
        let process = self.processes.get_mut(&number).unwrap();
        let accepted = process.machine.identity().is_some_and(|identity| {
            self.coordinator
                .accepts_commits(&identity.member_id, identity.member_epoch)
                && !process.holds_commits
        });
        if !accepted {
            return;
        }
        let mut overwritten = None;
        for (task, seen) in &mut process.owns {
            let last = self.commits.get_mut(task).unwrap();
            overwritten = overwritten.or((*seen != *last).then_some(*task));
            *last += 1;
            *seen = *last;
        }
        assert!(
            overwritten.is_none(),
            "{number} undoes a commit of {overwritten:?}: {}",
            self.logs()
        );
    }

    /// Asserts that no other group member runs these tasks. A removed member may still do so, but cannot commit.
    fn assert_no_other_owner(&self, new_owner: usize, tasks: &Tasks) {
        let member = |a: &Process| {
            a.machine
                .identity()
                .is_some_and(|i| self.coordinator.has_member(&i.member_id))
        };
        if self.arrived_late || !member(&self.processes[&new_owner]) {
            return;
        }
        for (number, process) in &self.processes {
            let is_other_owner = tasks.iter().any(|task| process.owns.contains_key(task)) && member(process);
            assert!(
                !is_other_owner,
                "{new_owner} gets tasks of {number}, {tasks:?}: {}",
                self.logs()
            );
        }
    }
}

pub(super) fn decode_response(now_ms: i64, response: ClassicResponse) -> Response {
    match response {
        ClassicResponse::Joined(group) => Response::Joined(group),
        ClassicResponse::Named(id) => Response::Named(id),
        ClassicResponse::Synced(bytes) => Response::Synced(assigned(now_ms, &bytes)),
        ClassicResponse::Beaten => Response::Beaten,
        ClassicResponse::Left => Response::Left,
        _ => unreachable!(),
    }
}
