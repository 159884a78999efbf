//! Chaos scenarios that kill, freeze, stop and duplicate application instances.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::scene::Scene;
use super::super::{ApplicationFailure, polling::wait_until};
use super::super::{Attempt, Execution, Scenario, SceneOptions};
use super::{NO_OFFSETS, await_match, count_lines, restart, stop};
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
        run: chain,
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

fn hard_kill(s: &mut Execution<'_>) -> Attempt {
    let mut to_running = Vec::new();
    let mut open = 0;
    let mut scene = s.scene(long_commit_interval())?;
    s.rounds(&mut scene, |s, scene, round| {
        let index = (round % 2) as usize;
        s.world.random_pause(500, 2_500);
        let in_transaction = s.world.proxy.in_transaction(&scene.client(index));
        open += u64::from(in_transaction);
        s.outcome.sometimes("killed inside a transaction", in_transaction);
        scene.kill(index)?;
        scene.start(index, &[])?;
        to_running.push(scene.wait_until_running(index)?.0);
        Ok(())
    })?;
    s.close(scene)?;
    // At least 30 % of the kills must hit an open transaction. With fewer than 20 kills, that is left to chance.
    if s.count >= 20 && open * 10 < s.outcome.injected * 3 {
        let sentence = format!("only {open} kills hit an open transaction: the row proves little");
        s.outcome.harness_error(sentence);
    }
    to_running.sort_unstable();
    if let (Some(p50), Some(max)) = (to_running.get(to_running.len() / 2), to_running.last()) {
        let note = format!("RUNNING again after {p50} ms (p50), {max} ms (max)");
        s.outcome.notes.push(note);
    }
    Ok(())
}

/// Uses a long commit interval, so that faults hit an open transaction.
fn long_commit_interval() -> SceneOptions {
    SceneOptions {
        arguments: vec!["--commit-interval-ms".to_owned(), "1000".to_owned()],
        ..SceneOptions::default()
    }
}

/// Follows the fault sequence of Kafka's own exactly-once system test.
fn chain(s: &mut Execution<'_>) -> Attempt {
    let options = SceneOptions {
        instances: 1,
        ..long_commit_interval()
    };
    s.run_standard(options, |s, scene, _| {
        let kill = |s: &mut Execution<'_>, scene: &mut Scene, index: usize| {
            let in_transaction = s.world.proxy.in_transaction(&scene.client(index));
            s.outcome.sometimes("killed inside a transaction", in_transaction);
            scene.kill(index)?;
            s.world.random_pause(500, 2_000);
            Attempt::Ok(())
        };
        let add = |s: &mut Execution<'_>, scene: &mut Scene, index: usize| {
            restart(scene, index)?;
            s.world.random_pause(500, 2_000);
            Attempt::Ok(())
        };
        add(s, scene, 1)?;
        add(s, scene, 2)?;
        kill(s, scene, 0)?;
        add(s, scene, 0)?;
        kill(s, scene, 1)?;
        kill(s, scene, 2)?;
        add(s, scene, 1)?;
        stop(scene, 1)
    })
}

const FREEZE_DURATION: Duration = Duration::from_secs(10);

fn zombie(s: &mut Execution<'_>) -> Attempt {
    s.run_standard(SceneOptions::default(), |s, scene, round| {
        s.world.random_pause(300, 1_500);
        let index = (round % 2) as usize;
        let log = scene.log(index);
        let before = task_losses(&log);
        let process = scene.process(index)?;
        process.signal(Signal::Pause)?;
        std::thread::sleep(FREEZE_DURATION);
        process.signal(Signal::Resume)?;
        std::thread::sleep(Duration::from_secs(1));
        scene.wait_until_running(index)?;
        s.outcome
            .sometimes("the zombie noticed that it was fenced", task_losses(&log) > before);
        Ok(())
    })
}

/// Counts how often an instance has logged the loss of its tasks.
fn task_losses(log: &std::path::Path) -> usize {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let words = ["belong to somebody else", "Migrated"];
    text.lines()
        .filter(|line| words.iter().any(|w| line.contains(w)))
        .count()
}

/// This interval is longer than the pause before each shutdown, so only the final commit can cover the last records. It
/// must also be shorter than the transaction timeout.
const LONG_COMMIT_INTERVAL_MS: &str = "4000";

fn graceful_shutdown(s: &mut Execution<'_>) -> Attempt {
    let mut scene = s.scene(SceneOptions {
        arguments: vec!["--commit-interval-ms".to_owned(), LONG_COMMIT_INTERVAL_MS.to_owned()],
        ..SceneOptions::default()
    })?;
    // Run only one instance, so that after each restart all tasks find their previous local state.
    stop(&mut scene, 1)?;
    stop(&mut scene, 0)?;
    let mut begin = committed(s, &scene)?;
    restart(&mut scene, 0)?;
    s.rounds(&mut scene, |s, scene, _| {
        s.world.random_pause(500, 2_000);
        let before = committed(s, scene)?;
        let log = scene.log(0);
        let rollbacks_before = count_lines(&log, ROLLBACK_MESSAGE);
        let mut process = scene.take(0)?;
        process.signal(Signal::Terminate)?;
        if !process.wait_until_ended(Duration::from_secs(10)) {
            return Err(ApplicationFailure("the instance did not stop in order within 10 s".into()).into());
        }
        if s.world.proxy.in_transaction(&scene.client(0)) {
            s.outcome.violation("a clean shutdown has left a transaction open");
        }
        let processed = process.processed_at_its_end(Duration::from_secs(2));
        let processed = processed.ok_or("the instance has not reported its record count")?;
        let mut end = begin.clone();
        let mut committed_records = 0;
        // Brokers write transaction markers shortly after they acknowledge the commit.
        wait_until(Duration::from_secs(5), || {
            end = committed(s, scene)?;
            committed_records = records_between(s, &begin, &end)?;
            Ok(committed_records == processed)
        })?;
        // After a rollback, records are processed more than once, so the counts may differ legitimately.
        if committed_records != processed && count_lines(&log, ROLLBACK_MESSAGE) == rollbacks_before {
            let sentence = format!("{processed} records processed at a clean shutdown, {committed_records} committed");
            s.outcome.violation(sentence);
        }
        s.outcome.sometimes("committed during shutdown", before != end);
        begin = end;
        scene.start(0, &[])?;
        let (_, restored) = scene.wait_until_running(0)?;
        if restored > 0 {
            let sentence = format!("{restored} records restored after a clean shutdown");
            s.outcome.violation(sentence);
        }
        Ok(())
    })?;
    s.close(scene)
}

const ROLLBACK_MESSAGE: &str = "everything since the last commit is undone";

/// Committed offsets by topic and partition, for the input and the repartition topic.
type Committed = BTreeMap<String, Vec<i64>>;

fn committed(s: &Execution<'_>, scene: &Scene) -> Attempt<Committed> {
    let mut all = Committed::new();
    for role in ["in", "-repartition"] {
        let topic = scene.topic(s.world, role)?;
        let offsets = s.world.observer.committed(&scene.id, &topic)?;
        let offsets = offsets.into_iter().map(|c| c.map_or(0, |(offset, _)| offset));
        all.insert(topic, offsets.collect());
    }
    Ok(all)
}

/// Counts the records between two sets of offsets, excluding control records.
fn records_between(s: &Execution<'_>, begin: &Committed, end: &Committed) -> Attempt<u64> {
    let mut count = 0;
    for (topic, ends) in end {
        let offset = |all: &[i64], partition: i32| usize::try_from(partition).ok().and_then(|p| all.get(p).copied());
        let begins = begin.get(topic).ok_or("a topic is new")?;
        let between = |r: &ObservedRecord| {
            offset(begins, r.partition).is_some_and(|b| r.offset >= b)
                && offset(ends, r.partition).is_some_and(|e| r.offset < e)
        };
        let all = s.world.observer.read_committed(topic)?;
        count += all.into_iter().filter(between).count() as u64;
    }
    Ok(count)
}

fn rebalance_storm(s: &mut Execution<'_>) -> Attempt {
    let mut scene = s.scene(SceneOptions::default())?;
    s.world.random_pause(1_000, 2_000);
    let before = resources(scene.process(0)?.pid())?;
    s.rounds(&mut scene, |s, scene, round| {
        restart(scene, 2)?;
        s.world.random_pause(500, 2_000);
        if round % 3 == 0 { scene.kill(2) } else { stop(scene, 2) }
    })?;
    std::thread::sleep(Duration::from_secs(5));
    let after = resources(scene.process(0)?.pid())?;
    let note = format!(
        "threads {} then {}, descriptors {} then {}",
        before.0, after.0, before.1, after.1
    );
    s.outcome.notes.push(note.clone());
    if after.0 > before.0 + 8 || after.1 > before.1 + 40 {
        s.outcome.violation(format!("resources leak: {note}"));
    }
    s.close(scene)
}

/// Returns the numbers of threads and open file descriptors of a process.
fn resources(pid: u32) -> Attempt<(usize, usize)> {
    let count = |what: &str| -> Attempt<usize> { Ok(std::fs::read_dir(format!("/proc/{pid}/{what}"))?.count()) };
    Ok((count("task")?, count("fd")?))
}

fn duplicate_identity(s: &mut Execution<'_>) -> Attempt {
    use rdkafka::producer::Producer;
    s.run_standard(SceneOptions::default(), |s, scene, round| {
        s.world.random_pause(300, 1_500);
        if round % 2 == 0 {
            s.outcome.variant("state directory");
            let mut twin = scene.launch_twin(0)?;
            if !twin.wait_until_ended(Duration::from_secs(20)) {
                return Err(ApplicationFailure("two processes run on one state directory".into()).into());
            }
            let error = twin.error().unwrap_or_default();
            if !error.contains("locked by another instance") {
                let sentence = format!("the second process ended without saying why: {error:?}");
                s.outcome.violation(sentence);
            }
            return Ok(());
        }
        let id = scene.transactional_id(1)?;
        let other_producer = s.world.observer.producer(Some(&id))?;
        if (round / 2) % 2 == 0 {
            s.outcome.variant("transactional id, in a commit");
            delay_offset_commit(s, &scene.client(1))?;
        } else {
            s.outcome.variant("transactional id");
        }
        other_producer.init_transactions(Duration::from_secs(20))?;
        Ok(())
    })
}

/// Delays the client's next transactional offset commit, and returns during that delay. The transaction has written
/// all its records by then.
fn delay_offset_commit(s: &Execution<'_>, client: &str) -> Attempt {
    let delay = Action::Delay(Duration::from_secs(1));
    let first = super::used_apis(s, &[api::ADD_OFFSETS_TO_TXN, api::TXN_OFFSET_COMMIT])?;
    let offsets = Rule::new(first[0], Side::Request, delay).client(client);
    await_match(&s.world.proxy.arm(offsets), NO_OFFSETS)
}
