//! What `exact()` refuses. Each rejection has the user's line, and its advice works.
use millstream::{dsl::topology::Risk, prelude::*};

use super::implied::exact;
use crate::support::{
    site::{echo, topology},
    skip_failed,
};

pub(super) fn input(builder: &StreamsBuilder) -> KStream<String, i64> {
    builder.stream("in")
}

#[track_caller]
fn assert_refused(builder: &StreamsBuilder, advice: &str) {
    let error = builder.build().unwrap_err();
    let [violation] = &error.violations[..] else {
        panic!("{error}")
    };
    assert!(
        violation.message.contains(advice) && violation.message.contains("(at tests"),
        "{error}"
    );
}

/// `define` gets whether to follow the advice.
#[track_caller]
pub(super) fn check_fix(advice: &str, define: impl Fn(&StreamsBuilder, bool)) {
    let builder = StreamsBuilder::exact();
    define(&builder, false);
    assert_refused(&builder, advice);
    exact(|builder| define(builder, true));
    topology(|builder| define(builder, false));
}

#[track_caller]
pub(super) fn check_risk(risk: Risk, define: impl Fn(&StreamsBuilder)) {
    let builder = StreamsBuilder::exact();
    define(&builder);
    assert_refused(&builder, &format!("builder.accept(Risk::{risk:?})"));
    exact(|builder| {
        define(builder);
        builder.accept(risk);
    });
}

#[test]
fn windows_state_their_grace_period() {
    macro_rules! windows {
        ($kind:ident, $fixed:ident) => {
            match $fixed {
                true => $kind::of(minutes(1)).grace(seconds(0)),
                false => $kind::of(minutes(1)),
            }
        };
    }
    let groups = |builder: &StreamsBuilder| input(builder).group_by_key();
    check_fix(".grace(", |b, fixed| {
        drop(groups(b).windowed_by(windows!(TimeWindows, fixed)).count())
    });
    check_fix(".grace(", |b, fixed| {
        drop(groups(b).windowed_by(windows!(SlidingWindows, fixed)).count())
    });
    check_fix(".grace(", |b, fixed| {
        drop(groups(b).windowed_by(windows!(SessionWindows, fixed)).count())
    });
    check_fix(".grace(", |b, fixed| {
        input(b)
            .join_stream(
                &b.stream::<String, i64>("other"),
                |a, b| a + b,
                windows!(JoinWindows, fixed),
            )
            .to("out")
    });
    exact(|b| drop(groups(b).windowed_by(UnlimitedWindows::of()).count()));
}

#[test]
fn a_type_that_is_always_null_is_refused_where_nulls_are_lost() {
    let programs: [fn(&StreamsBuilder); 4] = [
        |b| drop(input(b).map(|_, item| (*item, ())).group_by_key().count()),
        |b| drop(input(b).group_by(|_, _| ()).count()),
        |b| drop(input(b).to_table().top_n("best", 1, |_, _| (), |sold| *sold)),
        |b| {
            drop(
                input(b)
                    .map_values(|_| ())
                    .to_table_with(Materialized::named("sold-out")),
            )
        },
    ];
    for define in programs {
        let builder = StreamsBuilder::exact();
        define(&builder);
        assert_refused(&builder, "`()`");
        assert!(topology(define).warnings().concat().contains("`()`"));
    }
    assert_eq!(
        exact(|b| input(b).map(|_, _| ((), ())).to("out")).subtopologies().len(),
        1
    );
}

#[test]
fn a_ranking_of_windows_needs_a_ttl() {
    check_fix(".ttl(", |b, fixed| {
        let mut counts = input(b)
            .group_by_key()
            .windowed_by(TimeWindows::of(hours(1)).grace(seconds(0)))
            .count();
        if fixed {
            counts = counts
                .to_stream()
                .to_table_opt_with(Materialized::named("recent").ttl(hours(1)));
        }
        drop(counts.top_n("best", 1, |_, _| 0_i64, |count| *count));
    });
}

#[test]
fn a_source_topic_cannot_serve_as_changelog() {
    let builder = StreamsBuilder::exact_with_config(TopologyConfig {
        optimizations: Optimizations::ALL,
        ..TopologyConfig::default()
    });
    builder.table_with::<String, i64>("in", "rows").to_stream().to("out");
    assert_refused(&builder, "reuse_table_source_topics: false");
}

#[test]
fn feedback_is_refused() {
    check_risk(Risk::Feedback, |b| {
        input(b).to("middle");
        b.stream::<String, i64>("middle").to("out");
    });
    let own_model = |b: &StreamsBuilder| {
        b.event_time(EventTime::ordered());
        b.accept(Risk::UnversionedGlobalTable);
        input(b).group_by(|_, item| *item).count().to_stream().to("model");
        input(b)
            .join_global(&b.global_table::<i64, i64>("model"), |_, item| *item, |_, count| *count)
            .to("out");
    };
    check_risk(Risk::Feedback, own_model);
    assert!(topology(own_model).warnings().concat().contains("topic model"));
}

#[test]
fn undefined_updates_are_refused_only_where_they_matter() {
    let joined = |b: &StreamsBuilder| {
        let shops = b.table::<i64, i64>("shops");
        b.table::<String, i64>("in")
            .join_on(&shops, |shop: &i64| Some(*shop), |a, b| a + b)
            .to_stream()
    };
    exact(|b| joined(b).to("out"));
    exact(|b| drop(joined(b).group_by_key().count()));
    check_risk(Risk::IntermediateResults, |b| {
        let counts = input(b).group_by_key().count_with(Materialized::new().caching(true));
        counts.to_stream().filter(|_, n| *n == Some(3)).to("out");
    });
    check_risk(Risk::IntermediateResults, |b| {
        drop(
            input(b)
                .to_table()
                .suppress(Suppressed::until_time_limit(minutes(1), BufferConfig::max_records(5))),
        )
    });
}

#[test]
fn other_risks_must_be_accepted() {
    check_risk(Risk::Slack, |b| {
        b.event_time(EventTime::ordered().slack(seconds(5)));
        input(b).to("out");
    });
    check_risk(Risk::Reordering, |b| echo(&input(b)).merge(&input(b)).to("out"));
    check_risk(Risk::UnversionedGlobalTable, |b| {
        input(b)
            .join_global(&b.global_table::<i64, i64>("rates"), |_, n| *n, |a, b| a * b)
            .to("out")
    });
    check_risk(Risk::OutputOrder, |b| {
        input(b).to("out");
        b.stream::<String, i64>("other").to("out");
    });
    check_risk(Risk::LostState, |b| {
        drop(input(b).to_table_with(Materialized::named("rows").logging(false)))
    });
    check_risk(Risk::WallClock, |b| {
        drop(input(b).to_table_with(Materialized::named("rows").ttl_by_clock(hours(1))))
    });
    check_risk(Risk::WallClock, |b| {
        b.stream(Consumed::<String, i64>::topic("in").timestamps(TimestampExtractor::WallClock))
            .to("out")
    });
    check_risk(Risk::MissingHistory, |b| {
        drop(
            echo(&b.stream(Consumed::topic("in").history_before(1_000)))
                .group_by_key()
                .count(),
        )
    });
}

struct Punctuated(PunctuationType);

impl Processor<String, i64, String, i64> for Punctuated {
    fn process(&mut self, cx: &ProcessorContext<'_, String, i64>, _: Record<'_, String, i64>) -> Result<(), BoxError> {
        cx.schedule(seconds(1), self.0)?;
        Ok(())
    }
}

#[test]
fn no_handler_skips_the_rejection_of_a_punctuation_or_a_wall_clock_timer() {
    let check = |risk: Risk, define: fn(KStream<String, i64>) -> KStream<String, i64>| {
        let [refused, accepted] = [Risk::Slack, risk].map(|accepted| {
            let topology = exact(|b| {
                b.accept(accepted);
                define(input(b)).to("out");
            });
            let driver = TopologyTestDriver::builder(&topology)
                .handlers(skip_failed())
                .build()
                .unwrap();
            driver
                .pipe("in", "a".to_owned(), 1_i64)
                .map_err(|error| error.to_string())
        });
        assert!(
            refused
                .unwrap_err()
                .contains(&format!("builder.accept(Risk::{risk:?})"))
        );
        accepted.unwrap();
    };
    check(Risk::Punctuation, |s| {
        s.process(|| Punctuated(PunctuationType::StreamTime))
    });
    check(Risk::WallClock, |s| {
        s.process(|| Punctuated(PunctuationType::WallClock))
    });
    check(Risk::WallClock, |s| {
        s.process_keyed("alarm", |_: &mut i64, _, out| out.set_timer("t", At::WallClock(5_000)))
    });
}

type Numbers = KStream<String, i64>;
/// Adds an operator with the given name.
type NamedOperator = fn(&StreamsBuilder, Numbers, &str) -> Numbers;

fn updates<K: 'static>(table: &KTable<K, i64>) -> Numbers {
    table.to_stream().filter_map(|_, n| Some((n.as_ref()?.to_string(), 1)))
}

#[rustfmt::skip]
const NAMED_OPERATORS: [NamedOperator; 13] = [
    |_, s, name| s.filter_with(|_, _| true, name),
    |_, s, name| s.repartition_with(Repartitioned::named(name)),
    |_, s, name| s.deduplicate_with(|_, n| *n, hours(1), name),
    |_, s, name| s.map_values_async(|call: Call<String, i64>| async move { Ok::<_, BoxError>(call.value) }, Async::named(name)),
    |_, s, name| updates(&s.group_by_with(|_, n| *n, Grouped::named(name)).count_with(name)),
    |_, s, name| updates(&s.group_by_key().windowed_by(TimeWindows::of(hours(1)).grace(hours(0))).count_with(name)),
    |_, s, name| updates(&s.to_table().group_by(|_, n| (*n, *n)).count_with(name)),
    |_, s, name| s.merge_with(&s.select_key(|_, n| n.to_string()).repartition(), name),
    |b, s, name| s.join(&b.table_with::<String, i64>(name, name), |n, row| n + row),
    |b, s, name| s.merge(&updates(&b.table::<String, i64>(name))),
    |b, s, name| s.left_join_global(&b.versioned_global_table::<String, i64>(name, hours(1)), |key, _| key.clone(), |n, _| *n),
    |b, s, name| {
        let joined = s.to_table().join_on(&b.table_with::<String, i64>(name, name), i64::to_string, |n, row| n + row);
        updates(&joined)
    },
    |_, s, name| {
        let (sum, near) = (|_: &String, a: &i64, b: &i64| Ok::<_, BoxError>(a + b), JoinWindows::of(hours(1)).grace(hours(0)));
        s.try_join_stream_with(&s.filter(|_, n| *n > 0), sum, near, StreamJoined::named(name))
    },
];

#[test]
fn a_duplicate_name_or_source_topic_neither_hides_errors_nor_causes_others() {
    for (number, operator) in NAMED_OPERATORS.into_iter().enumerate() {
        for is_chained in [false, true] {
            let [unique, duplicate] = ["second", "first"].map(|name| {
                let builder = StreamsBuilder::exact();
                let first = operator(&builder, input(&builder), "first");
                let between = if is_chained {
                    first.repartition()
                } else {
                    builder.stream("other")
                };
                let last = operator(&builder, between, name).repartition();
                drop(last.to_table_with(Materialized::named("unlogged").logging(false)));
                first.repartition().to("out");
                builder.stream::<i64, i64>("third").to("out");
                builder.build().unwrap_err().violations
            });
            let is_duplicate = |message: &str| message.contains(" already ") || message.contains("which is taken");
            let (duplicates, others): (Vec<_>, Vec<_>) = duplicate.into_iter().partition(|v| is_duplicate(&v.message));
            assert!(!duplicates.is_empty(), "operator {number}");
            assert_eq!((unique.len(), others), (2, unique.clone()), "operator {number}");
        }
    }
}
