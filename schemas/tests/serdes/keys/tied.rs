//! An application whose rows cannot move to other partitions after a change of the key encoding. For example, they are
//! joined with a topic that another producer partitions.
//!
//! `files/keys-cd8736c/tied/` is never changed. It was written by calling [`record`] in a checkout of that commit.
use std::path::Path;

use millstream::{cluster::memory::MemoryCluster, prelude::*};

use super::recording::{Format, Key, Snapshot, application, copy_state, rename_customer, report};

const PARTITIONS: i32 = 3;
pub(super) const IDS: std::ops::Range<i64> = 0..12;

pub(super) fn topology(format: &Format) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let source = |topic: &str| Consumed::<Key, String>::topic(topic).with(format.serde(0), StringSerde);
    let by_key = |topic: &str| {
        let stream = builder.stream(source(topic));
        stream.repartition_with(Repartitioned::named(topic))
    };
    let (clicks, names) = (by_key("clicks"), builder.table_with(source("names"), "names"));
    report("name", &clicks.join(&names, |_, name| name.clone()));
    report("count", &clicks.group_by_key().count_with("counts").to_stream());
    let customers = builder.table::<String, String>("customers");
    let last = clicks.to_table_with("last");
    let joined = last.join_on(&customers, |customer| customer.clone(), |_, name| name.clone());
    report("customer", &joined.to_stream());

    let prices = builder.table_with(source("prices"), "prices");
    report("price", &by_key("views").join(&prices, |_, price| price.clone()));

    let unlogged = Materialized::named("visits").logging(false);
    report(
        "visit",
        &by_key("visits").group_by_key().count_with(unlogged).to_stream(),
    );

    let merged = by_key("orders").merge(&builder.stream(source("returns")));
    let merged = merged.group_by_key_with(Grouped::named("merged").with(format.serde(0), StringSerde));
    report("order", &merged.count_with("orders").to_stream());
    builder.build().unwrap()
}

/// Sends each key to each topic in another producer's encoding, to the partition that the key bytes hash to.
pub(super) fn send(cluster: &MemoryCluster, format: &Format, topics: &[&str], value: &str) {
    for topic in topics {
        format.send_each(cluster, topic, IDS, value, 0);
    }
}

pub(super) const STREAMS: [&str; 5] = ["clicks", "views", "visits", "orders", "returns"];

#[expect(dead_code, reason = "only a checkout of the earlier release calls it")]
pub(super) async fn record(folder: &Path) {
    let ([(_, format), _], cluster, dir) = (Format::all(), MemoryCluster::new(), tempfile::tempdir().unwrap());
    let others = ["names", "prices", "customers", "out"];
    cluster
        .create_topics(&[&STREAMS[..], &others].concat(), PARTITIONS)
        .unwrap();
    send(&cluster, &format, &["names", "prices"], "row");
    rename_customer(&cluster, "Ann");
    let app = application(dir.path()).start_on(cluster.clone(), topology(&format));
    let app = app.await.unwrap();
    app.until_caught_up(seconds(60)).await.unwrap();
    send(&cluster, &format, &STREAMS, "c");
    app.until_caught_up(seconds(60)).await.unwrap();
    app.close(CloseOptions::default()).await.unwrap();
    copy_state(dir.path(), &folder.join("state"));
    Snapshot::capture(&cluster).save(folder);
}
