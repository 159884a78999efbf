//! Sweeps of many seeds with selected faults. They run in `cargo xtask test --all`.

use super::*;

/// Without faults, each application's output must equal its *reference fold*, the output computed from the input alone.
#[test]
fn every_application_matches_its_fold_without_faults() {
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..150 {
        let mut scenario = scenario(seed).unwrap();
        scenario.simulator = scenario.simulator.faults(Faults::none());
        let report = run_seed(&scenario, seed, &mut Totals::default()).unwrap_or_else(|v| panic!("seed {seed}: {v}"));
        assert!(report.compared_records() > 0);
        seen.insert(scenario.about.application);
    }
    assert_eq!(seen.len(), Application::ALL.len());
}

/// Runs 60 seeds, and asserts that their output is complete and that `event` happened at least `at_least` times.
fn assert_survives(simulator: &Simulator, event: &str, at_least: u64) {
    let mut happened = 0;
    for seed in 0..60 {
        let run = simulator.run(seed).unwrap_or_else(|failure| panic!("{failure}"));
        assert_eq!(run.records("out").len(), 100, "seed {seed}");
        happened += run.happened().get(event).copied().unwrap_or_default();
    }
    assert!(happened >= at_least, "{event}: only {happened} times");
}

/// Regression test for two bugs. A task restored forever if its state could not be written. A revocation was never
/// acknowledged if its commit could not be written to the local database.
#[test]
fn task_recovers_from_a_failed_write_during_restoration_or_revocation() {
    let faults = Faults {
        disk_errors: true,
        restarts: true,
        ..Faults::none()
    };
    assert_survives(&counting().faults(faults), "abort", 20);
}

/// Regression test: a member rejoined, and then received the response to an earlier heartbeat. It then owned no tasks,
/// although the coordinator had assigned all tasks to it.
#[test]
fn lost_heartbeat_responses_leave_no_task_unassigned() {
    let faults = Faults {
        losses: true,
        ..Faults::none()
    };
    assert_survives(&counting().faults(faults), "response to a heartbeat lost", 10);
}

/// A heartbeat may reach the coordinator after the member has stopped waiting. The assignment in its response is then
/// lost, which stalled the four seeds below. The member therefore verifies its assignment with the coordinator.
#[test]
fn response_to_a_timed_out_heartbeat_leaves_no_task_unassigned() {
    let faults = Faults {
        losses: true,
        kills: true,
        restarts: true,
        ..Faults::none()
    };
    let simulator = counting().instances(3).faults(faults);
    assert_survives(&simulator, "response to an abandoned heartbeat", 10);
    for seed in [3_042_133, 3_044_082, 3_061_553, 3_088_206] {
        assert_seed_passes(seed);
    }
}

/// A task that is promoted from a standby replica must restore only the records that the replica has not read yet. The
/// injected bug `CopyIsNotUsed` violates this.
#[test]
fn promoted_standby_restores_only_its_lag() {
    let faults = Faults {
        kills: true,
        pauses: true,
        restarts: true,
        losses: true,
        ..Faults::none()
    };
    // The default fault period promotes too few standby replicas.
    let simulator = counting().instances(3).standbys(1).faults(faults).lasting(seconds(60));
    assert_survives(&simulator, "copy of a task's state taken over", 10);
    // Regression seeds: a promoted task read past its target offset, and those records counted as restored twice.
    for seed in [5_044_814, 5_061_971, 5_092_691] {
        assert_seed_passes(seed);
    }
}

/// Regression test: a thread failed if a topic lookup did not succeed while it processed a record.
#[test]
fn threads_survive_an_unreachable_cluster() {
    let faults = Faults {
        cut_offs: true,
        ..Faults::none()
    };
    assert_survives(&counting().faults(faults), "cut off", 50);
}

/// Regression test: each thread numbered its restorations independently, so revoking a task could cancel the
/// restoration of another thread's task, which then never finished. The injected bug `SharedTickets` reproduces this.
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
    assert_survives(&simulator, "record restored", 1_000);
}

/// After a clean shutdown, the next owner repeats no work.
#[test]
fn clean_shutdown_commits_all_processed_records() {
    let faults = Faults {
        restarts: true,
        ..Faults::none()
    };
    let mut stops = 0;
    for seed in 0..60 {
        let mut scenario = scenario(seed).unwrap();
        scenario.simulator = scenario.simulator.faults(faults);
        let mut tally = Totals::default();
        run_seed(&scenario, seed, &mut tally).unwrap_or_else(|v| panic!("seed {seed}: {v}"));
        stops += tally.happened.get("stopped in order").copied().unwrap_or_default();
    }
    assert!(stops > 50, "only {stops} stops");
}

/// A producer that internally retries the end of a transaction, as librdkafka does, must not be reused. Otherwise a
/// delayed duplicate of its offset commit can move the offsets back (seed 1 with the injected bug `OffsetsAskedAgain`).
#[test]
fn committed_offsets_never_decrease_after_a_retried_commit() {
    let faults = Faults {
        losses: true,
        ..Faults::none()
    };
    assert_survives(&counting().faults(faults), "late offsets refused", 1);
}

// `simulate` also runs the seeds of the next two tests, but without debug assertions.
#[test]
fn further_combinations_equal_the_model() {
    combinations_pass(Mode::Ordered, 80..250);
    combinations_pass(Mode::AtLeastOnce, 40..100);
    combinations_pass(Mode::Backfill, 0..280);
}

#[test]
fn changes_with_exact_topologies_are_rejected_or_give_the_results_of_the_model() {
    let first = Mode::Changes.first_seed();
    let verdicts = run_without_failure(first + 300..first + 400).verdicts;
    for kind in ["both versions exact()", "to exact(), or back"] {
        assert!(verdicts.get(kind)[0] > 0, "{verdicts}");
    }
}

#[test]
fn simultaneous_changes_are_rejected_or_give_the_results_of_the_model() {
    let first = Mode::Changes.first_seed();
    let verdicts = run_without_failure(first + 40..first + 300).verdicts;
    for kind in [
        "3 changes",
        "key encoding, same partitions",
        "key encoding, other partitions, unordered",
        "store discarded with Always",
        "store discarded with its changelog",
    ] {
        let [accepted, _] = verdicts.get(kind);
        assert!(accepted > 0, "{kind}: {verdicts}");
    }
    let [_, rejected] = verdicts.get("key encoding, other partitions, ordered");
    assert!(rejected > 0, "{verdicts}");
}

#[test]
fn further_lifecycle_events_cause_no_loss_or_duplicates() {
    assert!(run_without_failure(lifecycle::FIRST_SEED + 40..lifecycle::FIRST_SEED + 100).compared > 0);
}

#[test]
fn the_test_driver_equals_a_replay() {
    super::driver_equals_a_replay(5_000);
}
