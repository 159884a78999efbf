//! Two instances sort the events of phones while they are killed in turn. The results are computed from the sorted events.
//!
//! `MILLSTREAM_TEST_PHONES` names a recording: a CSV file with the columns `arrival_ms,device,sequence,event_ms`.
use std::{
    collections::BTreeMap,
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use millstream_integration_tests::kafka::KafkaServer;
use rdkafka::producer::{BaseRecord, Producer};

use crate::support::{Process, TIMEOUT, unique};

const OUTPUTS: [&str; 4] = ["counts", "pairs", "alerts", "windows"];

/// The time of arrival, the phone and the time of the event.
type Event = (i64, String, i64);

fn events() -> Vec<Event> {
    if let Some(file) = std::env::var_os("MILLSTREAM_TEST_PHONES") {
        let parse = |line: &str| {
            let fields = Vec::from_iter(line.split(','));
            (
                fields[0].parse().unwrap(),
                fields[1].to_owned(),
                fields[3].parse().unwrap(),
            )
        };
        return std::fs::read_to_string(file)
            .unwrap()
            .lines()
            .skip(1)
            .map(parse)
            .collect();
    }
    let event = |n: i64| {
        let (time, delay) = (
            1_700_000_000_000 + 500 * n / 9,
            if n % 3 == n / 9 % 3 { n * 7_919 % 3_500 } else { 0 },
        );
        (time + delay, format!("phone-{}", n % 9), time)
    };
    // Each phone is sometimes silent.
    let mut events = Vec::from_iter((0..720).filter(|n| n / 9 % 20 > 1).map(event));
    events.sort();
    events
}

/// Returns the keys and values of each output, in any order.
fn expected(events: &[Event]) -> [Vec<(String, String)>; 4] {
    let times_by = |key_of: &dyn Fn(&str) -> String| {
        let mut times = BTreeMap::<String, Vec<i64>>::new();
        (events.iter()).for_each(|(_, phone, time)| times.entry(key_of(phone)).or_default().push(*time));
        times.values_mut().for_each(|times| times.sort_unstable());
        times
    };
    let end = events.iter().map(|(.., time)| *time).max().unwrap();
    let [mut counts, mut pairs, mut alerts, mut windows] = [const { Vec::new() }; 4];
    for (half, times) in times_by(&|phone| (phone.bytes().last().unwrap() % 2).to_string()) {
        for (n, time) in times.iter().enumerate() {
            let count = times[..=n]
                .iter()
                .rev()
                .take_while(|other| **other >= time - 1_000)
                .count();
            counts.push((half.clone(), format!("{time} {count}")));
            let previous = times[..n].last().map(i64::to_string).unwrap_or_default();
            pairs.push((half.clone(), format!("{time} {previous}")));
        }
        let all = times.chunk_by(|a, b| a / 10_000 == b / 10_000);
        let closed = all.filter(|times| times[0] / 10_000 < end / 10_000);
        windows.extend(closed.map(|times| (half.clone(), format!("{} {}", times[0] / 10_000 * 10_000, times.len()))));
    }
    for (phone, times) in times_by(&str::to_owned) {
        let next = times.iter().skip(1).chain([&end]);
        let silent = times.iter().zip(next).filter(|(time, next)| *next - *time >= 1_000);
        alerts.extend(silent.map(|(time, _)| (phone.clone(), time.to_string())));
    }
    [counts, pairs, alerts, windows]
}

fn spawn(server: &KafkaServer, name: &str, dir: &Path, index: usize) -> Process {
    let mut command = Command::new(env!("CARGO_BIN_EXE_apps"));
    command.arg("phones").args(server.access().arguments());
    command.args(["--name", name, "--threads", "1", "--instance-name", &index.to_string()]);
    command.arg("--state-dir").arg(dir.join(index.to_string()));
    Process(command.spawn().unwrap())
}

fn check(events: &[Event], partitions: i32, is_live: bool) {
    let (server, name, dir) = (
        KafkaServer::shared().unwrap(),
        unique("phones"),
        tempfile::tempdir().unwrap(),
    );
    let (observer, input) = (server.observer().unwrap(), format!("{name}-in"));
    let outputs = OUTPUTS.map(|output| format!("{name}-{output}"));
    observer.create_topic(&input, partitions).unwrap();
    observer.create_topics(&outputs, partitions).unwrap();
    let producer = observer.producer(None).unwrap();
    let send = |(_, phone, time): &Event| {
        let value = time.to_string();
        let record = BaseRecord::to(&input).key(phone).payload(&value).timestamp(*time);
        producer.send(record).map_err(|(error, _)| error).unwrap();
        producer.poll(Duration::ZERO);
    };
    events.iter().filter(|_| !is_live).for_each(send);
    producer.flush(TIMEOUT).unwrap();
    let mut instances = [0, 1].map(|index| Some(spawn(&server, &name, dir.path(), index)));
    let (start, mut kills) = (Instant::now(), 0);
    let (first, last) = (events[0].0, events[events.len() - 1].0);
    let due = |n: usize| Duration::from_millis(events[n].0.abs_diff(first));
    // A feeder that stalls for seconds makes records later than the bound, which is no fault of the application.
    let mut feeder_lag = Duration::ZERO;
    for (n, event @ (arrival, ..)) in events.iter().enumerate().filter(|_| is_live) {
        thread::sleep(due(n).saturating_sub(start.elapsed()));
        producer.poll(Duration::ZERO);
        let unacknowledged = n.saturating_sub(producer.in_flight_count().unsigned_abs() as usize);
        feeder_lag = feeder_lag.max(start.elapsed().saturating_sub(due(unacknowledged)));
        send(event);
        if (arrival - first) * 5 / (last - first + 1) > kills as i64 {
            instances[kills % 2] = None;
            instances[kills % 2] = Some(spawn(&server, &name, dir.path(), kills % 2));
            kills += 1;
        }
    }
    producer.flush(TIMEOUT).unwrap();
    for (topic, mut expected) in outputs.iter().zip(expected(events)) {
        observer
            .read_until(topic, TIMEOUT, |all| all.len() >= expected.len())
            .unwrap();
        let records = observer.read_committed(topic).unwrap();
        let mut found = Vec::from_iter(
            records
                .iter()
                .map(|r| (r.key_text().to_owned(), r.value_text().to_owned())),
        );
        found.sort();
        expected.sort();
        let wrong = found.iter().zip(&expected).find(|(found, expected)| found != expected);
        let run = format!("{topic}, {partitions} partitions, {kills} kills, feeder up to {feeder_lag:.1?} behind");
        assert_eq!((wrong, found.len()), (None, expected.len()), "{run}");
        println!("{run}: {} results", found.len());
    }
}

#[test]
fn disordered_events_give_the_results_of_sorted_ones() {
    // The shared broker would otherwise stop between the two rounds.
    let (events, _server) = (&events(), KafkaServer::shared().unwrap());
    for is_live in [false, true] {
        thread::scope(|scope| {
            for partitions in [1, 3, 6] {
                scope.spawn(move || check(events, partitions, is_live));
            }
        });
    }
}
