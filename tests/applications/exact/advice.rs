//! The advice of each rejection compiles with the prelude alone, and gives a topology that runs.
use millstream::prelude::*;

type Stream = KStream<String, i64>;

fn input(builder: &StreamsBuilder) -> Stream {
    builder.stream("in")
}

fn values<K: 'static>(table: &KTable<K, i64>) -> Stream {
    table.to_stream().filter_map(|_, n| Some(("all".to_owned(), (*n)?)))
}

fn echo(stream: &Stream, options: Async<String, i64, i64>) -> Stream {
    stream.map_values_async(
        |call: Call<String, i64>| async move { Ok::<_, BoxError>(call.value) },
        options,
    )
}

/// Pipes the row 10 into `rows` and then 1, 2 and 3 into `in`, a minute apart and all with the key `a`.
fn run(topology: &Topology) -> Vec<i64> {
    let driver = TopologyTestDriver::new(topology).unwrap();
    let reads = |topic: &str| topology.describe().contains(&format!("(topics: [{topic}])"));
    for (topic, value, minute) in [("rows", 10_i64, 1), ("in", 1, 2), ("in", 2, 3), ("in", 3, 4)] {
        if reads(topic) {
            driver.pipe_at(topic, "a".to_owned(), value, minute * 60_000).unwrap();
        }
    }
    driver.finish().unwrap();
    driver
        .output("out", StringSerde, I64Serde)
        .unwrap()
        .read_values()
        .unwrap()
}

/// `define` gets whether to follow the advice. Its result is written to `out`.
#[track_caller]
fn check(advice: &str, expected: &[i64], define: impl Fn(&StreamsBuilder, bool) -> Stream) {
    let [rejected, fixed] = [false, true].map(|is_fixed| {
        let builder = StreamsBuilder::exact();
        define(&builder, is_fixed).to("out");
        builder.build()
    });
    let error = rejected.unwrap_err();
    let has_advice = |message: &str| message.contains(advice) && message.contains("advice.rs");
    assert!(
        error.violations.iter().all(|violation| has_advice(&violation.message)),
        "{error:?}"
    );
    assert_eq!(run(&fixed.unwrap()), expected);
}

#[test]
fn a_risk_is_accepted_as_the_message_says() {
    check("builder.accept(Risk::Slack);", &[1, 2, 3], |builder, is_fixed| {
        if is_fixed {
            builder.accept(Risk::Slack);
        }
        builder.event_time(EventTime::ordered().slack(seconds(1)));
        input(builder)
    });
}

#[test]
fn a_global_table_first_becomes_a_plain_table() {
    let global = |b: &StreamsBuilder, rows| input(b).join_global(&rows, |key, _| key.clone(), |n, row: &i64| n + row);
    let plain = r#"backlog; use `stream.select_key(..).join(&builder.table("rows"), ..)`"#;
    check(plain, &[11, 12, 13], |builder, is_fixed| match is_fixed {
        true => input(builder)
            .select_key(|key, _| key.clone())
            .join(&builder.table("rows"), |n, row: &i64| n + row),
        false => global(builder, builder.global_table::<String, i64>("rows")),
    });
    let versioned = r#"builder.versioned_global_table("rows", seconds(5))"#;
    check(versioned, &[11, 12, 13], |builder, is_fixed| match is_fixed {
        true => global(builder, builder.versioned_global_table("rows", seconds(5))),
        false => global(builder, builder.global_table("rows")),
    });
}

#[test]
fn windows_and_joins_get_a_grace_period() {
    check(".grace(seconds(10))", &[1, 1, 1], |b, is_fixed| {
        let windows = TimeWindows::of(minutes(1));
        values(
            &input(b)
                .group_by_key()
                .windowed_by(if is_fixed { windows.grace(seconds(10)) } else { windows })
                .count(),
        )
    });
    check("JoinWindows::of(..).grace(seconds(10))", &[11, 2, 3], |b, is_fixed| {
        let near = if is_fixed {
            JoinWindows::of(minutes(1)).grace(seconds(10))
        } else {
            JoinWindows::legacy(minutes(1))
        };
        input(b).left_join_stream(&b.stream::<String, i64>("rows"), |n, row| n + row.unwrap_or(&0), near)
    });
}

#[test]
fn a_null_key_becomes_a_constant() {
    check("`0_i64`", &[1, 2, 3], |b, is_fixed| match is_fixed {
        true => values(&input(b).group_by(|_, _| 0_i64).count()),
        false => values(&input(b).group_by(|_, _| ()).count()),
    });
}

#[test]
fn stores_get_a_changelog_and_a_ttl_by_event_time() {
    type Options = Materialized<String, i64>;
    type Mistake = fn(Options) -> Options;
    let fixes: [(&str, Mistake); 4] = [
        ("use a key-value store with `.ttl(..)`", |options| options.lru(9)),
        ("remove `.logging(false)`", |options| options.logging(false)),
        ("use `.ttl(..)`", |options| options.ttl_by_clock(hours(1))),
        ("remove caching(true)", |options| options.caching(true)),
    ];
    for (advice, mistake) in fixes {
        check(advice, &[1, 2, 3], |b, is_fixed| {
            let options = Materialized::named("counts");
            let counts = input(b).group_by_key().count_with(if is_fixed {
                options.ttl(days(9_999))
            } else {
                mistake(options)
            });
            counts.to_stream().filter_map_values(|n| n.filter(|n| *n > 0))
        });
    }
}

#[test]
fn a_full_buffer_stops_the_application() {
    check(".shut_down_when_full()", &[3], |b, is_fixed| {
        let (rows, buffer) = (input(b).to_table(), BufferConfig::max_records(5));
        values(&match is_fixed {
            true => rows.suppress(Suppressed::until_time_limit(hours(1), buffer.shut_down_when_full())),
            false => rows.suppress(Suppressed::until_time_limit(hours(1), buffer)),
        })
    });
}

#[test]
fn two_views_of_a_table_get_their_own_stores() {
    check(
        "Materialized::named(..).caching(false)",
        &[11, 21, 22, 32, 33],
        |b, is_fixed| {
            let rows = input(b).to_table();
            let view = |name: &str, factor: i64| match is_fixed {
                true => {
                    rows.map_values_opt_with(move |_, n| Some(n * factor), Materialized::named(name).caching(false))
                }
                false => rows.map_values(move |n| n * factor),
            };
            values(&view("tens", 10).join(&view("ones", 1), |a, b| a + b))
        },
    );
}

#[test]
fn a_table_that_meets_its_own_updates_is_copied() {
    check(
        ".to_stream().repartition().to_table_opt()",
        &[2, 4, 6],
        |b, is_fixed| {
            let rows = b.table::<String, i64>("in");
            let copy = if is_fixed {
                rows.to_stream().repartition().to_table_opt()
            } else {
                rows.clone()
            };
            rows.to_stream()
                .filter_map(|key, n| Some((key.clone(), (*n)?)))
                .join(&copy, |a, b| a + b)
        },
    );
}

#[test]
fn the_results_of_a_foreign_key_join_meet_a_copy_of_its_table() {
    check(
        ".to_stream().repartition().to_table_opt()",
        &[12, 13, 14, 15, 16],
        |b, is_fixed| {
            let (rows, table) = (b.table::<String, i64>("rows"), b.table::<String, i64>("in"));
            let copy = match is_fixed {
                true => table.to_stream().repartition().to_table_opt(),
                false => table.clone(),
            };
            let joined = table.join_on(&rows, |_| "a".to_owned(), |n, row| n + row);
            values(&joined.join(&copy, |a, b| a + b))
        },
    );
}

#[test]
fn a_table_gets_its_own_changelog() {
    let build = |reuse_table_source_topics| {
        let mut config = TopologyConfig::default();
        config.optimizations.reuse_table_source_topics = reuse_table_source_topics;
        let builder = StreamsBuilder::exact_with_config(config);
        values(&builder.table_with::<String, i64>("in", "rows")).to("out");
        builder.build()
    };
    assert!(
        build(true)
            .unwrap_err()
            .to_string()
            .contains("`reuse_table_source_topics: false`")
    );
    assert_eq!(run(&build(false).unwrap()), [1, 2, 3]);
}

#[tokio::test]
async fn start_up_advises_a_repartition_for_topics_with_different_partition_counts() {
    use crate::support::site::{HOUR, TestEnv, ago};
    let env = TestEnv::new(&["in", "out"], 1);
    env.cluster.create_topics(&["wide"], 2).unwrap();
    env.write("in", [("a", 1, ago(2 * HOUR))]);
    env.write("wide", [("a", 2, ago(HOUR))]);
    let [rejected, fixed] = [false, true].map(|is_fixed| {
        let builder = StreamsBuilder::exact();
        let merged = input(&builder).merge(&builder.stream("wide"));
        (if is_fixed { merged.repartition() } else { merged }).to("out");
        builder.build().unwrap()
    });
    let error = env.run(rejected).await.unwrap_err().to_string();
    assert!(error.contains("call repartition() on the merged stream"), "{error}");
    env.run(fixed).await.unwrap();
    assert_eq!(env.values("out", "a"), [1, 2]);
}

#[test]
fn an_output_that_is_read_again_becomes_a_repartition() {
    check("use repartition() instead", &[1, 2, 3], |b, is_fixed| {
        if is_fixed {
            return input(b).repartition();
        }
        input(b).to("middle");
        b.stream("middle")
    });
}

#[test]
fn the_sinks_of_two_inputs_are_merged() {
    check("first.merge(&second).to(..)", &[10, 1, 2, 3], |b, is_fixed| {
        let (first, second) = (input(b), b.stream::<String, i64>("rows"));
        if is_fixed {
            return first.merge(&second);
        }
        first.to("out");
        second
    });
}

#[test]
fn the_sinks_of_two_types_are_mapped_and_merged() {
    check("first map both to one type", &[10, 1, 2, 3], |b, is_fixed| {
        let rows = b.stream::<String, i64>("rows").map_values(i64::to_string);
        if is_fixed {
            return rows.map_values(|text| text.parse().unwrap()).merge(&input(b));
        }
        rows.to("out");
        input(b)
    });
}

#[test]
fn async_results_are_repartitioned_before_a_foreign_key_join() {
    check("add repartition() after the call", &[11, 12, 13], |b, is_fixed| {
        let called = echo(&input(b), Async::named("echo"));
        let table = if is_fixed { called.repartition() } else { called }.to_table();
        let rows = b.table::<String, i64>("rows");
        values(&table.join_on(&rows, |_| "a".to_owned(), |n, row| n + row))
    });
}

#[test]
fn async_results_keep_their_order() {
    check("use CallOrder::Input", &[1, 2, 3], |b, is_fixed| {
        let order = if is_fixed { CallOrder::Input } else { CallOrder::Key };
        echo(&input(b), Async::named("echo").order(order)).repartition()
    });
    check("repartition both branches", &[1, 1, 2, 2, 3, 3], |b, is_fixed| {
        let (called, direct) = (echo(&input(b), Async::named("echo")), input(b));
        if is_fixed {
            called.repartition().merge(&direct.repartition())
        } else {
            called.merge(&direct)
        }
    });
    check("join first and call afterwards", &[11, 12, 13], |b, is_fixed| {
        let rows = b.table::<String, i64>("rows");
        match is_fixed {
            true => echo(&input(b).join(&rows, |n, row| n + row), Async::named("echo")),
            false => echo(&input(b), Async::named("echo")).join(&rows, |n, row| n + row),
        }
    });
}

#[test]
fn a_lookup_of_own_rows_states_its_order() {
    check("own_updates(OwnUpdates::Included)", &[1, 2, 3], |b, is_fixed| {
        let (counts, joined) = (input(b).group_by_key().count(), Joined::named("lookup"));
        let joined = if is_fixed {
            joined.own_updates(OwnUpdates::Included)
        } else {
            joined
        };
        input(b).join_many(joined, &counts, |key, _| [key.clone()], |_, rows| rows[0].unwrap_or(0))
    });
}

struct Forward;

impl FixedKeyProcessor<String, i64, i64> for Forward {
    fn process(
        &mut self,
        cx: &FixedKeyContext<'_, '_, String, i64>,
        record: FixedKeyRecord<'_, String, i64>,
    ) -> Result<(), BoxError> {
        Ok(cx.forward(record)?)
    }
}

#[test]
fn a_processor_declares_its_hold() {
    check(".hold(seconds(0))", &[1, 1, 1], |b, is_fixed| {
        let processing = if is_fixed {
            Processing::new().hold(seconds(0))
        } else {
            Processing::new()
        };
        let groups = input(b).process_values_with(|| Forward, processing).group_by_key();
        values(
            &groups
                .windowed_by(TimeWindows::of(minutes(1)).grace(seconds(0)))
                .emit(EmitStrategy::OnWindowClose)
                .count(),
        )
    });
}

#[test]
fn sources_and_repartitions_lose_their_options() {
    check("remove `.timestamps(..)`", &[1, 2, 3], |b, is_fixed| match is_fixed {
        true => input(b),
        false => b.stream(Consumed::topic("in").timestamps(TimestampExtractor::WallClock)),
    });
    check("remove `.partitioner(..)`", &[1, 2, 3], |b, is_fixed| {
        let (options, first) = (Repartitioned::default(), |_: &str, _: &String, _: &i64, _: i32| {
            Some(vec![0])
        });
        input(b).repartition_with(if is_fixed { options } else { options.partitioner(first) })
    });
}

#[test]
fn all_operators_of_a_warm_start_get_history() {
    let with_history = |b: &StreamsBuilder| b.stream::<String, i64>(Consumed::topic("in").history_before(1));
    check("Async::with_history()", &[1, 2, 3], |b, is_fixed| {
        let options = if is_fixed {
            Async::named("echo").with_history()
        } else {
            Async::named("echo")
        };
        values(&echo(&with_history(b), options).group_by_key().count())
    });
    check(
        "read that topic with history_before too",
        &[11, 12, 13],
        |b, is_fixed| {
            let rows = Consumed::<String, i64>::topic("rows");
            with_history(b).join(
                &b.table(if is_fixed { rows.history_before(1) } else { rows }),
                |n, row| n + row,
            )
        },
    );
    check("use left_join_global", &[11, 12, 13], |b, is_fixed| {
        let rows = b.versioned_global_table::<String, i64>("rows", seconds(5));
        match is_fixed {
            true => with_history(b).left_join_global(&rows, |key, _| key.clone(), |n, row| n + row.unwrap_or(&0)),
            false => with_history(b).join_global(&rows, |key, _| key.clone(), |n, row| n + row),
        }
    });
}

#[test]
fn all_errors_of_a_ranking_per_window_come_together() {
    let top = |is_fixed: bool| {
        let builder = StreamsBuilder::exact();
        let (windows, size_ms) = (TimeWindows::of(hours(1)), 3_600_000);
        if is_fixed {
            builder.default_serde::<Windowed<String>>(millstream::dsl::serde::TimeWindowedSerde::new(
                <String>::default_serde(),
                size_ms,
            ));
        }
        let mut counts = input(&builder)
            .group_by_key()
            .windowed_by(if is_fixed { windows.grace(seconds(0)) } else { windows })
            .count();
        if is_fixed {
            counts = counts
                .to_stream()
                .to_table_opt_with(Materialized::named("recent").ttl(days(1)));
        }
        let all = |page: &Windowed<String>, _: &i64| Windowed {
            key: "all".to_owned(),
            window: page.window,
        };
        let lists = counts.top_n("top", 3, all, |views| *views).to_stream();
        lists
            .filter_map(|all, list| Some((all.key.clone(), list.as_ref()?.first()?.1)))
            .to("out");
        builder.build()
    };
    let error = top(false).unwrap_err();
    let advice = [
        "builder.default_serde::<Windowed<String>>(millstream::dsl::serde::TimeWindowedSerde::new(<String>::default_serde(), size_ms))",
        ".grace(",
        ".to_stream().to_table_opt_with(Materialized::named(..).ttl(..))",
    ];
    assert_eq!(error.violations.len(), advice.len(), "{error:?}");
    assert!(
        advice.iter().all(|advice| error.to_string().contains(advice)),
        "{error:?}"
    );
    assert_eq!(run(&top(true).unwrap()), [1, 2, 3]);
}
