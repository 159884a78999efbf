//! Tests migrations that start from the offset metadata of Kafka Streams or of earlier Millstream releases.
use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use millstream::prelude::*;

use super::{clicks_per_minute, site::*};
use crate::support::commit_offsets;

/// Replaces the metadata of all offsets with a partition time and processor values, in the format of Kafka Streams.
fn replace_offset_metadata(env: &TestEnv, time: i64, values: &[(&str, i64)]) {
    let mut bytes = [&[2][..], &time.to_be_bytes(), &(values.len() as u32).to_be_bytes()].concat();
    for (name, value) in values {
        bytes.extend(
            [
                &(name.len() as u32).to_be_bytes(),
                name.as_bytes(),
                &value.to_be_bytes(),
            ]
            .concat(),
        );
    }
    let mut offsets = env.cluster.committed_offsets("shop");
    offsets
        .iter_mut()
        .for_each(|offset| offset.metadata = STANDARD.encode(&bytes));
    commit_offsets(&env.cluster, "shop", &offsets);
    let committed = env.cluster.committed_offsets("shop");
    assert!(
        committed
            .iter()
            .all(|offset| offset.metadata == STANDARD.encode(&bytes))
    );
}

#[tokio::test]
async fn existing_operators_are_not_backfilled_and_a_new_ranking_is_recognized() {
    let (env, t) = (TestEnv::new(&["in", "out", "totals"], 1), ago(HOUR));
    let version = |is_ranked: bool| {
        topology(|builder| {
            let sold = builder.table_with::<String, i64>("in", "sold");
            let items = sold.group_by(|_, sold| ("all".to_owned(), *sold)).count_with("items");
            items.to_stream().map_values(|count| count.unwrap_or(-1)).to("totals");
            if is_ranked {
                ranking(&sold, 10);
            }
        })
    };
    env.write("in", [("food/tea", 900, t), ("food/jam", 800, t)]);
    env.run(version(false)).await.unwrap();
    for is_ranked in [false, true, true] {
        replace_offset_metadata(&env, t, &[]);
        env.run(version(is_ranked)).await.unwrap();
    }
    assert_eq!(env.values("totals", "all").last(), Some(&2));
    let lists = env.read("out");
    assert_eq!(lists.last(), Some(&("food".to_owned(), 2)));
    replace_offset_metadata(&env, t, &[]);
    env.run(version(true)).await.unwrap();
    assert_eq!(env.read("out"), lists);
}

#[tokio::test]
async fn grace_period_can_change_if_the_metadata_has_only_the_emit_position() {
    for grace in [Duration::ZERO, hours(2)] {
        let (env, t) = (TestEnv::new(&["in", "out"], 1), ago(6 * HOUR));
        let version = |grace| clicks_per_minute(grace, t);
        env.write("in", (0..=30).map(|n| ("ann", 1, t + n * MINUTE)));
        env.run(version(minutes(20))).await.unwrap();
        replace_offset_metadata(&env, t + 30 * MINUTE, &[("clicks", t + 10 * MINUTE)]);
        env.write("in", [("cem", 1, t + 9 * MINUTE), ("bob", 1, t + 5 * HOUR)]);
        env.run(version(grace)).await.unwrap();
        let expected: Vec<_> = (0..=30).map(|n| (format!("ann@{n}"), 1)).collect();
        assert_eq!(env.read("out"), expected);
    }
}
