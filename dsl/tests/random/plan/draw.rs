//! Generates random plans and events.
use proptest::{option, prelude::*};

use super::{Emit, Event, Fold, JoinKind, Key, Mapping, Plan, Step, Storage, WindowKind};

/// An index into the streams, tables or global tables.
const INDEXES: std::ops::Range<usize> = 0..8;

fn letters() -> impl Strategy<Value = char> {
    prop_oneof![Just('a'), Just('b'), Just('+')]
}
fn mappings() -> impl Strategy<Value = Mapping> {
    prop_oneof![Just(Mapping::Upper), Just(Mapping::Mark), Just(Mapping::NoneIfA)]
}
fn keys() -> impl Strategy<Value = Key> {
    prop_oneof![Just(Key::Same), Just(Key::First), Just(Key::Value), Just(Key::Constant)]
}
fn join_kinds() -> impl Strategy<Value = JoinKind> {
    prop_oneof![Just(JoinKind::Inner), Just(JoinKind::Left), Just(JoinKind::Outer)]
}
fn folds() -> impl Strategy<Value = Fold> {
    prop_oneof![Just(Fold::Count), Just(Fold::Text), Just(Fold::Reduce)]
}
fn graces() -> impl Strategy<Value = i64> {
    prop_oneof![Just(0i64), Just(5), Just(20)]
}
fn window_kinds() -> impl Strategy<Value = WindowKind> {
    let size = prop_oneof![Just(5i64), Just(10)];
    prop_oneof![
        (size.clone(), prop_oneof![Just(2i64), Just(5)])
            .prop_map(|(size, advance)| WindowKind::Aligned { size, advance }),
        size.prop_map(|size| WindowKind::Sliding { size }),
        prop_oneof![Just(0i64), Just(3), Just(10)].prop_map(|gap| WindowKind::Session { gap }),
        prop_oneof![Just(0i64), Just(20)].prop_map(|start| WindowKind::Unlimited { start }),
    ]
}
fn emits() -> impl Strategy<Value = Emit> {
    prop_oneof![Just(Emit::Update), Just(Emit::Close), Just(Emit::Suppressed)]
}

fn stateless_steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        (INDEXES, letters(), any::<bool>()).prop_map(|(from, letter, keep)| Step::Filter { from, letter, keep }),
        (INDEXES, mappings()).prop_map(|(from, by)| Step::MapValues { from, by }),
        INDEXES.prop_map(|from| Step::FlatMapValues { from }),
        (INDEXES, keys()).prop_map(|(from, by)| Step::SelectKey { from, by }),
        (INDEXES, keys()).prop_map(|(from, by)| Step::FlatMap { from, by }),
        (INDEXES, INDEXES).prop_map(|(from, with)| Step::Merge { from, with }),
        (INDEXES, letters()).prop_map(|(from, letter)| Step::Split { from, letter }),
        INDEXES.prop_map(|from| Step::Repartition { from }),
    ]
}

fn stateful_steps() -> impl Strategy<Value = Step> {
    let interval = prop_oneof![Just(5i64), Just(20)];
    prop_oneof![
        (INDEXES, interval, any::<bool>()).prop_map(|(from, interval, wall)| Step::Process { from, interval, wall }),
        INDEXES.prop_map(|from| Step::ProcessValues { from }),
        (INDEXES, any::<bool>()).prop_map(|(from, stored)| Step::ToTable { from, stored }),
        (INDEXES, option::of(keys()), folds()).prop_map(|(from, by, fold)| Step::Aggregate { from, by, fold }),
        (INDEXES, INDEXES).prop_map(|(from, with)| Step::Cogroup { from, with }),
    ]
}

fn windowed_steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (INDEXES, window_kinds(), graces(), emits()).prop_map(|(from, kind, grace, emit)| Step::Windowed {
            from,
            kind,
            grace,
            emit
        }),
        1 => (INDEXES, INDEXES, window_kinds(), graces(), emits()).prop_map(|(from, with, kind, grace, emit)| {
            Step::CogroupWindowed {
                from,
                with,
                kind,
                grace,
                emit,
            }
        }),
    ]
}

fn join_steps() -> impl Strategy<Value = Step> {
    let sides = (
        prop_oneof![Just(0i64), Just(3), Just(10)],
        prop_oneof![Just(0i64), Just(3)],
        graces(),
    );
    let (stored, left) = (any::<bool>(), any::<bool>());
    prop_oneof![
        (INDEXES, INDEXES, join_kinds(), sides).prop_map(|(from, with, kind, (before, after, grace))| {
            Step::JoinStream {
                from,
                with,
                kind,
                before,
                after,
                grace,
            }
        }),
        (INDEXES, INDEXES, left, option::of(graces())).prop_map(|(from, table, left, grace)| Step::JoinTable {
            from,
            table,
            left,
            grace
        }),
        (INDEXES, INDEXES, keys(), left).prop_map(|(from, global, by, left)| Step::JoinGlobal {
            from,
            global,
            by,
            left
        }),
        (INDEXES, INDEXES, join_kinds(), stored).prop_map(|(from, with, kind, stored)| Step::TableJoin {
            from,
            with,
            kind,
            stored
        }),
        (INDEXES, INDEXES, left, stored).prop_map(|(from, with, left, stored)| Step::ForeignJoin {
            from,
            with,
            left,
            stored
        }),
    ]
}

fn table_steps() -> impl Strategy<Value = Step> {
    let stored = any::<bool>();
    let capacity = option::of(1..3u64);
    prop_oneof![
        (INDEXES, letters(), stored).prop_map(|(from, letter, stored)| Step::TableFilter { from, letter, stored }),
        (INDEXES, mappings(), stored).prop_map(|(from, by, stored)| Step::TableMapValues { from, by, stored }),
        (INDEXES, keys()).prop_map(|(from, by)| Step::TableGroup { from, by }),
        (INDEXES, graces(), capacity).prop_map(|(from, wait, capacity)| Step::Suppress { from, wait, capacity }),
        INDEXES.prop_map(|from| Step::ToStream { from }),
    ]
}

fn rows() -> impl Strategy<Value = Storage> {
    prop_oneof![
        Just(Storage::OnDemand),
        Just(Storage::Stored),
        prop_oneof![Just(20i64), Just(200)].prop_map(Storage::History),
    ]
}

/// Topologies of up to eight steps.
pub(crate) fn plans() -> impl Strategy<Value = Plan> {
    let step = prop_oneof![
        stateless_steps(),
        stateful_steps(),
        windowed_steps(),
        join_steps(),
        table_steps()
    ];
    let tables = proptest::collection::vec(rows(), 0..=2);
    let steps = proptest::collection::vec(step, 1..=8);
    (1..=2usize, tables, 0..=1usize, steps).prop_map(|(streams, tables, globals, steps)| Plan {
        streams,
        tables,
        globals,
        steps,
    })
}

/// Generates out-of-order and late records, null keys and values, and occasional jumps in time.
pub(crate) fn events() -> impl Strategy<Value = Vec<Event>> {
    let key = prop_oneof![
        4 => Just(Some("a".to_owned())),
        2 => Just(Some("b".to_owned())),
        1 => Just(None),
    ];
    let value = prop_oneof![
        Just(Some("a".to_owned())),
        Just(Some("b".to_owned())),
        Just(Some("ab".to_owned())),
        Just(Some("c d".to_owned())),
        Just(Some("2".to_owned())),
        Just(None),
    ];
    let time = prop_oneof![20 => 0..60i64, 2 => 60..400i64, 1 => 150_000..300_000i64];
    let header = prop_oneof![3 => Just(None), 1 => Just(Some("x".to_owned())), 1 => Just(Some("y".to_owned()))];
    let advance = prop_oneof![4 => Just(0i64), 1 => 1..50i64];
    let event =
        (0..5usize, key, value, time, header, advance).prop_map(|(topic, key, value, time, header, advance)| Event {
            topic,
            key,
            value,
            time,
            header,
            advance,
        });
    proptest::collection::vec(event, 1..16)
}
