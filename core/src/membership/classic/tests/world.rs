//! Simulated processes and a coordinator, connected by an unreliable network.
use std::collections::BTreeMap;

use super::{
    coordinator::{Coordinator, CorrelationId, error_of},
    process::{Process, decode_response},
    show::show,
};
use crate::{
    cluster::{
        Result,
        internal::{
            TaskLists,
            classic::{ClassicRequest, ClassicResponse},
        },
    },
    membership::classic::ClassicAction,
};

pub(super) const SESSION_MS: i32 = 6_000;
pub(super) const REBALANCE_MS: i32 = 10_000;
pub(super) const HEARTBEAT_MS: i64 = 500;

pub(super) struct Random(u64);

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub(super) fn next_below(&mut self, limit: i64) -> i64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 16) as i64 % limit.max(1)
    }

    pub(super) fn with_percent_chance(&mut self, percent: i64) -> bool {
        self.next_below(100) < percent
    }
}

pub(super) enum Event {
    /// A request reaches the coordinator.
    Request(CorrelationId, ClassicRequest),
    Response(CorrelationId, Result<ClassicResponse>),
    Planned(i32, Result<Vec<(String, Vec<u8>)>>),
    CommandDone,
    Acknowledge(TaskLists),
}

/// Failure rates in percent, and maximum delays.
#[derive(Clone, Copy, Default)]
pub(super) struct Faults {
    pub(super) loss_percent: i64,
    pub(super) driver_ms: i64,
    pub(super) plan_ms: i64,
    pub(super) plan_failure_percent: i64,
}

pub(super) struct World {
    seed: u64,
    pub(super) now_ms: i64,
    pub(super) coordinator: Coordinator,
    /// The processes, by number. A restarted process gets a new number.
    pub(super) processes: BTreeMap<usize, Process>,
    pub(super) random: Random,
    pub(super) faults: Faults,
    pub(super) partitions: u8,
    /// The number of times that each task has been committed.
    pub(super) commits: BTreeMap<u8, u32>,
    /// Whether an abandoned request has arrived. A task may then briefly run twice, but must not be committed twice.
    pub(super) arrived_late: bool,
    events: BTreeMap<(i64, u64), (usize, Event)>,
    /// The sender of each request, and whether the response will reach it.
    routes: BTreeMap<CorrelationId, (usize, bool)>,
    count: u64,
}

impl World {
    pub(super) fn new(seed: u64, partitions: u8) -> Self {
        Self {
            seed,
            now_ms: 0,
            coordinator: Coordinator::new(),
            processes: BTreeMap::new(),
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
        let process = Process::new(instance_id, self.coordinator.broker);
        self.processes.insert(number, process);
        number
    }

    /// Kills a process and returns its instance ID.
    pub(super) fn kill(&mut self, number: usize) -> String {
        self.processes.remove(&number).unwrap().instance_id
    }

    pub(super) fn freeze(&mut self, number: usize, for_ms: i64) {
        let process = self.processes.get_mut(&number).unwrap();
        process.frozen_until_ms = process.frozen_until_ms.max(self.now_ms + for_ms);
    }

    pub(super) fn running(&self) -> Vec<usize> {
        let running = self.processes.iter().filter(|(_, a)| a.exit.is_none());
        running.map(|(number, _)| *number).collect()
    }

    pub(super) fn owns(&self, number: usize) -> Vec<u8> {
        self.processes[&number].owns.keys().copied().collect()
    }

    /// Returns whether all tasks are running and no change is pending.
    pub(super) fn is_settled(&self) -> bool {
        let running = self.running();
        let owned: usize = running.iter().map(|number| self.processes[number].owns.len()).sum();
        owned == usize::from(self.partitions)
            && running.iter().all(|number| self.processes[number].machine.is_settled())
    }

    pub(super) fn run(&mut self, for_ms: i64) {
        self.run_until(for_ms, |_| false);
    }

    /// Runs until `condition` holds. Returns false on timeout.
    pub(super) fn run_until(&mut self, for_ms: i64, condition: impl Fn(&Self) -> bool) -> bool {
        let end_ms = self.now_ms + for_ms;
        let mut steps_at_once = 0;
        for number in self.running() {
            if self.processes[&number].frozen_until_ms <= self.now_ms {
                self.step(number, None);
            }
        }
        loop {
            self.step_due();
            if condition(self) {
                return true;
            }
            let wakes = self.processes.values().filter(|a| a.exit.is_none());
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
            assert!(steps_at_once < 1_000, "a member spins at {next_ms}: {}", self.logs());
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
    pub(super) fn has_logged(&self, number: usize, what: &str) -> bool {
        self.processes[&number]
            .log
            .iter()
            .any(|(_, action)| show(action).contains(what))
    }

    pub(super) fn logs(&self) -> String {
        let line = |(at_ms, action): &(i64, ClassicAction)| format!("{at_ms} {}\n", show(action));
        let log = |a: &Process| a.log.iter().map(line).collect::<String>();
        let process = |(number, a): (&usize, &Process)| format!("\n\n{number} {:?}\n{}", a.exit, log(a));
        let processes: String = self.processes.iter().map(process).collect();
        format!(
            "seed {}, at {}, {:?}{processes}",
            self.seed,
            self.now_ms,
            self.coordinator.state()
        )
    }

    pub(super) fn schedule(&mut self, delay_ms: i64, number: usize, event: Event) {
        self.count += 1;
        self.events
            .insert((self.now_ms + delay_ms, self.count), (number, event));
    }

    fn deliver(&mut self) {
        for (request_id, response) in std::mem::take(&mut self.coordinator.responses) {
            let Some((number, arrives)) = self.routes.remove(&request_id) else {
                continue;
            };
            let delay_ms = self.random.next_below(if arrives { 10 } else { 300 });
            let response = if arrives { response } else { Err(error_of(-195)) };
            self.schedule(delay_ms, number, Event::Response(request_id, response));
        }
    }

    fn handle_event(&mut self, number: usize, event: Event) {
        if let Event::Request(request_id, request) = event {
            let coordinator = &mut self.coordinator;
            match self.processes.get_mut(&number) {
                Some(process) if process.broker != coordinator.broker => {
                    process.broker = coordinator.broker;
                    coordinator.responses.push((request_id, Err(error_of(16))));
                }
                _ => coordinator.handle(self.now_ms, request_id, request),
            }
            return self.deliver();
        }
        let Some(process) = self.processes.get_mut(&number) else {
            return;
        };
        if process.frozen_until_ms > self.now_ms {
            let wait_ms = process.frozen_until_ms - self.now_ms;
            return self.schedule(wait_ms, number, event);
        }
        match event {
            Event::Response(request_id, response) if process.waits_for == Some(request_id) => {
                process.waits_for = None;
                process.join_failed = response.is_err();
                match &response {
                    Ok(ClassicResponse::Joined(_)) => process.holds_commits = true,
                    Ok(ClassicResponse::Synced(_)) => process.holds_commits = false,
                    _ => {}
                }
                let now_ms = self.now_ms;
                self.step(number, Some(response.map(|response| decode_response(now_ms, response))));
                self.commit(number);
            }
            Event::Planned(generation, plan) => {
                process.machine.planned(self.now_ms, generation, plan);
                self.step(number, None);
            }
            Event::CommandDone => self.complete_command(number),
            Event::Acknowledge(owned) => {
                process.busy = false;
                process.machine.acknowledge(owned);
                self.step(number, None);
            }
            _ => {}
        }
    }

    fn step_due(&mut self) {
        let due = |a: &Process| a.exit.is_none() && a.machine.next_wake_ms().max(a.frozen_until_ms) <= self.now_ms;
        let due: Vec<_> = self
            .processes
            .iter()
            .filter(|(_, a)| due(a))
            .map(|(number, _)| *number)
            .collect();
        due.into_iter().for_each(|number| self.step(number, None));
    }

    pub(super) fn request(&mut self, number: usize, request: ClassicRequest, timeout_ms: i64) {
        self.count += 1;
        let request_id = self.count;
        let leaves = matches!(request, ClassicRequest::Leave(_));
        let alone = self.processes[&number].waits_for.is_none();
        assert!(alone || leaves, "{number} sends two requests: {}", self.logs());
        self.processes.get_mut(&number).unwrap().waits_for = Some(request_id);
        let fault = self
            .random
            .with_percent_chance(self.faults.loss_percent)
            .then(|| self.random.next_below(4));
        let delay_ms = self.random.next_below(10);
        self.routes.insert(request_id, (number, fault.is_none()));
        self.schedule(timeout_ms, number, Event::Response(request_id, Err(error_of(-185))));
        match fault {
            // The request arrives. With a fault, its response is lost.
            None | Some(0) => self.schedule(delay_ms, number, Event::Request(request_id, request)),
            // The request is lost with its connection.
            Some(1) => self.schedule(delay_ms, number, Event::Response(request_id, Err(error_of(-195)))),
            // The request is lost silently.
            Some(2) => {}
            // The request arrives after its connection was closed, and perhaps after its retry.
            _ => {
                self.arrived_late = true;
                self.routes.remove(&request_id);
                self.schedule(delay_ms, number, Event::Response(request_id, Err(error_of(-195))));
                let delay_ms = self.random.next_below(400);
                self.schedule(delay_ms, number, Event::Request(request_id, request));
            }
        }
    }
}
