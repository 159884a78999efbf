//! Chaos scenarios with user code that fails, panics or hangs, and with aborted or malformed input records.

use std::time::Duration;

use super::super::polling::wait_until;
use super::super::scene::Scene;
use super::super::{ApplicationFailure, Attempt, Execution, Scenario, SceneOptions};
use super::{END_LIMIT, both_fail, count_lines, kill_and_restart};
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

fn restart_with(scene: &mut Scene, arguments: &[&str]) -> Attempt {
    scene.set_arguments(arguments);
    for index in 0..2 {
        if let Ok(process) = scene.take(index) {
            process.stop(Duration::from_secs(20))?;
        }
        scene.start(index, &[])?;
    }
    scene.wait_until_all_run()
}

fn user_code(s: &mut Execution<'_>) -> Attempt {
    let mut scene = s.scene(SceneOptions::default())?;
    let letters = format!("{}-letters", scene.id);
    s.world.observer.create_topic(&letters, 1)?;
    let mut expected_letters = 0;
    s.rounds(&mut scene, |s, scene, round| {
        let value = ["!error", "!panic", "!hang"][round as usize % 3];
        let policy = (round as usize / 3) % 3;
        let arguments: &[&str] = match policy {
            0 => &[],
            1 => &["--skip-failed"],
            _ => &["--skip-failed", "--dead-letters", &letters],
        };
        restart_with(scene, arguments)?;
        let poison = NewRecord::new(format!("poison-{round}"), value);
        s.world.observer.produce(&scene.topic(s.world, "in")?, &[poison])?;
        if value == "!hang" {
            // Any instance that gets the task hangs. Restart both with `--patched`, which rejects the record instead.
            std::thread::sleep(Duration::from_secs(2));
            for index in 0..2 {
                scene.kill(index)?;
            }
            return restart_with(scene, &["--skip-failed", "--patched"]);
        }
        match policy {
            0 => both_fail(s, scene).map(drop)?,
            1 => return Ok(()),
            _ => {
                expected_letters += 1;
                return Ok(());
            }
        }
        restart_with(scene, &["--skip-failed"])
    })?;
    let letters = s.world.observer.read_committed(&letters)?.len();
    if letters != expected_letters {
        let sentence = format!("{letters} dead letters for {expected_letters} failed records");
        s.outcome.violation(sentence);
    }
    s.close(scene)
}

fn transactional_input(s: &mut Execution<'_>) -> Attempt {
    let options = SceneOptions {
        transactional_input: true,
        ..SceneOptions::default()
    };
    s.run_standard(options, |s, scene, round| {
        s.world.random_pause(500, 2_000);
        kill_and_restart(scene, (round % 2) as usize)
    })
}

fn hostile() -> Vec<NewRecord> {
    let of = |key: Option<&[u8]>, value: Option<&[u8]>| NewRecord {
        partition: Some(0),
        key: key.map(<[u8]>::to_vec),
        value: value.map(<[u8]>::to_vec),
        ..NewRecord::default()
    };
    let many_headers = NewRecord {
        headers: (0..10_000).map(|i| (format!("h{i}"), Some(vec![0xff]))).collect(),
        ..of(Some(b"bad"), Some(&[0xff]))
    };
    vec![
        of(None, Some(b"no key")),
        of(Some(b"bad"), None),
        of(None, None),
        of(Some(&[0xff, 0xfe]), Some(b"x")),
        of(Some(b"bad"), Some(&[0xc3, 0x28])),
        of(Some(&[0xff]), Some(&[])),
        of(Some(&[0xff]), Some(&vec![0xff; 900_000])),
        of(Some(&[0xff]), Some(b"x")).at_ms(1),
        of(Some(&[0xff]), Some(b"x")).at_ms(i64::MAX / 2),
        many_headers,
    ]
}

fn hostile_records(s: &mut Execution<'_>) -> Attempt {
    let mut sent = 0;
    let mut expected_letters = 0;
    let mut scene = s.scene(SceneOptions {
        arguments: vec!["--skip-failed".to_owned()],
        ..SceneOptions::default()
    })?;
    let letters = format!("{}-letters", scene.id);
    // A dead letter keeps its record's timestamp, so the topic must accept timestamps far in the future.
    let any_time = [("message.timestamp.after.max.ms", "9223372036854775807")];
    s.world.observer.create_topic_with(&letters, 1, &any_time)?;
    s.rounds(&mut scene, |s, scene, round| {
        let input = scene.topic(s.world, "in")?;
        let mut records = hostile();
        match round % 4 {
            0 => {
                s.outcome.variant("skip");
                restart_with(scene, &["--skip-failed"])?;
                check_size_limit(s, &input)?;
                records.push(as_large_as_possible());
            }
            1 => {
                s.outcome.variant("dead letter");
                restart_with(scene, &["--skip-failed", "--dead-letters", &letters])?;
                expected_letters += records.len();
            }
            2 => {
                s.outcome.variant("fail");
                restart_with(scene, &[])?;
            }
            _ => {
                s.outcome.variant("no valid time");
                sent += INVALID_TIMESTAMPS.len();
                return invalid_times(s, scene, &input);
            }
        }
        s.world.observer.produce(&input, &records)?;
        sent += records.len();
        if round % 4 == 2 {
            both_fail(s, scene)?;
            restart_with(scene, &["--skip-failed"])?;
        }
        Ok(())
    })?;
    // The harness's producer does not report records that the broker rejected, so check that all have arrived.
    let input = s.world.observer.read_committed(&scene.topic(s.world, "in")?)?;
    let arrived = input.iter().filter(|r| !r.key_text().starts_with('k')).count();
    if arrived != sent {
        s.outcome
            .violation(format!("{arrived} of {sent} hostile records are in the topic"));
    }
    let dropped = (0..2)
        .map(|index| count_lines(&scene.log(index), "record dropped"))
        .sum::<usize>();
    s.outcome
        .notes
        .push(format!("{sent} hostile records, {dropped} times dropped"));
    s.outcome.sometimes("a record was dropped", dropped > 0);
    let letters = s.world.observer.read_committed(&letters)?.len();
    if letters != expected_letters {
        let sentence = format!("{letters} dead letters for {expected_letters} hostile records");
        s.outcome.violation(sentence);
    }
    s.close(scene)
}

/// Invalid timestamps. Kafka encodes a missing timestamp as -1.
const INVALID_TIMESTAMPS: [i64; 3] = [-1, -2, i64::MIN / 4];

/// Sends valid keys and values with invalid timestamps. As in Kafka Streams, the timestamp extractor decides whether
/// the application stops (`FailOnInvalidTimestamp`) or skips them. The error handlers are not consulted.
fn invalid_times(s: &mut Execution<'_>, scene: &mut Scene, input: &str) -> Attempt {
    restart_with(scene, &["--skip-failed"])?;
    let key = "timeless";
    let of_time = |time: &i64| NewRecord::new(key, "x").to_partition(0).at_ms(*time);
    let records: Vec<NewRecord> = INVALID_TIMESTAMPS.iter().map(of_time).collect();
    s.world.observer.produce(input, &records)?;
    let all = s.world.observer.read_committed(input)?;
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
    for error in both_fail(s, scene)? {
        let wanted = [input, "partition 0", &format!("offset {first}")];
        if let Some(missing) = wanted.iter().find(|w| !error.contains(**w)) {
            s.outcome
                .violation(format!("an error that does not name {missing:?}: {error:?}"));
        }
    }
    let words = "record without a valid timestamp dropped";
    let dropped = |scene: &Scene| (0..2).map(|index| count_lines(&scene.log(index), words)).sum::<usize>();
    let before = dropped(scene);
    restart_with(scene, &["--skip-failed", "--skip-timestamps"])?;
    if !wait_until(END_LIMIT, || Ok(dropped(scene) >= before + INVALID_TIMESTAMPS.len()))? {
        let sentence = format!("{} of {} dropped", dropped(scene) - before, INVALID_TIMESTAMPS.len());
        return Err(ApplicationFailure(format!("records without a valid time: {sentence}")).into());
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
fn check_size_limit(s: &mut Execution<'_>, input: &str) -> Attempt {
    let hostile = |s: &Execution<'_>| -> Attempt<usize> {
        let all = s.world.observer.read_committed(input)?;
        Ok(all.iter().filter(|r| !r.key_text().starts_with('k')).count())
    };
    let before = hostile(s)?;
    s.world.observer.produce(input, &[record_of_size(LARGEST_BATCH + 1)])?;
    if hostile(s)? != before {
        return Err("the broker took a record that is too large".into());
    }
    Ok(())
}
