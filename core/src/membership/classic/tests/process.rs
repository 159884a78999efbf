//! A simulated process (`Actor`): a `ClassicMembership`, and the *driver* that performs its actions with random delays.
use std::collections::{BTreeMap, VecDeque};

use super::{
    coordinator::{Token, error_of},
    leader::{Tasks, assign, assigned, lists, subscription, tasks},
    world::{BEAT_MS, Event, REBALANCE_MS, SESSION_MS, World},
};
use crate::{
    cluster::{
        Result, TaskLists,
        classic::{ClassicIdentity, ClassicRequest, ClassicResponse, JoinGroup},
    },
    membership::classic::{ClassicAction, ClassicConfig, ClassicMembership, Response},
};

#[derive(Clone, Debug)]
pub(super) enum Command {
    Revoke(Tasks),
    Assign(Tasks),
    Lost,
}

pub(super) struct Actor {
    pub(super) machine: ClassicMembership,
    pub(super) instance_id: String,
    /// The running tasks. The value is the task's commit count when this process last opened or committed the task.
    pub(super) owns: BTreeMap<u8, u32>,
    /// Whether commits are suspended, which they are from the JoinGroup response until the SyncGroup response.
    pub(super) holds_commits: bool,
    pub(super) commands: VecDeque<Command>,
    /// Whether an action is unacknowledged.
    pub(super) busy: bool,
    pub(super) waits_for: Option<Token>,
    pub(super) last_join: Option<(ClassicIdentity, TaskLists)>,
    pub(super) join_failed: bool,
    pub(super) unique: u8,
    pub(super) frozen_until_ms: i64,
    /// The broker that this process believes to be the coordinator.
    pub(super) broker: u32,
    pub(super) end: Option<Result<()>>,
    pub(super) log: Vec<(i64, ClassicAction)>,
}

pub(super) fn new_member(instance_id: &str) -> ClassicMembership {
    ClassicMembership::new(ClassicConfig {
        group_id: "app".into(),
        instance_id: instance_id.into(),
        session_timeout_ms: SESSION_MS,
        beat_interval_ms: BEAT_MS,
    })
}

impl Actor {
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
            end: None,
            log: Vec::new(),
        }
    }
}

impl World {
    /// Completes the driver's oldest command.
    pub(super) fn done(&mut self, number: usize) {
        let actor = self.actors.get_mut(&number).unwrap();
        match actor.commands.pop_front() {
            Some(Command::Revoke(tasks)) => {
                self.commit(number);
                let actor = self.actors.get_mut(&number).unwrap();
                actor.owns.retain(|task, _| !tasks.contains(task));
            }
            Some(Command::Assign(tasks)) => {
                self.check_free(number, &tasks);
                let actor = self.actors.get_mut(&number).unwrap();
                let begin = |task| (task, self.commits[&task]);
                actor.owns.extend(tasks.into_iter().map(begin));
            }
            Some(Command::Lost) | None => actor.owns.clear(),
        }
        let actor = &self.actors[&number];
        let owned = lists(actor.owns.keys().copied());
        let more = !actor.commands.is_empty();
        self.after(0, number, Event::Acknowledge(owned));
        if more {
            let delay_ms = self.random.below(self.faults.driver_ms);
            self.after(delay_ms, number, Event::Done);
        }
    }

    fn command(&mut self, number: usize, command: Command) {
        let lost = matches!(command, Command::Lost);
        assert!(
            !self.actors[&number].busy || lost,
            "{number} is asked for two things: {}",
            self.show()
        );
        let actor = self.actors.get_mut(&number).unwrap();
        actor.busy = true;
        actor.commands.push_back(command);
        if actor.commands.len() == 1 {
            let delay_ms = self.random.below(self.faults.driver_ms);
            self.after(delay_ms, number, Event::Done);
        }
    }

    pub(super) fn step(&mut self, number: usize, response: Option<Result<Response>>) {
        let actor = self.actors.get_mut(&number).unwrap();
        if actor.end.is_some() {
            return;
        }
        for action in actor.machine.step(self.now_ms, response) {
            let actor = self.actors.get_mut(&number).unwrap();
            actor.log.push((self.now_ms, action.clone()));
            match action {
                ClassicAction::Join { identity, owned } => {
                    let join = Some((identity.clone(), owned.clone()));
                    if !actor.join_failed || actor.last_join != join {
                        actor.unique = actor.unique.wrapping_add(1);
                    }
                    actor.last_join = join;
                    let subscription = subscription(actor.unique, identity.generation, &owned);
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
                    let plan = match self.random.percent(self.faults.plan_fails) {
                        true => Err(error_of(-185)),
                        false => Ok(assign(&group, self.partitions)),
                    };
                    let delay_ms = self.random.below(self.faults.plan_ms);
                    self.after(delay_ms, number, Event::Planned(group.generation, plan));
                }
                ClassicAction::Revoke(lists) => self.command(number, Command::Revoke(tasks(&lists))),
                ClassicAction::Assign(lists) => self.command(number, Command::Assign(tasks(&lists))),
                ClassicAction::Lost => self.command(number, Command::Lost),
                ClassicAction::Fatal(error) => actor.end = Some(Err(error)),
                ClassicAction::Left => actor.end = Some(Ok(())),
            }
        }
    }

    /// Commits the running tasks if the group accepts that, and asserts that no other member has committed them since.
    pub(super) fn commit(&mut self, number: usize) {
        let actor = self.actors.get_mut(&number).unwrap();
        let accepted = actor.machine.identity().is_some_and(|identity| {
            self.coordinator
                .accepts_commits(&identity.member_id, identity.member_epoch)
                && !actor.holds_commits
        });
        if !accepted {
            return;
        }
        let mut undone = None;
        for (task, seen) in &mut actor.owns {
            let last = self.commits.get_mut(task).unwrap();
            undone = undone.or((*seen != *last).then_some(*task));
            *last += 1;
            *seen = *last;
        }
        assert!(
            undone.is_none(),
            "{number} undoes a commit of {undone:?}: {}",
            self.show()
        );
    }

    /// Asserts that no other group member runs these tasks. A removed member may still do so, but cannot commit.
    fn check_free(&self, taker: usize, tasks: &Tasks) {
        let member = |a: &Actor| {
            a.machine
                .identity()
                .is_some_and(|i| self.coordinator.knows(&i.member_id))
        };
        if self.arrived_late || !member(&self.actors[&taker]) {
            return;
        }
        for (number, actor) in &self.actors {
            let twice = tasks.iter().any(|task| actor.owns.contains_key(task)) && member(actor);
            assert!(!twice, "{taker} takes what {number} runs, {tasks:?}: {}", self.show());
        }
    }
}

pub(super) fn read(now_ms: i64, response: ClassicResponse) -> Response {
    match response {
        ClassicResponse::Joined(group) => Response::Joined(group),
        ClassicResponse::Named(id) => Response::Named(id),
        ClassicResponse::Synced(bytes) => Response::Synced(assigned(now_ms, &bytes)),
        ClassicResponse::Beaten => Response::Beaten,
        ClassicResponse::Left => Response::Left,
        _ => unreachable!(),
    }
}
