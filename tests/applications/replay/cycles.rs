//! Replays in which records return to their task through a repartition topic, while time changes a table there.
use millstream::prelude::*;

use super::{ordered, results};

fn expiring(stream: &KStream<i64, i64>, ttl_ms: u64) -> KTable<i64, i64> {
    stream.to_table_with(Materialized::<i64, i64>::named(&*format!("for-{ttl_ms}-ms")).ttl(millis(ttl_ms)))
}

/// Replays two rows that are further apart than any TTL, and returns the values of the results.
fn values(topology: &Topology) -> Vec<i64> {
    let found = results(topology, &[("in", &[(1, 5, 1_000), (2, 7, 1_100)])]);
    found.iter().map(|row| row.1).collect()
}

#[test]
fn the_results_of_a_row_return_before_time_advances() {
    let topology = ordered(|builder| {
        let stream = builder.stream::<i64, i64>("in");
        let table = expiring(&stream, 10);
        stream.repartition().join(&table, |value, row| value * row).to("out");
    });
    assert_eq!(values(&topology), [25, 49]);
}

#[test]
fn the_results_of_due_work_return_before_later_work() {
    let topology = ordered(|builder| {
        let stream = builder.stream::<i64, i64>("in");
        let (short, long) = (expiring(&stream, 10), expiring(&stream, 20));
        let changes = short.to_stream().map_values(|row| row.unwrap_or(-1));
        changes.repartition().join(&long, |value, row| value * row).to("out");
    });
    assert_eq!(values(&topology), [25, -5, 49]);
}

#[test]
fn due_work_downstream_precedes_later_work_upstream() {
    let topology = ordered(|builder| {
        let stream = builder.stream::<i64, i64>("in");
        let (short, long) = (expiring(&stream.repartition(), 10), expiring(&stream, 20));
        let changes = short.to_stream().map_values(|row| row.unwrap_or(-1));
        changes.join(&long, |value, row| value * row).to("out");
    });
    assert_eq!(values(&topology), [25, -5, 49]);
}

#[test]
fn no_row_overtakes_the_expiry_of_a_foreign_row() {
    let topology = ordered(|builder| {
        let owners = expiring(&builder.stream("owners"), 10);
        let cards = builder.table::<i64, i64>("cards");
        cards
            .join_on(&owners, |owner| *owner, |_, limit| *limit)
            .to_stream()
            .to("out");
    });
    // The last two cards have different keys, and the owner of card 1 expires between them.
    let cards = [(1, 0, 1), (2, 0, 2), (2, 0, 3), (1, 1, 20)];
    let found = results(&topology, &[("owners", &[(0, 100, 0)]), ("cards", &cards)]);
    assert!(found.iter().any(|row| matches!(row, (1, -1, ..20))), "{found:?}");
}
