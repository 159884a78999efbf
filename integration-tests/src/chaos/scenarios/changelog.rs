//! A chaos scenario that restores state from a changelog topic that is compacted, truncated, deleted or has aborts.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use super::super::scene::TestApp;
use super::super::{ApplicationFailure, polling::wait_until};
use super::super::{ChaosResult, Execution, Scenario, TestAppOptions};
use super::{abort_once, restart, stop, stop_with_long_timeout};
use crate::kafka::{NewRecord, ObservedRecord, View};
use crate::proxy::{Action, NetworkPartition, Rule, Side, api};

pub(super) const SCENARIOS: &[Scenario] = &[Scenario {
    id: "R35",
    fault: "restoration from a changelog that has aborted transactions, ends in a control record, is compacted, is \
            truncated by retention, returns OFFSET_OUT_OF_RANGE, or was deleted",
    full_count: 60,
    seconds_each: 16.0,
    run: unusual_changelogs,
}];

const LIMIT: Duration = Duration::from_secs(30);
/// The time allowed for an instance to fail. If a changelog seems too short, the instance first rechecks it for 10 s.
const EXIT_LIMIT: Duration = Duration::from_secs(60);
/// The time within which a running instance must commit, or a delayed restoration must fetch more records.
const PROGRESS_LIMIT: Duration = Duration::from_secs(5);

fn unusual_changelogs(s: &mut Execution<'_>) -> ChaosResult {
    let mut app = s.start_app(TestAppOptions::default())?;
    s.inject_faults(&mut app, |s, app, round| {
        s.env.random_pause(200, 800);
        match round % 6 {
            0 => aborted_transactions(s, app),
            1 => control_record_last(s, app),
            2 => compacted(s, app),
            3 => truncated_by_retention(s, app),
            4 => out_of_range(s, app),
            _ => deleted(s, app),
        }
    })?;
    s.close(app)
}

/// Kills both instances and deletes the state of instance 0. If it restarts first, it must restore every task.
fn kill_both_and_wipe_state(app: &mut TestApp) -> ChaosResult {
    app.kill(1)?;
    kill_and_wipe_state(app)
}

fn kill_and_wipe_state(app: &mut TestApp) -> ChaosResult {
    app.kill(0)?;
    Ok(fs::remove_dir_all(app.state_dir(0))?)
}

fn aborted_transactions(s: &mut Execution<'_>, app: &mut TestApp) -> ChaosResult {
    s.outcome.variant("aborted transactions");
    abort_once(s, app, 0)?;
    app.wait_until_running(0)?;
    kill_and_wipe_state(app)?;
    restart(app, 0)
}

/// Kills both instances, so that the last transaction is aborted and its marker ends the changelog.
fn control_record_last(s: &mut Execution<'_>, app: &mut TestApp) -> ChaosResult {
    s.outcome.variant("control record last");
    let topic = app.topic(s.env, "-changelog")?;
    // Drop the `EndTxn` requests. All records of the transaction are written by then, and the coordinator aborts them
    // after `transaction_timeout`. The rule covers both instances, because one of them may have no stateful task.
    let commits = || Rule::new(api::END_TXN, Side::Request, Action::Drop).commits(true);
    let drop_rule = |index| commits().client(&app.client(index)).times(u64::MAX);
    let no_commits = [0, 1].map(|index| s.env.proxy.arm(drop_rule(index)));
    let dropped = no_commits.iter().filter(|rule| rule.wait_matched(1, PROGRESS_LIMIT));
    if dropped.count() == 0 {
        return Err("no instance tried to commit".into());
    }
    app.kill(1)?;
    kill_and_wipe_state(app)?;
    drop(no_commits);
    if !wait_until(LIMIT, || every_end_is_a_marker(s, &topic))? {
        return Err(format!("{topic} does not end with control records within {LIMIT:?}").into());
    }
    s.outcome.require_event("the log ended in a control record", true);
    let rolled_back = last_offsets(s, &topic, View::Everything)? != last_offsets(s, &topic, View::Committed)?;
    s.outcome.require_event("the last transaction was aborted", rolled_back);
    restart(app, 0)?;
    restart(app, 1)
}

fn last_offsets(s: &Execution<'_>, topic: &str, view: View) -> ChaosResult<BTreeMap<i32, i64>> {
    let all = s.env.observer.read_all(topic, view)?;
    Ok(all.iter().map(|r| (r.partition, r.offset)).collect())
}

/// Returns whether the topic has records and every non-empty partition ends with a control record.
fn every_end_is_a_marker(s: &Execution<'_>, topic: &str) -> ChaosResult<bool> {
    let last = last_offsets(s, topic, View::Everything)?;
    let ends = s.env.observer.watermarks(topic)?;
    let marker = |partition: i32, end: i64| last.get(&partition).map_or(end == 0, |last| last + 1 < end);
    Ok(!last.is_empty() && (0..).zip(&ends).all(|(p, (_, end))| marker(p, *end)))
}

/// Compacts the changelog while a restoration is blocked after its first batches.
fn compacted(s: &mut Execution<'_>, app: &mut TestApp) -> ChaosResult {
    s.outcome.variant("compacted");
    let topic = app.topic(s.env, "-changelog")?;
    let compaction_settings = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1000"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    let compaction_postponed = [compaction_settings.as_slice(), &[("min.compaction.lag.ms", "3600000")]].concat();
    s.env.observer.configure_topic(&topic, &compaction_postponed)?;
    // The log cleaner compacts only inactive segments, so wait until new segments have been rolled.
    let old_ends = s.env.observer.end_offsets(&topic)?;
    let grown = await_growth(s, &topic, &old_ends)?;
    await_growth(s, &topic, &grown)?;
    kill_both_and_wipe_state(app)?;
    // Delay each fetch response. Otherwise the whole changelog would be restored before compaction starts.
    let pause = Action::Delay(Duration::from_millis(200));
    let slow_fetches = Rule::new(api::FETCH, Side::Response, pause).client(&restore_client(app));
    let slow_fetches = s.env.proxy.arm(slow_fetches.times(u64::MAX));
    app.start_with(0, &["--property", "consumer.fetch.message.max.bytes=1024"])?;
    if !slow_fetches.wait_matched(2, LIMIT) {
        return Err("nothing was restored".into());
    }
    let blocked_restore = s.env.proxy.block_traffic(NetworkPartition {
        client: restore_client(app),
        ..NetworkPartition::default()
    });
    await_compaction(s, &topic, &compaction_settings)?;
    let read = slow_fetches.matched();
    drop(blocked_restore);
    s.outcome.require_event(
        "compaction ran during restoration",
        slow_fetches.wait_matched(read + 2, PROGRESS_LIMIT),
    );
    drop(slow_fetches);
    app.wait_until_running(0)?;
    // Restart instance 0 without the small fetch size, and start instance 1 again.
    stop(app, 0)?;
    restart(app, 0)?;
    restart(app, 1)?;
    let compacted = [("cleanup.policy", "compact")];
    Ok(s.env.observer.configure_topic(&topic, &compacted)?)
}

/// Applies `settings`, which allow compaction. Waits until a partition has fewer records but the same end offset.
fn await_compaction(s: &Execution<'_>, topic: &str, settings: &[(&str, &str)]) -> ChaosResult {
    let (ends, before) = (s.env.observer.watermarks(topic)?, record_counts(s, topic)?);
    s.env.observer.configure_topic(topic, settings)?;
    let cleaned = wait_until(LIMIT, || {
        let (left, now) = (record_counts(s, topic)?, s.env.observer.watermarks(topic)?);
        let fewer = |p: i32| left.get(&p) < before.get(&p);
        let mut partitions = (0..).zip(ends.iter().zip(&now));
        Ok(partitions.any(|(p, (old_ends, now))| old_ends.1 == now.1 && fewer(p)))
    })?;
    if cleaned {
        Ok(())
    } else {
        Err(format!("{topic} was not compacted within {LIMIT:?}").into())
    }
}

fn record_counts(s: &Execution<'_>, topic: &str) -> ChaosResult<BTreeMap<i32, usize>> {
    let mut counts = BTreeMap::new();
    for record in s.env.observer.read_all(topic, View::Everything)? {
        *counts.entry(record.partition).or_default() += 1;
    }
    Ok(counts)
}

fn restore_client(app: &TestApp) -> String {
    format!("{}restore-consumer", app.client(0))
}

/// Deletes the changelog's start, past the stopped instance's checkpoint, as retention would. No state is lost, because
/// every key is written again after the deleted range.
fn truncated_by_retention(s: &mut Execution<'_>, app: &mut TestApp) -> ChaosResult {
    s.outcome.variant("truncated by retention");
    let topic = app.topic(s.env, "-changelog")?;
    app.kill(0)?;
    let old_ends = s.env.observer.end_offsets(&topic)?;
    let grown = await_growth(s, &topic, &old_ends)?;
    await_growth(s, &topic, &grown)?;
    // The broker rejects record deletion on a compact-only topic, so the cleanup policy has to change first.
    if s.env.observer.delete_records(&topic, &grown).is_ok() {
        s.outcome
            .violation("the broker deleted records of a compact-only changelog");
    }
    let both = [("cleanup.policy", "compact,delete")];
    s.env.observer.configure_topic(&topic, &both)?;
    delete_records_before(s, &topic, &grown)?;
    restart(app, 0)?;
    let compacted = [("cleanup.policy", "compact")];
    Ok(s.env.observer.configure_topic(&topic, &compacted)?)
}

/// Deletes the records before these offsets. Retries, because a new cleanup policy takes a moment to reach the brokers.
fn delete_records_before(s: &Execution<'_>, topic: &str, before: &[i64]) -> ChaosResult {
    let mut rejected = None;
    let done = wait_until(LIMIT, || {
        rejected = s.env.observer.delete_records(topic, before).err();
        Ok(rejected.is_none())
    })?;
    if let (false, Some(error)) = (done, rejected) {
        return Err(error.into());
    }
    let firsts: Vec<i64> = s.env.observer.watermarks(topic)?.iter().map(|w| w.0).collect();
    if firsts != before {
        return Err(format!("{topic} begins at {firsts:?}, not at {before:?}").into());
    }
    Ok(())
}

/// Waits until every partition is over 200 offsets beyond `old_ends`, which updates every key. Returns the end offsets.
fn await_growth(s: &Execution<'_>, topic: &str, old_ends: &[i64]) -> ChaosResult<Vec<i64>> {
    let mut now = Vec::new();
    let grown = wait_until(LIMIT, || {
        now = s.env.observer.end_offsets(topic)?;
        Ok(now.iter().zip(old_ends).all(|(now, old)| *now > old + 200))
    })?;
    if grown {
        Ok(now)
    } else {
        Err(format!("{topic} does not grow: {old_ends:?}, then {now:?}").into())
    }
}

fn out_of_range(s: &mut Execution<'_>, app: &mut TestApp) -> ChaosResult {
    s.outcome.variant("OFFSET_OUT_OF_RANGE");
    kill_both_and_wipe_state(app)?;
    let rejected = Rule::new(api::FETCH, Side::Response, Action::Rewrite(1)).client(&restore_client(app));
    let rejected = s.env.proxy.arm(rejected);
    app.start(0, &[])?;
    if !rejected.wait_matched(1, LIMIT) {
        return Err("nothing was restored".into());
    }
    app.wait_until_running(0)?;
    restart(app, 1)
}

/// Deletes the changelog. Each instance must fail and name it, with or without local state. Then restores a backup.
fn deleted(s: &mut Execution<'_>, app: &mut TestApp) -> ChaosResult {
    s.outcome.variant("deleted");
    let topic = app.topic(s.env, "-changelog")?;
    for index in 0..2 {
        stop_with_long_timeout(app, index)?;
    }
    let backup = s.env.observer.read_committed(&topic)?;
    let ends = s.env.observer.watermarks(&topic)?;
    s.env.observer.delete_topic(&topic)?;
    fs::remove_dir_all(app.state_dir(0))?;
    for index in 0..2 {
        app.start(index, &[])?;
        let mut process = app.take(index)?;
        if !process.wait_until_ended(EXIT_LIMIT) {
            return Err(
                ApplicationFailure(format!("instance {index} keeps running although its changelog is gone")).into(),
            );
        }
        let error = process.error().unwrap_or_default();
        if !error.contains("changelog") {
            s.outcome.violation(format!(
                "instance {index} ended without naming the changelog: {error:?}"
            ));
        }
    }
    restore_from_backup(s, &topic, &backup, &ends)?;
    restart(app, 0)?;
    restart(app, 1)
}

/// Writes `backup` to the empty changelog that the application has recreated. Then repeats the last value of
/// each key until each partition reaches its old end offset, which is in `ends`.
fn restore_from_backup(s: &Execution<'_>, topic: &str, backup: &[ObservedRecord], ends: &[(i64, i64)]) -> ChaosResult {
    if s.env.observer.partitions(topic)? == 0 {
        let partitions = i32::try_from(ends.len())?;
        let settings = [("cleanup.policy", "compact")];
        s.env.observer.create_topic_with(topic, partitions, &settings)?;
    }
    let mut records = Vec::new();
    for (partition, (_, end)) in (0..).zip(ends) {
        let of_partition = || backup.iter().filter(|r| r.partition == partition);
        let missing = usize::try_from(*end)?.saturating_sub(of_partition().count());
        let newest = || {
            let mut seen = std::collections::BTreeSet::new();
            let mut newest: Vec<&ObservedRecord> =
                of_partition().rev().filter(|r| seen.insert(r.key.clone())).collect();
            newest.reverse();
            newest
        };
        let padding: Vec<&ObservedRecord> = newest().into_iter().cycle().take(missing).collect();
        records.extend(of_partition().chain(padding).map(|r| NewRecord {
            partition: Some(partition),
            key: r.key.clone(),
            value: r.value.clone(),
            timestamp_ms: Some(r.timestamp_ms),
            headers: r.headers.clone(),
        }));
    }
    Ok(s.env.observer.produce(topic, &records)?)
}
