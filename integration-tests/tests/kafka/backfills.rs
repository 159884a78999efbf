//! Tests back-fills (processing of old input) on real Kafka: changelog retention, timestamps that the broker rejects,
//! and whether the `decisions` example gives the same results for a backlog as for live input.

use std::{collections::BTreeMap, time::UNIX_EPOCH};

use millstream::{Client, prelude::*, testing::TopologyTestDriver};
use millstream_examples::decisions::{self, CHARGEBACKS, CUSTOMERS, DECISIONS, Event, Generator, PAYMENTS};
use millstream_integration_tests::kafka::{KafkaServer, ServerConfig};
use serde_json::json as value;
use tokio::runtime::Runtime;

use crate::support::{TIMEOUT, access_for, command, exactly_once, unique, until, wait_for};

const DAY_MS: i64 = 86_400_000;

fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

/// Counts in hourly windows. The value of a record is its event time.
fn counting(id: &str, event_time: EventTime) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(event_time);
    let times = TimestampExtractor::<i64, i64>::custom(|record| *record.value);
    let grouped = builder
        .stream(Consumed::topic(format!("{id}-in")).timestamps(times))
        .group_by_key();
    let counts = grouped
        .windowed_by(TimeWindows::of(hours(1)))
        .count_with("counts")
        .to_stream();
    counts
        .map(|window, count| (window.key, count.unwrap_or(0)))
        .to(format!("{id}-out").as_str());
    builder.build().unwrap()
}

#[test]
fn a_backfill_older_than_the_changelog_retention_survives_a_restore() {
    let config = ServerConfig::new(1).property("log.retention.check.interval.ms", 500);
    let server = KafkaServer::start_with(&config.property("log.initial.task.delay.ms", 0)).unwrap();
    let (cluster, runtime) = (server.access().connect().unwrap(), Runtime::new().unwrap());
    let (observer, old) = (server.observer().unwrap(), now_ms() - 30 * DAY_MS);
    // Adds one record for each key, runs the application with an empty state directory, and returns the counts.
    let run = |id: &str, guarantee, event_time| -> Vec<i64> {
        let (input, output, dir) = (format!("{id}-in"), format!("{id}-out"), tempfile::tempdir().unwrap());
        cluster.create_topics(&[&input, &output], 4).unwrap();
        cluster
            .write(&input, I64Serde, I64Serde, (0..40_i64).map(|key| (key, old)))
            .unwrap();
        let app = server
            .access()
            .application(id)
            .processing_guarantee(guarantee)
            .startup_timeout(TIMEOUT);
        let app = runtime
            .block_on(app.state_dir(dir.path()).start(counting(id, event_time)))
            .unwrap();
        runtime.block_on(app.until_caught_up(TIMEOUT)).unwrap();
        runtime.block_on(app.close(CloseOptions::default())).unwrap();
        let counts: BTreeMap<i64, i64> = cluster.read(&output, I64Serde, I64Serde).unwrap().into_iter().collect();
        counts.into_values().collect()
    };
    let cases = [
        ("at-least-once", ProcessingGuarantee::AtLeastOnce, EventTime::ordered()),
        ("exactly-once", ProcessingGuarantee::ExactlyOnce, EventTime::ordered()),
    ];
    for (id, guarantee, event_time) in cases {
        assert_eq!(run(id, guarantee, event_time), [1; 40], "{id}");
    }
    run("control", ProcessingGuarantee::AtLeastOnce, EventTime::default());
    let bounds = || observer.watermarks("control-counts-changelog").unwrap();
    until("the broker deletes an unprotected changelog", || {
        bounds().iter().all(|(first, _)| *first > 0)
    });
    for (id, guarantee, event_time) in cases {
        assert_eq!(run(id, guarantee, event_time), [2; 40], "{id}");
    }
}

#[test]
fn a_timestamp_that_the_broker_rejects_is_traced_to_its_input() {
    trace_a_rejected_timestamp(Client::Native);
    trace_a_rejected_timestamp(Client::Rdkafka);
}

fn trace_a_rejected_timestamp(client: Client) {
    let (server, id, dir) = (
        KafkaServer::shared().unwrap(),
        unique("future"),
        tempfile::tempdir().unwrap(),
    );
    let (cluster, runtime) = (server.access().connect().unwrap(), Runtime::new().unwrap());
    let input = format!("{id}-in");
    cluster.create_topics(&[&input, &format!("{id}-out")], 1).unwrap();
    let app = exactly_once(&access_for(client, &server), &id, dir.path());
    let app = app.client(client).startup_timeout(TIMEOUT);
    let app = runtime
        .block_on(app.start(counting(&id, EventTime::default())))
        .unwrap();
    let records = [now_ms(), now_ms(), now_ms() * 1_000, now_ms()].map(|time| (1_i64, time));
    cluster.write(&input, I64Serde, I64Serde, records).unwrap();
    let error = wait_for("the instance fails", || app.error()).to_string();
    for part in [
        "INVALID_TIMESTAMP",
        &format!("{input}-0 offset 2"),
        "microseconds",
        "max_ahead",
    ] {
        assert!(error.contains(part), "{client:?}, {part}: {error}");
    }
}

/// The topic, key, JSON value and timestamp of each input record, in timestamp order.
type History = Vec<(&'static str, String, String, i64)>;

fn history() -> History {
    let generator = Generator::new(1, 100, 1_000, now_ms() - DAY_MS);
    let customers = generator.customers().map(|(card, customer)| {
        let event =
            value!({"before": null, "after": customer, "op": "r", "source": {"table": "customers", "ts_ms": 0}});
        (
            CUSTOMERS,
            value!({"card": card}).to_string(),
            event.to_string(),
            generator.events()[0].0 - 1_000,
        )
    });
    let events = generator.events().iter().map(|(time, event)| match event {
        Event::Payment(card, payment) => (PAYMENTS, card.clone(), value!(payment).to_string(), *time),
        Event::Chargeback(id, chargeback) => (CHARGEBACKS, id.to_string(), value!(chargeback).to_string(), *time),
    });
    // Make the timestamps distinct. Equal timestamps are ordered by partition, but the test driver has no partitions.
    customers
        .chain(events)
        .zip(0..)
        .map(|((topic, key, json, time), n)| (topic, key, json, time + n))
        .collect()
}

fn decisions_of_test_driver(history: &History) -> Vec<(String, String)> {
    let driver = TopologyTestDriver::new(&decisions::topology().unwrap()).unwrap();
    for (topic, key, json, time) in history {
        let input = driver.input(topic, StringSerde, StringSerde).unwrap();
        input.at_ms(*time).pipe(key.clone(), json.clone()).unwrap();
    }
    let mut decided = driver.read::<String, String>(DECISIONS).unwrap();
    decided.sort();
    decided
}

fn write_one_by_one(cluster: &KafkaCluster, history: &History) {
    let open = |topic| (topic, cluster.writer(topic, StringSerde, StringSerde).unwrap());
    let mut writers = BTreeMap::from([CUSTOMERS, PAYMENTS, CHARGEBACKS].map(open));
    for (topic, key, json, time) in history {
        let writer = writers.get_mut(topic).unwrap();
        writer.send_at(key.clone(), json.clone(), *time).unwrap();
        writer.flush().unwrap();
    }
}

fn assert_the_same_decisions(instances: usize) {
    let config = ServerConfig::new(1).property("group.streams.min.heartbeat.interval.ms", 500);
    let server = KafkaServer::start_with(&config.property("group.streams.heartbeat.interval.ms", 500)).unwrap();
    let (cluster, runtime, history) = (server.access().connect().unwrap(), Runtime::new().unwrap(), history());
    cluster
        .create_topics(&[PAYMENTS, CUSTOMERS, CHARGEBACKS, DECISIONS], 4)
        .unwrap();
    let expected = decisions_of_test_driver(&history);
    assert!(expected.iter().any(|(_, decision)| decision.contains("decline")));
    let mut output = cluster
        .reader(DECISIONS, StringSerde, StringSerde, StartOffset::Earliest)
        .unwrap();
    for (case, id) in [("live", "first"), ("backlog", "second"), ("reset", "first")] {
        if case == "reset" {
            command(server.access(), &["reset", id, "--yes"]).0.unwrap();
        }
        let dir = tempfile::tempdir().unwrap();
        let start = |number: usize| {
            let app = exactly_once(server.access(), id, &dir.path().join(number.to_string())).startup_timeout(TIMEOUT);
            let handle = app.handle();
            let app = runtime.block_on(app.start(decisions::topology().unwrap())).unwrap();
            handle.pause().unwrap();
            (app, handle)
        };
        let apps: Vec<_> = (0..instances).map(start).collect();
        until("every instance has tasks", || {
            apps.iter()
                .all(|(app, handle)| app.metrics().tasks_restored > 0 && handle.is_ready())
        });
        apps.iter().for_each(|(_, handle)| handle.resume().unwrap());
        if case == "live" {
            write_one_by_one(&cluster, &history);
        }
        runtime.block_on(apps[0].0.until_caught_up(TIMEOUT)).unwrap();
        for (app, _) in apps {
            runtime.block_on(app.close(CloseOptions::default())).unwrap();
        }
        let mut decided = Vec::new();
        output
            .read_to_end(|record| decided.push((record.key, record.value)))
            .unwrap();
        decided.sort();
        let different = decided
            .iter()
            .zip(&expected)
            .filter(|(found, wanted)| found != wanted)
            .count();
        assert_eq!((decided.len(), different), (expected.len(), 0), "{case}");
    }
}

mod extended {
    #[test]
    fn live_backlog_and_reset_runs_match_on_one_instance() {
        super::assert_the_same_decisions(1);
    }

    #[test]
    fn live_backlog_and_reset_runs_match_on_three_instances() {
        super::assert_the_same_decisions(3);
    }
}
