//! The jobs of the DSL's operators.
use std::time::Duration;

use millstream::{dsl::topology::Risk, prelude::*};

use crate::{
    case::{Job, Kind, Sources, Stream, Table, job},
    input::{
        Other::{After, Before},
        Shape::{self, Burst, Cards, Deleted, Hot, Late, Spread, Tied},
    },
};

const FINAL: EmitStrategy = EmitStrategy::OnWindowClose;

fn add(total: i64, n: &i64) -> i64 {
    total + n
}

fn rows(table: &Table) -> Stream {
    table.to_stream().map_values(|row| row.unwrap_or(0))
}

fn unwindowed(windows: &KTable<Windowed<i64>, i64>) -> Stream {
    windows
        .to_stream()
        .map(|window, total| (window.key, total.unwrap_or(0)))
}

/// Replaces each value by that many bytes that do not compress, or by none if it is 0.
fn padded(stream: &Stream, bytes: u64) -> KStream<i64, Vec<u8>> {
    stream.map_values(move |n| {
        let words = (0..bytes / 8 * n.signum().unsigned_abs())
            .map(|word| millstream_bench::input::random(n.unsigned_abs() << 20 | word));
        Vec::from(words.map(u64::to_be_bytes).collect::<Vec<_>>().as_flattened())
    })
}

fn is_filled(bytes: &[u8]) -> i64 {
    i64::from(!bytes.is_empty())
}

/// Each rule has four operators, and passes every record on once.
fn rules(s: &Sources<'_>) -> Stream {
    (0..s.size / 4).fold(s.ones(), |stream, rule| {
        let matches = stream.filter(move |key, _| *key == rule).map_values(|n| *n);
        matches.merge(&stream.filter(move |key, _| *key != rule))
    })
}

/// Each step has four operators: it changes the key, and joins a table of its own.
fn chained_joins(s: &Sources<'_>) -> Stream {
    (0..s.size / 4).fold(s.ones(), |stream, step| {
        let rates = s.builder.table::<i64, i64>(format!("rates-{step}").as_str());
        let rekeyed = stream.select_key(|key, _| key + 1);
        rekeyed.left_join(&rates, |n, _| *n)
    })
}

fn many_windows(s: &Sources<'_>) -> Stream {
    let ones = s.ones().group_by_key();
    let counts = (0..s.size.unsigned_abs()).map(|n| {
        let windows = TimeWindows::of(minutes(1 + n % 7)).grace(seconds(0));
        unwindowed(&ones.windowed_by(windows).emit(FINAL).reduce(add))
    });
    counts.reduce(|all, next| all.merge(&next)).unwrap_or_else(|| s.ones())
}

fn sessions(s: &Sources<'_>, gap: Duration) -> Stream {
    let windows = SessionWindows::of(gap).grace(seconds(0));
    unwindowed(&s.ones().group_by_key().windowed_by(windows).emit(FINAL).reduce(add))
}

fn sliding(s: &Sources<'_>) -> Stream {
    let windows = SlidingWindows::of(minutes(1)).grace(seconds(0));
    unwindowed(&s.ones().group_by_key().windowed_by(windows).emit(FINAL).reduce(add))
}

fn large_windows(s: &Sources<'_>) -> Stream {
    let windows = padded(&s.numbers(), 1_000)
        .group_by_key()
        .windowed_by(TimeWindows::of(hours(1)).grace(seconds(0)));
    let last = windows.emit(FINAL).reduce(|_, last| last.clone()).to_stream();
    last.map(|window, last| (window.key, last.as_deref().map_or(0, is_filled)))
}

fn large_rows(s: &Sources<'_>, bytes: u64) -> Stream {
    let rows = padded(&s.numbers(), bytes).to_table_with("rows").to_stream();
    rows.map_values(|row| row.as_deref().map_or(0, is_filled))
}

fn rolling_sum(s: &Sources<'_>) -> Stream {
    let mut features = Rolling::<i64>::named("sums");
    let [sum] = features.sum("sum", [days(1)], |n| *n);
    s.ones().group_by_key().rolling(features, move |_, found| found[sum])
}

fn rolling_distinct(s: &Sources<'_>) -> Stream {
    let mut features = Rolling::<i64>::named("values").grace(hours(1));
    let [distinct] = features.distinct("distinct", [days(1)], |n| *n);
    (s.numbers().group_by_key()).rolling(features, move |n, found| n.signum() * found[distinct])
}

/// The horizons are those of `bench replay`, shortened like its period.
fn card_features(s: &Sources<'_>) -> Stream {
    let (mut features, horizons) = (
        Rolling::<i64>::named("card").grace(minutes(1)),
        [15, 105, 450].map(minutes),
    );
    let [.., count] = features.count("payments", horizons);
    features.mean("amount", horizons, |n| *n as f64);
    (s.numbers().group_by_key()).rolling(features, move |n, found| n.signum() * found[count].signum())
}

/// Counts, for each record, the records of its key up to it that have no later timestamp.
fn rolling_total(shape: Shape, size: i64) -> i64 {
    let time = |n| shape.record(n, size).2;
    let seen = |n: i64| match shape {
        Spread => 1,
        Late if n % 100 == 99 => (0..=n).filter(|earlier| time(*earlier) <= time(n)).count() as i64,
        _ => n + 1,
    };
    (0..size).map(seen).sum()
}

pub(crate) fn aggregations() -> Vec<Job> {
    vec![
        job("filter, map, merge", &[Spread], |s| rules(&Sources { size: 4, ..*s })),
        job("sort_within", &[Late], |s| {
            let sorted = Consumed::<i64, i64>::topic(s.topic).sort_within(minutes(6));
            s.builder.stream(sorted).map_values(|n| n.signum())
        }),
        job("reduce", &[Hot, Spread], |s| rows(&s.ones().group_by_key().reduce(add))).table(),
        job("group_by", &[Spread], |s| {
            rows(&s.ones().group_by(|key, _| key / 2).reduce(add))
        })
        .table(),
        job("cogroup", &[Spread], |s| {
            let both = s.ones().group_by_key().cogroup(|_, n, total| add(total, n));
            rows(
                &both
                    .cogroup(&s.other().group_by_key(), |_, n, total| add(total, n))
                    .aggregate(|| 0),
            )
        })
        .other(After)
        .table()
        .total(|_, size| 2 * size),
        job("table group_by", &[Spread, Deleted], |s| {
            let groups = s.table().group_by(|key, n| (key % 10, *n));
            rows(&groups.aggregate(|| 0, |_, n, total| total + n, |_, n, total| total - n))
        })
        .table()
        .total(Shape::keys),
        job("top_n", &[Spread, Deleted], |s| {
            let top = s.table().top_n("top", 10, |_, _| 0_i64, |n| *n);
            rows(&top.map_values(|top| top.iter().map(|(_, score)| score).sum()))
        })
        .table()
        .total(|_, _| 10),
        job("top_values", &[Hot, Spread], |s| {
            let top = Top::named("top", 10).horizon(minutes(1));
            let top = s.numbers().group_by_key().top_values(top, |n| (*n, *n));
            // Each value is the heaviest of its key for a while.
            let heaviest = top
                .to_stream()
                .map_values(|top| top.iter().flatten().next().map_or(0, |(n, _)| *n));
            rows(&heaviest.group_by_key().reduce(|most, n| most.max(*n)))
        })
        .table()
        .total(|shape, size| if shape == Hot { size } else { size * (size + 1) / 2 }),
        job("rolling sum", &[Hot, Spread], rolling_sum).total(rolling_total),
        job("rolling distinct", &[Hot], rolling_distinct).total(rolling_total),
        job("rolling distinct", &[Late], rolling_distinct)
            .total(rolling_total)
            .size(3_000)
            .quadratic(),
    ]
}

pub(crate) fn windows() -> Vec<Job> {
    vec![
        job("tumbling", &[Hot, Spread, Burst], |s| {
            let windows = TimeWindows::of(minutes(1)).grace(seconds(0));
            unwindowed(&s.ones().group_by_key().windowed_by(windows).emit(FINAL).reduce(add))
        }),
        job("tumbling, 1 kB", &[Burst], large_windows).size(30_000),
        job("hopping, suppress", &[Hot, Spread, Burst], |s| {
            let windows = TimeWindows::of(minutes(1)).advance_by(seconds(30)).grace(seconds(0));
            let updates = s.ones().group_by_key().windowed_by(windows).reduce(add);
            unwindowed(&updates.suppress(Suppressed::until_window_closes(BufferConfig::unbounded())))
        })
        .total(|_, size| 2 * size),
        job("sessions", &[Hot, Spread, Burst], |s| sessions(s, minutes(1))),
        job("sessions, most open", &[Spread], |s| {
            sessions(s, millis(s.size.unsigned_abs() * 80))
        })
        .size(50_000),
        job("sliding", &[Spread, Burst], sliding),
        // The windows that end with a record have 1 to n records, and those that start after one have n - 1 to 1.
        job("sliding", &[Hot], sliding)
            .size(300)
            .total(|_, size| size * size)
            .quadratic(),
        job("final windows on one source", &[Hot], many_windows)
            .kind(Kind::Operators)
            .size(20)
            .total(|_, size| size * 1_000),
    ]
}

pub(crate) fn joins() -> Vec<Job> {
    vec![
        job("join_stream", &[Hot, Spread], |s| {
            s.ones().join_stream(&s.other(), |a, b| a * b, within(days(1)))
        })
        .other(After),
        job("join_stream, 1 kB", &[Hot], |s| {
            padded(&s.numbers(), 1_000).join_stream(&s.other(), |a, b| is_filled(a) * b, within(days(1)))
        })
        .other(After),
        job("left_join_stream", &[Hot, Spread, Burst], unmatched),
        job("left_join_stream", &[Tied], unmatched).size(400).quadratic(),
        job("stream-table join", &[Hot, Spread], |s| {
            s.ones().join(&s.other_table(), |a, b| a * b)
        })
        .other(Before),
        job("versioned join, grace", &[Spread, Burst], |s| {
            let table = s
                .builder
                .table_with::<i64, i64>(s.other_topic, Materialized::named("versions").versioned(days(4)));
            s.ones()
                .join_with(&table, |_, a, b| a * b, Joined::new().grace(minutes(1)))
        })
        .other(Before),
        job("join_many", &[Spread], |s| {
            let add = |n: &i64, rows: &[Option<i64>]| n * rows.iter().flatten().sum::<i64>();
            s.ones()
                .join_many(Joined::named("many"), &s.other_table(), |key, _| [*key, 0], add)
        })
        .other(Before)
        .size(10_000)
        .total(|_, size| 2 * size),
        job("join_global", &[Spread], |s| {
            s.builder.accept(Risk::UnversionedGlobalTable);
            let table = s.builder.global_table::<i64, i64>(s.other_topic);
            s.ones().join_global(&table, |key, _| *key, |a, b| a * b)
        })
        .other(Before),
        job("table join", &[Spread, Deleted], |s| {
            rows(&s.table().join(&s.other_table(), |a, b| a * b))
        })
        .other(Before)
        .table()
        .total(Shape::keys),
        job("join_on one row", &[Spread, Deleted], |s| {
            rows(&s.table().join_on(&s.other_table(), |_| 0_i64, |a, b| a * b))
        })
        .other(After)
        .size(10_000)
        .table()
        .total(Shape::keys),
    ]
}

fn within(time: Duration) -> JoinWindows {
    JoinWindows::of(time).grace(seconds(0))
}

fn unmatched(s: &Sources<'_>) -> Stream {
    s.ones().left_join_stream(&s.other(), |n, _| *n, within(minutes(1)))
}

pub(crate) fn others() -> Vec<Job> {
    vec![
        job("deduplicate", &[Hot, Spread], |s| {
            s.numbers()
                .deduplicate(|_, n| (n + 1) / 2, minutes(1))
                .map_values(|n| n.signum())
        })
        .size(10_000)
        .total(|_, size| size / 2),
        job("timers", &[Hot, Spread, Burst], |s| {
            s.ones()
                .process_keyed("totals", |total: &mut i64, event, out| match event {
                    KeyedEvent::Record(n) => {
                        *total += n;
                        out.timer_in("report", minutes(1));
                    }
                    KeyedEvent::Timer(_) => out.emit(std::mem::take(total)),
                })
        }),
        job("TTL", &[Spread, Burst], |s| {
            let table = s
                .ones()
                .to_table_with(Materialized::named("rows").ttl(minutes(1)).caching(false));
            table
                .to_stream()
                .map_values_with_key(|key, row| i64::from(*key >= 0 && row.is_none()))
        }),
        job("async calls", &[Hot, Spread], |s| {
            let call = |call: Call<i64, i64>| async move { Ok::<_, BoxError>(call.value) };
            s.ones().map_values_async(call, Async::named("calls"))
        })
        .size(5_000),
        job("requests", &[Hot, Spread], |s| {
            let ones = s
                .builder
                .requests::<i64, i64>(s.topic, s.other_topic)
                .map_values(|n| n.signum());
            ones.reply();
            ones
        })
        .kind(Kind::Requests),
        job("tasks", &[Burst], |s| rows(&s.ones().group_by_key().reduce(add)))
            .kind(Kind::Tasks)
            .size(200_000)
            .table(),
        job("tasks, windows, 1 kB", &[Burst], |s| {
            // Otherwise the output would be repartitioned, by as many tasks again.
            s.builder.accept(Risk::OutputOrder);
            large_windows(s)
        })
        .kind(Kind::Tasks)
        .size(30_000),
        job("tasks, 1 kB", &[Spread], |s| large_rows(s, 1_000))
            .kind(Kind::Tasks)
            .table(),
        job("HTTP", &[Spread], |s| large_rows(s, 8)).kind(Kind::Http).table(),
        job("HTTP, 50 kB", &[Spread], |s| large_rows(s, 50_000))
            .kind(Kind::Http)
            .size(500)
            .table(),
    ]
}

pub(crate) fn without_broker() -> Vec<Job> {
    vec![
        job("build()", &[Spread], rules)
            .kind(Kind::Build)
            .size(50)
            .total(|_, _| 1_000),
        job("build(), joins", &[Spread], chained_joins)
            .kind(Kind::Build)
            .size(50)
            .total(|_, _| 1_000),
        job("test driver", &[Spread, Burst], |s| sessions(s, minutes(1))).kind(Kind::Driver),
        job("replay, sessions", &[Spread, Burst], |s| sessions(s, minutes(1))).kind(Kind::Replay),
        job("replay, 16 MiB", &[Cards], card_features)
            .kind(Kind::SmallReplay)
            .size(150_000),
        job("replay, rolling", &[Hot, Spread], rolling_sum)
            .kind(Kind::Replay)
            .size(50_000)
            .total(rolling_total),
    ]
}
