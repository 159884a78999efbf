//! The progress topic on a real broker: an upgrade from markers, and a chain of applications.
use std::{
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
};

use millstream::{cluster::Cluster, prelude::*};
use millstream_integration_tests::kafka::{KafkaServer, NewRecord, Observer};
use tempfile::TempDir;

use super::release;
use crate::support::{Process, TIMEOUT, exactly_once, unique, until};

/// More partitions than get markers.
const PARTITIONS: i32 = 18;
const BATCH: usize = 200;
const CURRENT: &str = env!("CARGO_BIN_EXE_relay-app");

struct Relay {
    server: Arc<KafkaServer>,
    observer: Observer,
    name: String,
    dir: TempDir,
    sent: usize,
}

impl Relay {
    fn new() -> Self {
        let (server, name) = (KafkaServer::shared().unwrap(), unique("relay"));
        let observer = server.observer().unwrap();
        let topics = ["in", "out", "copy"].map(|topic| format!("{name}-{topic}"));
        observer.create_topics(&topics, PARTITIONS).unwrap();
        Self {
            server,
            observer,
            name,
            dir: tempfile::tempdir().unwrap(),
            sent: 0,
        }
    }

    fn start(&self, program: impl AsRef<Path>, instance: usize) -> Process {
        let mut command = Command::new(program.as_ref());
        command.args([self.server.bootstrap(), &self.name]);
        command.arg(self.dir.path().join(instance.to_string()));
        Process(command.stdin(Stdio::piped()).spawn().unwrap())
    }

    fn send_batch(&mut self) {
        let record = |n: usize| NewRecord::new(n.to_string(), n.to_string()).at_ms(1_700_000_000_000 + n as i64);
        let records = Vec::from_iter((self.sent..self.sent + BATCH).map(record));
        self.observer.produce(&format!("{}-in", self.name), &records).unwrap();
        self.sent += BATCH;
    }

    fn assert_sorted(&self, topic: &str) {
        let topic = format!("{}-{topic}", self.name);
        let is_complete = |all: &[_]| all.len() >= self.sent;
        self.observer.read_until(&topic, TIMEOUT, is_complete).unwrap();
        let records = self.observer.read_committed(&topic).unwrap();
        let values = Vec::from_iter(
            records
                .iter()
                .map(|record| record.value_text().parse::<usize>().unwrap()),
        );
        assert_eq!(values, Vec::from_iter(0..self.sent));
    }

    /// Returns how many records and markers the repartition topic has for each record of a further batch.
    fn cost_of_batch(&mut self) -> usize {
        let mut topics = self.observer.topics().unwrap().into_iter();
        let topic = topics.find(|topic| topic.starts_with(&self.name) && topic.ends_with("-repartition"));
        let (topic, mut admin) = (
            topic.unwrap(),
            self.server.access().connect().unwrap().admin("test").unwrap(),
        );
        let partitions = admin.partitions(&[topic], TIMEOUT).unwrap();
        let mut total = || {
            admin
                .log_end_offsets(&partitions, TIMEOUT)
                .unwrap()
                .into_iter()
                .sum::<i64>()
        };
        let before = total();
        self.send_batch();
        self.assert_sorted("out");
        (total() - before) as usize / BATCH
    }
}

#[test]
fn an_upgrade_ends_the_markers() {
    let (released, mut relay) = (release::build("06cfba37", "relay-app.rs"), Relay::new());
    let instances = [0, 1].map(|instance| relay.start(&released, instance));
    relay.send_batch();
    relay.assert_sorted("out");
    until("the release sends markers", || relay.cost_of_batch() > 1);
    relay.send_batch();
    for mut process in instances {
        assert!(process.0.wait().unwrap().success());
    }
    let _instances = [0, 1].map(|instance| relay.start(CURRENT, instance));
    relay.assert_sorted("out");
    until("the markers have ended", || relay.cost_of_batch() <= 1);
}

#[test]
fn a_reader_waits_for_an_application_that_is_killed() {
    let (mut relay, runtime) = (Relay::new(), tokio::runtime::Runtime::new().unwrap());
    let (name, builder) = (relay.name.clone(), StreamsBuilder::exact());
    builder.event_time(EventTime::default().max_delay(seconds(3)));
    let output = builder.stream(Consumed::<String, String>::from(format!("{name}-out")).written_by(&name));
    let other = builder.stream::<String, String>(format!("{name}-in"));
    // Each record of the input is followed by its copy. Without the reports, the input would run ahead.
    let both = other.merge(&output).select_key(|_, _| "all".to_owned()).repartition();
    let second = both.process_keyed("seen", |seen: &mut i64, event, out| {
        if let KeyedEvent::Record(value) = event {
            out.emit(if *value == (*seen / 2).to_string() { *seen } else { -1 });
            *seen += 1;
        }
    });
    let second = second.filter(|_, seen| seen % 2 != 0);
    second
        .map_values(|seen| seen.div_euclid(2).to_string())
        .to(format!("{name}-copy"));
    let reader = exactly_once(relay.server.access(), &unique("reader"), relay.dir.path());
    let reader = runtime.block_on(reader.start(builder.build().unwrap())).unwrap();
    for _ in 0..3 {
        let killed = [0, 1].map(|instance| relay.start(CURRENT, instance));
        relay.send_batch();
        relay.assert_sorted("out");
        drop(killed);
        relay.send_batch();
        std::thread::sleep(seconds(3));
    }
    let _instance = relay.start(CURRENT, 0);
    relay.assert_sorted("copy");
    assert_eq!(reader.metrics().records_out_of_order, 0);
    runtime.block_on(reader.close(CloseOptions::default())).unwrap();
}
