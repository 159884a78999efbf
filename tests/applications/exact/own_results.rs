//! Under `exact()`, an input can meet records derived from itself.
use millstream::prelude::*;

use super::{
    backlog::{Input, catch_up, cluster, count, internal_topics, on_cluster, on_driver, read, record, write},
    implied::exact,
};
use crate::support::site::{MINUTE, topology};

type Stream = KStream<String, String>;

/// `in` has orders. An order is accepted after two passed checks, and rejected after a failed one.
pub(super) fn decide(builder: &StreamsBuilder) -> Stream {
    let orders = builder
        .stream::<String, String>("in")
        .filter(|_, state| state == "created");
    let checks = builder.stream::<String, String>("checks");
    let failed = checks.filter(|_, check| check == "fail");
    let near = JoinWindows::of(minutes(5)).grace(seconds(0));
    let accepted = checks
        .filter(|_, check| check == "pass")
        .group_by_key()
        .windowed_by(SessionWindows::of(minutes(5)).grace(seconds(0)))
        .count()
        .to_stream()
        .filter_map(|session, passed| (*passed == Some(2)).then(|| (session.key.clone(), 2_i64)))
        .join_stream(&orders, |_, _| "accepted".to_owned(), near);
    accepted.merge(&failed.join_stream(&orders, |_, _| "rejected".to_owned(), near))
}

/// 600 orders, a minute apart. Every second one passes both checks.
pub(super) fn orders() -> Input {
    let order = |n: i64| {
        let (at, second) = (n * MINUTE, if n % 2 == 0 { "pass" } else { "fail" });
        [
            record("in", n, "created", at),
            record("checks", n, "pass", at + 100),
            record("checks", n, second, at + 200),
        ]
    };
    (0..600).flat_map(order).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_input_meets_its_own_aggregate_with_one_added_topic() {
    let topology = exact(|b| decide(b).to("out"));
    assert_eq!(internal_topics(&topology), 2);
    let output = on_cluster(&topology, &orders(), "out").await;
    assert_eq!((count(&output, "accepted"), count(&output, "rejected")), (300, 300));
}

#[test]
fn the_warning_of_an_ordered_topology_names_the_input_to_repartition() {
    let topology = topology(|b| {
        b.event_time(EventTime::ordered());
        decide(b).to("out");
    });
    assert!(
        topology.warnings().concat().contains("directly from checks"),
        "{:?}",
        topology.warnings()
    );
    assert_eq!(internal_topics(&topology), 1);
}

/// Each of 7 users sends messages to the others.
fn messages() -> Input {
    (0..210)
        .map(|n| record("in", n % 7, &(n * n / 3 % 7).to_string(), n * 1_000))
        .collect()
}

fn sent(builder: &StreamsBuilder) -> Stream {
    builder.stream("in")
}

fn received(sent: &Stream) -> Stream {
    sent.map(|from, to| (to.clone(), from.clone()))
}

fn text(table: &KTable<String, i64>) -> Stream {
    table.to_stream().map_values(|n| format!("{n:?}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_way_to_meet_gives_the_results_of_the_driver_on_a_backlog() {
    let shapes: [fn(&Stream) -> Stream; 8] = [
        |sent| sent.merge(&received(sent).repartition()),
        |sent| sent.join(&received(sent).group_by_key().count(), |_, n| n.to_string()),
        |sent| received(sent).join(&sent.group_by_key().count(), |_, n| n.to_string()),
        |sent| received(sent).join(&sent.to_table(), |from, last| format!("{from}{last}")),
        |sent| {
            text(
                &sent
                    .group_by_key()
                    .count()
                    .join(&received(sent).group_by_key().count(), |a, b| 1_000 * a + b),
            )
        },
        |sent| {
            let near = JoinWindows::of(seconds(3)).grace(seconds(0));
            sent.left_join_stream(&received(sent), |to, from| format!("{to}{from:?}"), near)
        },
        |sent| {
            let balance = sent.group_by_key().cogroup(|_, _, n: i64| n + 1);
            text(
                &balance
                    .cogroup(&received(sent).group_by_key(), |_, _, n| n - 1)
                    .aggregate(|| 0),
            )
        },
        |sent| {
            let both = sent.merge(&received(sent).repartition());
            both.process_keyed("count", |n: &mut i64, event, out| {
                *n += 1;
                if let KeyedEvent::Record(other) = event {
                    out.emit(format!("{other} {n}"));
                }
            })
        },
    ];
    for (index, shape) in shapes.into_iter().enumerate() {
        let topology = exact(|b| {
            b.event_time(EventTime::default().max_delay(millis(50)));
            shape(&sent(b)).to("out");
        });
        assert_eq!(internal_topics(&topology), 2, "shape {index}");
        let expected = on_driver(&topology, &messages());
        assert!(expected.values().flatten().count() >= 100, "shape {index}");
        assert_eq!(
            on_cluster(&topology, &messages(), "out").await,
            expected,
            "shape {index}"
        );
    }
}

#[test]
fn a_record_precedes_those_that_derive_from_it() {
    let topology = exact(|b| {
        let counts = received(&sent(b)).group_by_key().count();
        sent(b).left_join(&counts, |_, n| format!("{n:?}")).to("out");
    });
    let to_self = (0..2).map(|n| record("in", "a", "a", n)).collect();
    assert_eq!(on_driver(&topology, &to_self)["a"], ["None", "Some(1)"]);
}

#[test]
fn own_updates_reverses_that_order() {
    let topology = exact(|b| {
        let (counts, joined) = (
            received(&sent(b)).group_by_key().count(),
            Joined::new().own_updates(OwnUpdates::Included),
        );
        sent(b)
            .left_join_with(&counts, |_, _, n| format!("{n:?}"), joined)
            .to("out");
    });
    assert_eq!(on_driver(&topology, &vec![record("in", "a", "a", 0)])["a"], ["Some(1)"]);
}

#[test]
fn no_topic_is_added_where_the_order_is_defined() {
    let topology = exact(|b| sent(b).merge(&received(&sent(b)).repartition()).repartition().to("out"));
    assert_eq!(internal_topics(&topology), 2);
}

/// `build()` does not know what its serde skips, so it adds no topic to a program that builds without.
#[derive(serde::Serialize, serde::Deserialize)]
struct Message(String);

/// The direct branch has a hold, which the other one lacks.
fn counts_with_race(is_accepted: bool) -> Topology {
    exact(|b| {
        if is_accepted {
            b.accept(Risk::Race);
        }
        b.event_time(EventTime::default().max_delay(millis(50)));
        let latest = b.table_with::<String, String>("in", "latest");
        let sent = latest.to_stream().filter_map_values(Option::clone);
        let held = latest.suppress(Suppressed::until_time_limit(millis(1), BufferConfig::unbounded()));
        let direct = held.to_stream().map_values(|_| Message(String::new()));
        let derived = received(&sent).repartition().map_values(|from| Message(from.clone()));
        let total = direct.merge(&derived).process_keyed("total", |n: &mut i64, _, out| {
            *n += 1;
            out.emit(n.to_string());
        });
        total.to("out");
        b.default_serde::<Message>(json());
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_accepted_the_race_continues_on_its_state() {
    let (before, after) = (counts_with_race(true), counts_with_race(false));
    let (env, input) = (cluster(), messages());
    write(&env, &input[..100]);
    catch_up(&env, &before).await;
    write(&env, &input[100..]);
    catch_up(&env, &after).await;
    assert_eq!(read(&env, "out"), on_driver(&after, &input));
    assert_eq!((internal_topics(&before), internal_topics(&after)), (1, 2));
}
