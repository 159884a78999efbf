//! Tests faults on a KRaft cluster behind a proxy. The first broker is the controller; the second fails.
use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    time::Instant,
};

use millstream::prelude::*;
use millstream_integration_tests::{
    kafka::{Observer, ServerConfig, free_ports},
    proxy::{Action, Proxy, Route, Rule, RuleGuard, Side, api},
};
use millstream_test_broker::JvmCluster;

use super::{
    consumers::{open, read_to, recreated_topic, resume},
    counting::{Counting, PARTITIONS, wait_until_in_sync, write},
    restoring,
};
use crate::support::until;

/// Index of the broker that fails. Its node ID is 2.
const SECOND: usize = 1;

pub(crate) struct Kafka {
    pub(crate) observer: Observer,
    pub(crate) proxy: Proxy,
    brokers: JvmCluster,
}

impl Kafka {
    fn start() -> Self {
        let ports = free_ports(4).unwrap();
        let routes = [0, 2].map(|at| Route {
            listen: ports[at],
            broker: ports[at + 1],
        });
        let config = ServerConfig::new(2)
            .disks(2)
            .property(
                "replica.selector.class",
                "org.apache.kafka.common.replica.RackAwareReplicaSelector",
            )
            .broker_property(0, "broker.rack", "first")
            .broker_property(SECOND, "broker.rack", "second")
            .second_listener(routes[0].broker, routes[0].listen)
            .second_listener(routes[1].broker, routes[1].listen);
        let proxy = Proxy::start(&routes, None).unwrap();
        let brokers = JvmCluster::start(&config).unwrap();
        Self {
            observer: Observer::new(&brokers.bootstrap()).unwrap(),
            proxy,
            brokers,
        }
    }

    pub(crate) fn topic(&self, name: &str, replicas: &[i32]) {
        self.observer.create_topic_on(name, PARTITIONS, replicas).unwrap();
    }

    fn counting(&self, input: &'static str, reset: OffsetReset) -> Counting {
        Counting::start(&self.brokers.bootstrap(), input, reset, |app| {
            app.bootstrap_servers(self.proxy.bootstrap())
        })
    }

    fn start_second(&mut self) {
        self.brokers.start_broker(SECOND).unwrap();
        wait_until_in_sync(&self.observer);
    }

    fn restart_second(&mut self) {
        self.brokers.stop_broker(SECOND).unwrap();
        self.start_second();
    }

    fn kill_second(&mut self) {
        self.brokers.kill_broker(SECOND).unwrap();
        until("the broker is fenced", || {
            self.observer.live_brokers().is_ok_and(|live| live == [1])
        });
    }

    /// Returns the path of the first log segment of each partition on the second broker.
    fn segments(&self, topic: &str) -> Vec<PathBuf> {
        let disks = self.brokers.log_dirs(SECOND).unwrap();
        let segment = |partition| {
            let name = format!("{topic}-{partition}/{:020}.log", 0);
            disks.iter().map(|disk| disk.join(&name)).find(|path| path.exists())
        };
        (0..PARTITIONS).map(|partition| segment(partition).unwrap()).collect()
    }

    /// Fails every Fetch with this error code until the returned rule is dropped.
    pub(crate) fn fail_fetches(&self, code: i16) -> RuleGuard {
        self.proxy.arm(
            Rule::new(api::FETCH, Side::Response, Action::Rewrite(code))
                .after_start_up()
                .times(u64::MAX),
        )
    }
}

type Scenario = fn(&mut Kafka);

#[test]
fn every_record_is_counted_once() {
    let scenarios: [(&str, Scenario); 7] = [
        ("spurious_errors", spurious_errors),
        ("recreated_topic", recreated_topic),
        ("unreadable_partitions", unreadable_partitions),
        ("truncation", truncation),
        ("latest_across_a_restart", latest_across_a_restart),
        ("killed_follower", killed_follower),
        // This scenario must run last, because the disk is not repaired.
        ("failed_disk", failed_disk),
    ];
    let wanted = std::env::var("SCENARIOS").unwrap_or_default();
    let is_wanted = |name: &str| wanted.split(',').any(|part| name.contains(part));
    let chosen: Vec<_> = scenarios.iter().filter(|(name, _)| is_wanted(name)).collect();
    assert!(!chosen.is_empty(), "no scenario is called {wanted}");
    let (mut kafka, mut failed) = (Kafka::start(), Vec::new());
    for (name, scenario) in chosen {
        kafka.start_second();
        let start = Instant::now();
        let passed = catch_unwind(AssertUnwindSafe(|| scenario(&mut kafka))).is_ok();
        eprintln!("scenario {name}: passed={passed} in {:.0?}", start.elapsed());
        if !passed {
            failed.push(name);
        }
    }
    assert!(failed.is_empty(), "failed: {failed:?}");
}

/// Injects OFFSET_OUT_OF_RANGE for an offset that exists, and a transient UNKNOWN_SERVER_ERROR.
fn spurious_errors(kafka: &mut Kafka) {
    kafka.topic("spurious", &[1, 2]);
    let mut counting = kafka.counting("spurious", OffsetReset::Earliest);
    counting.count(20);
    for code in [1, -1] {
        for (application, _) in &counting.apps {
            let rule = Rule::new(api::FETCH, Side::Response, Action::Rewrite(code));
            let armed = kafka.proxy.arm(rule.client(application).times(6));
            until("the responses are rewritten", || armed.matched() == 6);
        }
        counting.count(2);
    }
    counting.finish();
}

fn unreadable_partitions(kafka: &mut Kafka) {
    kafka.topic("unreadable", &[1, 2]);
    let mut counting = kafka.counting("unreadable", OffsetReset::Earliest);
    counting.count(20);
    restoring::fill_changelogs(kafka, "unreadable");
    let failing = kafka.fail_fetches(56);
    counting.write(2);
    let reported = |app: &KafkaStreams| {
        let text = app.handle().metrics().unwrap().report().openmetrics();
        text.matches("millstream_partition_unreadable_seconds{").count()
    };
    restoring::assert_unreadable_topics_are_reported(kafka, "unreadable");
    // librdkafka does not pass on the storage error, so that application's stall message names the end offset.
    for ((_, app), reason) in counting.apps.iter().zip(["KAFKA_STORAGE_ERROR", "ends at offset 22"]) {
        until("the stall is reported", || app.stall().is_some());
        let stall = app.stall().unwrap().to_string();
        assert!(stall.contains("unreadable-") && stall.contains(reason), "{stall}");
        until("every partition has the metric", || {
            reported(app) == PARTITIONS as usize
        });
        assert!(app.handle().is_live(), "a restart would not help");
    }
    drop(failing);
    counting.count(2);
    for (_, app) in &counting.apps {
        until("the stall is over", || app.stall().is_none() && reported(app) == 0);
    }
    counting.finish();
}

/// The only replica loses its last records, as in a power cut. New records then reuse the offsets of the lost records.
fn truncation(kafka: &mut Kafka) {
    kafka.topic("truncated", &[2]);
    let mut counting = kafka.counting("truncated", OffsetReset::Earliest);
    counting.count(20);
    kafka.topic("stopped", &[2]);
    let mut stopped = kafka.counting("stopped", OffsetReset::Earliest);
    stopped.count(20);
    let segments = [kafka.segments("truncated"), kafka.segments("stopped")].concat();
    let sizes: Vec<u64> = segments.iter().map(|path| path.metadata().unwrap().len()).collect();
    counting.count(5);
    stopped.count(5);
    stopped.finish();
    let epoch = resume(kafka, "truncated", 0, None).unwrap();
    kafka.kill_second();
    for (path, size) in segments.iter().zip(sizes) {
        fs::File::options()
            .write(true)
            .open(path)
            .unwrap()
            .set_len(size)
            .unwrap();
    }
    kafka.start_second();
    counting.write(7);
    // A new consumer must detect the truncation by the leader epoch, because offset 25 exists again.
    assert_eq!(resume(kafka, "truncated", 25, Some(epoch)), Err(20));
    assert!(resume(kafka, "truncated", 20, Some(epoch)).unwrap() > epoch);
    counting.count(4);
    counting.finish();

    // These applications were down during the truncation. They must detect it by the committed leader epochs.
    write(&kafka.observer, "stopped", 7);
    let mut restarted = kafka.counting("stopped", OffsetReset::Earliest);
    restarted.written = 20 + 5 + 7;
    restarted.count(4);
    restarted.finish();
}

/// The applications start at the latest offset. The broker restarts before any record is written in that leader epoch.
fn latest_across_a_restart(kafka: &mut Kafka) {
    kafka.topic("latest", &[2]);
    write(&kafka.observer, "latest", 10);
    kafka.restart_second();
    let mut counting = kafka.counting("latest", OffsetReset::Latest);
    for (_, app) in &counting.apps {
        until("every partition has its position", || {
            let tasks = app.handle().metrics().unwrap().report().tasks;
            let partitions = tasks.iter().flat_map(|task| &task.partitions);
            partitions.filter(|partition| partition.position == Some(10)).count() == PARTITIONS as usize
        });
    }
    // Fail fetches with NOT_LEADER_OR_FOLLOWER, so that the producer reaches the restarted leader before the consumers.
    let failing = kafka.fail_fetches(6);
    kafka.restart_second();
    counting.write(10);
    drop(failing);
    counting.count(1);
    counting.finish();
}

fn killed_follower(kafka: &mut Kafka) {
    kafka.topic("follower", &[1, 2]);
    let mut counting = Counting::start(&kafka.brokers.bootstrap(), "follower", OffsetReset::Earliest, |app| {
        app.bootstrap_servers(kafka.proxy.bootstrap())
            .property("client.rack", "second")
    });
    counting.count(20);
    for (application, _) in &counting.apps {
        let rule = Rule::new(api::FETCH, Side::Request, Action::Delay(seconds(0)));
        let fetches = kafka.proxy.arm(rule.broker(SECOND).client(application));
        until("the follower is read from", || fetches.matched() > 0);
    }
    kafka.kill_second();
    counting.count(5);
    counting.finish();
}

/// The leader loses one of its disks and keeps its connections.
fn failed_disk(kafka: &mut Kafka) {
    kafka.topic("disk", &[2, 1]);
    let mut counting = kafka.counting("disk", OffsetReset::Earliest);
    counting.count(20);
    let mut consumers = open(kafka, "disk", 0, None);
    read_to(&mut consumers, "disk", 20);
    let disk = kafka.brokers.log_dirs(SECOND).unwrap().remove(1);
    assert!(kafka.segments("disk").iter().any(|path| path.starts_with(&disk)));
    fs::rename(&disk, disk.with_extension("failed")).unwrap();
    until("leaders have moved", || {
        kafka.observer.leaders("disk").is_ok_and(|leaders| leaders.contains(&1))
    });
    counting.count(5);
    read_to(&mut consumers, "disk", 25);
    counting.finish();
}
