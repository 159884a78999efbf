//! Tests versioned global tables, with which every run joins a record with the same version. Payments are joined with a
//! table of rules. A rule takes effect at its stated time, but no sooner than the *lead time* after it was written.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod support;

use std::{collections::BTreeMap, path::Path};

use millstream::{
    internal::Stage,
    prelude::*,
    testing::{Faults, Run, Simulator},
};
use support::{RawWriter, caught_up_app, close};

const LEAD_MS: i64 = 1_000;

/// A rule is a JSON pair: a limit, and the time from which it is meant to apply.
type Rule = (i64, i64);

fn rules() -> Consumed<String, Rule> {
    let rules = Consumed::topic("rules")
        .value_serde(json())
        .event_time(|rule: &Rule| rule.1);
    rules.on_error(LogAndContinue).dead_letters("bad-rules")
}

/// Builds a topology that writes `<limit>@<time the rule took effect>` for each payment in the stream from `prepare`.
fn topology_with(prepare: impl FnOnce(&StreamsBuilder) -> KStream<i64, i64>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let rules = builder.versioned_global_table_with(rules(), seconds(1), Materialized::named("limits"));
    let describe = |_: &i64, rule: Option<&ValueAndTimestamp<Rule>>| match rule {
        Some(rule) => format!("{}@{}", rule.value.0, rule.timestamp),
        None => "none".to_owned(),
    };
    let decisions = prepare(&builder).left_join_global(&rules.with_timestamps(), |_, _| "limit".to_owned(), describe);
    decisions.to("out");
    builder.build().unwrap()
}

fn topology() -> Topology {
    topology_with(|builder| builder.stream("payments"))
}

/// Pipes `rules`, each `(Kafka timestamp, JSON or tombstone)`, and then payments at `times`. Returns the join results.
fn decisions(rules: &[(i64, Option<&str>)], times: &[i64]) -> Vec<String> {
    let driver = TopologyTestDriver::new(&topology()).unwrap();
    for (written, rule) in rules {
        let rule = rule.map(str::to_owned);
        driver.pipe_at("rules", "limit".to_owned(), rule, *written).unwrap();
    }
    for time in times {
        driver.pipe_at("payments", 0i64, 0i64, *time).unwrap();
    }
    let results = driver.read::<i64, String>("out").unwrap();
    results.into_iter().map(|(_, decision)| decision).collect()
}

#[test]
fn a_version_takes_effect_at_its_stated_time_but_not_before_the_lead_time() {
    let rules = [
        (0, Some("[1,0]")),
        (10_000, Some("[2,50000]")),
        (20_000, Some("[3,5000]")),
    ];
    let found = decisions(&rules, &[999, 1_000, 20_999, 21_000, 49_999, 50_000]);
    assert_eq!(found, ["none", "1@1000", "1@1000", "3@21000", "3@21000", "2@50000"]);
}

#[test]
fn corrupt_and_absurd_rules_leave_the_previous_version_in_force() {
    let never = format!("[3,{}]", i64::MAX);
    let rules = [
        (0, Some("[1,-5]")),
        (10, Some("[2,")),
        (20, Some(&*never)),
        (9_000, None),
    ];
    assert_eq!(decisions(&rules, &[5_000, 9_999, 10_000]), ["1@1000", "1@1000", "none"]);
}

#[test]
fn settings_that_cannot_apply_are_rejected() {
    let error = |consumed: Consumed<String, Rule>, lead, materialized| {
        let builder = StreamsBuilder::like_kafka_streams();
        builder.versioned_global_table_with(consumed, lead, materialized);
        builder.build().unwrap_err().to_string()
    };
    let named = || Materialized::<String, Rule>::named("limits");
    assert!(error(rules(), millis(999), named()).contains("at least one second"));
    assert!(error(rules(), seconds(1), named().versioned(hours(1))).contains("keeps all versions"));
    let by_clock = rules().timestamps(TimestampExtractor::WallClock);
    assert!(error(by_clock, seconds(1), named()).contains("its own record"));
}

fn simulator(config: StreamsConfig, topology: Topology) -> Simulator {
    let simulator = Simulator::new(config, topology)
        .topic("rules", support::PARTITIONS)
        .topic("bad-rules", 1);
    simulator.topic("payments", 2).topic("out", 2)
}

fn exactly_once() -> StreamsConfig {
    StreamsConfig::new("app").processing_guarantee(ProcessingGuarantee::ExactlyOnce)
}

fn script(topology: Topology, script: impl FnOnce(&mut Stage<'_>)) {
    let simulator = simulator(exactly_once(), topology).instances(2).faults(Faults::none());
    let ran = simulator.script(1, false, |stage| {
        stage.advance(seconds(20))?;
        script(stage);
        Ok(())
    });
    ran.unwrap();
}

fn write_rule(cluster: &MemoryCluster, rule: &str) {
    cluster
        .write("rules", StringSerde, StringSerde, [("limit", rule)])
        .unwrap();
}

fn limits(cluster: &MemoryCluster) -> Vec<String> {
    let decisions = cluster.read("out", I64Serde, StringSerde).unwrap().into_iter();
    decisions
        .map(|(_, text)| text.split('@').next().unwrap().to_owned())
        .collect()
}

/// Writes a rule with the limit 1. Returns the rule's Kafka timestamp, which is the cluster's current time.
fn write_first_rule(cluster: &MemoryCluster) -> i64 {
    write_rule(cluster, "[1,0]");
    let mut now = -1;
    let isolation = millstream::cluster::Isolation::ReadUncommitted;
    support::visit_records(cluster, "rules", isolation, |record| now = record.timestamp);
    now
}

fn pay_at(cluster: &MemoryCluster, time: i64) {
    support::write_numbers(cluster, "payments", [(0, 0, time)]);
}

#[test]
fn only_records_with_future_timestamps_wait_for_the_global_table() {
    let merged = |builder: &StreamsBuilder| builder.stream(Consumed::<i64, i64>::topics(["payments", "other"]));
    let ordered = |builder: &StreamsBuilder| {
        builder.event_time(EventTime::ordered().slack(hours(1)));
        builder.stream::<i64, i64>("payments")
    };
    for topology in [topology(), topology_with(merged), topology_with(ordered)] {
        let simulator = simulator(exactly_once(), topology).topic("other", 2).instances(1);
        let ran = simulator.faults(Faults::none()).script(1, false, |stage| {
            stage.advance(seconds(20))?;
            let now = write_first_rule(stage.cluster());
            stage.advance(seconds(5))?;
            pay_at(stage.cluster(), now + 5_000);
            stage.advance(millis(300))?;
            assert_eq!(limits(stage.cluster()), ["1"]);
            pay_at(stage.cluster(), now + 15_000);
            stage.advance(seconds(5))?;
            write_rule(stage.cluster(), "[2,0]");
            stage.advance(seconds(6))?;
            assert_eq!(limits(stage.cluster()), ["1", "2"]);
            Ok(())
        });
        ran.unwrap();
    }
}

#[test]
fn records_wait_for_a_rule_in_an_open_transaction_in_a_new_partition() {
    script(topology(), |stage| {
        stage
            .cluster()
            .add_partitions("rules", support::PARTITIONS + 1)
            .unwrap();
        let mut editor = RawWriter::in_transaction(stage.cluster(), "rules", minutes(1));
        editor.send(support::PARTITIONS, Some(b"limit"), Some(b"[7,0]"), None);
        editor.flush();
        stage.advance(seconds(3)).unwrap();
        stage.cluster().write("payments", I64Serde, I64Serde, [(0, 0)]).unwrap();
        stage.advance(seconds(3)).unwrap();
        assert!(limits(stage.cluster()).is_empty());
        editor.commit();
        stage.advance(seconds(3)).unwrap();
        assert_eq!(limits(stage.cluster()), ["7"]);
    });
}

#[test]
fn a_corrupt_rule_is_one_dead_letter_for_all_instances_and_restarts() {
    script(topology(), |stage| {
        write_rule(stage.cluster(), "[1,0]");
        for (bad, count) in [("first", 1), ("second", 2)] {
            write_rule(stage.cluster(), bad);
            stage.advance(seconds(5)).unwrap();
            for instance in 0..2 {
                stage.stop(instance, true);
                stage.advance(seconds(1)).unwrap();
                stage.start(instance, &topology());
            }
            stage.cluster().write("payments", I64Serde, I64Serde, [(0, 0)]).unwrap();
            stage.advance(seconds(60)).unwrap();
            let letters = stage.cluster().read("bad-rules", StringSerde, StringSerde).unwrap();
            assert_eq!((letters.len(), &*letters[count - 1].1), (count, bad));
            assert_eq!(limits(stage.cluster()), vec!["1"; count]);
        }
    });
}

/// Checks that each payment was joined with the rule in force at its time. Returns the number of distinct results.
fn assert_joined_with_rule_in_force(run: &Run, is_eos: bool) -> usize {
    let parse = |bytes: &Option<Vec<u8>>| json::<Rule>().deserialize(bytes.as_deref()?).ok();
    let version = |r: &millstream::testing::SeenRecord| {
        parse(&r.value).map(|(limit, from)| (from.max(r.timestamp + LEAD_MS), limit))
    };
    let versions: BTreeMap<i64, i64> = run.records("rules").iter().filter_map(version).collect();
    let mut used = std::collections::BTreeSet::new();
    for record in run.records("out") {
        let in_force = versions.range(..=record.timestamp).next_back();
        let expected = in_force.map_or("none".to_owned(), |(from, limit)| format!("{limit}@{from}"));
        assert_eq!(
            record.value.as_deref(),
            Some(expected.as_bytes()),
            "seed {}",
            run.seed()
        );
        used.insert(expected);
    }
    let (decided, paid) = (run.records("out").len(), run.records("payments").len());
    assert!(decided == paid || (decided > paid && !is_eos), "seed {}", run.seed());
    let corrupt = run.records("rules").iter().filter(|r| parse(&r.value).is_none());
    let letters = run.records("bad-rules");
    corrupt.for_each(|rule| assert!(letters.iter().any(|letter| letter.value == rule.value)));
    used.len()
}

/// Set the environment variable `SEEDS` to run more than 12 simulations.
#[test]
fn with_faults_each_record_is_joined_with_the_version_of_its_time() {
    let seeds = std::env::var("SEEDS").map_or(12, |seeds| seeds.parse().unwrap());
    let mut versions = 0;
    for seed in 0..seeds {
        let is_eos = seed % 4 != 3;
        let config = match is_eos {
            true => exactly_once(),
            false => StreamsConfig::new("app")
                .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
                .read_committed(true)
                .commit_interval(millis(200)),
        };
        let protocol = [GroupProtocol::Streams, GroupProtocol::Classic][seed as usize / 3 % 2];
        let topology = topology_with(|builder| match (builder.stream::<i64, i64>("payments"), seed % 3) {
            (payments, 0) => payments,
            (payments, 1) => payments.select_key(|key, _| key + 1).repartition(),
            (payments, _) => payments.map_values_async(
                |call: Call<i64, i64>| async move { Ok::<_, BoxError>(call.value) },
                Async::named("call").retries(3),
            ),
        });
        let rule = |n: i64| {
            (
                "limit".to_owned(),
                if n % 7 == 3 {
                    format!("bad {n}")
                } else {
                    format!("[{n},0]")
                },
            )
        };
        let mut faults = Faults::all();
        faults.clock_jumps = false;
        let simulator = simulator(config.group_protocol(protocol).commit_when_idle(seed % 5 < 2), topology)
            .instances(2)
            .faults(faults)
            .restart_after(|error| error.to_string().contains("global"))
            .records("rules", StringSerde, StringSerde, (0..20).map(rule))
            .records("payments", I64Serde, I64Serde, (0..100).map(|n| (n, n)));
        let run = simulator.run(seed).unwrap_or_else(|failure| panic!("{failure}"));
        versions += assert_joined_with_rule_in_force(&run, is_eos);
    }
    assert!(versions as u64 > 2 * seeds);
}

/// Counts the payments by limit, in a store with a generated name.
fn counting(is_versioned: bool) -> (Topology, Queryable<String, Rule>) {
    let builder = StreamsBuilder::like_kafka_streams();
    let rules = match is_versioned {
        true => builder.versioned_global_table(rules(), seconds(1)),
        false => builder.global_table(rules()),
    };
    let payments = builder.stream::<i64, i64>("payments");
    let limits = payments.join_global(&rules, |_, _| "limit".to_owned(), |_, rule| rule.0);
    limits.group_by(|_, limit| *limit).count().to_stream().to("counts");
    (builder.build().unwrap(), rules.queryable())
}

async fn start(cluster: &MemoryCluster, dir: &Path, topology: Topology) -> KafkaStreams {
    let app = KafkaStreams::with_config(exactly_once().state_dir(dir));
    caught_up_app(app, cluster, topology).await
}

#[tokio::test(flavor = "multi_thread")]
async fn versioning_can_be_switched_on_and_off_and_versions_can_be_queried() {
    support::log::start_capture();
    let (cluster, dir) = (MemoryCluster::new(), tempfile::tempdir().unwrap());
    cluster.create_topics(&["payments", "counts", "bad-rules"], 1).unwrap();
    cluster
        .create_topic("rules", 1, &[("cleanup.policy", "compact")])
        .unwrap();
    let mut rules = cluster.writer("rules", StringSerde, StringSerde).unwrap();
    for (rule, written) in [("[1,0]", 1_000), ("[2,0]", 5_000)] {
        rules.send_at("limit", rule, written).unwrap();
    }
    rules.flush().unwrap();
    for is_versioned in [false, true, false] {
        pay_at(&cluster, 3_000);
        let (topology, table) = counting(is_versioned);
        let app = start(&cluster, dir.path(), topology).await;
        if is_versioned {
            let (store, key) = (app.local(&table).unwrap(), "limit".to_owned());
            let version = store.get_as_of(&key, 3_000).unwrap().value.unwrap();
            assert_eq!((version.value.0, version.valid_from), (1, 2_000));
            assert_eq!(store.history(&key, 0, i64::MAX).unwrap().value.len(), 2);
        }
        close(app).await;
    }
    assert_eq!(
        cluster.read("counts", I64Serde, I64Serde).unwrap(),
        [(2, 1), (1, 1), (2, 2)]
    );
    assert!(support::log::captured().contains("has cleanup.policy=compact, so compaction removes earlier versions"));
}
