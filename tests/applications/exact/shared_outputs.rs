//! Under `exact()`, the sinks of one topic share one repartition topic.
use millstream::prelude::*;

use super::{
    backlog::{Input, Output, catch_up, cluster, internal_topics, on_cluster, on_driver, read, record, write},
    implied::exact,
    sequential::{by_key, event, simulate, simulator},
};

/// Each record has three items, which go to five keys.
fn baskets() -> Input {
    (0..100).map(|n| record("in", n, &(n % 5).to_string(), n)).collect()
}

fn verdicts(builder: &StreamsBuilder) {
    let items = |n: &String, key: &String| ["long", "ok", "longer"].map(|item| (key.clone(), format!("{item} {n:>2}")));
    let mut branches = builder.stream::<String, String>("in").flat_map(items).split();
    branches.branch(|_, item| item.len() > 5).to("out");
    // The sinks need not have the same type.
    branches
        .default_branch()
        .map_values(|item| item.clone().into_bytes())
        .to("out");
}

fn expected() -> Output {
    let items = |key: i64| {
        (0..100)
            .filter(move |n| n % 5 == key)
            .flat_map(|n| ["long", "ok", "longer"].map(|item| format!("{item} {n:>2}")))
    };
    (0..5).map(|key| (key.to_string(), items(key).collect())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn branches_write_one_topic_in_order_after_a_key_change() {
    let topology = exact(verdicts);
    assert_eq!(internal_topics(&topology), 1);
    assert_eq!(on_driver(&topology, &baskets()), expected());
    assert_eq!(on_cluster(&topology, &baskets(), "out").await, expected());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_without_a_key_change_uses_the_topic_of_another() {
    let topology = exact(|b| {
        let input = b.stream::<String, String>("in");
        input.to("out");
        input.map(|key, value| (value.clone(), format!("from {key}"))).to("out");
    });
    assert_eq!(internal_topics(&topology), 1);
    let output = on_cluster(&topology, &baskets(), "out").await;
    assert_eq!(output["2"][..3], ["2", "from 2", "from 7"]);
    assert_eq!(output, on_driver(&topology, &baskets()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_accepts_any_order_keeps_its_topics() {
    let accepted = exact(|b| {
        b.accept(Risk::OutputOrder);
        verdicts(b);
    });
    assert_eq!(internal_topics(&accepted), 2);
    // Once they are drained, it can drop the risk.
    let (env, input) = (cluster(), baskets());
    write(&env, &input[..50]);
    catch_up(&env, &accepted).await;
    write(&env, &input[50..]);
    catch_up(&env, &exact(verdicts)).await;
    for (key, values) in read(&env, "out") {
        assert_eq!((values.len(), &values[30..]), (60, &expected()[&key][30..]));
    }
}

#[test]
fn records_do_not_overtake_those_of_another_sink_that_wait_for_a_call() {
    for changes_key in [false, true] {
        let topology = exact(|b| {
            let input = b.stream::<String, i64>("in");
            let call = |call: Call<String, i64>| async move { Ok::<_, BoxError>(-call.value) };
            let results = input.map_values_async(call, Async::named("call"));
            match changes_key {
                true => results.select_key(|key, _| key.clone()).to("out"),
                false => results.to("out"),
            }
            input.to("out");
        });
        let events = Vec::from_iter((1..=20).map(|n| event("in", "a", n, n)));
        let expected = by_key((1..=20).flat_map(|n| [-n, n]).map(|n| (Some("a".to_owned()), Some(n))));
        assert_eq!(simulate(&simulator(&topology, &events, 2), 1), expected);
        assert_eq!(topology.warnings(), [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_does_not_overwrite_the_later_records_of_another_sink() {
    for (is_dynamic, store) in [
        (false, Materialized::named("last")),
        (true, Materialized::named("last")),
        (false, Materialized::named("last").caching(true)),
    ] {
        let topology = exact(|b| {
            let input = b.stream::<String, String>("in");
            input.to_table_with(store).to_stream().to("out");
            let closed = input.filter(|_, event| event == "close");
            let closed = closed.map_values(|_| "closed".to_owned());
            match is_dynamic {
                true => closed.to_dynamic(|_, _| "out".to_owned()),
                false => closed.to("out"),
            }
        });
        assert_eq!((internal_topics(&topology), topology.warnings()), (0, &[][..]));
        let input = vec![record("in", "a", "open", 0), record("in", "a", "close", 1)];
        let output = on_cluster(&topology, &input, "out").await;
        assert_eq!(output["a"], ["open", "close", "closed"]);
    }
}

#[test]
fn a_table_keeps_its_cache_if_no_other_sink_can_write_its_topic() {
    let topology = exact(|b| {
        let input = b.stream::<String, String>("in");
        input.to_table_with(Materialized::named("last")).to_stream().to("out");
        input.to("copy");
        b.stream::<String, String>("other").to_dynamic(|key, _| key.clone());
    });
    assert!(topology.subtopologies()[0].stores[0].spec.caching);
}

#[test]
fn a_dynamic_sink_that_can_overtake_another_sink_cannot_choose_its_topic() {
    type Stream = KStream<String, i64>;
    /// Writes `out`, and returns the stream of a second sink.
    type Delay = fn(&StreamsBuilder, Stream) -> Stream;
    let delays: [(&str, Delay); 4] = [
        ("an async call", |_, input| {
            let call = |call: Call<String, i64>| async move { Ok::<_, BoxError>(call.value) };
            input.map_values_async(call, Async::named("call")).to("out");
            input
        }),
        ("a topic that exact() adds", |_, input| {
            input.deduplicate(|_, n| *n, hours(1)).to("out");
            input
        }),
        ("a topic that exact() adds", |_, input| {
            input.deduplicate(|_, n| *n, hours(1)).filter(|_, _| false).to("out");
            input.to("out");
            input
        }),
        ("a foreign-key join", |b, input| {
            let rows = b.table::<String, i64>("other");
            let table = input.to_table();
            let join = || table.left_join_on(&rows, i64::to_string, |n, _| *n).to_stream();
            join().to("out");
            join().map_values(|n| n.unwrap_or(0))
        }),
    ];
    for (cause, delay) in delays {
        let pipe = |chosen: Option<&'static str>, risk: Option<Risk>| {
            let topology = exact(|b| {
                risk.into_iter().for_each(|risk| b.accept(risk));
                let input = delay(b, b.stream("in"));
                match chosen {
                    Some(topic) => input.to_dynamic(move |_, _| topic.to_owned()),
                    None => input.to("out"),
                }
            });
            assert_eq!(topology.warnings(), [""; 0], "{cause}");
            let driver = TopologyTestDriver::new(&topology).unwrap();
            let piped = driver
                .pipe("in", "a".to_owned(), 1_i64)
                .map_err(|error| error.to_string());
            piped.map(|()| driver.read::<String, i64>("out").unwrap().len())
        };
        let error = pipe(Some("out"), None).unwrap_err();
        let parts = ["has chosen the topic out", cause, "shared_outputs.rs"];
        assert!(parts.iter().all(|part| error.contains(part)), "{cause}: {error}");
        let risks = [Risk::OutputOrder, Risk::Reordering, Risk::IntermediateResults];
        let offered = risks
            .into_iter()
            .find(|risk| error.contains(&format!("Risk::{risk:?}")));
        assert_eq!(pipe(Some("out"), offered), Ok(2), "{cause}");
        assert_eq!(pipe(None, None), Ok(2), "{cause}");
        assert_eq!(pipe(Some("unshared"), None), Ok(1), "{cause}");
    }
}
