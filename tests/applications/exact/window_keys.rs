//! `to_keyed_by` gives the results of `select_key` and `to`, without their repartition.
use millstream::prelude::*;

use super::{
    backlog::{Input, Output, internal_topics, on_cluster, on_driver, record},
    implied::exact,
};

fn clicks() -> Input {
    (0..600).map(|n| record("in", n % 7, "x", n * 10)).collect()
}

fn windows(builder: &StreamsBuilder) -> KStream<Windowed<String>, Option<String>> {
    let clicks = builder.stream::<String, String>("in").group_by_key();
    let windows = clicks.windowed_by(TimeWindows::of(seconds(1)).grace(seconds(0)));
    windows.reduce(|all, click| all + click).to_stream()
}

fn last_values(output: Output) -> Vec<(String, Option<String>)> {
    output
        .into_iter()
        .map(|(key, mut values)| (key, values.pop()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_keeps_its_cache_and_each_output_key_its_last_value() {
    let selected = exact(|b| windows(b).select_key(|key, _| key.to_string()).to("out"));
    let topology = exact(|b| windows(b).to_keyed_by("out", ToString::to_string));
    assert_eq!((internal_topics(&selected), internal_topics(&topology)), (1, 0));
    assert!(topology.subtopologies()[0].stores[0].spec.caching);
    let output = on_cluster(&topology, &clicks(), "out").await;
    assert_eq!(last_values(output), last_values(on_driver(&selected, &clicks())));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_key_change_still_gets_its_repartition() {
    let topology = exact(|b| {
        let one_key = |old: &Windowed<String>, _: &_| Windowed {
            key: 0,
            window: old.window,
        };
        windows(b).select_key(one_key).to_keyed_by("out", ToString::to_string);
    });
    assert_eq!(internal_topics(&topology), 1);
    assert_eq!(
        on_cluster(&topology, &clicks(), "out").await,
        on_driver(&topology, &clicks())
    );
}
