//! Keyed operators either repartition, so that equal keys reach one task, or fail with an error that names the topics.

use millstream::{ErrorKind, prelude::*};

use crate::shop::{HOUR, Shop, ago, topology};

/// Each of 40 payments arrives twice, under different gateway keys. The topology makes the payment ID the new key.
#[tokio::test]
async fn duplicates_with_the_same_new_key_are_removed() {
    let (shop, t) = (Shop::new(&["in", "out"], 4), ago(HOUR));
    shop.write("in", (0..80).map(|n| (format!("gateway {n}"), n / 2, t + n)));
    shop.run(topology(|builder| {
        let payments = builder
            .stream::<String, i64>("in")
            .select_key(|_, id| format!("payment {id}"));
        payments
            .deduplicate_with(|key, _| key.clone(), hours(1), "once")
            .to("out");
    }))
    .await;
    assert_eq!(shop.output().len(), 40);
}

/// Fills the store as `deduplicate` did at commit 3e764761, before it repartitioned. The generated names are the same.
struct EarlierDeduplicate;

const IDS: &str = "KSTREAM-DEDUPLICATE-0000000002-store";

impl FixedKeyProcessor<String, i64, i64> for EarlierDeduplicate {
    fn process(
        &mut self,
        ctx: &FixedKeyContext<'_, '_, String, i64>,
        record: FixedKeyRecord<'_, String, i64>,
    ) -> Result<(), BoxError> {
        let ids: WindowStore<i64, Vec<u8>> = ctx.store(IDS)?;
        ids.put(record.value(), Some(&Vec::new()), record.timestamp())?;
        Ok(ctx.forward(record)?)
    }
}

#[tokio::test]
async fn an_upgrade_keeps_the_ids_the_names_and_the_downstream_state() {
    for event_time in [EventTime::default(), EventTime::ordered().max_delay(millis(50))] {
        let version = |is_earlier: bool| {
            topology(|builder| {
                builder.event_time(event_time);
                let payments = builder.stream::<String, i64>("in").select_key(|_, _| "all".to_owned());
                let once = if is_earlier {
                    let store = Store::<i64, Vec<u8>>::window(IDS, hours(2), hours(1), false);
                    payments.process_values_with(|| EarlierDeduplicate, Processing::new().with_store(store))
                } else {
                    payments.deduplicate(|_, id| *id, hours(1))
                };
                once.group_by_key().count().to_stream().to("out");
            })
        };
        for (before, after) in version(true).subtopologies().iter().zip(version(false).subtopologies()) {
            assert_eq!((before.id, &before.sources), (after.id, &after.sources));
            assert_eq!(before.stores[0].changelog, after.stores[0].changelog);
        }
        let (shop, t) = (Shop::new(&["in", "out"], 4), ago(HOUR));
        shop.write("in", (0..20).map(|id| (format!("gateway {id}"), id, t)));
        shop.run(version(true)).await;
        shop.write("in", (0..30).map(|id| (format!("gateway {id}"), id, t + 1)));
        shop.write("in", (20..30).map(|id| (format!("other gateway {id}"), id, t + 2)));
        shop.run(version(false)).await;
        assert_eq!(shop.output().last(), Some(&("all".to_owned(), 30)));
    }
}

fn merged_topics() -> Shop {
    let (shop, t) = (Shop::new(&["in", "out"], 2), ago(HOUR));
    shop.cluster.create_topics(&["other"], 3).unwrap();
    shop.write("in", (0..40).map(|n| (format!("user {n}"), 1, t)));
    shop.write("other", (0..40).map(|n| (format!("user {n}"), 1, t)));
    shop
}

fn rolling_count(input: &KStream<String, i64>) {
    let mut features = Rolling::<i64>::named("recent").grace(hours(1));
    let [count] = features.count("payments", [hours(1)]);
    input.group_by_key().rolling(features, move |_, r| r[count]).to("out");
}

#[tokio::test]
async fn rolling_features_of_merged_topics_with_different_partition_counts_are_rejected() {
    let shop = merged_topics();
    let merged = topology(|builder| rolling_count(&builder.stream("in").merge(&builder.stream("other"))));
    let one_source = topology(|builder| rolling_count(&builder.stream(Consumed::topics(["in", "other"]))));
    for topology in [merged, one_source] {
        let error = shop.run_as(shop.app(), topology).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::IncorrectlyPartitioned);
        for part in ["recent", "in has 2, other has 3", "repartition()", file!()] {
            assert!(error.to_string().contains(part), "{error}");
        }
    }
}

#[tokio::test]
async fn rolling_features_of_repartitioned_topics_are_correct() {
    let shop = merged_topics();
    shop.run(topology(|builder| {
        rolling_count(&builder.stream("in").merge(&builder.stream("other")).repartition());
    }))
    .await;
    assert_eq!(shop.output().iter().filter(|(_, count)| *count == 1).count(), 40);
}

/// Merging topics with different partition counts is correct if no key occurs in both topics. An application that
/// already has state must therefore still start.
#[tokio::test]
async fn rolling_features_with_state_start_despite_different_partition_counts() {
    let shop = merged_topics();
    shop.cluster.create_topics(&["third"], 2).unwrap();
    shop.run(topology(|builder| rolling_count(&builder.stream("other"))))
        .await;
    shop.write("third", [("guest", 1, ago(HOUR))]);
    shop.run(topology(|builder| {
        rolling_count(&builder.stream("other").merge(&builder.stream("third")))
    }))
    .await;
    assert_eq!(shop.output().len(), 41);
}

#[tokio::test]
async fn a_cogroup_of_repartitioned_topics_of_different_sizes_has_one_row_per_key() {
    for event_time in [EventTime::default(), EventTime::ordered().max_delay(millis(50))] {
        let (shop, t) = (Shop::new(&["in", "out"], 3), ago(HOUR));
        shop.cluster.create_topics(&["other"], 1).unwrap();
        for topic in ["in", "other"] {
            shop.write(topic, (0..12).map(|n| (format!("{topic} {n}"), n, t)));
        }
        shop.run(topology(|builder| {
            builder.event_time(event_time);
            let [a, b] = ["other", "in"].map(|topic| {
                let rekeyed = builder.stream::<String, i64>(topic).select_key(|_, n| n.to_string());
                rekeyed.group_by_key_with(Grouped::named(topic))
            });
            let both = a.cogroup(|_, _, n: i64| n + 1).cogroup(&b, |_, _, n| n + 1);
            let counts = both.windowed_by(TimeWindows::of(hours(1))).aggregate(|| 0).to_stream();
            counts.map(|w, n| (w.key.clone(), n.unwrap_or(0))).to("out");
        }))
        .await;
        let counts = std::collections::BTreeMap::from_iter(shop.output());
        assert_eq!(Vec::from_iter(counts.into_values()), [2; 12]);
    }
}
