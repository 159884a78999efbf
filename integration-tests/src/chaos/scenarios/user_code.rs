//! Chaos scenarios with user code that fails, panics or hangs, and with aborted or malformed input records.

use std::time::Duration;

use super::super::polling::wait_until;
use super::super::scene::TestApp;
use super::super::{ApplicationFailure, ChaosResult, Execution, Scenario, TestAppOptions};
use super::{END_LIMIT, await_both_failures, count_lines, kill_and_restart};
use crate::kafka::NewRecord;

pub(super) const SCENARIOS: &[Scenario] = &[
    Scenario {
        id: "R06",
        fault: "user code returns an error, panics, or never returns; policies fail, skip, dead letter",
        full_count: 9,
        seconds_each: 14.0,
        run: user_code,
    },
    Scenario {
        id: "R37",
        fault: "transactional input with aborted transactions and markers; `kill -9` meanwhile",
        full_count: 20,
        seconds_each: 6.0,
        run: transactional_input,
    },
    Scenario {
        id: "R38",
        fault: "hostile records: null, undecodable, empty, 900 kB, around the broker's size limit, with missing, \
                negative or far-future timestamps, or with 10,000 headers; policies fail, skip, dead letter",
        full_count: 32,
        seconds_each: 10.0,
        run: hostile_records,
    },
];

fn restart_with(app: &mut TestApp, arguments: &[&str]) -> ChaosResult {
    app.set_arguments(arguments);
    for index in 0..2 {
        if let Ok(process) = app.take(index) {
            process.stop(Duration::from_secs(20))?;
        }
        app.start(index, &[])?;
    }
    app.wait_until_all_running()
}

fn user_code(s: &mut Execution<'_>) -> ChaosResult {
    let mut app = s.start_app(TestAppOptions::default())?;
    let dlq = format!("{}-letters", app.id);
    s.env.observer.create_topic(&dlq, 1)?;
    let mut expected_dlq_count = 0;
    s.inject_faults(&mut app, |s, app, round| {
        let value = ["!error", "!panic", "!hang"][round as usize % 3];
        let policy = (round as usize / 3) % 3;
        let arguments: &[&str] = match policy {
            0 => &[],
            1 => &["--skip-failed"],
            _ => &["--skip-failed", "--dead-letters", &dlq],
        };
        restart_with(app, arguments)?;
        let poison = NewRecord::new(format!("poison-{round}"), value);
        s.env.observer.produce(&app.topic(s.env, "in")?, &[poison])?;
        if value == "!hang" {
            // Any instance that gets the task hangs. Restart both with `--patched`, which rejects the record instead.
            std::thread::sleep(Duration::from_secs(2));
            for index in 0..2 {
                app.kill(index)?;
            }
            return restart_with(app, &["--skip-failed", "--patched"]);
        }
        match policy {
            0 => await_both_failures(s, app).map(drop)?,
            1 => return Ok(()),
            _ => {
                expected_dlq_count += 1;
                return Ok(());
            }
        }
        restart_with(app, &["--skip-failed"])
    })?;
    let dlq = s.env.observer.read_committed(&dlq)?.len();
    if dlq != expected_dlq_count {
        let message = format!("{dlq} dead letters for {expected_dlq_count} failed records");
        s.outcome.violation(message);
    }
    s.close(app)
}

fn transactional_input(s: &mut Execution<'_>) -> ChaosResult {
    let options = TestAppOptions {
        transactional_input: true,
        ..TestAppOptions::default()
    };
    s.run_standard(options, |s, app, round| {
        s.env.random_pause(500, 2_000);
        kill_and_restart(app, (round % 2) as usize)
    })
}

fn hostile() -> Vec<NewRecord> {
    let record = |key: Option<&[u8]>, value: Option<&[u8]>| NewRecord {
        partition: Some(0),
        key: key.map(<[u8]>::to_vec),
        value: value.map(<[u8]>::to_vec),
        ..NewRecord::default()
    };
    let many_headers = NewRecord {
        headers: (0..10_000).map(|i| (format!("h{i}"), Some(vec![0xff]))).collect(),
        ..record(Some(b"bad"), Some(&[0xff]))
    };
    vec![
        record(None, Some(b"no key")),
        record(Some(b"bad"), None),
        record(None, None),
        record(Some(&[0xff, 0xfe]), Some(b"x")),
        record(Some(b"bad"), Some(&[0xc3, 0x28])),
        record(Some(&[0xff]), Some(&[])),
        record(Some(&[0xff]), Some(&vec![0xff; 900_000])),
        record(Some(&[0xff]), Some(b"x")).at_ms(1),
        record(Some(&[0xff]), Some(b"x")).at_ms(i64::MAX / 2),
        many_headers,
    ]
}

fn hostile_records(s: &mut Execution<'_>) -> ChaosResult {
    let mut sent = 0;
    let mut expected_dlq_count = 0;
    let mut app = s.start_app(TestAppOptions {
        arguments: vec!["--skip-failed".to_owned()],
        ..TestAppOptions::default()
    })?;
    let dlq = format!("{}-letters", app.id);
    // A dead letter keeps its record's timestamp, so the topic must accept timestamps far in the future.
    let any_time = [("message.timestamp.after.max.ms", "9223372036854775807")];
    s.env.observer.create_topic_with(&dlq, 1, &any_time)?;
    s.inject_faults(&mut app, |s, app, round| {
        let input = app.topic(s.env, "in")?;
        let mut records = hostile();
        match round % 4 {
            0 => {
                s.outcome.variant("skip");
                restart_with(app, &["--skip-failed"])?;
                check_size_limit(s, &input)?;
                records.push(as_large_as_possible());
            }
            1 => {
                s.outcome.variant("dead letter");
                restart_with(app, &["--skip-failed", "--dead-letters", &dlq])?;
                expected_dlq_count += records.len();
            }
            2 => {
                s.outcome.variant("fail");
                restart_with(app, &[])?;
            }
            _ => {
                s.outcome.variant("no valid time");
                sent += INVALID_TIMESTAMPS.len();
                return invalid_times(s, app, &input);
            }
        }
        s.env.observer.produce(&input, &records)?;
        sent += records.len();
        if round % 4 == 2 {
            await_both_failures(s, app)?;
            restart_with(app, &["--skip-failed"])?;
        }
        Ok(())
    })?;
    // The harness's producer does not report records that the broker rejected, so check that all have arrived.
    let input = s.env.observer.read_committed(&app.topic(s.env, "in")?)?;
    let arrived = input.iter().filter(|r| !r.key_text().starts_with('k')).count();
    if arrived != sent {
        s.outcome
            .violation(format!("{arrived} of {sent} hostile records are in the topic"));
    }
    let dropped = (0..2)
        .flat_map(|index| ["record dropped", "timestamp dropped"].map(|text| count_lines(&app.log(index), text)))
        .sum::<usize>();
    s.outcome
        .notes
        .push(format!("{sent} hostile records, {dropped} times dropped"));
    s.outcome.require_event("a record was dropped", dropped > 0);
    let dlq = s.env.observer.read_committed(&dlq)?.len();
    if dlq != expected_dlq_count {
        let message = format!("{dlq} dead letters for {expected_dlq_count} hostile records");
        s.outcome.violation(message);
    }
    s.close(app)
}

/// Invalid timestamps. Kafka encodes a missing timestamp as -1.
const INVALID_TIMESTAMPS: [i64; 3] = [-1, -2, i64::MIN / 4];

/// Sends valid keys and values with invalid timestamps. As in Kafka Streams, the timestamp extractor decides whether
/// the application stops (`FailOnInvalidTimestamp`) or skips them. The error handlers are not consulted.
fn invalid_times(s: &mut Execution<'_>, app: &mut TestApp, input: &str) -> ChaosResult {
    restart_with(app, &["--skip-failed"])?;
    let key = "timeless";
    let record_at = |time: &i64| NewRecord::new(key, "x").to_partition(0).at_ms(*time);
    let records: Vec<NewRecord> = INVALID_TIMESTAMPS.iter().map(record_at).collect();
    s.env.observer.produce(input, &records)?;
    let all = s.env.observer.read_committed(input)?;
    let arrived = all
        .iter()
        .filter(|r| r.key_text() == key)
        .rev()
        .take(INVALID_TIMESTAMPS.len());
    let mut arrived: Vec<(i64, i64)> = arrived.map(|r| (r.offset, r.timestamp_ms)).collect();
    arrived.reverse();
    if !arrived.iter().map(|(_, time)| time).eq(&INVALID_TIMESTAMPS) {
        return Err(format!("the records reached the topic with other timestamps: {arrived:?}").into());
    }
    let first = arrived.first().map_or(-1, |(offset, _)| *offset);
    for error in await_both_failures(s, app)? {
        let wanted = [input, "partition 0", &format!("offset {first}")];
        if let Some(missing) = wanted.iter().find(|w| !error.contains(**w)) {
            s.outcome
                .violation(format!("an error that does not name {missing:?}: {error:?}"));
        }
    }
    let words = "record without a valid timestamp dropped";
    let dropped = |app: &TestApp| (0..2).map(|index| count_lines(&app.log(index), words)).sum::<usize>();
    let before = dropped(app);
    restart_with(app, &["--skip-failed", "--skip-timestamps"])?;
    if !wait_until(END_LIMIT, || Ok(dropped(app) >= before + INVALID_TIMESTAMPS.len()))? {
        let message = format!("{} of {} dropped", dropped(app) - before, INVALID_TIMESTAMPS.len());
        return Err(ApplicationFailure(format!("records without a valid time: {message}")).into());
    }
    Ok(())
}

/// The default `message.max.bytes`, which includes the batch and record headers.
const LARGEST_BATCH: usize = 1_048_588;

fn record_of_size(bytes: usize) -> NewRecord {
    NewRecord {
        partition: Some(0),
        key: Some(vec![0xff]),
        value: Some(vec![0xff; bytes]),
        ..NewRecord::default()
    }
}

fn as_large_as_possible() -> NewRecord {
    record_of_size(LARGEST_BATCH - 128)
}

/// Checks that the broker rejects a record just above `LARGEST_BATCH`, which proves that this is the real limit. The
/// harness's producer ignores delivery reports, so this counts the records in the topic instead.
fn check_size_limit(s: &mut Execution<'_>, input: &str) -> ChaosResult {
    let hostile = |s: &Execution<'_>| -> ChaosResult<usize> {
        let all = s.env.observer.read_committed(input)?;
        Ok(all.iter().filter(|r| !r.key_text().starts_with('k')).count())
    };
    let before = hostile(s)?;
    s.env.observer.produce(input, &[record_of_size(LARGEST_BATCH + 1)])?;
    if hostile(s)? != before {
        return Err("the broker accepted an oversized record".into());
    }
    Ok(())
}
