//! Tests adding an operator to a table that already has rows. A *back-fill* sends each existing row to it once.
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
};

use millstream::{ErrorKind, TopologyChanges, prelude::*};
use tempfile::tempdir;

use super::{Mode, site::*};

type Table = KTable<String, i64>;

const EOS: Mode = Mode {
    guarantee: ProcessingGuarantee::ExactlyOnce,
    is_ordered: false,
};

fn category(item: &str) -> String {
    item.split('/').next().unwrap().to_owned()
}

/// Returns an environment whose topic `in` has the sales of three items in two categories, and their timestamp.
fn env_with_sales() -> (TestEnv, i64) {
    let (env, t) = (TestEnv::new(&["in", "other", "out", "copy", "ranked"], 2), ago(HOUR));
    env.write("in", [("food/tea", 900, t), ("food/jam", 80, t), ("toys/car", 7, t)]);
    (env, t)
}

/// Defines the table `sold`, which all versions share, and writes its updates to the topic `copy`.
fn sold_table(builder: &StreamsBuilder) -> Table {
    let sold = builder.table_with("in", "sold");
    write(&sold, "copy");
    sold
}

fn write(table: &Table, topic: &str) {
    table.to_stream().map_values(|value| value.unwrap_or(-1)).to(topic);
}

fn totals(table: &Table, name: &str) -> Table {
    let groups = table.group_by(|item, sold| (category(item), *sold));
    groups.reduce_with(|sum, sold| sum + sold, |sum, sold| sum - sold, name)
}

#[track_caller]
fn assert_table(env: &TestEnv, expected: &[(&str, i64)]) {
    let rows = BTreeMap::from_iter(env.read("out"));
    let rows: Vec<_> = rows.iter().map(|(key, value)| (key.as_str(), *value)).collect();
    assert_eq!(rows, expected);
}

#[track_caller]
fn assert_rejected(env: &TestEnv, result: millstream::Result<()>, parts: &[&str]) {
    let error = result.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TopologyChanged, "{error}");
    assert!(parts.iter().all(|part| error.to_string().contains(part)), "{error}");
    assert!(error.context().task.is_none(), "rejected only after tasks ran: {error}");
    assert_eq!(env.read("out"), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ranking_that_is_added_to_a_table_has_its_existing_rows() {
    for mode in Mode::all() {
        let (env, t) = env_with_sales();
        mode.run(&env, |builder| drop(sold_table(builder))).await;
        env.write("in", [("food/salt", 1, t + 1)]);
        mode.run(&env, |builder| ranking(&sold_table(builder), 10)).await;
        assert_table(&env, &[("food", 3), ("toys", 1)]);
        assert_eq!(env.read("copy").len(), 4, "{mode:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_added_aggregation_gets_the_rows_once() {
    for is_ordered in [false, true] {
        let ((env, t), mode) = (env_with_sales(), Mode { is_ordered, ..EOS });
        let version = |builder: &StreamsBuilder, has_counts: bool| {
            let large = sold_table(builder).filter(|_, sold| *sold > 10);
            write(&totals(&large, "totals"), "out");
            if has_counts {
                let groups = large.group_by(|item, sold| (format!("{} items", category(item)), *sold));
                write(&groups.count_with("items"), "out");
            }
        };
        mode.run(&env, |builder| drop(sold_table(builder))).await;
        env.write("in", [("food/tea", 500, t + 1)]);
        mode.run(&env, |builder| version(builder, false)).await;
        assert_table(&env, &[("food", 580)]);
        mode.run(&env, |builder| version(builder, true)).await;
        mode.run(&env, |builder| version(builder, true)).await;
        assert_table(&env, &[("food", 580), ("food items", 2)]);
        assert_eq!(env.read("copy").len(), 4);
    }
}

#[tokio::test]
async fn a_renamed_repartition_topic_is_not_filled_again() {
    let (env, _) = env_with_sales();
    for name in ["before", "after"] {
        let version = |builder: &StreamsBuilder| {
            let groups = sold_table(builder).group_by_with(|item, sold| (category(item), *sold), Grouped::named(name));
            write(&groups.count_with("items"), "out");
        };
        EOS.run(&env, version).await;
    }
    assert_table(&env, &[("food", 2), ("toys", 1)]);
}

/// The first attempt fails at the 71st row. The second attempt has no local state, but must resume.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_back_fill_resumes_after_a_failure() {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let (env, empty) = (TestEnv::new(&["in", "out", "copy"], 1), tempdir().unwrap());
    env.write("in", (0..100).map(|n| (format!("food/{n}"), 1, ago(HOUR))));
    EOS.run(&env, |builder| drop(sold_table(builder))).await;
    let version = |builder: &StreamsBuilder| {
        let slow = sold_table(builder).map_values(|sold| {
            std::thread::sleep(millis(15));
            assert_ne!(CALLS.fetch_add(1, SeqCst), 70, "a failure");
            *sold
        });
        write(&totals(&slow, "totals"), "out");
    };
    EOS.try_run(&env, version).await.unwrap_err();
    env.run_as(env.app().state_dir(empty.path()), topology(version))
        .await
        .unwrap();
    assert_table(&env, &[("food", 100)]);
    assert!(CALLS.load(SeqCst) < 171, "the back-fill restarted from the first row");
}

fn both_tables(builder: &StreamsBuilder) -> (Table, Table) {
    (sold_table(builder), builder.table_with("other", "returned"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_added_join_emits_each_result_once() {
    for mode in Mode::all() {
        let (env, t) = env_with_sales();
        env.write("other", [("food/tea", 100, t), ("food/oil", 2, t)]);
        mode.run(&env, |builder| drop(both_tables(builder))).await;
        let version = |builder: &StreamsBuilder| {
            let (sold, returned) = both_tables(builder);
            let net = sold.outer_join(&returned, |sold, returned| sold.unwrap_or(&0) - returned.unwrap_or(&0));
            write(&net.filter_with(|_, _| true, "net"), "out");
            let lists = net.top_n("best", 10, |_, _| "all".to_owned(), |net| *net);
            write(&lists.map_values(|list| list.len() as i64), "ranked");
        };
        mode.run(&env, version).await;
        mode.run(&env, version).await;
        assert_table(
            &env,
            &[("food/jam", 80), ("food/oil", -2), ("food/tea", 800), ("toys/car", 7)],
        );
        assert_eq!(env.values("ranked", "all").last(), Some(&4), "{mode:?}");
        assert_eq!((env.read("out").len(), env.read("copy").len()), (4, 3), "{mode:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_aggregation_of_an_added_join_counts_each_row_once() {
    for is_stored in [false, true] {
        let (env, t) = env_with_sales();
        env.write("other", [("food/tea", 100, t), ("food/oil", 2, t)]);
        EOS.run(&env, |builder| drop(both_tables(builder))).await;
        let version = |builder: &StreamsBuilder| {
            let (sold, returned) = both_tables(builder);
            let joiner = |sold: Option<&i64>, returned: Option<&i64>| sold.unwrap_or(&0) - returned.unwrap_or(&0);
            let net = match is_stored {
                true => sold.outer_join_with(&returned, joiner, "net"),
                false => sold.outer_join(&returned, joiner),
            };
            write(&totals(&net, "totals"), "out");
        };
        EOS.run(&env, version).await;
        assert_table(&env, &[("food", 878), ("toys", 7)]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_added_foreign_key_join_and_its_aggregation_have_the_existing_rows() {
    let (env, t) = env_with_sales();
    env.write("other", [("food", 2, t), ("toys", 3, t)]);
    EOS.run(&env, |builder| drop(both_tables(builder))).await;
    let version = |builder: &StreamsBuilder| {
        let (sold, prices) = both_tables(builder);
        let foreign_key = |item: &String, _: &i64| category(item);
        let joined = TableJoined::named("priced");
        let revenue =
            sold.join_on_with::<String, _, _, _>(&prices, foreign_key, |sold, price| sold * price, joined, "revenue");
        write(&totals(&revenue, "totals"), "out");
    };
    EOS.run(&env, version).await;
    assert_table(&env, &[("food", 1_960), ("toys", 21)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn back_fill_sends_the_rows_of_every_kind_of_stored_table() {
    for kind in ["versioned", "aggregate", "cogroup", "windows", "sessions"] {
        let (env, _) = env_with_sales();
        let version = |builder: &StreamsBuilder, is_counted: bool| {
            let grouped = || builder.stream::<String, i64>("in").group_by_key();
            macro_rules! count {
                ($table:expr) => {{
                    let table = $table;
                    if is_counted {
                        let groups = table.group_by(|_, _| ("rows".to_owned(), 1_i64));
                        write(&groups.count_with("rows"), "out");
                    }
                }};
            }
            match kind {
                "versioned" => {
                    count!(builder.table_with::<String, i64>("in", Materialized::named("sold").versioned(days(1))))
                }
                "aggregate" => count!(grouped().count_with("sold")),
                "cogroup" => {
                    let add = |_: &String, sold: &i64, sum: i64| sum + sold;
                    let other = builder.stream::<String, i64>("other").group_by_key();
                    count!(
                        grouped()
                            .cogroup(add)
                            .cogroup(&other, add)
                            .aggregate_with(|| 0_i64, "sold")
                    );
                }
                "windows" => count!(grouped().windowed_by(TimeWindows::of(minutes(1))).count_with("sold")),
                _ => count!(grouped().windowed_by(SessionWindows::of(minutes(1))).count_with("sold")),
            }
        };
        EOS.run(&env, |builder| version(builder, false)).await;
        EOS.run(&env, |builder| version(builder, true)).await;
        assert_eq!(env.values("out", "rows").last(), Some(&3), "{kind}");
    }
}

#[tokio::test]
async fn a_filter_that_gains_a_store_is_filled_without_repeating_its_output() {
    let (env, _) = env_with_sales();
    EOS.run(&env, |builder| write(&sold_table(builder).filter(|_, _| true), "copy"))
        .await;
    let version = |builder: &StreamsBuilder| {
        let large = sold_table(builder).filter_with(|_, _| true, "large");
        write(&large, "copy");
        write(&totals(&large, "totals"), "out");
    };
    EOS.run(&env, version).await;
    assert_table(&env, &[("food", 980), ("toys", 7)]);
    assert_eq!(env.read("copy").len(), 6);
}

#[tokio::test]
async fn an_aggregation_is_added_with_exactly_once_and_continues_with_at_least_once() {
    let (env, t) = env_with_sales();
    let mode = Mode {
        guarantee: ProcessingGuarantee::AtLeastOnce,
        ..EOS
    };
    let version = |builder: &StreamsBuilder| write(&totals(&sold_table(builder), "totals"), "out");
    mode.run(&env, |builder| drop(sold_table(builder))).await;
    assert_rejected(&env, mode.try_run(&env, version).await, &["totals", "ExactlyOnce"]);
    EOS.run(&env, version).await;
    env.write("in", [("toys/car", 9, t + 1)]);
    mode.run(&env, version).await;
    assert_table(&env, &[("food", 980), ("toys", 9)]);
}

#[tokio::test]
async fn a_table_without_a_store_is_rejected_unless_the_loss_is_accepted() {
    for operator in ["best", "totals", "KSTREAM-JOIN"] {
        let (env, t) = env_with_sales();
        let version = |builder: &StreamsBuilder| {
            let sold = builder.stream::<String, i64>("in").to_table();
            match operator {
                "best" => ranking(&sold, 10),
                "totals" => write(&totals(&sold, "totals"), "out"),
                _ => builder
                    .stream::<String, i64>("other")
                    .join(&sold, |_, sold| *sold)
                    .to("out"),
            }
        };
        EOS.run(&env, |builder| write(&builder.stream("in").to_table(), "copy"))
            .await;
        assert_rejected(
            &env,
            EOS.try_run(&env, version).await,
            &[operator, "no store", "millstream reset"],
        );
        env.write("in", [("food/salt", 1, t + 1)]);
        env.write("other", [("food/salt", 1, t + 2)]);
        let app = env.app().topology_changes(TopologyChanges::Always);
        env.run_as(app, topology(version)).await.unwrap();
        EOS.run(&env, version).await;
        assert_eq!(env.read("out").len(), 1, "{operator}");
    }
}

#[tokio::test]
async fn store_added_to_a_source_table_is_filled_from_its_topic() {
    let unstored = |builder: &StreamsBuilder| write(&builder.table("in"), "copy");
    let (env, _) = env_with_sales();
    EOS.run(&env, unstored).await;
    let result = EOS.try_run(&env, |builder| ranking(&builder.table("in"), 10)).await;
    assert_rejected(&env, result, &["best", "table_with"]);
    EOS.run(&env, |builder| ranking(&sold_table(builder), 10)).await;
    assert_table(&env, &[("food", 2), ("toys", 1)]);

    let (env, _) = env_with_sales();
    EOS.run(&env, unstored).await;
    EOS.run(&env, |builder| write(&totals(&builder.table("in"), "totals"), "out"))
        .await;
    assert_table(&env, &[("food", 980), ("toys", 7)]);
    assert_eq!(env.read("copy").len(), 3);
}

#[tokio::test]
async fn a_second_aggregation_needs_its_own_repartition_topic() {
    let (env, _) = env_with_sales();
    let version = |builder: &StreamsBuilder, is_shared: Option<bool>| {
        let sold = sold_table(builder);
        let groups = sold.group_by_with(|item, sold| (category(item), *sold), Grouped::named("groups"));
        drop(groups.count_with("items"));
        match is_shared {
            Some(true) => write(
                &groups.reduce_with(|sum, sold| sum + sold, |sum, sold| sum - sold, "totals"),
                "out",
            ),
            Some(false) => write(&totals(&sold, "totals"), "out"),
            None => {}
        }
    };
    EOS.run(&env, |builder| version(builder, None)).await;
    let result = EOS.try_run(&env, |builder| version(builder, Some(true))).await;
    assert_rejected(&env, result, &["totals", "group_by"]);
    EOS.run(&env, |builder| version(builder, Some(false))).await;
    assert_table(&env, &[("food", 980), ("toys", 7)]);
}

#[tokio::test]
async fn an_operator_is_added_before_a_suppress_that_holds_updates() {
    let (env, _) = env_with_sales();
    let limited =
        |sold: &Table| sold.suppress(Suppressed::until_time_limit(hours(1), BufferConfig::unbounded()).named("limit"));
    EOS.run(&env, |builder| drop(limited(&sold_table(builder)))).await;
    let result = EOS
        .try_run(&env, |builder| ranking(&limited(&sold_table(builder)), 10))
        .await;
    assert_rejected(&env, result, &["best", "before `suppress`"]);
    let version = |builder: &StreamsBuilder| {
        let sold = sold_table(builder);
        drop(limited(&sold));
        ranking(&sold, 10);
    };
    EOS.run(&env, version).await;
    assert_table(&env, &[("food", 2), ("toys", 1)]);
}

#[tokio::test]
async fn an_operator_is_added_after_a_suppress_that_has_emitted_its_updates() {
    let env = TestEnv::new(&["in", "out", "copy", "ranked"], 1);
    let limited = |builder: &StreamsBuilder| {
        sold_table(builder).suppress(Suppressed::until_time_limit(seconds(1), BufferConfig::unbounded()).named("limit"))
    };
    env.write("in", [("food/tea", 900, ago(HOUR))]);
    let earlier = || topology(|builder| drop(limited(builder)));
    env.run(earlier()).await.unwrap();
    env.finish(env.app(), earlier()).await;
    EOS.run(&env, |builder| ranking(&limited(builder), 10)).await;
    assert_table(&env, &[("food", 1)]);
}
