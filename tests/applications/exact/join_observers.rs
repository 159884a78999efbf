//! Table operators and sinks whose results depend on each update of a foreign-key join.
use millstream::prelude::*;
use serde::{Deserialize, Serialize};

use super::{
    implied::exact,
    sequential::{Event, by_key, event, on_cluster, on_driver, random},
};

type Table = KTable<String, i64>;

fn tables(builder: &StreamsBuilder) -> [Table; 2] {
    ["in", "other"].map(|topic| builder.table(topic))
}

fn reference(value: &i64) -> String {
    format!("k{}", value % 4)
}

fn join(primary: &Table, foreign: &Table) -> Table {
    primary.join_on(foreign, reference, |row, other| 1_000 * row + other)
}

fn events() -> Vec<Event> {
    let mut below = random(3);
    let mut draw = |time| {
        event(
            ["in", "other"][below(2) as usize],
            &reference(&below(4)),
            below(100),
            time,
        )
    };
    (1..=90).map(|n| draw(100 * n)).collect()
}

async fn assert_backlog_equals_driver(define: impl FnOnce(&StreamsBuilder, &Table, &Table)) {
    let topology = exact(|builder| {
        let [first, second] = tables(builder);
        define(builder, &first, &second);
    });
    assert_eq!(
        on_cluster(&topology, &events(), 3).await,
        on_driver(&topology, &events())
    );
    assert_eq!(topology.warnings(), [""; 0]);
}

#[tokio::test]
async fn a_group_whose_rows_have_left_again_exists() {
    assert_backlog_equals_driver(|_, first, second| {
        let groups = join(first, second).group_by(|key, n| (format!("{key} {n}"), 0_i64));
        groups
            .count_with(Materialized::named("counts").caching(false))
            .to_stream()
            .to("out");
    })
    .await;
}

#[tokio::test]
async fn suppress_starts_with_the_first_update() {
    assert_backlog_equals_driver(|_, first, second| {
        let limit = Suppressed::until_time_limit(millis(450), BufferConfig::unbounded());
        join(first, second).suppress(limit).to_stream().to("out");
    })
    .await;
}

#[tokio::test]
async fn two_joins_write_one_topic_in_order() {
    assert_backlog_equals_driver(|_, first, second| {
        join(first, second).to_stream().to("out");
        join(first, second).map_values(|n| -n).to_stream().to("out");
    })
    .await;
}

#[test]
fn a_foreign_row_without_content_is_a_row() {
    let topology = exact(|builder| {
        let [orders, customers] = tables(builder);
        let known = orders.join_on(&customers.map_values(|_| ()), reference, |order, ()| *order);
        known.to_stream().to("out");
    });
    let events = [
        event("other", "k1", 0, 0),
        event("in", "a", 1, 1),
        event("in", "b", 2, 2),
        event("other", "k2", 0, 3),
    ];
    let expected = [("a", 1), ("b", 2)].map(|(key, n)| (Some(key.to_owned()), Some(n)));
    assert_eq!(on_driver(&topology, &events), by_key(expected));
}

/// It cannot be read without tags.
#[derive(Serialize, Deserialize)]
struct Tagged {
    n: i64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tags: Vec<i64>,
}

#[test]
fn an_unreadable_row_is_an_error_and_does_not_take_the_next_update_with_it() {
    let topology = exact(|builder| {
        builder.default_serde::<Tagged>(json());
        let [rows, others] = tables(builder);
        let rows = rows.map_values(|n| Tagged {
            n: *n,
            tags: vec![0; *n as usize],
        });
        let results = rows.left_join_on(&others, |row| reference(&row.n), |row, _| row.n);
        results.to_stream().filter(|_, _| true).to("out");
    });
    let pipe = |driver: &TopologyTestDriver, n: i64| driver.pipe_at("in", "a".to_owned(), n, n);
    let error = pipe(&TopologyTestDriver::new(&topology).unwrap(), 0).unwrap_err();
    assert!(error.to_string().contains("tags"), "{error}");
    let skipping = TopologyTestDriver::builder(&topology).handlers(Handlers {
        processing: std::sync::Arc::new(LogAndContinue),
        ..Handlers::default()
    });
    let driver = skipping.build().unwrap();
    for n in [0, 1] {
        pipe(&driver, n).unwrap();
    }
    assert_eq!(
        driver.read::<String, Option<i64>>("out").unwrap(),
        [("a".to_owned(), Some(1))]
    );
}
