//! Rolling features leave Redis when they expire or are erased.

use std::time::UNIX_EPOCH;

use millstream::prelude::*;
use millstream_connectors::Redis;

const DAY: i64 = 86_400_000;

#[tokio::test(flavor = "multi_thread")]
async fn published_features_expire_by_event_time_and_are_erased() {
    let (builder, mut features) = (StreamsBuilder::like_kafka_streams(), Rolling::<i64>::named("card"));
    features.sum("spent", [days(30)], |cents| *cents);
    let cards = builder.stream::<String, i64>("payments").group_by_key();
    let erasures = builder.stream::<String, i64>("erasures").group_by_key();
    let rows = cards
        .rolling_with(features, |_, r| r.columns())
        .erased_by(&erasures)
        .into_stream();
    rows.to("strings");
    rows.to("hashes");

    let ((server, url), cluster, dir) = (super::start(), MemoryCluster::new(), tempfile::tempdir().unwrap());
    cluster
        .create_topics(&["payments", "erasures", "strings", "hashes"], 1)
        .unwrap();
    let now = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let mut payments = cluster.writer("payments", StringSerde, I64Serde).unwrap();
    for (card, age) in [("idle", 31), ("ann", 29), ("bob", 1)] {
        payments.send_at(card, 5_i64, now - age * DAY).unwrap();
    }
    payments.flush().unwrap();
    let app = KafkaStreams::builder("app")
        .state_dir(dir.path())
        .sink("strings", Redis::keys(&url, "k:").expire_by_event_time(days(30)))
        .sink("hashes", Redis::hashes(&url, "h:").expire_by_event_time(days(30)));
    let app = app.start_on(cluster.clone(), builder.build().unwrap()).await.unwrap();
    app.until_caught_up(seconds(60)).await.unwrap();
    assert_eq!(
        server.cli("EXISTS k:idle h:idle\nHGET h:bob card_spent_30d").unwrap(),
        "0\n5"
    );
    assert_eq!(
        server.cli("PEXPIRETIME k:ann\nPEXPIRETIME h:ann").unwrap(),
        format!("{0}\n{0}", now + DAY)
    );

    cluster
        .write("erasures", StringSerde, I64Serde, [("bob", 0_i64)])
        .unwrap();
    app.until_caught_up(seconds(60)).await.unwrap();
    assert_eq!(server.cli("EXISTS k:bob h:bob\nEXISTS k:ann h:ann").unwrap(), "0\n2");
    app.close(CloseOptions::default()).await.unwrap();
}
