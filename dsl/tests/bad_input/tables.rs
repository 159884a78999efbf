//! User functions that fail or panic, in every table operator.
use std::sync::atomic::{AtomicU32, Ordering};

use millstream_dsl::grouped::KGroupedTable;

use super::{
    functions::{case, check_key, infallible, run_all},
    *,
};

type Table = KTable<String, String>;

const BAD_ROW: (&str, &str, i64) = ("rows", "bad", 10);
const ROW: &[(&str, &str, i64)] = &[("rows", "row", 5)];

fn table(builder: &StreamsBuilder) -> Table {
    builder.table_with("rows", "source")
}
fn named() -> Materialized<String, String> {
    Materialized::named("result").operator("it")
}

#[test]
fn table_operator_error_names_the_node() -> TestResult {
    run_all(&[
        case("filter", |b, _, mode| {
            let _ = table(b).try_filter_with(move |_, v| check(mode, v).map(|()| true), Some(named()));
        })
        .with_bad_record(BAD_ROW),
        infallible("filter_not", |b, _, _| {
            let predicate = |_: &String, v: &String| {
                check_or_panic(v);
                false
            };
            let _ = table(b).filter_not_with(predicate, named());
        })
        .with_bad_record(BAD_ROW),
        case("map_values", |b, _, mode| {
            let _ = table(b).try_map_values_with(move |_, v| check_key(mode, v).map(Some), Some(named()));
        })
        .with_bad_record(BAD_ROW),
        case("a lookup in a mapped view", |b, s, mode| {
            let view = Materialized::new().operator("view").not_stored();
            // The function is called first by an update of the table, and then by a lookup.
            let calls = AtomicU32::new(0);
            let view_of = move |_: &String, v: &String| match calls.fetch_add(1, Ordering::Relaxed) % 2 {
                0 => Ok(Some(v.clone())),
                _ => check_key(mode, v).map(Some),
            };
            let view = table(b).try_map_values_with(view_of, Some(view));
            s.join_with(&view, |_, v, row| v.clone() + row, Joined::named("it"))
                .to("out");
        })
        .after(&[("rows", "bad", 5)]),
    ])
}

fn grouped(builder: &StreamsBuilder) -> KGroupedTable<String, String> {
    table(builder).group_by(|k, v| (k.clone(), v.clone()))
}
fn ignore_value(_: &String, _: &String, all: String) -> Result<Option<String>, String> {
    Ok(Some(all))
}

#[test]
fn table_aggregation_error_names_the_node() -> TestResult {
    run_all(&[
        case("group_by", |b, _, mode| {
            let selector = move |k: &String, v: &String| Ok::<_, String>((k.clone(), check_key(mode, v)?));
            let _ = table(b).try_group_by_with(selector, Grouped::named("it")).count();
        })
        .failing_at("it")
        .with_bad_record(BAD_ROW),
        case("the adder", |b, _, mode| {
            let _ = grouped(b).try_aggregate_with(String::new, aggregator(mode), ignore_value, named());
        })
        .after(ROW)
        .with_bad_record(BAD_ROW),
        case("the subtractor", |b, _, mode| {
            let _ = grouped(b).try_aggregate_with(String::new, ignore_value, aggregator(mode), named());
        })
        .after(&[("rows", "bad", 5)])
        .with_bad_record(("rows", "better", 10)),
        case("the adder of reduce", |b, _, mode| {
            let adder = move |all: String, v: &String| check(mode, v).map(|()| Some(all + v));
            let subtractor = |all: String, _: &String| Ok(Some(all));
            let _ = grouped(b).try_reduce_with(adder, subtractor, named());
        })
        .after(ROW)
        .with_bad_record(BAD_ROW),
    ])
}

fn inner_joiner(mode: FailureMode) -> impl Fn(&String, &String) -> Result<Option<String>, String> {
    move |one, two| check(mode, one).and(check(mode, two)).map(|()| Some(one.clone() + two))
}
fn left_joiner(mode: FailureMode) -> impl Fn(&String, Option<&String>) -> Result<Option<String>, String> {
    move |one, _| check(mode, one).map(|()| Some(one.clone()))
}
fn outer_joiner(mode: FailureMode) -> impl Fn(Option<&String>, Option<&String>) -> Result<Option<String>, String> {
    move |one, two| {
        let all = [one, two].map(|v| v.map_or("", String::as_str)).concat();
        check(mode, &all).map(|()| Some(all))
    }
}

#[test]
fn table_join_error_names_the_node() -> TestResult {
    run_all(&[
        case("join, from the left", |b, _, mode| {
            let _ = table(b).try_join_with(&b.table("others"), inner_joiner(mode), Some(named()));
        })
        .failing_at("it-join-this")
        .after(&[("others", "other", 5)])
        .with_bad_record(BAD_ROW),
        case("left join without a match", |b, _, mode| {
            let _ = table(b).try_left_join_with(&b.table::<String, String>("others"), left_joiner(mode), Some(named()));
        })
        .failing_at("it-join-this")
        .with_bad_record(BAD_ROW),
        case("outer join, from the right", |b, _, mode| {
            let others = b.table::<String, String>("others");
            let _ = others.try_outer_join_with(&table(b), outer_joiner(mode), Some(named()));
        })
        .failing_at("it-join-other")
        .with_bad_record(BAD_ROW),
        case("a foreign key", |b, _, mode| {
            let others = b.table::<String, String>("others");
            let key = move |_: &String, v: &String| check_key(mode, v);
            let joiner = |v: &String, _: &String| Ok::<_, String>(Some(v.clone()));
            let _ = table(b).try_join_on_with(&others, key, joiner, TableJoined::named("it"), named());
        })
        .failing_at("it-subscription-registration-processor")
        .with_bad_record(BAD_ROW),
        case("a join by a foreign key", |b, _, mode| {
            let others = b.table::<String, String>("others");
            let key = |k: &String, _: &String| Ok::<_, String>(k.clone());
            let _ = table(b).try_join_on_with(&others, key, inner_joiner(mode), TableJoined::named("it"), named());
        })
        .failing_at("it-subscription-response-resolver")
        .after(&[("others", "other", 5)])
        .with_bad_record(BAD_ROW),
        case("a left join by a foreign key", |b, _, mode| {
            let others = b.table::<String, String>("others");
            let key = |k: &String, _: &String| Ok::<_, String>(k.clone());
            let _ = table(b).try_left_join_on_with(&others, key, left_joiner(mode), TableJoined::named("it"), named());
        })
        .failing_at("it-subscription-response-resolver")
        .with_bad_record(BAD_ROW),
    ])
}
