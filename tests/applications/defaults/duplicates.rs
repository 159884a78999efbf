//! `deduplicate` finds a duplicate in every partition, or does not build.
use millstream::prelude::*;
use serde::{Deserialize, Serialize};

use super::{Outcome, Site, assert_refused, exact, yesterday};
use crate::support::site::SECOND;

#[derive(Clone, Serialize, Deserialize)]
struct Item {
    number: i64,
}

millstream::json_serde!(Item);

/// Each of 30 items is delivered twice, under different keys.
async fn distinct_items(repartitions: bool, accepts: bool) -> Outcome<usize> {
    let (site, first) = (Site::new(6), yesterday());
    site.write(
        "payments",
        (0..60).map(|n| (format!("delivery-{n}"), n / 2, first + n * SECOND)),
    );
    let topology = exact(|b| {
        b.default_serde(json::<Item>());
        if accepts {
            b.accept(Risk::SkippedFields);
        }
        let items = b
            .stream::<String, i64>("payments")
            .flat_map_values(|number| [Item { number: *number }]);
        let items = if repartitions {
            items.repartition_with(Repartitioned::named("items"))
        } else {
            items
        };
        items
            .deduplicate_with(|_, item| item.number, minutes(10), "once")
            .map_values(|item| item.number)
            .to("out");
    });
    site.run(topology).await?;
    Ok(site.output().len())
}

#[tokio::test(flavor = "multi_thread")]
async fn deduplicate_finds_the_duplicates_of_a_computed_value() {
    assert_refused(
        distinct_items(false, false).await,
        "`builder.accept(Risk::SkippedFields);`",
    );
    assert_eq!(distinct_items(false, true).await, Ok(30));
}

#[tokio::test(flavor = "multi_thread")]
async fn deduplicate_finds_them_after_a_repartition() {
    assert_eq!(distinct_items(true, false).await, Ok(30));
}
