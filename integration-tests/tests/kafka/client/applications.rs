//! Tests the clients as applications use them: from tokio tasks, and alongside producers of other libraries.
use millstream::{cluster::StartOffset, prelude::*};
use rdkafka::{
    ClientConfig,
    producer::{BaseProducer, BaseRecord, Producer},
};

use super::support::Kafka;
use crate::support::{TIMEOUT, unique};

/// Tokio makes a task yield after 128 operations (its cooperative budget). A blocking call never yields, so it must
/// keep working when that budget is exhausted.
#[test]
fn blocking_calls_work_in_a_tokio_task() {
    let kafka = Kafka::start();
    let cluster = kafka.cluster.clone();
    let task = async move {
        let topic = unique("budget");
        cluster.create_topics(&[&topic], 8).unwrap();
        let mut writer = cluster.writer(&topic, I64Serde, I64Serde).unwrap();
        for n in 0..150_i64 {
            writer.send(n, n).unwrap();
            writer.flush().unwrap_or_else(|error| panic!("flush {n}: {error}"));
        }
        while tokio::task::coop::has_budget_remaining() {
            tokio::task::coop::consume_budget().await;
        }
        cluster.create_topics(&[&unique("budget")], 1).unwrap();
        let mut reader = cluster.reader(&topic, I64Serde, I64Serde, StartOffset::Latest).unwrap();
        cluster.write(&topic, I64Serde, I64Serde, [(150, 150)]).unwrap();
        assert_eq!(reader.next(TIMEOUT).unwrap().unwrap().value, 150);
        assert_eq!(cluster.read(&topic, I64Serde, I64Serde).unwrap().len(), 151);
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let tasks = tokio::task::LocalSet::new();
    tasks.block_on(&runtime, tasks.spawn_local(task)).unwrap();
}

#[test]
fn queries_find_keys_written_with_the_default_partitioner_of_librdkafka() {
    let mut kafka = Kafka::start();
    let topic = kafka.topic("crc32", 8);
    let mut config = ClientConfig::new();
    let producer: BaseProducer = config
        .set("bootstrap.servers", kafka.server.bootstrap())
        .create()
        .unwrap();
    let keys: Vec<String> = (0..100).map(|n| format!("key-{n}")).collect();
    for key in &keys {
        producer.send(BaseRecord::to(&topic).key(key).payload("value")).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();

    let builder = StreamsBuilder::like_kafka_streams();
    let counts = builder
        .stream::<String, String>(&*topic)
        .group_by_key()
        .count()
        .queryable();
    let dir = tempfile::tempdir().unwrap();
    let starting = kafka
        .server
        .access()
        .application(&unique("queries"))
        .state_dir(dir.path());
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let app = starting
            .stream_threads(2)
            .start(builder.build().unwrap())
            .await
            .unwrap();
        let (local, remote) = (app.local(&counts).unwrap(), app.remote(&counts).unwrap());
        app.until_caught_up(TIMEOUT).await.unwrap();
        for key in &keys {
            assert_eq!(
                *remote.clone().timeout(TIMEOUT).get(key).await.unwrap(),
                Some(1),
                "{key}"
            );
        }
        let murmur2 = local.assume_default_partitioner();
        let misplaced = keys
            .iter()
            .filter(|key| murmur2.get(key).is_ok_and(|count| count.is_none()));
        assert!(misplaced.count() > 0, "the producer must not use murmur2");
        app.close(CloseOptions::default()).await.unwrap();
    });
}
