//! Manages one deployment of `payments-app`: its topics, the producer of its input, and its processes.
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use millstream_integration_tests::{
    app::{AppEvent, AppOptions, AppProcess},
    kafka::{KafkaServer, Observer},
};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tempfile::TempDir;

use super::{
    expected::{Expected, OUTPUTS},
    input::{Event, Input, PARTITIONS, SOURCES},
};
use crate::support::{TIMEOUT, unique, wait_for};

pub(super) struct Settings {
    pub(super) cache_bytes: usize,
    /// The grace period of the window that follows the left join.
    pub(super) grace_minutes: u64,
}

pub(super) struct Deployment {
    /// The application ID, and the prefix of all topics.
    pub(super) name: String,
    pub(super) observer: Observer,
    producer: BaseProducer,
    input: Input,
    settings: Settings,
    /// The number of input records that have been produced.
    sent: usize,
    options: AppOptions,
    instances: BTreeMap<usize, AppProcess>,
    directory: TempDir,
}

impl Deployment {
    pub(super) fn new(server: &KafkaServer, input: Input, settings: Settings) -> Self {
        let (name, observer) = (unique("payments"), server.observer().unwrap());
        for topic in SOURCES.iter().chain(&OUTPUTS) {
            observer.create_topic(&format!("{name}-{topic}"), PARTITIONS).unwrap();
        }
        let directory = tempfile::tempdir().unwrap();
        let file = |name| format!("--{name}-file={}", directory.path().join(name).display());
        let options = AppOptions {
            access: server.access().clone(),
            application_id: name.clone(),
            input: name.clone(),
            output: name.clone(),
            cache_bytes: settings.cache_bytes,
            state_memory_bytes: 64 << 20,
            arguments: vec![
                file("outage"),
                file("end"),
                format!("--grace={}", settings.grace_minutes),
            ],
            ..AppOptions::default()
        };
        Self {
            name,
            producer: observer.producer(None).unwrap(),
            observer,
            input,
            settings,
            sent: 0,
            options,
            instances: BTreeMap::new(),
            directory,
        }
    }

    pub(super) fn use_classic_group(&mut self) {
        self.options.arguments.push("--classic".into());
    }

    /// Directs the input and all further instances to another cluster.
    pub(super) fn fail_over(&mut self, server: &KafkaServer) {
        self.observer = server.observer().unwrap();
        self.producer = self.observer.producer(None).unwrap();
        self.options.access = server.access().clone();
    }

    pub(super) fn state_dir(&self, instance: usize) -> PathBuf {
        self.directory.path().join(format!("state-{instance}"))
    }

    pub(super) fn start(&mut self, instance: usize, program: &Path) {
        self.options.state_dir = self.state_dir(instance);
        let log = self.directory.path().join(format!("instance-{instance}.log"));
        let process = AppProcess::start(program, &self.options, &log).unwrap();
        self.instances.insert(instance, process);
    }

    pub(super) fn kill(&mut self, instance: usize) {
        self.instances.remove(&instance).unwrap().kill().unwrap();
    }

    pub(super) fn stop(&mut self, instance: usize) {
        let is_clean = self.instances.remove(&instance).unwrap().stop(TIMEOUT).unwrap();
        assert!(is_clean, "instance {instance} did not stop cleanly");
    }

    /// Returns the number of records that the instance has processed since its start.
    pub(super) fn processed(&self, instance: usize) -> u64 {
        match self.instances[&instance].events().pop() {
            Some(AppEvent::State { processed_records, .. }) => processed_records,
            _ => 0,
        }
    }

    /// Blocks or releases all async calls.
    pub(super) fn set_outage(&self, is_down: bool) {
        let file = self.directory.path().join("outage");
        match is_down {
            true => fs::write(file, "").unwrap(),
            false => fs::remove_file(file).unwrap(),
        }
    }

    /// Produces all remaining input records whose event time is before `minute`.
    pub(super) fn produce_until(&mut self, minute: i64) {
        let rest = self.input.records[self.sent..].iter();
        for record in rest.take_while(|record| record.second < minute * 60) {
            let (topic, value) = (format!("{}-{}", self.name, SOURCES[record.source()]), record.value());
            let mut message = BaseRecord::<str, str>::to(&topic).key(&record.key);
            (message.payload, message.timestamp) = (value.as_deref(), Some(self.input.timestamp(record)));
            self.producer.send(message).map_err(|(error, _)| error).unwrap();
            self.sent += 1;
        }
        self.producer.flush(TIMEOUT).unwrap();
    }

    /// Waits until the payments before this minute have passed a repartition topic and their features are committed.
    pub(super) fn wait_for_minute(&self, minute: i64) {
        let records = self.input.records.iter().filter(|record| record.second < minute * 60);
        let payments = records.filter(|r| matches!(r.event, Event::Payment { .. })).count();
        let topic = format!("{}-features", self.name);
        let read = self.observer.read_until(&topic, TIMEOUT, |all| all.len() >= payments);
        let features = read.unwrap().len();
        assert!(
            features >= payments,
            "{features} of {payments} features at minute {minute}"
        );
    }

    /// Tells the instances to stop once they have caught up, and waits for that. Returns their errors.
    pub(super) fn drain(&mut self) -> Vec<String> {
        let end = self.directory.path().join("end");
        fs::write(&end, "").unwrap();
        let errors = std::mem::take(&mut self.instances).into_values().filter_map(|process| {
            wait_for("the instance catches up and stops", || match process.events().pop() {
                Some(AppEvent::Ended { error }) => Some(error),
                _ => None,
            })
        });
        let errors = errors.collect();
        fs::remove_file(end).unwrap();
        errors
    }

    /// Produces the remaining input, drains the instances, and compares all output with SQLite.
    pub(super) fn finish_and_compare(&mut self) {
        self.produce_until(i64::from(i32::MAX));
        let expected = Expected::of(&self.input, self.settings.grace_minutes);
        assert_eq!(self.drain(), [""; 0]);
        let differences = OUTPUTS.iter().filter_map(|output| {
            let records = self.observer.read_committed(&format!("{}-{output}", self.name));
            expected.difference(output, records.unwrap())
        });
        let differences: Vec<String> = differences.collect();
        assert!(
            differences.is_empty(),
            "differs from SQLite:\n{}",
            differences.join("\n")
        );
    }
}

impl Drop for Deployment {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            println!("logs and state are in {}", self.directory.path().display());
        }
    }
}
