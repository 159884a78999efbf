//! Chaos scenarios that kill, freeze, stop and duplicate application instances.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::super::scene::TestApp;
use super::super::{ApplicationFailure, polling::wait_until};
use super::super::{ChaosResult, Execution, Scenario, TestAppOptions};
use super::{NO_OFFSETS_MESSAGE, await_match, count_lines, long_commit_interval, restart, stop};
use crate::kafka::{ObservedRecord, Signal};
use crate::proxy::{Action, Rule, Side, api};

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        id: "R01",
        fault: "`kill -9` of an instance under load, and an immediate restart with its state",
        full_count: 300,
        seconds_each: 6.0,
        run: hard_kill,
    },
    Scenario {
        id: "R03",
        fault: "a sequence of membership changes: add, add, kill, add, kill, kill, add, graceful shutdown",
        full_count: 20,
        seconds_each: 30.0,
        run: membership_changes,
    },
    Scenario {
        id: "R04",
        fault: "zombie: SIGSTOP for longer than the session and transaction timeouts, then SIGCONT",
        full_count: 30,
        seconds_each: 16.0,
        run: zombie,
    },
    Scenario {
        id: "R05",
        fault: "graceful shutdown (SIGTERM) under load: all processed records are committed, and the restart restores \
                nothing",
        full_count: 30,
        seconds_each: 9.0,
        run: graceful_shutdown,
    },
    Scenario {
        id: "R09",
        fault: "rebalance storm: an instance joins and leaves every few seconds; no threads or file descriptors leak",
        full_count: 100,
        seconds_each: 8.0,
        run: rebalance_storm,
    },
    Scenario {
        id: "R10",
        fault: "a second process on the same state directory; a foreign producer takes the transactional id",
        full_count: 20,
        seconds_each: 8.0,
        run: duplicate_identity,
    },
];

fn hard_kill(s: &mut Execution<'_>) -> ChaosResult {
    let mut to_running = Vec::new();
    let mut open = 0;
    let mut app = s.start_app(long_commit_interval())?;
    s.inject_faults(&mut app, |s, app, round| {
        let index = (round % 2) as usize;
        s.env.random_pause(500, 2_500);
        let in_transaction = s.env.proxy.in_transaction(&app.client(index));
        open += u64::from(in_transaction);
        s.outcome.require_event("killed inside a transaction", in_transaction);
        app.kill(index)?;
        app.start(index, &[])?;
        to_running.push(app.wait_until_running(index)?.0);
        Ok(())
    })?;
    s.close(app)?;
    // At least 30 % of the kills must hit an open transaction. With fewer than 20 kills, that is left to chance.
    if s.count >= 20 && open * 10 < s.outcome.injected * 3 {
        let message = format!("only {open} kills hit an open transaction: too few for a valid run");
        s.outcome.harness_error(message);
    }
    to_running.sort_unstable();
    if let (Some(p50), Some(max)) = (to_running.get(to_running.len() / 2), to_running.last()) {
        let note = format!("RUNNING again after {p50} ms (p50), {max} ms (max)");
        s.outcome.notes.push(note);
    }
    Ok(())
}

/// Follows the fault sequence of Kafka's own exactly-once system test.
fn membership_changes(s: &mut Execution<'_>) -> ChaosResult {
    let options = TestAppOptions {
        instances: 1,
        ..long_commit_interval()
    };
    s.run_standard(options, |s, app, _| {
        let kill = |s: &mut Execution<'_>, app: &mut TestApp, index: usize| {
            let in_transaction = s.env.proxy.in_transaction(&app.client(index));
            s.outcome.require_event("killed inside a transaction", in_transaction);
            app.kill(index)?;
            s.env.random_pause(500, 2_000);
            ChaosResult::Ok(())
        };
        let add = |s: &mut Execution<'_>, app: &mut TestApp, index: usize| {
            restart(app, index)?;
            s.env.random_pause(500, 2_000);
            ChaosResult::Ok(())
        };
        add(s, app, 1)?;
        add(s, app, 2)?;
        kill(s, app, 0)?;
        add(s, app, 0)?;
        kill(s, app, 1)?;
        kill(s, app, 2)?;
        add(s, app, 1)?;
        stop(app, 1)
    })
}

const FREEZE_DURATION: Duration = Duration::from_secs(10);

fn zombie(s: &mut Execution<'_>) -> ChaosResult {
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        s.env.random_pause(300, 1_500);
        let index = (round % 2) as usize;
        let log = app.log(index);
        let before = task_losses(&log);
        let process = app.process(index)?;
        process.signal(Signal::Pause)?;
        std::thread::sleep(FREEZE_DURATION);
        process.signal(Signal::Resume)?;
        std::thread::sleep(Duration::from_secs(1));
        app.wait_until_running(index)?;
        s.outcome
            .require_event("the zombie noticed that it was fenced", task_losses(&log) > before);
        Ok(())
    })
}

fn task_losses(log: &std::path::Path) -> usize {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let words = ["tasks were lost in a rebalance", "Migrated"];
    text.lines()
        .filter(|line| words.iter().any(|w| line.contains(w)))
        .count()
}

/// This interval is longer than the pause before each shutdown, so only the final commit can cover the last records. It
/// must also be shorter than the transaction timeout.
const LONG_COMMIT_INTERVAL_MS: &str = "4000";

fn graceful_shutdown(s: &mut Execution<'_>) -> ChaosResult {
    let mut app = s.start_app(TestAppOptions {
        arguments: vec!["--commit-interval-ms".to_owned(), LONG_COMMIT_INTERVAL_MS.to_owned()],
        ..TestAppOptions::default()
    })?;
    // Run only one instance, so that after each restart all tasks find their previous local state.
    stop(&mut app, 1)?;
    stop(&mut app, 0)?;
    let mut begin = committed_offsets(s, &app)?;
    restart(&mut app, 0)?;
    s.inject_faults(&mut app, |s, app, _| {
        s.env.random_pause(500, 2_000);
        let before = committed_offsets(s, app)?;
        let log = app.log(0);
        let rollbacks_before = count_lines(&log, ROLLBACK_MESSAGE);
        let mut process = app.take(0)?;
        process.signal(Signal::Terminate)?;
        if !process.wait_until_ended(Duration::from_secs(10)) {
            return Err(ApplicationFailure("the instance did not stop cleanly within 10 s".into()).into());
        }
        if s.env.proxy.in_transaction(&app.client(0)) {
            s.outcome.violation("a clean shutdown has left a transaction open");
        }
        let processed = process.wait_for_processed_count(Duration::from_secs(2));
        let processed = processed.ok_or("the instance has not reported its record count")?;
        let mut end = begin.clone();
        let mut committed_records = 0;
        // Brokers write transaction markers shortly after they acknowledge the commit.
        wait_until(Duration::from_secs(5), || {
            end = committed_offsets(s, app)?;
            committed_records = records_between(s, &begin, &end)?;
            Ok(committed_records == processed)
        })?;
        // After a rollback, records are processed more than once, so the counts may differ legitimately.
        if committed_records != processed && count_lines(&log, ROLLBACK_MESSAGE) == rollbacks_before {
            let message = format!("{processed} records processed at a clean shutdown, {committed_records} committed");
            s.outcome.violation(message);
        }
        s.outcome.require_event("committed during shutdown", before != end);
        begin = end;
        app.start(0, &[])?;
        let (_, restored) = app.wait_until_running(0)?;
        if restored > 0 {
            let message = format!("{restored} records restored after a clean shutdown");
            s.outcome.violation(message);
        }
        Ok(())
    })?;
    s.close(app)
}

const ROLLBACK_MESSAGE: &str = "everything since the last commit is undone";

/// Committed offsets by topic and partition, for the input and the repartition topic.
type Committed = BTreeMap<String, Vec<i64>>;

fn committed_offsets(s: &Execution<'_>, app: &TestApp) -> ChaosResult<Committed> {
    let mut all = Committed::new();
    for role in ["in", "-repartition"] {
        let topic = app.topic(s.env, role)?;
        let offsets = s.env.observer.committed(&app.id, &topic)?;
        let offsets = offsets.into_iter().map(|c| c.map_or(0, |(offset, _)| offset));
        all.insert(topic, offsets.collect());
    }
    Ok(all)
}

/// Counts the records between two sets of offsets, excluding control records.
fn records_between(s: &Execution<'_>, begin: &Committed, end: &Committed) -> ChaosResult<u64> {
    let mut count = 0;
    for (topic, ends) in end {
        let offset = |all: &[i64], partition: i32| usize::try_from(partition).ok().and_then(|p| all.get(p).copied());
        let begins = begin.get(topic).ok_or("a topic is new")?;
        let between = |r: &ObservedRecord| {
            offset(begins, r.partition).is_some_and(|b| r.offset >= b)
                && offset(ends, r.partition).is_some_and(|e| r.offset < e)
        };
        let all = s.env.observer.read_committed(topic)?;
        count += all.into_iter().filter(between).count() as u64;
    }
    Ok(count)
}

fn rebalance_storm(s: &mut Execution<'_>) -> ChaosResult {
    let mut app = s.start_app(TestAppOptions::default())?;
    s.env.random_pause(1_000, 2_000);
    let before = count_threads_and_fds(app.process(0)?.pid())?;
    s.inject_faults(&mut app, |s, app, round| {
        restart(app, 2)?;
        s.env.random_pause(500, 2_000);
        if round % 3 == 0 { app.kill(2) } else { stop(app, 2) }
    })?;
    std::thread::sleep(Duration::from_secs(5));
    let after = count_threads_and_fds(app.process(0)?.pid())?;
    let note = format!(
        "threads {} then {}, descriptors other than data files {} then {}",
        before.0, after.0, before.1, after.1
    );
    s.outcome.notes.push(note.clone());
    if after.0 > before.0 + 8 || after.1 > before.1 + 40 {
        s.outcome.violation(format!("resources leak: {note}"));
    }
    s.close(app)
}

/// Returns the numbers of threads and open file descriptors of a process, less one descriptor for each data file.
///
/// Reopening a task adds a data file to each of its stores, until they are compacted. A data file that is open twice, or
/// is open although it was deleted, still counts.
fn count_threads_and_fds(pid: u32) -> ChaosResult<(usize, usize)> {
    let list = |what: &str| std::fs::read_dir(format!("/proc/{pid}/{what}"));
    let files: Vec<_> = list("fd")?.flatten().flat_map(|fd| fd.path().read_link()).collect();
    let is_data_file = |file: &&PathBuf| file.extension().is_some_and(|extension| extension == "sst");
    let data_files: BTreeSet<_> = files.iter().filter(is_data_file).collect();
    Ok((list("task")?.count(), files.len() - data_files.len()))
}

fn duplicate_identity(s: &mut Execution<'_>) -> ChaosResult {
    use rdkafka::producer::Producer;
    s.run_standard(TestAppOptions::default(), |s, app, round| {
        s.env.random_pause(300, 1_500);
        if round % 2 == 0 {
            s.outcome.variant("state directory");
            let mut duplicate = app.start_duplicate(0)?;
            if !duplicate.wait_until_ended(Duration::from_secs(20)) {
                return Err(ApplicationFailure("two processes run on one state directory".into()).into());
            }
            let error = duplicate.error().unwrap_or_default();
            if !error.contains("locked by another instance") {
                let message = format!("the second process did not report the lock: {error:?}");
                s.outcome.violation(message);
            }
            return Ok(());
        }
        let id = app.transactional_id(1)?;
        let other_producer = s.env.observer.producer(Some(&id))?;
        let fence = || other_producer.init_transactions(Duration::from_secs(20));
        if (round / 2) % 2 == 1 {
            s.outcome.variant("transactional id");
            return Ok(fence()?);
        }
        s.outcome.variant("transactional id, in a commit");
        delay_offset_commit(s, &app.client(1))?;
        let delayed_at = Instant::now();
        // Let the brokers acknowledge the transaction's records. Otherwise a Produce response reveals the fencing first.
        std::thread::sleep(COMMIT_DELAY / 6);
        fence()?;
        let took = delayed_at.elapsed();
        s.outcome
            .require_event("fenced before the commit arrived", took < COMMIT_DELAY);
        Ok(())
    })
}

/// Longer than a new producer needs to find its coordinator, and shorter than the transaction timeout.
const COMMIT_DELAY: Duration = Duration::from_secs(3);

/// Delays the client's next transactional offset commit, and returns during that delay.
fn delay_offset_commit(s: &Execution<'_>, client: &str) -> ChaosResult {
    let delay = Action::Delay(COMMIT_DELAY);
    let first = super::used_apis(s, &[api::ADD_OFFSETS_TO_TXN, api::TXN_OFFSET_COMMIT])?;
    let offsets = Rule::new(first[0], Side::Request, delay).client(client);
    await_match(&s.env.proxy.arm(offsets), NO_OFFSETS_MESSAGE)
}
