//! The application under test in one chaos scenario: its processes, the feeder that writes its input, the
//! checker that reads its output, and the checks that it recovers from each fault.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::feeder::Feeder;
use super::verify::{Expectation, describe_offsets, verify};
use super::world::ChaosEnv;
use super::{ApplicationFailure, checker::OutputChecker, checker::Progress};
use super::{ChaosResult, Execution, Outcome, RECOVERY_BOUND};
use crate::app::{AppEvent, AppOptions, AppProcess};
use crate::kafka::Access;
use millstream_simulation::applications::Application;
use millstream_simulation::history::{Event, History, Recorder, RunHeader, check};

pub(super) const PARTITIONS: i32 = 3;
/// The file that records the events of the run, in `TestApp::root`. `simulate --history FILE` can check it later.
const HISTORY: &str = "history.jsonl";
const START_LIMIT: Duration = Duration::from_secs(60);
const STOP_LIMIT: Duration = Duration::from_secs(30);
/// The interval at which broker logs are checked while waiting for results.
const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of broker restarts during one wait. If a coordinator keeps failing, more restarts do not help.
const MAX_BROKER_RESTARTS: u32 = 3;
const BROKER_RESTARTED: &str = "a broker that had given up a group it coordinates was restarted";
/// The maximum number of extra injections. A fault is injected again if it missed the code path that it should test.
const MAX_REPEATS: u64 = 10;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
pub(super) const TRANSACTION_TIMEOUT_MS: u64 = 6_000;
/// These scenarios ignore `--operators` and only count. The additional operators would break them, because they inspect
/// the repartition topic, write records that are not sequence numbers, or expect a single changelog.
const COUNT_ONLY: [&str; 4] = ["R05", "R06", "R35", "R38"];

/// The configuration of the application under test.
#[derive(Clone, Debug)]
pub struct TestAppOptions {
    /// The initial number of instances.
    pub instances: usize,
    /// Whether the input is written in transactions, some of which are aborted.
    pub transactional_input: bool,
    /// Additional arguments for the application.
    pub arguments: Vec<String>,
    /// The memory budget of persistent stores.
    pub state_memory_bytes: usize,
}

impl Default for TestAppOptions {
    fn default() -> Self {
        Self {
            instances: 2,
            transactional_input: false,
            arguments: Vec::new(),
            state_memory_bytes: 32 << 20,
        }
    }
}

/// The running application, with its input feeder and output checker.
pub struct TestApp {
    /// `application.id`; topics are named after it.
    pub(super) id: String,
    options: TestAppOptions,
    environment: Vec<(String, String)>,
    /// The fixed arguments. They precede `options.arguments`, which scenarios can change.
    arguments: Vec<String>,
    access: Access,
    app_binary: PathBuf,
    root: PathBuf,
    instances: Vec<Option<AppProcess>>,
    feeder: Option<Feeder>,
    checker: OutputChecker,
    history: Arc<Recorder>,
}

impl Execution<'_> {
    /// Creates the topics and starts the feeder, the output checker and the instances. Returns once every key has a
    /// committed result.
    pub(super) fn start_app(&mut self, options: TestAppOptions) -> ChaosResult<TestApp> {
        self.restart_failed_brokers()?;
        let id = self.env.next_application_id(self.outcome.id);
        let root = self.env.dir().join(&id);
        std::fs::create_dir_all(&root)?;
        // Accept timestamps far in the future.
        let any_time = [("message.timestamp.after.max.ms", "9223372036854775807")];
        let observer = &self.env.observer;
        observer.create_topic_with(&format!("{id}-in"), PARTITIONS, &any_time)?;
        observer.create_topic(&format!("{id}-out"), PARTITIONS)?;
        let direct = self.env.server.bootstrap();
        let about = RunHeader::new(Application::Count, format!("{id}, {}", self.outcome.fault), true);
        let history = Arc::new(Recorder::create(&root.join(HISTORY), &about)?);
        let transactional_id = format!("{id}-feeder");
        let transactional_id = options.transactional_input.then_some(transactional_id.as_str());
        let mut app = TestApp {
            feeder: Some(Feeder::start(direct, &format!("{id}-in"), transactional_id)?),
            checker: OutputChecker::start(direct, &format!("{id}-out"), PARTITIONS, Arc::clone(&history))?,
            history,
            access: self.env.access.clone(),
            app_binary: self.env.app_binary.clone(),
            environment: self.env.environment.clone(),
            arguments: self.env.arguments.clone(),
            id,
            root,
            instances: Vec::new(),
            options,
        };
        if !COUNT_ONLY.contains(&self.outcome.id) {
            app.arguments.extend_from_slice(&self.env.operators);
        }
        for index in 0..app.options.instances {
            app.start(index, &[])?;
        }
        app.wait_until_all_running()?;
        // A fault that hits empty stores and transactions would test nothing.
        app.wait_for_results(1)?;
        Ok(app)
    }

    /// Injects `self.count` faults, and waits for recovery after each. `inject` receives the round number, which
    /// selects the variant of the fault, and returns once the fault has ended. If an event declared with
    /// `Outcome::require_event` has still not occurred at the end, the last round that could cause it is repeated.
    #[expect(clippy::print_stdout, reason = "reports the progress of a long scenario")]
    pub(super) fn inject_faults(
        &mut self,
        app: &mut TestApp,
        mut inject: impl FnMut(&mut Self, &mut TestApp, u64) -> ChaosResult,
    ) -> ChaosResult {
        let mut last_progress = Instant::now();
        // For each required event, the last round in which it could have occurred.
        let mut variants = BTreeMap::new();
        for done in 0..self.count + MAX_REPEATS {
            let missed_events = || {
                self.outcome
                    .missed_events()
                    .find_map(|event| variants.get(event).copied())
            };
            let Some(round) = (done < self.count).then_some(self.first + done).or_else(missed_events) else {
                break;
            };
            if last_progress.elapsed() >= PROGRESS_INTERVAL {
                last_progress = Instant::now();
                println!("    {}: {done} of {} injections", self.outcome.id, self.count);
            }
            let fault = Event::Fault {
                who: app.id.clone(),
                what: format!("injection {round}"),
            };
            app.history.add(fault)?;
            inject(self, app, round)?;
            variants.extend(self.outcome.checked.drain(..).map(|event| (event, round)));
            self.outcome.injected += 1;
            app.history.add(Event::Cleared)?;
            if !self.wait_for_recovery(app)? {
                break;
            }
        }
        Ok(())
    }

    /// Waits for the results of all input sent so far, and checks that no instance exited. Returns `false` if either
    /// check fails, or if the scenario has any other violation.
    pub(super) fn wait_for_recovery(&mut self, app: &mut TestApp) -> ChaosResult<bool> {
        let wanted = app.sent();
        if let Some(after) = self.wait_for_counts(app, &wanted)? {
            self.outcome.record_recovery(after);
        } else if app.checker.seen().violations.is_empty() {
            let missing = app.checker.seen().describe_missing(&wanted);
            let offsets = describe_offsets(&self.env.observer, &app.id);
            let bound = self.env.recovery_bound;
            self.outcome.violation(format!(
                "stalled: none of the missing results arrived for {bound:?}, in {missing}; {offsets}"
            ));
        }
        for (index, error) in app.take_exited_instances() {
            self.outcome
                .violation(format!("instance {index} exited unexpectedly: {error}"));
        }
        let seen = std::mem::take(&mut app.checker.seen().violations);
        self.outcome.violations.extend(seen);
        Ok(self.outcome.violations.is_empty())
    }

    /// Waits until each key has the `wanted` number of results. Returns the elapsed time, or `None` after a violation
    /// or if none of them arrives for the recovery bound. A longer wait in all is recorded as slow. If a broker's group
    /// coordinator has failed, the broker is restarted and the wait starts again.
    fn wait_for_counts(&mut self, app: &TestApp, wanted: &[u64]) -> ChaosResult<Option<Duration>> {
        let bound = self.env.recovery_bound;
        let (mut since, mut restarts) = (Instant::now(), 0);
        let missing = || app.checker.seen().missing(wanted);
        let mut progress = Progress::new(missing(), since);
        loop {
            let remaining = bound.saturating_sub(progress.stalled_for(missing(), Instant::now()));
            if app.checker.wait_for(wanted, remaining.min(LOG_CHECK_INTERVAL)) {
                app.history.add(Event::Recovered)?;
                let took = since.elapsed();
                if took > bound {
                    let slow = format!("slow: all results arrived, but after {took:.0?} instead of {bound:?}");
                    self.outcome.slow.push(slow);
                }
                return Ok(Some(took));
            }
            if remaining.is_zero() || !app.checker.seen().violations.is_empty() {
                return Ok(None);
            }
            if restarts < MAX_BROKER_RESTARTS && self.restart_failed_brokers()? {
                restarts += 1;
                since = Instant::now();
                progress = Progress::new(missing(), since);
                app.history.add(Event::Cleared)?;
            }
        }
    }

    /// Restarts brokers whose group coordinator has failed, and records that in the report.
    fn restart_failed_brokers(&mut self) -> ChaosResult<bool> {
        let restarts = self.env.restart_failed_brokers()?;
        for _ in 0..restarts {
            self.outcome.require_event(BROKER_RESTARTED, true);
        }
        Ok(restarts > 0)
    }

    /// Stops the input, waits for its results, and compares the final output and state with the expected counts.
    pub(super) fn close(&mut self, mut app: TestApp) -> ChaosResult {
        // Let the feeder send every key once more after the last fault, so that a wrong row in the store is noticed.
        std::thread::sleep(Duration::from_millis(500));
        let feeder = app.feeder.take().ok_or("the feeder has already been stopped")?;
        let sent = feeder.finish()?;
        if self.wait_for_counts(&app, &sent)?.is_none() && app.checker.seen().violations.is_empty() {
            let missing = app.checker.seen().describe_missing(&sent);
            self.outcome
                .violation(format!("results are missing at the end: {missing}"));
        }
        let seen = std::mem::take(&mut app.checker.seen().violations);
        self.outcome.violations.extend(seen);
        let seen = app.checker.finish();
        let expectation = Expectation {
            application_id: &app.id,
            sent: &sent,
            seen: &seen,
            transaction_timeout: Duration::from_millis(TRANSACTION_TIMEOUT_MS),
            history: &app.history,
        };
        let compared = verify(&self.env.observer, &expectation, &mut self.outcome)?;
        self.outcome.compared += compared;
        app.stop_all(&mut self.outcome)?;
        // Also run the simulator's checkers on the recorded events, as an independent check.
        let history = Arc::try_unwrap(app.history).map_err(|_| "the history is still being written")?;
        history.finish()?;
        let report = check(&History::read(&app.root.join(HISTORY))?);
        let violations = report.violations().iter().take(10).map(ToString::to_string);
        self.outcome.violations.extend(violations);
        if self.outcome.failures().next().is_none() {
            self.env.delete_topics_of(&app.id)?;
        }
        Ok(())
    }

    /// Runs the standard sequence: start the application, inject the faults, and verify.
    pub(super) fn run_standard(
        &mut self,
        options: TestAppOptions,
        inject: impl FnMut(&mut Self, &mut TestApp, u64) -> ChaosResult,
    ) -> ChaosResult {
        let mut app = self.start_app(options)?;
        self.inject_faults(&mut app, inject)?;
        self.close(app)
    }
}

impl TestApp {
    pub(super) fn client_id_prefix(&self) -> String {
        format!("{}-i", self.id)
    }

    /// Returns the client ID prefix of one instance.
    pub(super) fn client(&self, index: usize) -> String {
        format!("{}{index}-", self.client_id_prefix())
    }

    pub(super) fn state_dir(&self, index: usize) -> PathBuf {
        self.root.join(format!("state-{index}"))
    }

    pub(super) fn log(&self, index: usize) -> PathBuf {
        self.root.join(format!("app-{index}.log"))
    }

    /// Returns a topic name. `role` is `in`, `out`, or the suffix of an internal topic.
    pub(super) fn topic(&self, env: &ChaosEnv, role: &str) -> ChaosResult<String> {
        if matches!(role, "in" | "out") {
            return Ok(format!("{}-{role}", self.id));
        }
        let prefix = format!("{}-", self.id);
        let mut all = env.observer.topics()?.into_iter();
        all.find(|t| t.starts_with(&prefix) && t.ends_with(role))
            .ok_or_else(|| format!("the application has no topic of kind {role}").into())
    }

    /// Returns the transactional ID of an instance's only stream thread.
    pub(super) fn transactional_id(&self, index: usize) -> ChaosResult<String> {
        let file = self
            .state_dir(index)
            .join(&self.id)
            .join("kafka-streams-process-metadata");
        let identity: serde_json::Value = serde_json::from_slice(&std::fs::read(file)?)?;
        let process = identity.get("processId").and_then(|p| p.as_str());
        let process = process.ok_or("the state directory has no process ID")?;
        Ok(format!("{}-{process}-1", self.id))
    }

    /// Starts an instance on its previous state, if any.
    pub(super) fn start(&mut self, index: usize, environment: &[(&str, &str)]) -> ChaosResult {
        let options = self.app_options(index, environment);
        self.start_as(index, &options)
    }

    /// Starts an instance under a wrapper program, such as a tracer.
    pub(super) fn start_under(&mut self, index: usize, runner: &[String]) -> ChaosResult {
        let options = AppOptions {
            runner: runner.to_vec(),
            ..self.app_options(index, &[])
        };
        self.start_as(index, &options)
    }

    pub(super) fn start_with(&mut self, index: usize, arguments: &[&str]) -> ChaosResult {
        let mut options = self.app_options(index, &[]);
        options.arguments.extend(arguments.iter().map(|a| (*a).to_owned()));
        self.start_as(index, &options)
    }

    fn start_as(&mut self, index: usize, options: &AppOptions) -> ChaosResult {
        let process = AppProcess::start(&self.app_binary, options, &self.log(index))?;
        if self.instances.len() <= index {
            self.instances.resize_with(index + 1, || None);
        }
        self.instances[index] = Some(process);
        Ok(())
    }

    /// Starts a second process on the state directory of an instance. The caller owns the process.
    pub(super) fn start_duplicate(&self, index: usize) -> ChaosResult<AppProcess> {
        let options = self.app_options(index, &[]);
        Ok(AppProcess::start(&self.app_binary, &options, &self.log(index))?)
    }

    fn app_options(&self, index: usize, environment: &[(&str, &str)]) -> AppOptions {
        let more = environment.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        let mut arguments = vec![
            "--sequenced".to_owned(),
            "--client-id".to_owned(),
            format!("{}{index}", self.client_id_prefix()),
            "--transaction-timeout-ms".to_owned(),
            TRANSACTION_TIMEOUT_MS.to_string(),
        ];
        arguments.extend(self.arguments.iter().chain(&self.options.arguments).cloned());
        AppOptions {
            access: self.access.clone(),
            application_id: self.id.clone(),
            state_dir: self.state_dir(index),
            exactly_once: true,
            input: format!("{}-in", self.id),
            output: format!("{}-out", self.id),
            cache_bytes: 0,
            state_memory_bytes: self.options.state_memory_bytes,
            arguments,
            environment: self.environment.iter().cloned().chain(more).collect(),
            runner: Vec::new(),
        }
    }

    pub(super) fn set_arguments(&mut self, arguments: &[&str]) {
        self.options.arguments = arguments.iter().map(|a| (*a).to_owned()).collect();
    }

    pub(super) fn process(&mut self, index: usize) -> ChaosResult<&mut AppProcess> {
        let slot = self.instances.get_mut(index).and_then(Option::as_mut);
        slot.ok_or_else(|| format!("instance {index} is not running").into())
    }

    /// Stops managing an instance and hands its process to the caller.
    pub(super) fn take(&mut self, index: usize) -> ChaosResult<AppProcess> {
        let slot = self.instances.get_mut(index).and_then(Option::take);
        slot.ok_or_else(|| format!("instance {index} is not running").into())
    }

    pub(super) fn kill(&mut self, index: usize) -> ChaosResult {
        Ok(self.take(index)?.kill()?)
    }

    /// Returns the number of rebalances that each instance has started.
    pub(super) fn rebalances(&self) -> Vec<usize> {
        let begins = |event: &AppEvent| matches!(event, AppEvent::State { state, .. } if state == "REBALANCING");
        let of_one = |p: &AppProcess| p.events().iter().filter(|event| begins(event)).count();
        self.instances.iter().map(|p| p.as_ref().map_or(0, of_one)).collect()
    }

    /// Waits until an instance is RUNNING. Returns the milliseconds since its start and the number of restored records.
    pub(super) fn wait_until_running(&mut self, index: usize) -> ChaosResult<(u64, u64)> {
        let process = self.process(index)?;
        process.wait_until_running(START_LIMIT).ok_or_else(|| {
            let reason = process
                .error()
                .unwrap_or_else(|| format!("no error within {START_LIMIT:?}"));
            ApplicationFailure(format!("instance {index} did not reach RUNNING: {reason}")).into()
        })
    }

    pub(super) fn wait_until_all_running(&mut self) -> ChaosResult {
        for index in 0..self.instances.len() {
            if self.instances.get(index).is_some_and(Option::is_some) {
                self.wait_until_running(index)?;
            }
        }
        Ok(())
    }

    /// Returns the number of records sent so far for each key.
    pub(super) fn sent(&self) -> Vec<u64> {
        self.feeder.as_ref().map(Feeder::sent).unwrap_or_default()
    }

    /// Waits until each key has this many committed results, so that there is state to restore.
    pub(super) fn wait_for_results(&self, of_each_key: u64) -> ChaosResult {
        let wanted = vec![of_each_key; self.sent().len()];
        if self.checker.wait_for(&wanted, RECOVERY_BOUND) {
            return Ok(());
        }
        Err(ApplicationFailure(format!("no results: {}", self.checker.seen().describe_missing(&wanted))).into())
    }

    /// Removes the instances that exited without being killed, and returns their indices and errors.
    fn take_exited_instances(&mut self) -> Vec<(usize, String)> {
        let mut ended = Vec::new();
        for (index, slot) in self.instances.iter_mut().enumerate() {
            if slot.as_mut().is_some_and(AppProcess::has_ended) {
                let error = slot.take().and_then(|p| p.error());
                ended.push((index, error.unwrap_or_else(|| "no error reported".to_owned())));
            }
        }
        ended
    }

    fn stop_all(&mut self, outcome: &mut Outcome) -> ChaosResult {
        for (index, process) in self.instances.iter_mut().enumerate() {
            let Some(process) = process.take() else { continue };
            outcome.record_memory_usage(process.peak_memory_bytes().unwrap_or_default());
            if !process.stop(STOP_LIMIT)? {
                outcome.violation(format!("instance {index} did not stop cleanly within {STOP_LIMIT:?}"));
            }
        }
        Ok(())
    }
}
