//! Kills and immediately restarts one of three exactly-once instances, twenty times, while records flow through six
//! partitions. Every key's committed output must be 1, 2, 3 ... n.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use millstream_integration_tests::app::{AppOptions, AppProcess};
use millstream_integration_tests::kafka::{Access, KafkaServer, NewRecord, Observer, ServerConfig};
use millstream_simulation::fold::{self, PerKey};

use crate::support::{TIMEOUT, committed_counts, counting_app};

const PARTITIONS: i32 = 6;
const INSTANCES: usize = 3;
const KILLS: usize = 20;
const KEYS: u64 = 500;
const BETWEEN_KILLS: Duration = Duration::from_millis(1_500);

/// Produces records until `stop` is set. Returns the number of records that the broker has acknowledged.
fn feed(observer: &Observer, stop: &AtomicBool) -> u64 {
    let mut sent = 0;
    while !stop.load(Ordering::Relaxed) {
        let batch: Vec<NewRecord> = (sent..sent + 150)
            // A multiplicative step spreads consecutive records over the partitions.
            .map(|i: u64| NewRecord::new(format!("k{}", i.wrapping_mul(2_654_435_761) % KEYS), i.to_string()))
            .collect();
        observer.produce("in", &batch).unwrap();
        sent += 150;
        thread::sleep(Duration::from_millis(30));
    }
    sent
}

fn expected_counts(observer: &Observer) -> PerKey {
    let input = observer.read_committed("in").unwrap();
    fold::running_counts(input.iter().map(|record| record.key_text()))
}

struct Fleet {
    root: PathBuf,
    access: Access,
    /// Additional arguments of each instance.
    arguments: Vec<String>,
    instances: Vec<Option<AppProcess>>,
}

impl Fleet {
    fn start(root: &Path, access: &Access, arguments: &[&str]) -> Self {
        let mut fleet = Self {
            root: root.to_owned(),
            access: access.clone(),
            arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect(),
            instances: Vec::new(),
        };
        for index in 0..INSTANCES {
            let process = fleet.launch(index);
            fleet.instances.push(Some(process));
        }
        fleet
    }

    fn launch(&self, index: usize) -> AppProcess {
        let options = AppOptions {
            access: self.access.clone(),
            application_id: "kill".into(),
            state_dir: self.root.join(format!("state-{index}")),
            exactly_once: true,
            input: "in".into(),
            output: "out".into(),
            cache_bytes: 0,
            state_memory_bytes: 64 << 20,
            arguments: self.arguments.clone(),
            ..AppOptions::default()
        };
        let binary = &counting_app();
        AppProcess::start(binary, &options, &self.root.join(format!("app-{index}.log"))).unwrap()
    }

    fn kill_and_restart(&mut self, index: usize) {
        if let Some(process) = self.instances[index].take() {
            process.kill().unwrap();
        }
        self.instances[index] = Some(self.launch(index));
    }

    fn running(&self, index: usize) -> &AppProcess {
        self.instances[index].as_ref().unwrap()
    }
}

#[test]
fn twenty_kills_cause_no_loss_or_duplicates() {
    let config = ServerConfig::new(1).streams_session_timeout(Duration::from_secs(3));
    kill_twenty_times(&config, &[]);
}

fn kill_twenty_times(config: &ServerConfig, arguments: &[&str]) {
    let server = KafkaServer::start_with(config).unwrap();
    let observer = server.observer().unwrap();
    observer.create_topic("in", PARTITIONS).unwrap();
    observer.create_topic("out", PARTITIONS).unwrap();
    let root = tempfile::tempdir().unwrap();
    let root = root.path();

    let stop = Arc::new(AtomicBool::new(false));
    let feeder = thread::spawn({
        let (observer, stop) = (server.observer().unwrap(), Arc::clone(&stop));
        move || feed(&observer, &stop)
    });
    let mut fleet = Fleet::start(root, server.access(), arguments);
    for index in 0..INSTANCES {
        fleet
            .running(index)
            .wait_until_running(Duration::from_secs(60))
            .expect("instance runs");
    }

    let mut restored = Vec::new();
    for round in 0..KILLS {
        thread::sleep(BETWEEN_KILLS);
        let index = round % INSTANCES;
        fleet.kill_and_restart(index);
        let running = fleet.running(index).wait_until_running(Duration::from_secs(60));
        let (after_ms, records) =
            running.unwrap_or_else(|| panic!("instance {index} is not running after kill {round}"));
        restored.push(records);
        println!("kill {round}: instance {index} running after {after_ms} ms, {records} changelog records restored");
    }
    thread::sleep(BETWEEN_KILLS);
    stop.store(true, Ordering::Relaxed);
    let sent = feeder.join().unwrap();

    let expected = expected_counts(&observer);
    assert_eq!(
        expected.values().map(Vec::len).sum::<usize>() as u64,
        sent,
        "the input itself"
    );
    observer
        .read_until("out", TIMEOUT, |all| all.len() as u64 >= sent)
        .unwrap();
    let output = committed_counts(&observer, "out");
    match fold::compare(&expected, &output) {
        Ok(compared) => println!("{KILLS} kills, {compared} results compared, 0 violations, restored {restored:?}"),
        Err(violations) => {
            let shown: Vec<String> = violations.iter().take(20).map(ToString::to_string).collect();
            panic!("{} violations, the first: {shown:#?}", violations.len());
        }
    }
    assert_eq!(
        observer.open_transactions("out").unwrap(),
        Vec::<i32>::new(),
        "hanging transactions"
    );

    // Verify that the check detects an injected duplicate.
    let (key, value) = output.iter().next().map(|(k, v)| (k.clone(), v[0])).unwrap();
    observer
        .produce("out", &[NewRecord::new(key, value.to_be_bytes())])
        .unwrap();
    assert!(
        fold::compare(&expected, &committed_counts(&observer, "out")).is_err(),
        "an injected duplicate was not detected"
    );

    for instance in fleet.instances.drain(..).flatten() {
        assert!(
            instance.stop(Duration::from_secs(20)).unwrap(),
            "an instance did not stop cleanly"
        );
    }
}

mod extended {
    use super::*;

    #[test]
    fn twenty_kills_in_a_streams_group_on_kafka_4_3_cause_no_loss_or_duplicates() {
        let config = ServerConfig::new(1)
            .version("4.3.1".parse().unwrap())
            .streams_session_timeout(Duration::from_secs(3));
        kill_twenty_times(&config, &[]);
    }

    #[test]
    fn twenty_kills_in_a_classic_group_cause_no_loss_or_duplicates() {
        let config = ServerConfig::new(1)
            .version("3.9.1".parse().unwrap())
            .property("group.min.session.timeout.ms", 1_000);
        kill_twenty_times(&config, &["--classic-group", "--session-timeout-ms", "3000"]);
    }
}
