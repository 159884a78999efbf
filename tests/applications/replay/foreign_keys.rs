//! Replays of foreign-key joins. The response to a subscription returns to the task that sent it. A replay processes
//! its input in batches, called *rounds*. The task must process the response before any later row of the same round.
use std::{
    collections::HashSet,
    sync::{Arc, Mutex},
    thread,
};

use millstream::prelude::*;

use super::{Triple, ordered, results};

type Table = KTable<i64, i64>;

#[test]
fn a_foreign_key_join_runs_in_parallel_and_no_row_overtakes_another() {
    let threads = Arc::new(Mutex::new(HashSet::new()));
    let topology = ordered(|builder| {
        let (owners, cards) = (builder.table::<i64, i64>("owners"), builder.table::<i64, i64>("cards"));
        let limits = cards.join_on(&owners, |owner| *owner, |_, limit| *limit);
        let threads = threads.clone();
        let payments = builder.stream::<i64, i64>("in");
        let payments = payments.peek(move |_, _| threads.lock().unwrap().extend([thread::current().id()]));
        payments.join(&limits, |_, limit| *limit).to("out");
        limits.to_stream().to("out");
    });
    let owners = [(0, 100, 0), (1, 200, 0), (0, 101, 30)];
    let mut cards = Vec::from_iter((0..6).map(|card| (card, 1, card + 1)));
    cards.extend([(5, 0, 7), (5, 1, 40)]);
    let payments = Vec::from_iter((0..6).map(|card| (card, 0, 20)).chain([(5, 0, 35), (5, 0, 45)]));
    let found = results(&topology, &[("owners", &owners), ("cards", &cards), ("in", &payments)]);
    let limits = found.iter().filter(|row| row.0 == 5).map(|row| row.1);
    assert_eq!(Vec::from_iter(limits), [200, 100, 100, 101, 101, 200, 200]);
    assert!(threads.lock().unwrap().len() > 1);
}

fn joined(left: &Table, right: &Table) -> Table {
    left.join_on(right, |value| value % 8, |left, right| left * 100 + right)
}

fn twice(value: Option<i64>) -> [i64; 2] {
    [0, 8].map(|step| value.unwrap_or(0) + step)
}

/// Topology variants that each build a foreign-key join from the tables `cards` and `owners`.
const JOIN_VARIANTS: [fn(&Table, &Table) -> Table; 11] = [
    joined,
    |cards, _| joined(cards, cards),
    |cards, owners| joined(&joined(cards, owners), owners),
    |cards, owners| joined(cards, &joined(owners, cards)),
    |cards, owners| joined(cards, owners).join(cards, |a, b| a * 100 + b),
    |cards, owners| {
        let by_value = cards.to_stream().map(|key, value| (value.unwrap_or(0) % 8, *key));
        joined(&by_value.to_table(), owners)
    },
    |cards, _| {
        let by_value = cards.to_stream().map(|key, value| (value.unwrap_or(0) % 8, *key));
        joined(cards, &by_value.to_table())
    },
    // The first of two updates changes the foreign key, so the join may subscribe again.
    |cards, owners| {
        let updates = cards.to_stream().flat_map_values(|value| twice(*value));
        joined(&updates.to_table(), owners)
    },
    |cards, owners| {
        let updates = cards.to_stream().flat_map_values(|value| twice(*value));
        joined(&updates.repartition().to_table(), owners)
    },
    |cards, owners| {
        let [first, second] = [0, 1].map(|n| cards.to_stream().map_values(move |value| twice(*value)[n]));
        joined(&first.merge(&second).to_table(), owners)
    },
    |cards, owners| {
        let expiring = Materialized::<i64, i64>::named("expiring").ttl(millis(7));
        joined(
            &cards
                .to_stream()
                .map_values(|value| value.unwrap_or(0))
                .to_table_with(expiring),
            owners,
        )
    },
];

/// `results` compares large rounds with rounds of a single row, in which no row can overtake another.
#[test]
fn results_do_not_depend_on_the_round_size() {
    let mut state = 1_u64;
    let mut random_below = |n: i64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as i64 % n
    };
    let mut inputs: [Vec<Triple>; 3] = Default::default();
    for n in 0..60 {
        inputs[[0, 1, 1, 1, 2][random_below(5) as usize]].push((random_below(8), random_below(50), n / 2));
    }
    for variant in JOIN_VARIANTS {
        let topology = ordered(|builder| {
            let (owners, cards) = (builder.table("owners"), builder.table("cards"));
            let table = variant(&cards, &owners);
            let payments = builder.stream::<i64, i64>("in").join(&table, |_, row| *row);
            let all = table.to_stream().map_values(|row| row.unwrap_or(-1)).merge(&payments);
            let sums = all
                .group_by(|_, _| 0_i64)
                .reduce(|sum, row| (sum * 31 + row) % 1_000_003);
            sums.to_stream().to("out");
        });
        let found = results(
            &topology,
            &[("owners", &inputs[0]), ("cards", &inputs[1]), ("in", &inputs[2])],
        );
        assert!(found.len() > 20, "{}", found.len());
    }
}
