//! Tests replay and warm start, each combined with versioned global tables, per-source error handlers, and requests.

use std::time::UNIX_EPOCH;

use millstream::{
    Error, ErrorKind,
    cluster::Isolation,
    prelude::*,
    replay::{Input, InputError, MemoryInput, MemoryOutput, Replay, Row, RowOrder},
};

use crate::support::{
    self, PARTITIONS, TIMEOUT, caught_up_app, close, cluster_with, drain, exactly_once_app, run_app, start_app,
    write_numbers,
};

fn application(dir: &tempfile::TempDir) -> KafkaStreamsBuilder {
    exactly_once_app("app", dir.path(), millis(20))
}

fn an_hour_ago() -> i64 {
    (UNIX_EPOCH.elapsed().unwrap().as_secs() as i64 - 3_600) * 1_000
}

fn read(cluster: &MemoryCluster, topic: &str) -> Vec<(i64, i64)> {
    let mut pairs = cluster.read(topic, I64Serde, I64Serde).unwrap();
    pairs.sort_unstable();
    pairs
}

fn take_rows(output: &MemoryOutput<i64, i64>) -> Vec<(i64, i64)> {
    let rows = output.take().into_iter();
    let mut pairs: Vec<_> = rows.map(|row| (row.key.unwrap(), row.value.unwrap())).collect();
    pairs.sort_unstable();
    pairs
}

/// Returns the key bytes, value bytes and timestamp of each committed record of a topic.
fn export(cluster: &MemoryCluster, topic: &str) -> Vec<(Vec<u8>, Vec<u8>, i64)> {
    let mut rows = Vec::new();
    support::visit_records(cluster, topic, Isolation::ReadCommitted, |record| {
        let (key, value) = (record.key.unwrap(), record.value.unwrap());
        rows.push((key.to_vec(), value.to_vec(), record.timestamp));
    });
    rows
}

/// Builds a topology that joins each payment with the limit in force at its time, and writes that limit, or -1 if there
/// is none. A payment above 255 fails. With `cut_over`, earlier payments come from the history of a warm start.
fn limit_join_topology(cut_over: Option<i64>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    let rules = Consumed::<i64, i64>::topic("rules").on_error(LogAndContinue);
    let rules = builder.versioned_global_table::<i64, i64>(rules.dead_letters("bad-rules"), seconds(1));
    let mut payments = Consumed::<i64, i64>::topic("payments").on_error(LogAndContinue);
    if let Some(time) = cut_over {
        payments = payments.history_before(time);
    }
    let payments = builder.stream::<i64, i64>(payments.dead_letters("bad-payments"));
    let payments = payments.try_map_values(|cents| u8::try_from(*cents).map(i64::from));
    let limit = |_: &i64, limit: Option<&i64>| limit.copied().unwrap_or(-1);
    let decisions = payments.left_join_global(&rules, |_, _| 0_i64, limit);
    decisions.to(Produced::topic("out").with_history());
    builder.build().unwrap()
}

const TOPICS: [&str; 5] = ["rules", "payments", "out", "bad-rules", "bad-payments"];

#[tokio::test(flavor = "multi_thread")]
async fn a_run_in_which_rules_change_equals_its_replay() {
    let (cluster, dir) = (cluster_with(&TOPICS, PARTITIONS), tempfile::tempdir().unwrap());
    let app = start_app(application(&dir), &cluster, limit_join_topology(None)).await;
    for n in 0..40_i64 {
        if n == 7 {
            cluster.write("rules", I64Serde, StringSerde, [(0_i64, "bad")]).unwrap();
        } else if n % 5 == 0 {
            cluster.write("rules", I64Serde, I64Serde, [(0_i64, n)]).unwrap();
        }
        cluster.write("payments", I64Serde, I64Serde, [(n, n)]).unwrap();
        tokio::time::sleep(millis(50)).await;
    }
    drain(app).await;
    let live = read(&cluster, "out");
    assert!(live.len() == 40 && live[39].1 > live[0].1, "{live:?}");

    for (threads, rows) in [(1, 8_192), (3, 1)] {
        let input = |topic: &str| MemoryInput::new(export(&cluster, topic)).row_order(RowOrder::Sort);
        let out = MemoryOutput::<i64, i64>::new();
        let replay = Replay::new(&limit_join_topology(None)).partitions(PARTITIONS);
        let replay = replay.input("rules", input("rules"));
        let replay = replay.input("payments", input("payments")).output("out", out.clone());
        assert_eq!(replay.threads(threads).round_rows(rows).run().unwrap().skipped, 1);
        assert_eq!(take_rows(&out), live);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_start_with_old_rules_and_a_failing_row_equals_its_replay() {
    let cluster = cluster_with(&TOPICS, PARTITIONS);
    let dir = tempfile::tempdir().unwrap();
    let cut_over = an_hour_ago();
    let rules = [(0_i64, 10_i64, cut_over - 20_000), (0, 20, cut_over - 500)];
    // The first payment is older than every rule.
    let payments = [
        (1_i64, 1_i64, cut_over - 30_000),
        (2, 1, cut_over - 5_000),
        (3, 999, cut_over - 4_000),
        (4, 1, cut_over + 499),
        (5, 1, cut_over + 500),
    ];
    write_numbers(&cluster, "rules", rules);
    write_numbers(&cluster, "payments", payments[2..].iter().copied());
    let topology = limit_join_topology(Some(cut_over));
    let app = application(&dir).history("payments", MemoryInput::new(payments));
    run_app(app, &cluster, topology.clone()).await;
    assert_eq!(read(&cluster, "out"), [(1, -1), (2, 10), (4, 10), (5, 20)]);
    assert_eq!(read(&cluster, "bad-payments"), [(3, 999)]);

    let (out, letters) = (MemoryOutput::<i64, i64>::new(), MemoryOutput::<Vec<u8>, Vec<u8>>::new());
    let replay = Replay::new(&topology).input("rules", MemoryInput::new(rules));
    let replay = replay.input("payments", MemoryInput::new(payments));
    let replay = replay.output("out", out.clone());
    replay.output("bad-payments", letters.clone()).run().unwrap();
    assert_eq!(take_rows(&out), read(&cluster, "out"));
    let letters: Vec<_> = letters.take().into_iter().map(|row| row.value.unwrap()).collect();
    assert_eq!(letters, [999_i64.to_be_bytes().to_vec()]);
}

/// An input with a single row, which is unreadable. The flag is `true` once that row has been requested.
struct UnreadableInput(bool);

impl Input for UnreadableInput {
    type Key = i64;
    type Value = i64;

    fn next_row(&mut self) -> Result<Option<Row<i64, i64>>, InputError> {
        match std::mem::replace(&mut self.0, true) {
            true => Ok(None),
            false => Err(InputError::BadRow(Error::new(ErrorKind::Processing, self.position()))),
        }
    }

    fn position(&self) -> String {
        "line 1".into()
    }
}

#[test]
fn replay_passes_an_unreadable_row_to_the_error_handler_of_its_source() {
    for consumed in [Consumed::<i64, i64>::topic("in-1"), Consumed::pattern("in-[0-9]+")] {
        let builder = StreamsBuilder::like_kafka_streams();
        builder.stream::<i64, i64>(consumed.on_error(LogAndContinue)).to("out");
        let replay = Replay::new(&builder.build().unwrap()).input("in-1", UnreadableInput(false));
        assert_eq!(replay.run().unwrap().skipped, 1);
    }
}

/// Builds a topology that replies to each payment request with the running total of the payment's card.
fn running_totals(payments: Consumed<String, i64>, repartitions: bool) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    let mut payments = builder.requests::<String, i64>(payments, "totals");
    if repartitions {
        payments = payments.select_key(|card, _| format!("{card}+")).repartition();
    }
    payments.group_by_key().reduce(|a, b| a + b).to_stream().reply();
    builder.build().unwrap()
}

/// Returns one payment request of 5 cents for each `(correlation ID, timestamp)`. A repeated ID is a retry.
fn requests(attempts: Vec<(&'static str, i64)>) -> impl Input<Key = String, Value = i64> {
    MemoryInput::<_, String, i64>::new(attempts.into_iter().map(|(id, time)| {
        let row = Row::new(Some("card".to_owned()), Some(5_i64), time);
        row.headers.add("kafka_correlationId", Some(id.as_bytes()));
        row
    }))
}

#[test]
fn replay_replies_to_requests_and_counts_a_retry_once() {
    for repartitions in [false, true] {
        let replies = MemoryOutput::<(), i64>::new();
        let attempts = requests(vec![("a", 1_000), ("b", 2_000), ("a", 3_000), ("c", 4_000)]);
        let replay = Replay::new(&running_totals(Consumed::topic("payments"), repartitions)).partitions(PARTITIONS);
        let replay = replay.input("payments", attempts).output("totals", replies.clone());
        replay.run().unwrap();
        let replies: Vec<_> = replies.take().into_iter().map(|row| row.value.unwrap()).collect();
        assert_eq!(replies, [5, 10, 5, 15]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn history_gets_no_replies_but_its_retries_are_recognized() {
    let cluster = cluster_with(&["payments", "totals"], PARTITIONS);
    let dir = tempfile::tempdir().unwrap();
    let cut_over = an_hour_ago();
    let topology = running_totals(Consumed::topic("payments").history_before(cut_over), false);
    let history = requests(vec![("a", cut_over - 30), ("a", cut_over - 20), ("b", cut_over - 10)]);
    let app = application(&dir).history("payments", history);
    let app = caught_up_app(app, &cluster, topology).await;
    assert_eq!(support::records_in(&cluster, "totals", Isolation::ReadCommitted), 0);

    let client = cluster.requester::<String, i64, i64>("payments", "totals").unwrap();
    for (id, total) in [("c", 15), ("a", 5)] {
        let reply = client.request("card", 5_i64).id(id).timeout(TIMEOUT).await;
        assert_eq!(reply.unwrap(), total);
    }
    close(app).await;
}

#[test]
fn inner_join_of_history_with_a_versioned_table_causes_a_warning() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    let rules = builder.versioned_global_table::<i64, i64>("rules", seconds(1));
    let payments = builder.stream(Consumed::<i64, i64>::topic("payments").history_before(1_000));
    payments.join_global(&rules, |_, _| 0, |_, limit| *limit).to("out");
    let topology = builder.build().unwrap();
    let mut warnings = topology.warnings().iter();
    assert!(warnings.any(|warning| warning.contains("before the first version")));
    assert!(
        limit_join_topology(Some(1_000))
            .warnings()
            .iter()
            .all(|w| !w.contains("before the first version"))
    );
}
