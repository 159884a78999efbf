//! A service that its callers cannot break.

mod clocks;
mod driver;
mod stores;

use millstream::{
    client::{ReceivedRecord, RequestError},
    cluster::StartOffset,
    prelude::*,
};

use crate::support::site::TestEnv;

type Amounts = KStream<String, i64>;

/// Builds an exact topology, or a compatible one with ordering.
fn build(is_exact: bool, define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = if is_exact {
        StreamsBuilder::exact()
    } else {
        StreamsBuilder::like_kafka_streams()
    };
    builder.event_time(EventTime::ordered().max_delay(millis(50)));
    define(&builder);
    builder.build().unwrap()
}

fn sums(amounts: &Amounts, horizon: std::time::Duration) -> Amounts {
    let mut features = Rolling::<i64>::named("card");
    let [sum] = features.sum("sum", [horizon], |cents| *cents);
    amounts.group_by_key().rolling(features, move |_, recent| recent[sum])
}

fn totals(source: impl Into<Consumed<String, i64>>) -> Topology {
    build(true, |builder| sums(&builder.requests(source, "out"), days(30)).reply())
}

fn skipping(topic: &str) -> Consumed<String, i64> {
    Consumed::topic(topic).on_error(LogAndContinue).dead_letters("dead")
}

fn site(partitions: i32) -> TestEnv {
    let env = TestEnv::new(&["out", "dead"], partitions);
    env.cluster.create_request_topics(&["in"], partitions).unwrap();
    env
}

async fn pay(env: &TestEnv, card: &str, id: &str, cents: i64) -> Result<i64, RequestError> {
    let client = env.cluster.requester::<String, i64, i64>("in", "out").unwrap();
    client.request(card, cents).id(id).timeout(env.time_left()).await
}

fn records(env: &TestEnv, topic: &str) -> Vec<ReceivedRecord<Option<String>, Option<i64>>> {
    let (keys, values, mut all) = (OptionSerde::new(StringSerde), OptionSerde::new(I64Serde), Vec::new());
    let mut reader = env.cluster.reader(topic, keys, values, StartOffset::Earliest).unwrap();
    reader.read_to_end(|record| all.push(record)).unwrap();
    all
}

async fn stop(env: &TestEnv, app: KafkaStreams) {
    app.until_caught_up(env.time_left()).await.unwrap();
    env.close(app).await.unwrap();
}
