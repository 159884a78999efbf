//! Sweeps of many seeds with selected faults. They run in `cargo xtask test --all`.

use super::*;

/// Each fold is compared with what the application really makes of the input when nothing goes wrong.
#[test]
fn every_application_without_faults_is_what_its_fold_says() {
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..150 {
        let mut scenario = scenario(seed).unwrap();
        scenario.simulator = scenario.simulator.faults(Faults::none());
        let report = run_seed(&scenario, seed, &mut Tally::default()).unwrap_or_else(|v| panic!("seed {seed}: {v}"));
        assert!(report.compared_records() > 0);
        seen.insert(scenario.about.application);
    }
    assert_eq!(seen.len(), Application::ALL.len());
}

/// Runs seeds until the event has happened a few times.
fn survives(simulator: &Simulator, event: &str, at_least: u64) {
    let mut happened = 0;
    for seed in 0..60 {
        let run = simulator.run(seed).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(run.records("out").len(), 100, "seed {seed}");
        happened += run.happened().get(event).copied().unwrap_or_default();
    }
    assert!(happened >= at_least, "{event}: only {happened} times");
}

/// The task stayed in "restoring" for ever when its state could not be written, and a revocation whose commit could not be
/// applied was never acknowledged.
#[test]
fn a_write_that_fails_while_restoring_or_giving_back_is_made_up_for() {
    let faults = Faults {
        disk_errors: true,
        restarts: true,
        ..Faults::none()
    };
    survives(&counting().faults(faults), "abort", 20);
}

/// The answer to a heartbeat from before the rejoin made the member believe it owned nothing, while the group believed it
/// owned everything.
#[test]
fn lost_answers_of_heartbeats_leave_no_task_behind() {
    let faults = Faults {
        losses: true,
        ..Faults::none()
    };
    survives(&counting().faults(faults), "answer of a heartbeat lost", 10);
}

/// A heartbeat that arrives after its sender has given up may be answered with a task for nobody: seeds 3042133, 3044082, 3061553
/// and 3088206 stood still. The group is asked what it believes.
#[test]
fn an_answer_that_nobody_hears_leaves_no_task_behind() {
    let faults = Faults {
        losses: true,
        kills: true,
        restarts: true,
        ..Faults::none()
    };
    let simulator = counting().instances(3).faults(faults);
    survives(&simulator, "answer to a heartbeat that nobody waited for", 10);
    for seed in [3_042_133, 3_044_082, 3_061_553, 3_088_206] {
        let scenario = scenario(seed).unwrap();
        run_seed(&scenario, seed, &mut Tally::default()).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}

/// Where a copy of a task's state was kept, the task reads what the copy was behind, and no more: otherwise the run fails. The
/// mutant `CopyIsNotUsed` is this mistake.
#[test]
fn a_task_is_not_restored_from_the_beginning_where_its_state_was_copied() {
    let faults = Faults {
        kills: true,
        pauses: true,
        restarts: true,
        losses: true,
        ..Faults::none()
    };
    let simulator = counting().instances(3).standbys(1).faults(faults);
    survives(&simulator, "copy of a task's state taken over", 10);
    // What a takeover reads beyond its target was taken for read again.
    for seed in [5_044_814, 5_061_971, 5_092_691] {
        let scenario = scenario(seed).unwrap();
        run_seed(&scenario, seed, &mut Tally::default()).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
}

/// A thread that could not look up a topic in the middle of a record ended with an error.
#[test]
fn a_cluster_out_of_reach_ends_no_thread() {
    let faults = Faults {
        cut_offs: true,
        ..Faults::none()
    };
    survives(&counting().faults(faults), "cut off", 50);
}

/// Threads of one process numbered their restorations each for itself: one that gave a task back cancelled the restoration of
/// another thread's task, which was then never finished. The mutant `SharedTickets` is this mistake.
#[test]
fn a_restoration_is_cancelled_only_by_its_own_thread() {
    let config = StreamsConfig::new("app")
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .stream_threads(2)
        .record_cache_bytes(0);
    let records = (0..100).map(|n| (format!("k{}", n % 10), n.to_string()));
    let simulator = Simulator::new(config, topology(Application::RekeyedCount).unwrap())
        .instances(3)
        .topic("in", 4)
        .topic("out", 4)
        .records("in", StringSerde, StringSerde, records)
        .faults(Faults {
            kills: true,
            erased_disks: true,
            restarts: true,
            stalls: true,
            ..Faults::none()
        });
    survives(&simulator, "record restored", 1_000);
}

/// Whoever goes on after an orderly stop does nothing again.
#[test]
fn an_orderly_stop_commits_what_was_processed() {
    let faults = Faults {
        restarts: true,
        ..Faults::none()
    };
    let mut stops = 0;
    for seed in 0..60 {
        let mut scenario = scenario(seed).unwrap();
        scenario.simulator = scenario.simulator.faults(faults);
        let mut tally = Tally::default();
        run_seed(&scenario, seed, &mut tally).unwrap_or_else(|v| panic!("seed {seed}: {v}"));
        stops += tally.happened.get("stopped in order").copied().unwrap_or_default();
    }
    assert!(stops > 50, "only {stops} stops");
}

/// A producer that repeats by itself what ends a transaction, as librdkafka does, must not be used again afterwards: a late copy
/// of the offsets moved committed offsets back (seed 1 of the mutant `OffsetsAskedAgain`).
#[test]
fn offsets_that_were_sent_twice_never_move_back() {
    let faults = Faults {
        losses: true,
        ..Faults::none()
    };
    survives(&counting().faults(faults), "late offsets refused", 1);
}
