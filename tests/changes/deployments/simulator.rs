//! Deployments in the simulator.
use millstream::{prelude::*, testing::Simulator};

use super::{PROTOCOLS, site::*};

fn version(size: u64, counts_all: bool) -> Topology {
    windowed(TimeWindows::of(minutes(size)), counts_all)
}

fn windowed(windows: TimeWindows, counts_all: bool) -> Topology {
    topology(|builder| {
        let clicks = builder.stream::<String, i64>("in").group_by_key();
        let windows = clicks.windowed_by(windows);
        write_window_counts(&windows.emit(EmitStrategy::OnWindowClose).count_with("clicks"), DAY);
        if counts_all {
            let _ = clicks.count_with("totals");
        }
    })
}

/// Deploys `next` after 15 seconds. The first version reads three records of one window. `next` reads two more records
/// of that window, and then a record that closes it.
fn simulator(protocol: GroupProtocol, next: Topology) -> Simulator {
    let config = StreamsConfig::new("shop").processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    let simulator = Simulator::new(config.group_protocol(protocol), version(1, false))
        .topic("in", 2)
        .topic("out", 2)
        .deploy(seconds(15), next);
    let records = [(1, 1), (2, 2), (3, 3), (4, 17), (5, 18), (HOUR, 19)].map(|(ms, second)| (DAY + ms, second));
    records.into_iter().fold(simulator, |simulator, (timestamp, second)| {
        simulator
            .timed_records("in", StringSerde, I64Serde, [("ann".to_owned(), 1_i64, timestamp)])
            .written_at(seconds(second))
    })
}

#[test]
fn the_next_version_emits_the_window_that_the_first_has_left_open() {
    for protocol in PROTOCOLS {
        let simulator = simulator(protocol, version(1, true));
        for seed in 0..40 {
            let run = simulator.run(seed).unwrap();
            let results = run.read("out", StringSerde, I64Serde).unwrap();
            assert_eq!(results, [("ann@0".to_owned(), 5)], "seed {seed}");
        }
    }
}

#[test]
fn a_rejected_deployment_is_a_failure_with_the_error() {
    for protocol in PROTOCOLS {
        let simulator = simulator(protocol, version(2, false)).faults(millstream::testing::Faults::none());
        let failure = simulator.run(0).err().unwrap().to_string();
        assert!(failure.contains("was 60000 ms and is 120000 ms"), "{failure}");
    }
}

/// A longer grace period means a longer retention, which changes the store segment that an existing row belongs to.
#[test]
fn a_much_longer_grace_period_keeps_the_open_window() {
    let next = windowed(TimeWindows::of(minutes(1)).grace(minutes(10)), false);
    let simulator = simulator(GroupProtocol::Streams, next);
    for seed in 0..10 {
        let results = simulator.run(seed).unwrap().read("out", StringSerde, I64Serde);
        assert_eq!(results.unwrap(), [("ann@0".to_owned(), 5)], "seed {seed}");
    }
}
