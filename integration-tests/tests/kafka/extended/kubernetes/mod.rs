//! Emulates the StatefulSet of `deploy/kubernetes.yaml` with local processes and live input. The processes run with the
//! arguments, probes and grace periods of that manifest.
mod manifest;
mod pod;

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use millstream::prelude::{millis, seconds};
use millstream_integration_tests::{
    kafka::{KafkaServer, NewRecord, ServerConfig},
    proxy::{Action, Proxy, Rule, Side, api},
};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use self::pod::{Pod, TOKEN, get};
use crate::support::TIMEOUT;

const KEYS: usize = 30;

struct StatefulSet {
    pods: Vec<Pod>,
    revision: u32,
    producer: BaseProducer,
    /// The number of records sent for each key.
    rounds: i64,
    proxy: Proxy,
    server: KafkaServer,
    root: tempfile::TempDir,
}

impl StatefulSet {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        // Delay the abort of timed-out transactions. If the only broker aborts a transaction while it restarts, it can
        // omit the transaction markers, and the transaction then hangs.
        let config =
            ServerConfig::new(1).property("transaction.abort.timed.out.transaction.cleanup.interval.ms", 60_000);
        let (server, proxy) = Proxy::with_broker(config).unwrap();
        let observer = server.observer().unwrap();
        observer.create_topics(&["in", "out"], 6).unwrap();
        let replicas = manifest::value(manifest::MANIFEST, "replicas").parse().unwrap();
        Self {
            pods: (0..replicas)
                .map(|n| Pod::new(n, proxy.bootstrap(), root.path()))
                .collect(),
            revision: 1,
            producer: observer.producer(None).unwrap(),
            rounds: 0,
            proxy,
            server,
            root,
        }
    }

    /// Supervises the pods and writes input until the condition holds.
    fn until(&mut self, what: &str, done: impl Fn(&Self, Duration) -> bool) {
        let start = Instant::now();
        while !done(self, start.elapsed()) {
            assert!(start.elapsed() < TIMEOUT, "timed out waiting: {what}");
            for key in (0..KEYS).map(|key| key.to_string()) {
                self.producer.send(BaseRecord::to("in").key(&key).payload("x")).unwrap();
            }
            self.rounds += 1;
            self.producer.poll(millis(10));
            std::thread::sleep(millis(250));
            for pod in &mut self.pods {
                pod.step(self.revision);
            }
        }
        eprintln!("{what}: {:.1?}", start.elapsed());
    }

    fn until_ready(&mut self) {
        self.until("all pods are ready", |set, _| {
            set.pods.iter().all(|pod| pod.readiness.passes)
        });
    }

    /// Returns whether pod 1 responds successfully to an HTTP query for every key of `store`.
    fn serves(&self, store: &str, query: &str) -> bool {
        let status = |key| {
            get(
                self.pods[1].port,
                &format!("/tables/{store}/{key}{query}"),
                TOKEN,
                TIMEOUT,
            )
        };
        (0..KEYS).all(|key| status(key) == Some(200))
    }

    fn restarts(&self) -> Vec<u32> {
        self.pods.iter().map(|pod| pod.restarts).collect()
    }

    fn scale_up(&mut self, revision: u32) {
        self.revision = revision;
        self.pods.iter_mut().for_each(|pod| pod.start(revision));
        self.until_ready();
    }

    fn scale_to_zero(&mut self) {
        self.pods
            .iter_mut()
            .filter(|pod| pod.is_running())
            .for_each(Pod::delete);
        self.until("all pods have stopped", |set, _| !set.pods.iter().any(Pod::is_running));
    }

    fn rolling_update(&mut self, revision: u32) {
        self.revision = revision;
        for ordinal in (0..self.pods.len()).rev() {
            self.pods[ordinal].delete();
            self.until("a pod has stopped", |set, _| !set.pods[ordinal].is_running());
            self.pods[ordinal].start(revision);
            self.until_ready();
        }
    }

    fn broker_outage(&mut self) {
        // The outage must outlast the 30 s after which a stall is reported, plus the time for the probe to fail.
        let outage = seconds(32) + self.pods[0].liveness.window();
        let dropped_responses = self
            .proxy
            .arm(Rule::new(api::PRODUCE, Side::Response, Action::Drop).times(u64::MAX));
        self.until("work is uncommitted", |_, elapsed| {
            dropped_responses.matched() > 0 && elapsed > seconds(2)
        });
        self.server.kill_broker(0).unwrap();
        drop(dropped_responses);
        self.until("the outage is over", |_, elapsed| elapsed > outage);
        assert!(
            self.pods
                .iter()
                .any(|pod| pod.log().contains("nothing has been committed"))
        );
        assert!(self.serves("counts", "?copies=true"), "queries need no broker");
        self.server.start_broker(0).unwrap();
        self.until("queries are fresh", |set, _| {
            set.serves("counts", "?max_staleness_ms=5000")
        });
    }

    /// Pod 2 loses its volume and restores its state for over a minute. Meanwhile a user function hangs in pod 0.
    fn slow_restore_and_hang(&mut self) {
        let delay = Rule::new(api::FETCH, Side::Response, Action::Delay(seconds(8)));
        let slow = self.proxy.arm(delay.client("supervised-pod-2-restore").times(u64::MAX));
        let properties = self.root.path().join("small-fetches.properties");
        fs::write(&properties, "application.id=supervised\nmax.partition.fetch.bytes=1024").unwrap();
        let pod = &mut self.pods[2];
        pod.kill();
        fs::remove_dir_all(pod.volume()).unwrap();
        pod.extra_arguments
            .push(format!("--properties={}", properties.display()));
        pod.start(self.revision);
        self.until("the restore has begun", |_, _| slow.matched() >= 2);
        fs::write(self.pods[0].volume().join("hang"), "").unwrap();
        self.until("the stuck pod is restarted", |set, elapsed| {
            set.pods[0].restarts == 1 && elapsed > seconds(56)
        });
        assert_eq!(
            get(self.pods[2].port, "/ready", "", TIMEOUT),
            Some(503),
            "still restoring"
        );
        self.until("standby replicas serve", |set, _| {
            set.serves("counts", "?max_staleness_ms=5000")
        });
        drop(slow);
        self.until_ready();
    }

    fn assert_exact_results(&self) {
        self.producer.flush(TIMEOUT).unwrap();
        let observer = self.server.observer().unwrap();
        let records = crate::support::wait_for("all results", || {
            let records = observer.read_committed("out").unwrap();
            (records.len() >= KEYS * self.rounds as usize).then_some(records)
        });
        let mut counts = BTreeMap::<&str, i64>::new();
        for record in &records {
            let count = counts.entry(record.key_text()).or_default();
            *count += 1;
            assert_eq!(record.value.as_deref(), Some(&count.to_be_bytes()[..]));
        }
        assert_eq!(counts.into_values().collect::<Vec<_>>(), [self.rounds; KEYS]);
    }
}

#[test]
fn the_manifest_survives_an_outage_a_slow_restore_and_topology_changes() {
    let mut set = StatefulSet::new();
    set.scale_up(1);
    set.until("the group has settled", |set, elapsed| {
        elapsed > seconds(6) && set.serves("counts", "")
    });
    assert_eq!(get(set.pods[0].port, "/tables", "wrong", TIMEOUT), Some(401));
    set.broker_outage();
    set.rolling_update(2);
    assert_eq!(set.restarts(), [0, 0, 0]);
    set.slow_restore_and_hang();
    set.scale_to_zero();
    set.scale_up(3);
    set.until("the new store has rows", |set, _| set.serves("added", ""));
    set.assert_exact_results();
    assert_eq!(set.restarts(), [1, 0, 0]);
}

#[test]
fn sigterm_during_start_up_shuts_down_gracefully() {
    let mut set = StatefulSet::new();
    set.pods[0].start(4);
    set.until("the pod waits for a missing topic", |set, _| {
        set.proxy.seen(api::METADATA) > 0
    });
    set.scale_to_zero();
    assert!(!set.pods[0].log().contains("State transition"));

    let observer = set.server.observer().unwrap();
    observer.create_topic("global", 1).unwrap();
    observer.produce("global", &[NewRecord::new("k", "v")]).unwrap();
    let stalled = set.proxy.arm(
        Rule::new(api::FETCH, Side::Response, Action::Drop)
            .after_start_up()
            .times(u64::MAX),
    );
    set.pods[0].start(4);
    set.until("the pod loads the global table", |_, _| stalled.matched() > 0);
    set.scale_to_zero();
    assert!(set.pods[0].log().contains("PENDING_SHUTDOWN to NOT_RUNNING"));
}
