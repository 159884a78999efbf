//! Runs a topology on the same input in every way that must give the output of the sequential program.
use std::{collections::BTreeMap, time::Duration};

use millstream::{
    cluster::Isolation,
    prelude::*,
    replay::{self, MemoryInput, MemoryOutput, Replay},
    testing::{Faults, Simulator},
};

use crate::support::{
    RawWriter,
    site::{DAY, TestEnv, ago},
    visit_records,
};

/// The topics `in`, `other` and `out` have these keys and values.
pub(super) type Row = (Option<String>, Option<i64>);
pub(super) type ByKey = BTreeMap<Option<String>, Vec<Option<i64>>>;

const TOPICS: [&str; 3] = ["in", "other", "out"];

#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) topic: &'static str,
    pub(super) key: Option<String>,
    pub(super) value: Option<i64>,
    /// In milliseconds after `start()`.
    pub(super) time: i64,
}

pub(super) fn event(topic: &'static str, key: &str, value: i64, time: i64) -> Event {
    let (key, value) = (Some(key.to_owned()), Some(value));
    Event {
        topic,
        key,
        value,
        time,
    }
}

pub(super) fn start() -> i64 {
    static START: std::sync::LazyLock<i64> = std::sync::LazyLock::new(|| ago(DAY));
    *START
}

/// Returns a seeded generator of numbers below its argument.
pub(super) fn random(mut state: u64) -> impl FnMut(i64) -> i64 {
    move |below| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as i64 % below
    }
}

pub(super) fn by_key(rows: impl IntoIterator<Item = Row>) -> ByKey {
    let mut found = ByKey::new();
    for (key, value) in rows {
        found.entry(key).or_default().push(value);
    }
    found
}

fn serdes() -> (OptionSerde<String>, OptionSerde<i64>) {
    (OptionSerde::new(StringSerde), OptionSerde::new(I64Serde))
}

pub(super) fn on_driver(topology: &Topology, events: &[Event]) -> ByKey {
    let (driver, (keys, values)) = (TopologyTestDriver::new(topology).unwrap(), serdes());
    for event in events {
        let input = driver.input(event.topic, serdes().0, serdes().1).unwrap();
        input.at_ms(event.time).pipe(event.key.clone(), event.value).unwrap();
    }
    by_key(driver.output("out", keys, values).unwrap().read_key_values().unwrap())
}

/// Makes the readers of internal topics wait as long as a source partition is empty.
pub(super) fn waiting_for_ever() -> EventTime {
    EventTime::ordered().max_delay(hours(1))
}

pub(super) struct Site {
    pub(super) env: TestEnv,
    partitions: i32,
}

impl Site {
    pub(super) fn new(partitions: i32) -> Self {
        let mut env = TestEnv::new(&TOPICS, partitions);
        env.deadline += minutes(2);
        Self { env, partitions }
    }

    /// Writes records without a key to the partitions in turn.
    pub(super) fn write(&self, events: &[Event]) {
        for (event, turn) in events.iter().zip((0..self.partitions).cycle()) {
            let time = start() + event.time;
            if event.key.is_some() {
                let mut writer = self.env.cluster.writer(event.topic, serdes().0, serdes().1).unwrap();
                writer.send_at(event.key.clone(), event.value, time).unwrap();
                writer.flush().unwrap();
            } else {
                let (mut writer, value) = (RawWriter::new(&self.env.cluster, event.topic), event.value.unwrap());
                writer.send(turn, None, Some(&value.to_be_bytes()), Some(time));
                writer.flush();
            }
        }
    }

    /// Writes a backlog, and runs the topology until it has caught up.
    pub(super) async fn run(&self, topology: &Topology, events: &[Event]) {
        self.write(events);
        self.env.run(topology.clone()).await.unwrap();
    }

    /// Runs a topology that is [waiting for ever](waiting_for_ever), until this many records wait in an internal topic.
    pub(super) async fn run_until_waiting(&self, topology: &Topology, events: &[Event], topic: &str, count: usize) {
        self.write(events);
        let (app, topic) = (
            self.env.start(self.env.app(), topology.clone()).await,
            format!("shop-ordered-{topic}"),
        );
        app.until_running(self.env.time_left()).await.unwrap();
        let are_waiting = || {
            let mut found = 0;
            // Markers have no key.
            visit_records(&self.env.cluster, &topic, Isolation::ReadCommitted, |record| {
                found += usize::from(record.key.is_some_and(|key| !key.is_empty()));
            });
            found >= count
        };
        self.env.until("records wait", are_waiting).await;
        self.env.close(app).await.unwrap();
        assert_eq!(self.output(), ByKey::new());
    }

    pub(super) fn output(&self) -> ByKey {
        by_key(self.env.cluster.read("out", serdes().0, serdes().1).unwrap())
    }
}

/// Processes a third of the input as a backlog, a third live, and the rest as a backlog after a restart.
pub(super) async fn on_cluster(topology: &Topology, events: &[Event], partitions: i32) -> ByKey {
    let (site, third) = (Site::new(partitions), events.len() / 3);
    site.write(&events[..third]);
    let app = site.env.start(site.env.app(), topology.clone()).await;
    for live in [&[][..], &events[third..2 * third]] {
        site.write(live);
        app.until_caught_up(site.env.time_left()).await.unwrap();
    }
    site.env.close(app).await.unwrap();
    site.run(topology, &events[2 * third..]).await;
    site.output()
}

/// Moves the state to twice as many partitions after half of the input.
pub(super) async fn after_a_move(topology: &Topology, events: &[Event]) -> ByKey {
    let (site, (before, after)) = (Site::new(2), events.split_at(events.len() / 2));
    site.run(topology, before).await;
    for topic in ["in", "other"] {
        site.env.cluster.add_partitions(topic, 4).unwrap();
    }
    site.write(after);
    let app = KafkaStreams::builder("grown").state_dir(site.env.dir.path());
    site.env
        .run_as(app.move_state_from("shop"), topology.clone())
        .await
        .unwrap();
    site.output()
}

pub(super) fn in_replay(topology: &Topology, events: &[Event]) -> ByKey {
    let out = MemoryOutput::<String, i64>::new();
    let mut replay = Replay::new(topology).partitions(3).output("out", out.clone());
    for topic in ["in", "other"] {
        let own = Vec::from_iter(events.iter().filter(|event| event.topic == topic).cloned());
        if !own.is_empty() {
            let rows = own
                .into_iter()
                .map(|event| replay::Row::new(event.key, event.value, event.time));
            replay = replay.input(topic, MemoryInput::new(rows));
        }
    }
    replay.run().unwrap();
    by_key(out.take().into_iter().map(|row| (row.key, row.value)))
}

/// Returns a simulation with slow records, which starts with all events as its backlog.
pub(super) fn simulator(topology: &Topology, events: &[Event], partitions: i32) -> Simulator {
    let simulator = Simulator::new(StreamsConfig::new("shop"), topology.clone());
    let simulator = TOPICS
        .iter()
        .fold(simulator, |all, topic| all.topic(*topic, partitions));
    let simulator = events.iter().fold(simulator, |all, event| {
        let record = [(event.key.clone(), event.value, event.time)];
        (all.timed_records(event.topic, serdes().0, serdes().1, record)).written_at(Duration::ZERO)
    });
    simulator.record_cost(millis(20))
}

pub(super) fn simulate(simulator: &Simulator, seed: u64) -> ByKey {
    by_key(
        simulator
            .run(seed)
            .unwrap()
            .read("out", serdes().0, serdes().1)
            .unwrap(),
    )
}

/// Deploys `new` while `old` has records in its internal topics.
pub(super) fn upgraded(old: &Topology, new: &Topology, events: &[Event], at: Duration) -> ByKey {
    let simulator = simulator(old, events, 3).faults(Faults::none()).deploy(at, new.clone());
    simulate(&simulator, 1)
}
