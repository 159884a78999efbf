//! A service with requests, a sink and a warm start moves to more partitions, under `StreamsBuilder::like_kafka_streams`.
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use millstream::{
    ErrorKind,
    cluster::{OffsetToCommit, TopicPartition},
    connect::{ConnectError, Sink, SinkPartition, SinkRecord, SinkWriter},
    prelude::*,
    replay::MemoryInput,
};

use crate::support::{TIMEOUT, assert_error, commit_offsets, site::*};

const CARDS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// Replies with the total of 30 days, negated if it is incomplete.
fn service(source: impl Into<Consumed<String, i64>>) -> Topology {
    topology(|builder| {
        builder.event_time(EventTime::ordered().slack(seconds(5)));
        let mut features = Rolling::<i64>::named("card");
        let [sum] = features.sum("cents", [days(30)], |cents| *cents);
        let cards = builder.requests(source.into(), "verdicts").group_by_key();
        let totals = cards.rolling(features, move |_, r| if r.is_complete(sum) { r[sum] } else { -r[sum] });
        totals.to("decisions");
        totals.reply();
    })
}

fn paid_once() -> TestEnv {
    let mut env = TestEnv::new(&["payments", "verdicts", "decisions"], 2);
    env.deadline += TIMEOUT;
    env.write("payments", CARDS.map(|card| (card, 100, ago(HOUR))));
    env
}

fn next(env: &TestEnv) -> KafkaStreamsBuilder {
    KafkaStreams::builder("next")
        .state_dir(env.dir.path())
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
}

async fn pay(env: &TestEnv, card: &str, id: &str, cents: i64) -> i64 {
    let client = env
        .cluster
        .requester::<String, i64, i64>("payments", "verdicts")
        .unwrap();
    client.request(card, cents).id(id).timeout(TIMEOUT).await.unwrap()
}

fn send_to_all(env: &TestEnv, id: &str, cents: i64) {
    let headers = Headers::new();
    headers.add("millstream.request-id", Some(id.as_bytes()));
    let mut writer = env
        .cluster
        .writer::<String, i64>("payments", StringSerde, I64Serde)
        .unwrap();
    for card in CARDS {
        writer.send_with_headers(card, cents, Some(now_ms()), &headers).unwrap();
    }
    writer.flush().unwrap();
}

#[derive(Clone, Default)]
struct Target {
    /// The offsets of the written records, by the name of their `SinkPartition`.
    written: Arc<Mutex<BTreeMap<String, Vec<i64>>>>,
    name: String,
    stores_offsets: bool,
}

#[async_trait]
impl Sink for Target {
    fn describe(&self) -> String {
        "a list".into()
    }
    async fn check(&self) -> Result<(), ConnectError> {
        Ok(())
    }
    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError> {
        Ok(Box::new(Self {
            name: partition.name.clone(),
            stores_offsets: self.stores_offsets,
            written: self.written.clone(),
        }))
    }
}

#[async_trait]
impl SinkWriter for Target {
    fn next_offset(&self) -> Option<i64> {
        let last = *self.written.lock().unwrap().get(&self.name)?.last()?;
        self.stores_offsets.then_some(last + 1)
    }
    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError> {
        self.written
            .lock()
            .unwrap()
            .entry(self.name.clone())
            .or_default()
            .extend(records.iter().map(|record| record.offset));
        Ok(())
    }
}

#[tokio::test]
async fn a_service_with_a_sink_moves_to_more_partitions() {
    let check = async |stores_offsets| {
        let (env, target) = (
            paid_once(),
            Target {
                stores_offsets,
                ..Target::default()
            },
        );
        env.run_as(env.app().sink("decisions", target.clone()), service("payments"))
            .await
            .unwrap();
        if stores_offsets {
            // As after a crash, the target is ahead of the group.
            let offsets = [0, 1].map(|n| OffsetToCommit::new(TopicPartition::new("decisions", n), 0, ""));
            commit_offsets(&env.cluster, "shop-sink-decisions", &offsets);
        }
        env.cluster.add_partitions("payments", 4).unwrap();
        for (app, id, total) in [(next(&env).move_state_from("shop"), "1", 101), (next(&env), "2", 102)] {
            let app = env
                .start(app.sink("decisions", target.clone()), service("payments"))
                .await;
            assert_eq!(pay(&env, "a", id, 1).await, total);
            app.until_caught_up(TIMEOUT).await.unwrap();
            env.close(app).await.unwrap();
        }
        let written = target.written.lock().unwrap();
        assert_eq!((written.len(), written.values().flatten().count()), (2, 10));
    };
    tokio::join!(check(false), check(true));
}

#[tokio::test]
async fn partitions_that_are_added_while_requests_wait_leave_a_way_to_continue() {
    let check = async |partitions, guarantee| {
        let env = paid_once();
        env.run(service("payments")).await.unwrap();
        send_to_all(&env, "1", 10);
        env.cluster.add_partitions("payments", partitions).unwrap();
        send_to_all(&env, "2", 1);
        send_to_all(&env, "1", 10);
        let app = env
            .start(
                next(&env).processing_guarantee(guarantee).move_state_from("shop"),
                service("payments"),
            )
            .await;
        let replies = futures::future::join_all(CARDS.map(|card| pay(&env, card, "2", 1))).await;
        assert_eq!(replies, [111; 8]);
        env.close(app).await.unwrap();
        assert_eq!(CARDS.map(|card| env.values("decisions", card)), [[100, 110, 111]; 8]);
    };
    tokio::join!(
        check(4, ProcessingGuarantee::ExactlyOnce),
        check(3, ProcessingGuarantee::AtLeastOnce)
    );
}

#[tokio::test]
async fn waiting_records_without_an_id_need_a_repartition() {
    let env = paid_once();
    env.run(service("payments")).await.unwrap();
    env.write("payments", CARDS.map(|card| (card, 10, now_ms())));
    env.cluster.add_partitions("payments", 4).unwrap();
    let error = env
        .run_as(next(&env).move_state_from("shop"), service("payments"))
        .await
        .unwrap_err();
    assert_error(&error, ErrorKind::TopologyChanged, "has no request ID");
    env.run(service(Consumed::topic("payments").repartition()))
        .await
        .unwrap();
    assert_eq!(CARDS.map(|card| env.values("decisions", card)), [[100, 110]; 8]);
}

#[tokio::test]
async fn a_move_after_a_warm_start_keeps_the_history_and_its_extent() {
    let env = paid_once();
    let app = env.app().history(
        "payments",
        MemoryInput::new(vec![("a".to_owned(), 900_i64, ago(7 * DAY))]),
    );
    env.run_as(app, service(Consumed::topic("payments").history_before(ago(DAY))))
        .await
        .unwrap();
    env.cluster.add_partitions("payments", 4).unwrap();
    let app = env.start(next(&env).move_state_from("shop"), service("payments")).await;
    assert_eq!(pay(&env, "a", "1", 1).await, -1_001);
    env.close(app).await.unwrap();
}
