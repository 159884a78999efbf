//! An application that joins with another producer's topic, downstream of a store or of a second repartition topic.
//!
//! `files/keys-cd8736c/tied-through-stores/` is never changed. It was written by calling [`record`] in a checkout of that commit.
use std::path::Path;

use millstream::{cluster::memory::MemoryCluster, prelude::*};

use super::recording::{Format, Key, Snapshot, application, copy_state, rename_customer, report};

pub(super) const IDS: std::ops::Range<i64> = 0..8;
/// The joined topic `names` has 3 partitions, so a key's source partition does not reveal its partition in `names`.
const SOURCE_PARTITIONS: i32 = 2;

pub(super) fn topology(format: &Format) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let source = |topic: &str| Consumed::<Key, String>::topic(topic).with(format.serde(0), StringSerde);
    let names = builder.table_with(source("names"), "names");
    let named = |label: &'static str, stream: KStream<Key, String>| {
        let stream = stream.repartition_with(Repartitioned::named(label));
        report(
            label,
            &stream.left_join(&names, |value, name| (value.clone(), name.cloned())),
        );
    };
    let counted = |counts: KTable<Key, i64>| counts.to_stream().map_values(|count| count.unwrap_or(0).to_string());

    let clicks = builder.stream(source("clicks"));
    let counts = clicks.group_by_key().count_with("counts");
    let held = Suppressed::until_time_limit(seconds(30), BufferConfig::unbounded()).named("held");
    named("held", counted(counts.suppress(held)));
    named("count", counted(counts));
    let prices = builder.table_with(source("prices"), Materialized::named("prices").versioned(minutes(10)));
    let waiting = Joined::named("priced").grace(seconds(30));
    named("price", clicks.join_with(&prices, |_, _, price| price.clone(), waiting));
    let (views, window) = (builder.stream(source("views")), JoinWindows::of(seconds(10)));
    named(
        "alone",
        clicks.left_join_stream(&views, |click, _| click.clone(), window),
    );

    let (orders, customers) = (
        builder.table(source("orders")),
        builder.table::<String, String>("customers"),
    );
    let joined = orders.join_on(&customers, |customer| customer.clone(), |_, name| name.clone());
    named(
        "order",
        joined.to_stream().map_values(|name| name.clone().unwrap_or_default()),
    );

    let visits = builder
        .stream(source("visits"))
        .repartition_with(Repartitioned::named("first"));
    named("visit", counted(visits.group_by_key().count_with("visits")));
    builder.build().unwrap()
}

/// Sends a click and a visit for each key. The clicks advance stream time, which emits the previous minute's results.
pub(super) fn send_minute(cluster: &MemoryCluster, format: &Format, minute: i64) {
    for topic in ["clicks", "visits"] {
        format.send_each(cluster, topic, IDS, &minute.to_string(), minute * 60_000);
    }
}

#[expect(dead_code, reason = "only a checkout of the earlier release calls it")]
pub(super) async fn record(folder: &Path) {
    let ([(_, format), _], cluster, dir) = (Format::all(), MemoryCluster::new(), tempfile::tempdir().unwrap());
    let sources = ["clicks", "prices", "views", "orders", "customers", "visits", "out"];
    cluster.create_topics(&sources, SOURCE_PARTITIONS).unwrap();
    cluster.create_topics(&["names"], 3).unwrap();
    format.send_each(&cluster, "names", IDS, "row", 0);
    format.send_each(&cluster, "prices", IDS, "9", 0);
    rename_customer(&cluster, "Ann");
    let app = application(dir.path()).start_on(cluster.clone(), topology(&format));
    let app = app.await.unwrap();
    app.until_caught_up(seconds(60)).await.unwrap();
    format.send_each(&cluster, "orders", IDS, "c", 0);
    send_minute(&cluster, &format, 0);
    app.until_caught_up(seconds(60)).await.unwrap();
    app.close(CloseOptions::default()).await.unwrap();
    copy_state(dir.path(), &folder.join("state"));
    Snapshot::capture(&cluster).save(folder);
}
