//! Tests `commit_when_idle` in simulated time: how soon results become visible, and how many commits are made.

use std::{collections::BTreeSet, time::Duration};

use millstream::{
    cluster::memory::RequestKind,
    internal::Stage,
    prelude::*,
    testing::{Faults, Simulator},
};

const INTERVAL: Duration = Duration::from_secs(3);

/// Builds a topology that repartitions the records by value and counts them, with a record cache.
fn topology(event_time: EventTime) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(event_time);
    let counts = builder.stream::<i64, i64>("in").group_by(|_, value| *value).count();
    counts.to_stream().to("out");
    builder.build().unwrap()
}

fn config(guarantee: ProcessingGuarantee) -> StreamsConfig {
    StreamsConfig::new("idle")
        .processing_guarantee(guarantee)
        .commit_interval(INTERVAL)
        .commit_when_idle(true)
}

fn run<T>(config: StreamsConfig, event_time: EventTime, script: impl FnOnce(&mut Stage<'_>) -> T) -> T {
    let simulator = Simulator::new(config, topology(event_time)).instances(1);
    let simulator = simulator.faults(Faults::none()).topic("in", 1).topic("out", 1);
    let mut result = None;
    let ran = simulator.script(1, false, |stage| {
        stage.advance(seconds(20))?;
        assert!(stage.is_running(0));
        result = Some(script(stage));
        Ok(())
    });
    ran.unwrap();
    result.unwrap()
}

fn write(stage: &Stage<'_>, values: std::ops::Range<i64>) {
    let records = values.map(|value| (value, value));
    stage.cluster().write("in", I64Serde, I64Serde, records).unwrap();
}

fn result_count(stage: &Stage<'_>) -> usize {
    stage.cluster().read("out", I64Serde, I64Serde).unwrap().len()
}

/// Writes a few records one at a time, and returns their highest latency in milliseconds.
fn latency(stage: &mut Stage<'_>) -> u64 {
    let measure_one = |n: i64| {
        write(stage, n..n + 1);
        let mut waited = 0;
        while result_count(stage) <= n as usize {
            assert!(waited < 20_000, "no result");
            stage.advance(millis(5)).unwrap();
            waited += 5;
        }
        waited
    };
    (0..5).map(measure_one).max().unwrap()
}

fn commit_count(stage: &Stage<'_>) -> u64 {
    stage.cluster().requests(RequestKind::EndTransaction)
}

#[test]
fn results_do_not_wait_for_the_interval() {
    for guarantee in [ProcessingGuarantee::ExactlyOnce, ProcessingGuarantee::AtLeastOnce] {
        let with = run(config(guarantee), EventTime::default(), latency);
        let without = run(config(guarantee).commit_when_idle(false), EventTime::default(), latency);
        assert!(with < 200 && without > 2_000, "{guarantee:?}: {with} and {without} ms");
    }
}

#[test]
fn commit_when_idle_adds_no_commits_without_input() {
    for event_time in [EventTime::default(), EventTime::ordered().slack(seconds(5))] {
        let idle_commits = |is_enabled| {
            let config = config(ProcessingGuarantee::ExactlyOnce).commit_when_idle(is_enabled);
            run(config, event_time, |stage| {
                write(stage, 0..1);
                stage.advance(seconds(15)).unwrap();
                assert_eq!(result_count(stage), 1);
                let before = commit_count(stage);
                stage.advance(seconds(30)).unwrap();
                commit_count(stage) - before
            })
        };
        // The two runs may make their periodic commits at different moments, so allow one extra commit.
        assert!(idle_commits(true) <= idle_commits(false) + 1);
    }
}

#[test]
fn steady_input_causes_at_most_200_commits_a_second() {
    let config = config(ProcessingGuarantee::ExactlyOnce);
    let commits = run(config, EventTime::default(), |stage| {
        let before = commit_count(stage);
        for n in 0..1_000 {
            write(stage, n..n + 1);
            stage.advance(millis(1)).unwrap();
        }
        commit_count(stage) - before
    });
    assert!((10..=200).contains(&commits), "{commits}");
}

#[test]
fn a_backlog_is_not_committed_after_each_fetch() {
    let config = config(ProcessingGuarantee::ExactlyOnce).buffered_records_per_partition(50);
    let commits = run(config, EventTime::default(), |stage| {
        let before = commit_count(stage);
        write(stage, 0..10_000);
        stage.advance(seconds(30)).unwrap();
        assert_eq!(result_count(stage), 10_000);
        commit_count(stage) - before
    });
    assert!(commits < 30, "{commits}");
}

#[test]
fn reply_store_is_logged_in_few_transactions_and_does_not_delay_a_retry() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.requests::<i64, i64>("in", "out").repartition().reply();
    let simulator = Simulator::new(config(ProcessingGuarantee::ExactlyOnce), builder.build().unwrap());
    let simulator = simulator
        .instances(1)
        .faults(Faults::none())
        .topic("in", 1)
        .topic("out", 1);
    let count = |stage: &Stage<'_>, topic| {
        let bytes = || OptionSerde::new(BytesSerde);
        stage.cluster().read(topic, bytes(), bytes()).unwrap().len()
    };
    let request = |stage: &Stage<'_>, id: i64| {
        let mut writer = stage.cluster().writer("in", I64Serde, I64Serde).unwrap();
        let headers = Headers::new();
        headers.add("kafka_correlationId", Some(&id.to_be_bytes()));
        writer.send_with_headers(id, id, Some(0), &headers).unwrap();
        writer.flush().unwrap();
    };
    let ran = simulator.script(1, false, |stage| {
        stage.advance(seconds(20))?;
        let (before, mut stored) = (commit_count(stage), BTreeSet::new());
        for id in 0..250 {
            request(stage, id);
            stage.advance(millis(2))?;
            stored.insert(count(stage, "idle-in-replies-changelog"));
        }
        let (all, with_changelog_writes) = (commit_count(stage) - before, stored.len() as u64);
        assert!(with_changelog_writes * 2 < all, "{with_changelog_writes} of {all}");
        stage.advance(millis(200))?;
        assert_eq!(count(stage, "idle-in-replies-changelog"), 250);
        for id in 0..10 {
            request(stage, id);
            stage.advance(millis(35))?;
            assert_eq!(count(stage, "out"), 251 + id as usize);
        }
        Ok(())
    });
    ran.unwrap();
}
