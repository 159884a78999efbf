//! Tests results that are not emitted directly for an input record: row expiry, and flushes of a record cache.

use std::collections::BTreeMap;

use millstream::prelude::*;

use crate::{
    shop::{HOUR, Shop, ago, topology},
    support::site::SECOND,
};

/// Cards expire after an hour, and are joined with their owners. Each expiry must delete the joined row.
#[tokio::test]
async fn expired_row_is_deleted_from_a_foreign_key_join() {
    let (shop, t) = (Shop::new(&["cards", "owners", "out"], 3), ago(9 * HOUR));
    let version = || {
        topology(|builder| {
            let owners = builder.table_with::<String, i64>("owners", "owners");
            let cards = builder.table_with::<String, i64>("cards", Materialized::named("cards").ttl(hours(1)));
            let limits = cards.join_on(&owners, |owner| format!("owner {owner}"), |_, limit| *limit);
            limits.to_stream().map_values(|limit| limit.unwrap_or(-1)).to("out");
        })
    };
    shop.write("owners", (0..5).map(|n| (format!("owner {n}"), 100, t)));
    shop.write("cards", (0..30).map(|n| (format!("old {n}"), n % 5, t + 1)));
    shop.run(version()).await;
    shop.write("cards", (0..30).map(|n| (format!("new {n}"), n % 5, t + 3 * HOUR)));
    shop.run(version()).await;
    let rows = BTreeMap::from_iter(shop.output());
    let count = |age: &str, limit: i64| {
        rows.iter()
            .filter(|row| row.0.starts_with(age) && *row.1 == limit)
            .count()
    };
    assert_eq!((count("old", -1), count("new", 100)), (30, 30));
}

/// Earlier releases wrote a foreign-key subscription with the partition -1 when a row expired.
#[tokio::test]
async fn a_subscription_without_a_partition_is_routed_by_key() {
    let (shop, t) = (Shop::new(&["cards", "owners", "out"], 3), ago(HOUR));
    let version = || {
        topology(|builder| {
            let owners = builder.table::<String, i64>("owners");
            let cards = builder.table::<String, i64>("cards");
            let limits = cards.join_on(&owners, |owner| format!("owner {owner}"), |_, limit| *limit);
            limits.to_stream().map_values(|limit| limit.unwrap_or(-1)).to("out");
        })
    };
    shop.run(version()).await;
    let topics = version()
        .subtopologies()
        .iter()
        .flat_map(|part| part.sinks.clone())
        .collect::<Vec<_>>();
    let topic = topics
        .iter()
        .find(|topic| topic.name().contains("REGISTRATION"))
        .unwrap();
    let mut writer = shop
        .cluster
        .writer(&topic.full_name("shop"), StringSerde, BytesSerde)
        .unwrap();
    writer
        .send_at("owner 1", b"\x81\x01card\xff\xff\xff\xff".to_vec(), t)
        .unwrap();
    writer.flush().unwrap();
    shop.run(version()).await;
    assert_eq!(shop.output(), [("card".to_owned(), -1)]);
}

/// A record that is 20 seconds out of order extends a session whose result has already been written to the output.
#[tokio::test]
async fn a_cached_session_that_is_extended_is_deleted_downstream() {
    let (shop, t) = (Shop::new(&["in", "out"], 1), ago(6 * HOUR));
    let version = || {
        topology(|builder| {
            let visits = builder
                .stream::<String, i64>("in")
                .group_by_key()
                .windowed_by(SessionWindows::of(minutes(1)));
            let name = move |w: &Windowed<String>| format!("{} {}..{}", w.key, w.window.start - t, w.window.end - t);
            visits
                .count_with("visits")
                .to_stream()
                .map(move |w, count| (name(w), count.unwrap_or(0)))
                .to("out");
        })
    };
    shop.write("in", [("ann", 1, t), ("ann", 1, t + 1), ("ann", 1, t + 2)]);
    shop.run(version()).await;
    shop.write("in", [("bob", 1, t + 70 * SECOND), ("ann", 1, t + 50 * SECOND)]);
    shop.run(version()).await;
    let sessions = BTreeMap::from_iter(shop.output());
    assert_eq!(sessions.values().sum::<i64>(), 5, "five records are in {sessions:?}");
}
