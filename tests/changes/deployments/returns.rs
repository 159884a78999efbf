//! Operators that are removed in one deployment and added again in a later one. The committed offsets of topics that
//! only such an operator reads are left over from before the removal.
use std::collections::BTreeMap;

use millstream::prelude::*;

use super::{PROTOCOLS, site::*};

type AddOperator = fn(&StreamsBuilder, &KTable<String, i64>);

fn write(table: &KTable<String, i64>) {
    table.to_stream().map_values(|value| value.unwrap_or(-1)).to("out");
}

/// Deploys the operator `add`, removes it, and adds it again. If `misses_input` is true, the table's values double
/// while the operator is absent. If the last deployment is rejected, deletes the topics that the error names and
/// retries. Returns the last result of each key.
async fn add_again(add: AddOperator, protocol: GroupProtocol, is_ordered: bool, misses_input: bool) -> Vec<i64> {
    let (env, t) = (TestEnv::new(&["in", "other", "out"], 4), ago(HOUR));
    let run = async |add: AddOperator| {
        let app = env.app().group_protocol(protocol);
        let version = topology(|builder| {
            if is_ordered {
                builder.event_time(EventTime::ordered());
            }
            let items = builder.table_with("in", "items");
            add(builder, &items);
        });
        env.run_as(app.processing_guarantee(ProcessingGuarantee::ExactlyOnce), version)
            .await
    };
    env.write("other", [("food/jam", 1_000, t), ("food/tea", 2_000, t)]);
    env.write("in", [("food/jam", 1, t), ("food/tea", 10, t)]);
    run(add).await.unwrap();
    if misses_input {
        env.write(
            "in",
            [("food/jam", 2, t + 1), ("food/tea", 20, t + 1), ("food/nut", 0, t + 1)],
        );
    }
    run(|_, _| {}).await.unwrap();
    if let Err(error) = run(add).await {
        assert!(error.to_string().contains("was removed earlier"), "{error}");
        let is_named = |topic: &&String| error.to_string().contains(&format!("deleting the topic {topic}"));
        env.cluster
            .topics()
            .iter()
            .filter(is_named)
            .for_each(|topic| env.delete(topic));
        run(add).await.unwrap();
    }
    BTreeMap::from_iter(env.read("out")).into_values().collect()
}

async fn assert_results_after_readding(add: AddOperator, unchanged: &[i64], doubled: &[i64]) {
    for (protocol, is_ordered) in PROTOCOLS.into_iter().zip([false, true]) {
        assert_eq!(
            add_again(add, protocol, is_ordered, false).await,
            unchanged,
            "{protocol:?}"
        );
        assert_eq!(
            add_again(add, protocol, is_ordered, true).await,
            doubled,
            "{protocol:?}"
        );
    }
}

#[tokio::test]
async fn an_aggregation_counts_each_row_once() {
    let add: AddOperator = |_, items| {
        let groups = items.group_by(|_, n| ("all".to_owned(), *n));
        write(&groups.reduce_with(|sum, n| sum + n, |sum, n| sum - n, "sum"));
    };
    assert_results_after_readding(add, &[11], &[22]).await;
}

#[tokio::test]
async fn a_ranking_has_the_current_rows() {
    assert_results_after_readding(|_, items| ranking(items, 5), &[2], &[3]).await;
}

#[tokio::test]
async fn a_foreign_key_join_has_the_current_rows() {
    let add: AddOperator = |builder, items| {
        let other = builder.table_with::<String, i64>("other", "prices");
        write(&items.join_on(&other, |_| "food/jam".to_owned(), |a, b| a + b));
    };
    assert_results_after_readding(add, &[1_001, 1_010], &[1_002, 1_000, 1_020]).await;
}

/// A task records which operators have received a table's existing rows in the offset metadata of its first input. Here
/// that input is removed and added again.
#[tokio::test]
async fn join_has_the_current_rows_if_the_first_input_is_added_again() {
    for protocol in PROTOCOLS {
        let (env, t) = (TestEnv::new(&["a", "in", "out"], 2), ago(HOUR));
        let version = |joins: bool| {
            topology(|builder| {
                let prices = joins.then(|| builder.table_with::<String, i64>("a", "prices"));
                let items = builder.table_with::<String, i64>("in", "items");
                prices.inspect(|prices| write(&prices.join(&items, |a, b| a + b)));
            })
        };
        env.write("a", [("jam", 1_000, t)]);
        for (n, joins) in [(1, true), (2, false)] {
            env.write("in", [("jam", n, t + n)]);
            env.run_with_protocol(protocol, version(joins)).await;
        }
        env.run_with_protocol(protocol, version(true)).await;
        assert_eq!(env.values("out", "jam").last(), Some(&1_002));
    }
}

#[tokio::test]
async fn discarded_rolling_features_are_incomplete() {
    let (env, t) = (TestEnv::new(&["in", "out", "copy"], 2), ago(HOUR));
    let version = |has_features: bool| {
        topology(|builder| {
            let input = builder.stream::<String, i64>("in");
            input.to("copy");
            if has_features {
                recent(&input.select_key(|_, _| "all".to_owned()), days(1), minutes(1));
            }
        })
    };
    for n in 0..3 {
        env.write("in", [("ann", 1, t + n)]);
        env.run(version(n != 1)).await.unwrap();
        if n == 1 {
            env.delete("shop-recent-changelog");
        }
    }
    assert_eq!(env.values("out", "all"), [1, -1]);
}
