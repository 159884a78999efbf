//! Simulated processes and a coordinator, connected by an unreliable network.
use std::collections::BTreeMap;

use super::{
    coordinator::{Coordinator, Token, error_of},
    process::{Actor, read},
    show::show,
};
use crate::{
    cluster::{
        Result, TaskLists,
        classic::{ClassicRequest, ClassicResponse},
    },
    membership::classic::ClassicAction,
};

pub(super) const SESSION_MS: i32 = 6_000;
pub(super) const REBALANCE_MS: i32 = 10_000;
pub(super) const BEAT_MS: i64 = 500;

pub(super) struct Random(u64);

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub(super) fn below(&mut self, limit: i64) -> i64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 16) as i64 % limit.max(1)
    }

    pub(super) fn percent(&mut self, percent: i64) -> bool {
        self.below(100) < percent
    }
}

pub(super) enum Event {
    /// A request reaches the coordinator.
    Request(Token, ClassicRequest),
    Response(Token, Result<ClassicResponse>),
    Planned(i32, Result<Vec<(String, Vec<u8>)>>),
    /// The driver finishes its oldest command.
    Done,
    Acknowledge(TaskLists),
}

/// Failure rates in percent, and maximum delays.
#[derive(Clone, Copy, Default)]
pub(super) struct Faults {
    pub(super) lost: i64,
    pub(super) driver_ms: i64,
    pub(super) plan_ms: i64,
    pub(super) plan_fails: i64,
}

pub(super) struct World {
    seed: u64,
    pub(super) now_ms: i64,
    pub(super) coordinator: Coordinator,
    /// The processes, by number. A restarted process gets a new number.
    pub(super) actors: BTreeMap<usize, Actor>,
    pub(super) random: Random,
    pub(super) faults: Faults,
    pub(super) partitions: u8,
    /// The number of times that each task has been committed.
    pub(super) commits: BTreeMap<u8, u32>,
    /// Whether an abandoned request has arrived. A task may then briefly run twice, but must not be committed twice.
    pub(super) arrived_late: bool,
    events: BTreeMap<(i64, u64), (usize, Event)>,
    /// The sender of each request, and whether the response will reach it.
    routes: BTreeMap<Token, (usize, bool)>,
    count: u64,
}

impl World {
    pub(super) fn new(seed: u64, partitions: u8) -> Self {
        Self {
            seed,
            now_ms: 0,
            coordinator: Coordinator::new(),
            actors: BTreeMap::new(),
            random: Random::new(seed),
            faults: Faults::default(),
            partitions,
            commits: (0..partitions).map(|task| (task, 0)).collect(),
            arrived_late: false,
            events: BTreeMap::new(),
            routes: BTreeMap::new(),
            count: 0,
        }
    }

    pub(super) fn start(&mut self, instance_id: &str) -> usize {
        self.count += 1;
        let number = self.count as usize;
        let actor = Actor::new(instance_id, self.coordinator.broker);
        self.actors.insert(number, actor);
        number
    }

    /// Kills a process and returns its instance ID.
    pub(super) fn kill(&mut self, number: usize) -> String {
        self.actors.remove(&number).unwrap().instance_id
    }

    /// Suspends a process.
    pub(super) fn freeze(&mut self, number: usize, for_ms: i64) {
        let actor = self.actors.get_mut(&number).unwrap();
        actor.frozen_until_ms = actor.frozen_until_ms.max(self.now_ms + for_ms);
    }

    pub(super) fn running(&self) -> Vec<usize> {
        let running = self.actors.iter().filter(|(_, a)| a.end.is_none());
        running.map(|(number, _)| *number).collect()
    }

    pub(super) fn owns(&self, number: usize) -> Vec<u8> {
        self.actors[&number].owns.keys().copied().collect()
    }

    /// Returns whether all tasks are running and no change is pending.
    pub(super) fn is_settled(&self) -> bool {
        let running = self.running();
        let owned: usize = running.iter().map(|number| self.actors[number].owns.len()).sum();
        owned == usize::from(self.partitions) && running.iter().all(|number| self.actors[number].machine.is_settled())
    }

    pub(super) fn run(&mut self, for_ms: i64) {
        self.run_until(for_ms, |_| false);
    }

    /// Runs until `condition` holds. Returns false on timeout.
    pub(super) fn run_until(&mut self, for_ms: i64, condition: impl Fn(&Self) -> bool) -> bool {
        let end_ms = self.now_ms + for_ms;
        let mut steps_at_once = 0;
        for number in self.running() {
            if self.actors[&number].frozen_until_ms <= self.now_ms {
                self.step(number, None);
            }
        }
        loop {
            self.step_due();
            if condition(self) {
                return true;
            }
            let wakes = self.actors.values().filter(|a| a.end.is_none());
            let wakes = wakes.map(|a| a.machine.next_wake_ms().max(a.frozen_until_ms));
            let event = self.events.keys().next().map(|(at_ms, _)| *at_ms);
            let next_ms = wakes
                .chain(event)
                .chain([self.coordinator.next_ms()])
                .min()
                .unwrap_or(i64::MAX);
            if next_ms > end_ms {
                self.now_ms = end_ms;
                return false;
            }
            steps_at_once = if next_ms > self.now_ms { 0 } else { steps_at_once + 1 };
            assert!(steps_at_once < 1_000, "a member spins at {next_ms}: {}", self.show());
            self.now_ms = self.now_ms.max(next_ms);
            self.coordinator.tick(self.now_ms);
            self.deliver();
            while let Some(entry) = self.events.first_entry()
                && entry.key().0 <= self.now_ms
            {
                let (number, event) = entry.remove();
                self.handle_event(number, event);
            }
        }
    }

    /// Returns whether the process has had an action that contains `what`.
    pub(super) fn did(&self, number: usize, what: &str) -> bool {
        self.actors[&number]
            .log
            .iter()
            .any(|(_, action)| show(action).contains(what))
    }

    /// Formats the action log of each process.
    pub(super) fn show(&self) -> String {
        let line = |(at_ms, action): &(i64, ClassicAction)| format!("{at_ms} {}\n", show(action));
        let log = |a: &Actor| a.log.iter().map(line).collect::<String>();
        let actor = |(number, a): (&usize, &Actor)| format!("\n\n{number} {:?}\n{}", a.end, log(a));
        let actors: String = self.actors.iter().map(actor).collect();
        format!(
            "seed {}, at {}, {:?}{actors}",
            self.seed,
            self.now_ms,
            self.coordinator.state()
        )
    }

    pub(super) fn after(&mut self, delay_ms: i64, number: usize, event: Event) {
        self.count += 1;
        self.events
            .insert((self.now_ms + delay_ms, self.count), (number, event));
    }

    fn deliver(&mut self) {
        for (token, response) in std::mem::take(&mut self.coordinator.responses) {
            let Some((number, arrives)) = self.routes.remove(&token) else {
                continue;
            };
            let delay_ms = self.random.below(if arrives { 10 } else { 300 });
            let response = if arrives { response } else { Err(error_of(-195)) };
            self.after(delay_ms, number, Event::Response(token, response));
        }
    }

    fn handle_event(&mut self, number: usize, event: Event) {
        if let Event::Request(token, request) = event {
            let coordinator = &mut self.coordinator;
            match self.actors.get_mut(&number) {
                Some(actor) if actor.broker != coordinator.broker => {
                    actor.broker = coordinator.broker;
                    coordinator.responses.push((token, Err(error_of(16))));
                }
                _ => coordinator.handle(self.now_ms, token, request),
            }
            return self.deliver();
        }
        let Some(actor) = self.actors.get_mut(&number) else {
            return;
        };
        if actor.frozen_until_ms > self.now_ms {
            let wait_ms = actor.frozen_until_ms - self.now_ms;
            return self.after(wait_ms, number, event);
        }
        match event {
            Event::Response(token, response) if actor.waits_for == Some(token) => {
                actor.waits_for = None;
                actor.join_failed = response.is_err();
                match &response {
                    Ok(ClassicResponse::Joined(_)) => actor.holds_commits = true,
                    Ok(ClassicResponse::Synced(_)) => actor.holds_commits = false,
                    _ => {}
                }
                let now_ms = self.now_ms;
                self.step(number, Some(response.map(|response| read(now_ms, response))));
                self.commit(number);
            }
            Event::Planned(generation, plan) => {
                actor.machine.planned(self.now_ms, generation, plan);
                self.step(number, None);
            }
            Event::Done => self.done(number),
            Event::Acknowledge(owned) => {
                actor.busy = false;
                actor.machine.acknowledge(owned);
                self.step(number, None);
            }
            _ => {}
        }
    }

    fn step_due(&mut self) {
        let due = |a: &Actor| a.end.is_none() && a.machine.next_wake_ms().max(a.frozen_until_ms) <= self.now_ms;
        let due: Vec<_> = self
            .actors
            .iter()
            .filter(|(_, a)| due(a))
            .map(|(number, _)| *number)
            .collect();
        due.into_iter().for_each(|number| self.step(number, None));
    }

    pub(super) fn request(&mut self, number: usize, request: ClassicRequest, timeout_ms: i64) {
        self.count += 1;
        let token = self.count;
        let leaves = matches!(request, ClassicRequest::Leave(_));
        let alone = self.actors[&number].waits_for.is_none();
        assert!(alone || leaves, "{number} sends two requests: {}", self.show());
        self.actors.get_mut(&number).unwrap().waits_for = Some(token);
        let fault = self.random.percent(self.faults.lost).then(|| self.random.below(4));
        let delay_ms = self.random.below(10);
        self.routes.insert(token, (number, fault.is_none()));
        self.after(timeout_ms, number, Event::Response(token, Err(error_of(-185))));
        match fault {
            // The request arrives. With a fault, its response is lost.
            None | Some(0) => self.after(delay_ms, number, Event::Request(token, request)),
            // The request is lost with its connection.
            Some(1) => self.after(delay_ms, number, Event::Response(token, Err(error_of(-195)))),
            // The request is lost silently.
            Some(2) => {}
            // The request arrives after its connection was closed, and perhaps after its retry.
            _ => {
                self.arrived_late = true;
                self.routes.remove(&token);
                self.after(delay_ms, number, Event::Response(token, Err(error_of(-195))));
                let delay_ms = self.random.below(400);
                self.after(delay_ms, number, Event::Request(token, request));
            }
        }
    }
}
