//! `delete_empty_groups` is added to or removed from an aggregation with results.
use std::collections::BTreeMap;

use millstream::prelude::*;

use super::{MANIFEST, PROTOCOLS, site::*};

/// Sums the rows of `in` by their absolute value, in the store `name`. A deletion is written to `out` as 99.
fn sums(name: &'static str, deletes_empty: bool) -> Topology {
    topology(|builder| {
        builder.event_time(EventTime::default().close_when_idle(days(1)));
        let table = builder.table_with::<String, i64>("in", "rows");
        let groups = table.group_by(|_, n| (format!("g{}", n.abs()), *n));
        let groups = if deletes_empty {
            groups.delete_empty_groups()
        } else {
            groups
        };
        let sums = groups.reduce_with(|sum, n| sum + n, |sum, n| sum - n, name);
        sums.to_stream().map_values(|sum| sum.unwrap_or(99)).to("out");
    })
}

fn last_results(env: &TestEnv) -> Vec<i64> {
    BTreeMap::from_iter(env.read("out")).into_values().collect()
}

#[tokio::test]
async fn adding_it_needs_a_new_store_and_removing_it_keeps_the_results() {
    for protocol in PROTOCOLS {
        let (env, now) = (TestEnv::new(&["in", "out"], 2), now_ms());
        env.write("in", [("a", 1, now), ("b", -1, now), ("c", 2, now)]);
        env.run_with_protocol(protocol, sums("old", false)).await;
        let advice = ["old now deletes empty groups", "new name", "shop-old-changelog"];
        env.assert_rejected(protocol, sums("old", true), &advice).await;

        env.delete("shop-old-changelog");
        env.run_with_protocol(protocol, sums("new", true)).await;
        env.write("in", [("a", 3, now), ("c", 3, now)]);
        env.run_with_protocol(protocol, sums("new", true)).await;
        assert_eq!(last_results(&env), [-1, 99, 6]);
        for changelog in ["shop-new-changelog", "shop-new-group-sizes-changelog"] {
            assert_eq!(env.count_rows_with(changelog, "g2"), 0, "{changelog}");
        }

        env.write("in", [("b", 3, now)]);
        env.run_with_protocol(protocol, sums("new", false)).await;
        assert_eq!(last_results(&env), [0, 99, 9]);
        env.assert_rejected(protocol, sums("new", true), &["new now deletes empty groups"])
            .await;
    }
}

#[tokio::test]
async fn without_a_manifest_a_group_of_unknown_size_stops_the_application() {
    let (env, now) = (TestEnv::new(&["in", "out"], 1), now_ms());
    env.write("in", [("a", 1, now), ("b", 1, now)]);
    env.run(sums("sums", false)).await.unwrap();
    env.delete(MANIFEST);
    env.write("in", [("a", 2, now)]);
    let error = env.run(sums("sums", true)).await.unwrap_err();
    assert!(error.to_string().contains("size of its group is unknown"), "{error}");
    assert_eq!(last_results(&env), [2]);
}
