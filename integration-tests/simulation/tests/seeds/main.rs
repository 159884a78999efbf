//! Applications on a simulated cluster with kills, zombies, lost and late messages, coordinator moves, timeouts and
//! power cuts. `cargo xtask simulate` runs more seeds or replays one, and `cargo xtask mutants` checks that injected
//! bugs are detected.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a scenario fails by panicking"
)]

mod extended;
mod later_operators;
mod topic_rules;

use std::ops::Range;
use std::sync::OnceLock;

use millstream::prelude::*;
use millstream::testing::{Faults, Simulator};
use millstream_simulation::applications::{Application, topology};
use millstream_simulation::history::{Event, History, Record, RunHeader, Tampering, check};
use millstream_simulation::{
    Batch, CLASSIC_SEEDS, Totals,
    combinations::{Combination, Mode},
    history, lifecycle, run_batch, run_seed, scenario,
};

/// Asserts, once per process, that a seed always gives the same run. The other tests rely on this.
fn assert_seeds_are_deterministic() {
    static DONE: OnceLock<()> = OnceLock::new();
    DONE.get_or_init(|| {
        for seed in 0..20 {
            let [first, second] = [(); 2].map(|()| scenario(seed).unwrap().simulator.trace(seed).unwrap());
            assert!(!first.trace().unwrap().is_empty());
            assert!(first.trace() == second.trace(), "seed {seed} is not deterministic");
            assert_eq!(first.records("out"), second.records("out"));
            assert_eq!(first.observed(), second.observed());
        }
    });
}

#[test]
fn same_seed_produces_the_same_trace() {
    assert_seeds_are_deterministic();
    let [first, other] = [0, 1].map(|seed| scenario(0).unwrap().simulator.run(seed).unwrap().fingerprint());
    assert_ne!(first, other, "seeds differ");
}

fn run_without_failure(seeds: Range<u64>) -> Totals {
    assert_seeds_are_deterministic();
    let batch = Batch {
        seeds: seeds.clone(),
        threads: std::thread::available_parallelism().map_or(1, usize::from),
        stop_at_first: false,
    };
    let tally = run_batch(&batch, |_, _| {}, |_, _| {});
    let failures: Vec<String> = tally
        .failures
        .iter()
        .map(|(seed, (scenario, violation))| {
            format!("{scenario}: {violation}; replay: cargo xtask simulate --from {seed} --trace")
        })
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert_eq!(tally.runs, seeds.end - seeds.start);
    tally
}

// `cargo xtask test --all` runs at least ten times as many seeds with `simulate`, which also requires every kind of event.
#[test]
fn classic_group_seeds_have_no_loss_or_duplicates() {
    assert!(run_without_failure(CLASSIC_SEEDS..CLASSIC_SEEDS + 50).compared > 2_500);
}

#[test]
fn streams_group_seeds_have_no_loss_or_duplicates() {
    let tally = run_without_failure(0..100);
    assert!(tally.compared > 5_000);
    assert_eq!(tally.never_checked(), [], "invariants that were never checked");
}

#[test]
fn a_fenced_producer_recovers_without_waiting_for_a_timeout() {
    let mut tally = Totals::default();
    for seed in (0..20).chain(CLASSIC_SEEDS..CLASSIC_SEEDS + 20) {
        if let Some(fenced) = scenario(seed).unwrap().with_only_fencing() {
            run_seed(&fenced, seed, &mut tally).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
        }
    }
    assert!(tally.happened["producer fenced"] >= 20, "{:?}", tally.happened);
}

#[test]
fn lifecycle_events_cause_no_loss_or_duplicates() {
    assert!(run_without_failure(lifecycle::FIRST_SEED..lifecycle::FIRST_SEED + 40).compared > 0);
}

/// A reset commits offsets without a topic ID. The source topic is then recreated before the first regular commit.
#[test]
fn an_offset_without_a_topic_id_is_not_carried_over_to_a_recreated_topic() {
    for seed in [1_862, 7_140] {
        lifecycle::run(lifecycle::FIRST_SEED + seed, false).unwrap().unwrap();
    }
}

/// The state updater reads an offset that a reset has committed. It then stalls before it looks up the topic's ID.
#[test]
fn an_offset_without_a_topic_id_is_not_used_in_a_recreated_topic() {
    lifecycle::run(lifecycle::FIRST_SEED + 3_000_246, false)
        .unwrap()
        .unwrap();
}

/// The control thread stalls for 27 s while the stream thread keeps trying to commit.
#[test]
fn a_removed_member_waits_for_its_next_heartbeat_instead_of_stopping() {
    lifecycle::run(lifecycle::FIRST_SEED + 1_049_757, false)
        .unwrap()
        .unwrap();
}

#[test]
fn task_is_reopened_after_a_store_failure_during_creation() {
    for seed in [40_018_622, CLASSIC_SEEDS + 50_028_497] {
        assert!(run_without_failure(seed..seed + 1).compared > 0);
    }
}

#[test]
fn a_start_does_not_wait_for_the_open_transaction_of_another_instance() {
    let seed = CLASSIC_SEEDS + 50_012_687;
    assert!(run_without_failure(seed..seed + 1).compared > 0);
}

/// Tests the history checker. It must accept each recorded history of events, and reject it after any one `Tampering`.
#[test]
fn every_tampering_of_a_history_is_detected() {
    for tampering in Tampering::ALL {
        let mut tried = 0;
        for seed in 0..40 {
            let scenario = scenario(seed).unwrap();
            if !scenario.about.exactly_once || scenario.about.application != Application::Count {
                continue;
            }
            let run = scenario.simulator.run(seed).unwrap();
            let mut history = history(&scenario.about, run.observed(), run.happened());
            assert_eq!(check(&history).violations(), [], "seed {seed}");
            if tampering.tamper(&mut history) {
                let report = check(&history);
                let found = report.violations().iter().any(|v| v.invariant == tampering.violates());
                assert!(found, "seed {seed}, {tampering:?}: {:?}", report.violations());
                tried += 1;
            }
        }
        assert!(tried > 0, "{tampering:?} was never tried");
    }
}

#[test]
fn a_history_that_compares_nothing_fails() {
    let mut empty = History::new(RunHeader::new(Application::Relay, "nothing", true));
    assert!(check(&empty).verdict().unwrap_err().contains("nothing was compared"));
    empty.add(0, Event::Found(Record::new("in", 0, 0, Some(b"k"), Some(b"v"))));
    assert!(check(&empty).verdict().is_err());
}

fn counting() -> Simulator {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<String, String>("in")
        .group_by_key()
        .count()
        .to_stream()
        .to("out");
    let config = StreamsConfig::new("app")
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .record_cache_bytes(0);
    Simulator::new(config, builder.build().unwrap())
        .topic("in", 2)
        .topic("out", 2)
        .records(
            "in",
            StringSerde,
            StringSerde,
            (0..100).map(|n| (format!("k{}", n % 10), String::new())),
        )
}

/// Brokers expire an offset some time after its last commit, so an idle application must commit its offsets again.
#[test]
fn an_idle_application_commits_its_offsets_once_a_minute() {
    let config = StreamsConfig::new("app").processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    let idle = Simulator::new(config, topology(Application::RekeyedCount).unwrap())
        .instances(1)
        .topic("in", 2)
        .topic("out", 2);
    let run = idle.faults(Faults::none()).lasting(minutes(10)).run(0).unwrap();
    let commits = run.happened()["commit"];
    assert!(
        (9..=15).contains(&commits),
        "{commits} commits in {} ms",
        run.virtual_ms()
    );
}

/// Under at-least-once, a member may keep running briefly after its session has expired. Its last write can then follow
/// the new owner's write in the changelog. The new owner's row is then older than the changelog, but correct.
#[test]
fn at_least_once_row_may_be_older_than_a_zombies_changelog_write() {
    assert_seed_passes(10_081_840);
}

/// Regression test: a heartbeat omitted a task that the thread was about to start, and the heartbeat's outcome was
/// unknown. Two members then owned the task, which caused duplicates under exactly-once.
#[test]
fn task_being_acquired_is_not_assigned_to_another_member() {
    [3_025_614, 3_028_578, 3_050_860, 3_072_812]
        .into_iter()
        .for_each(assert_seed_passes);
}

fn assert_seed_passes(seed: u64) {
    let scenario = scenario(seed).unwrap();
    run_seed(&scenario, seed, &mut Totals::default()).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
}

/// Regression test: a zombie resumed, produced a few results, and found the rest of its input purged. It discarded its
/// input positions. Its transaction thus had no offsets, so it was not fenced. A count went from 24 to 2.
#[test]
fn a_zombie_is_fenced_even_if_its_remaining_input_was_purged() {
    assert_seed_passes(529_364);
}

/// Regression test: under at-least-once, a member kept unsent counts while a broker was unreachable. It wrote them long
/// after it had lost the task, and so after the counts of the new owner.
#[test]
fn lost_task_discards_its_pending_output() {
    assert_seed_passes(152_561);
}

#[test]
fn failed_watch_ends_the_run_with_its_message() {
    let simulator = counting()
        .faults(Faults::none())
        .watch("out", || |_| Err("not this one".into()));
    let failure = simulator.run(1).unwrap_err();
    assert!(failure.violation().ends_with("not this one"), "{failure}");
    assert_eq!(failure.seed(), 1);
}

#[test]
fn unsupported_settings_are_rejected_with_a_message() {
    let refused = |simulator: Simulator| simulator.run(0).unwrap_err().violation().to_owned();
    assert!(refused(counting().instances(0)).contains("at least one instance"));
    assert!(refused(counting().standbys(2)).contains("an instance of its own"));
    assert!(refused(counting().lasting(std::time::Duration::ZERO)).contains("`lasting` is zero"));
    assert!(refused(counting().topic("x", 0)).contains("at least one partition"));
    let nowhere = [("k".to_owned(), "v".to_owned())];
    assert!(refused(counting().records("nowhere", StringSerde, StringSerde, nowhere)).contains("no such topic"));
    assert!(refused(counting().watch("nowhere", || |_| Ok(()))).contains("no such topic"));
}

#[test]
fn a_topology_that_fails_ends_the_run() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<String, String>("in")
        .try_map_values(|v| v.parse::<i64>())
        .to("out");
    let config = StreamsConfig::new("app").processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    let records = [("k".to_owned(), "no number".to_owned())];
    let failure = Simulator::new(config, builder.build().unwrap())
        .faults(Faults::none())
        .topic("in", 1)
        .topic("out", 1)
        .records("in", StringSerde, StringSerde, records)
        .run(0)
        .unwrap_err();
    assert!(failure.violation().contains("stopped because of an error"), "{failure}");
}

fn combinations_pass(mode: Mode, seeds: Range<u64>) {
    let tally = run_without_failure(mode.first_seed() + seeds.start..mode.first_seed() + seeds.end);
    // A final table has only a few rows.
    let per_seed = if mode == Mode::Backfill { 1 } else { 10 };
    let expected = per_seed * (seeds.end - seeds.start);
    assert!(tally.compared > expected, "only {} results", tally.compared);
}

#[test]
fn ordered_combinations_equal_the_model() {
    combinations_pass(Mode::Ordered, 0..80);
}

#[test]
fn a_merge_with_misplaced_records_keeps_the_order_of_each_key() {
    run_without_failure(4_329_327_035_188..4_329_327_035_189);
    run_without_failure(4_329_327_036_634..4_329_327_036_635);
}

#[test]
fn an_input_precedes_its_own_results_in_a_repartition_topic() {
    run_without_failure(4_329_327_036_164..4_329_327_036_165);
    run_without_failure(4_329_327_036_928..4_329_327_036_929);
}

/// Under at-least-once, an instance of the new version joins while another one records a change that needs a full stop.
#[test]
fn a_start_that_another_has_overtaken_succeeds_when_repeated() {
    let tally = run_without_failure(3_985_729_653_424..3_985_729_653_425);
    assert_eq!(tally.happened["failed and was started again"], 1);
}

/// Runs a seed whose topology can change with a new operator in the generator.
fn run_with_operator(seed: u64, operator: &str) {
    let combination = Combination::with_operator(seed, operator).expect("the seed should still draw the operator");
    if let Err(violation) = combination.run(false) {
        panic!("{violation}");
    }
}

#[test]
fn ties_reach_the_ids_of_deduplicate_in_the_order_of_their_partitions() {
    run_with_operator(4_329_327_045_619, "deduplicate across keys");
}

#[test]
fn a_source_that_is_processed_on_its_own_expires_no_row_of_another() {
    run_with_operator(4_329_327_040_544, "sinks of one topic");
}

#[test]
fn overdue_timers_fire_between_the_responses_that_a_foreign_key_join_has_held() {
    run_with_operator(4_329_327_058_538, "foreign-key join");
}

#[test]
fn ties_of_deduplicate_precede_those_of_a_foreign_key_join() {
    run_with_operator(4_269_197_494_972, "foreign-key join");
}

#[test]
fn tied_updates_of_a_foreign_table_arrive_in_the_order_of_their_partitions() {
    run_with_operator(4_329_327_038_234, "foreign-key join");
}

#[test]
fn the_foreign_table_of_a_join_has_no_part_in_the_lanes_of_the_other() {
    run_with_operator(4_329_327_055_462, "foreign-key join");
}

#[test]
fn exact_combinations_are_rejected_or_equal_the_model() {
    let first = Mode::Exact.first_seed();
    let tally = run_without_failure(first..first + 30);
    assert!(tally.compared > 300, "only {} results", tally.compared);
    assert!(tally.happened.contains_key("input of an aborted transaction"));
    for outcome in ["ran unedited", "ran after an edit", "edit: repartition the source"] {
        assert!(tally.outcomes.contains_key(outcome), "{:?}", tally.outcomes);
    }
}

#[test]
fn exact_combinations_equal_the_test_driver_with_any_partition_count() {
    combinations_pass(Mode::Partitions, 0..12);
}

#[test]
fn shuffled_and_lagging_input_gives_the_results_of_the_sorted_input() {
    let first = Mode::Sorted.first_seed();
    let tally = run_without_failure(first..first + 22);
    assert!(tally.compared > 300, "only {} results", tally.compared);
    assert!(tally.happened["record out of order"] > 0);
    for outcome in [
        "a lag above twice max_delay",
        "a source without a bound",
        "replay",
        "warm start",
        "bound changed",
        "fast clock",
        "long pauses",
        "records later than the bound",
        "tombstone_time",
    ] {
        let outcome = format!("sorted: {outcome}");
        assert!(tally.outcomes.contains_key(&outcome), "{outcome}: {:?}", tally.outcomes);
    }
}

#[test]
fn drawing_ends_if_a_foreign_key_join_closes_a_cycle() {
    assert!(millstream_simulation::combinations::Combination::of(Mode::Sorted.first_seed() + 1_394).is_some());
}

#[test]
fn a_sorted_partition_stays_active_at_its_bound_and_after_a_restart() {
    let tally = run_without_failure(4_269_197_492_457..4_269_197_492_458);
    assert!(tally.happened.contains_key("version promoted"));
}

#[test]
fn an_undeclared_hold_before_any_part_of_a_cogroup_with_a_ttl_is_reported() {
    for seed in [4_269_197_512_336, 4_269_197_512_477] {
        let tally = run_without_failure(seed..seed + 1);
        assert!(
            tally.outcomes.contains_key("edit: declare the hold"),
            "{:?}",
            tally.outcomes
        );
    }
}

#[test]
fn a_sorted_source_that_restarts_in_a_promotion_takes_no_record_after_its_seal() {
    let tally = run_without_failure(4_269_197_517_231..4_269_197_517_232);
    assert!(tally.happened.contains_key("version promoted"));
}

#[test]
fn a_start_that_is_cut_off_continues_when_the_faults_end() {
    let tally = run_without_failure(4_269_197_503_281..4_269_197_503_282);
    assert!(tally.happened.contains_key("admin request without response"));
}

#[test]
fn the_first_record_of_a_partition_that_is_always_ahead_counts_for_the_bound() {
    run_without_failure(4_269_197_499_743..4_269_197_499_744);
}

#[test]
fn a_sorted_partition_is_not_idle_because_its_records_are_taken_late() {
    run_without_failure(4_269_197_495_224..4_269_197_495_225);
    run_without_failure(4_269_197_496_644..4_269_197_496_645);
}

#[test]
fn a_fast_record_after_a_snapshot_makes_its_partition_active() {
    run_without_failure(4_269_197_495_185..4_269_197_495_186);
}

#[test]
fn scores_keep_their_order_when_they_have_decayed_to_zero() {
    run_without_failure(4_269_197_495_475..4_269_197_495_476);
}

#[test]
fn a_promotion_repeats_no_row_whose_last_record_expires_meanwhile() {
    run_without_failure(12_094_627_906_727..12_094_627_906_728);
}

#[test]
fn a_zombie_reports_no_loss_of_input_that_its_successor_has_processed() {
    run_without_failure(12_094_627_906_334..12_094_627_906_335);
}

#[test]
fn replays_equal_the_ordered_live_run() {
    combinations_pass(Mode::Replay, 0..24);
}

fn driver_equals_a_replay(seeds: u64) {
    let compared = millstream_simulation::combinations::compare_driver_with_replay(0..seeds);
    let (rows, cycles) = compared.unwrap_or_else(|difference| panic!("{difference}"));
    assert!(
        rows > 10 * seeds && cycles > seeds / 300,
        "{rows} rows, {cycles} cycles"
    );
}

#[test]
fn the_test_driver_equals_a_replay() {
    driver_equals_a_replay(300);
}

#[test]
fn at_least_once_combinations_lose_no_input() {
    combinations_pass(Mode::AtLeastOnce, 0..40);
}

#[test]
fn unordered_single_partition_combinations_converge_to_the_model() {
    combinations_pass(Mode::Unordered, 0..50);
}

#[test]
fn operators_added_to_tables_converge_to_the_model() {
    // Seeds 326 and 334 fail if the clock of a newly ordered partition does not start at its partition time.
    combinations_pass(Mode::Backfill, 280..350);
}

#[test]
fn random_changes_are_rejected_or_give_the_results_of_the_model() {
    let first = Mode::Changes.first_seed();
    let tally = run_without_failure(first..first + 40);
    for event in ["deployment accepted", "deployment rejected", "rolling restart"] {
        assert!(tally.happened.contains_key(event), "no {event}");
    }
}

#[test]
fn results_match_the_model_after_moving_to_more_partitions() {
    let first = Mode::Moves.first_seed();
    let tally = run_without_failure(first..first + 12);
    for event in [
        "state moved to a multiple",
        "state moved to a count that is no multiple",
        "move killed",
    ] {
        assert!(tally.happened.contains_key(event), "no {event}");
    }
}

#[test]
fn results_match_the_model_of_the_version_that_is_live() {
    let first = Mode::Versions.first_seed();
    let tally = run_without_failure(first..first + 3);
    for event in ["version promoted", "version rolled back"] {
        assert!(tally.happened.contains_key(event), "no {event}");
    }
}

#[test]
fn a_drained_task_that_is_reopened_does_not_stall_a_forced_promotion() {
    run_without_failure(4_294_967_296_652..4_294_967_296_653);
}

#[test]
fn a_forced_promotion_repeats_nothing_from_before_the_last_switch() {
    run_without_failure(4_294_967_296_468..4_294_967_296_469);
    run_without_failure(4_294_967_300_927..4_294_967_300_928);
}

#[test]
fn aborted_input_does_not_move_a_version_beyond_its_successor() {
    run_without_failure(4_294_967_300_585..4_294_967_300_586);
}

#[test]
fn a_repartition_partition_with_only_markers_does_not_prevent_a_move() {
    run_without_failure(3_710_851_746_376..3_710_851_746_377);
}

#[test]
fn replayed_rows_do_not_overtake_a_resent_subscription() {
    run_without_failure(3_435_973_845_572..3_435_973_845_573);
}

#[test]
fn a_foreign_key_result_does_not_see_a_suppressed_update_of_its_own_table() {
    run_without_failure(3_435_974_757_033..3_435_974_757_034);
}

#[test]
fn a_rollback_is_compared_with_a_version_that_has_only_just_started() {
    run_without_failure(3_985_729_653_275..3_985_729_653_276);
}

#[test]
fn the_previous_version_starts_after_a_rejected_aggregation() {
    run_without_failure(3_985_729_650_708..3_985_729_650_709);
}

#[test]
fn enabled_ordering_reaches_a_timestamp_that_is_ahead_of_the_wall_clock() {
    run_without_failure(3_985_729_652_290..3_985_729_652_291);
}

#[test]
fn a_discarded_store_returns_although_its_first_start_is_interrupted() {
    run_without_failure(3_985_729_651_718..3_985_729_651_719);
}

#[test]
fn a_promotion_that_another_instance_has_cancelled_stops_no_instance() {
    run_without_failure(4_269_197_494_671..4_269_197_494_672);
}

#[test]
fn a_simulation_waits_for_the_lists_that_a_task_sends_again_after_a_crash() {
    run_without_failure(3_573_412_792_705..3_573_412_792_706);
}

#[test]
fn a_journal_puts_a_topic_that_is_only_copied_on_the_clock() {
    run_without_failure(4_294_967_298_374..4_294_967_298_375);
}

#[test]
fn a_simulation_ends_despite_endless_markers_or_a_source_with_a_slow_clock() {
    for seed in [7_696_581_395_076, 8_796_093_025_365, 8_796_093_023_559] {
        run_without_failure(seed..seed + 1);
    }
}

#[test]
fn retries_get_their_replies_after_the_clock_jumps_by_more_than_an_hour() {
    run_without_failure(8_796_093_038_178..8_796_093_038_179);
}

#[test]
fn warm_starts_equal_one_uninterrupted_run() {
    combinations_pass(Mode::History, 0..8);
}

#[test]
fn operators_equal_their_models() {
    // In these seeds of `rolling`, an instance restarts while its at-least-once writes are in flight.
    let late_writes = [5_106, 5_764];
    // These have another event time for a few records of an expired source, a late record or a timer that a dead version
    // has not reached, an output that loses its records during a promotion, and an event time that first differs during one.
    // In 204, the journal has lost a record whose call is in doubt. In 206, the follower lags in a source of both versions.
    // In 3,420, the event times differ only before the first marker of a journal.
    let promotions = [48, 198, 1_099, 697, 1_243, 204, 206, 3_420];
    for suite in millstream_simulation::operators::SUITES {
        let known = match suite.name {
            "rolling" => &late_writes[..],
            "promotions" => &promotions,
            _ => &[],
        };
        for seed in (0..12).chain(known.iter().copied()).map(|n| suite.first_seed() + n) {
            suite
                .run(seed, false)
                .unwrap_or_else(|violation| panic!("{}: {violation}", suite.name));
        }
    }
}
