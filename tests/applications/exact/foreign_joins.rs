//! Each update of a foreign-key join gets its result if an operator observes the updates.
use std::collections::BTreeMap;

use millstream::{dsl::topology::Risk, prelude::*};

use super::{
    implied::exact,
    sequential::{
        ByKey, Event, Site, after_a_move, by_key, event, in_replay, on_cluster, on_driver, random, simulate, simulator,
        upgraded, waiting_for_ever,
    },
};

type Table = KTable<String, i64>;
type Updates = KStream<String, Option<i64>>;
type Update = (String, Option<i64>);

/// One value in six has no foreign key.
fn foreign_key(value: &i64) -> Option<String> {
    (value % 6 != 5).then(|| format!("k{}", value % 6))
}

fn combine(value: &i64, other: Option<&i64>) -> i64 {
    value * 1_001 + other.map_or(0, |other| other + 1)
}

fn join(table: &Table, other: &Table, is_left: bool) -> Table {
    match is_left {
        true => table.left_join_on(other, foreign_key, combine),
        false => table.join_on(other, foreign_key, |value, other| combine(value, Some(other))),
    }
}

/// A join that processes one update at a time.
#[derive(Default)]
struct Model {
    is_left: bool,
    rows: BTreeMap<String, i64>,
    others: BTreeMap<String, i64>,
}

impl Model {
    fn result(&self, key: &str) -> Option<i64> {
        let value = self.rows.get(key)?;
        let other = foreign_key(value).and_then(|key| self.others.get(&key));
        (self.is_left || other.is_some()).then(|| combine(value, other))
    }

    fn update(&mut self, (key, value): Update) -> Option<Update> {
        let old = self.rows.remove(&key);
        self.rows.extend(value.map(|value| (key.clone(), value)));
        let [old_key, new_key] = [old, value].map(|value| foreign_key(&value?));
        let may_have_had_result = if self.is_left {
            old.is_some()
        } else {
            old_key.is_some() && old_key != new_key
        };
        let result = self.result(&key);
        (result.is_some() || may_have_had_result).then_some((key, result))
    }

    fn update_other(&mut self, (key, value): Update) -> Vec<Update> {
        self.others.remove(&key);
        self.others.extend(value.map(|value| (key.clone(), value)));
        let rows = (self.rows.iter()).filter(|(_, value)| foreign_key(value).as_ref() == Some(&key));
        rows.map(|(key, _)| (key.clone(), self.result(key))).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Shape {
    Plain,
    /// Each record becomes three updates of its key, whose responses come from different tasks.
    Copies,
    SelfJoin,
    /// The result is joined with the same table again.
    Twice,
}

fn copies(value: &Option<i64>) -> [Option<i64>; 3] {
    [1, 2, 0].map(|offset| value.map(|value| value + offset))
}

fn joined(builder: &StreamsBuilder, shape: Shape, is_left: bool) -> Table {
    let other: Table = builder.table("other");
    match shape {
        Shape::Plain => join(&builder.table("in"), &other, is_left),
        Shape::Copies => {
            let updates: Updates = builder.stream("in");
            join(&updates.flat_map_values(copies).to_table_opt(), &other, is_left)
        }
        Shape::SelfJoin => join(&other, &other, is_left),
        Shape::Twice => join(&join(&builder.table("in"), &other, is_left), &other, is_left),
    }
}

fn observed(shape: Shape, is_left: bool) -> Topology {
    let topology = exact(|builder| {
        joined(builder, shape, is_left)
            .to_stream()
            .filter(|_, _| true)
            .to("out")
    });
    assert_eq!(topology.warnings(), [""; 0]);
    topology
}

fn expected(shape: Shape, is_left: bool, events: &[Event]) -> ByKey {
    let [mut first, mut second] = [(); 2].map(|()| Model {
        is_left,
        ..Model::default()
    });
    let mut all = Vec::new();
    for event in events {
        let (update, is_foreign) = ((event.key.clone().unwrap(), event.value), event.topic == "other");
        let values = match shape {
            Shape::Copies if !is_foreign => copies(&event.value).to_vec(),
            _ => Vec::from_iter((!is_foreign || shape == Shape::SelfJoin).then_some(event.value)),
        };
        let mut results = Vec::from_iter(
            values
                .into_iter()
                .filter_map(|value| first.update((update.0.clone(), value))),
        );
        if is_foreign {
            results.extend(first.update_other(update.clone()));
        }
        if shape == Shape::Twice {
            results = Vec::from_iter(results.into_iter().filter_map(|result| second.update(result)));
            if is_foreign {
                results.extend(second.update_other(update));
            }
        }
        all.extend(results);
    }
    by_key(all.into_iter().map(|(key, value)| (Some(key), value)))
}

fn events(shape: Shape, seed: u64) -> Vec<Event> {
    let mut below = random(seed);
    let mut draw = |time| Event {
        topic: if shape == Shape::SelfJoin || below(3) == 0 {
            "other"
        } else {
            "in"
        },
        key: Some(format!("k{}", below(7))),
        value: (below(6) > 0).then(|| below(1_000)),
        time,
    };
    (1..=150).map(|n| draw(100 * n)).collect()
}

async fn assert_equals_model(shape: Shape) {
    for (seed, (partitions, is_left)) in (0..).zip([(1, true), (3, false), (3, true), (8, false)]) {
        let (topology, events) = (observed(shape, is_left), events(shape, seed));
        let expected = expected(shape, is_left, &events);
        assert_eq!(on_driver(&topology, &events), expected, "driver, seed {seed}");
        assert_eq!(
            on_cluster(&topology, &events, partitions).await,
            expected,
            "seed {seed}"
        );
    }
}

#[tokio::test]
async fn each_update_of_either_table_gets_its_result() {
    assert_equals_model(Shape::Plain).await;
}

#[tokio::test]
async fn updates_that_one_record_causes_keep_their_order() {
    assert_equals_model(Shape::Copies).await;
}

#[tokio::test]
async fn a_table_that_is_joined_with_itself_gets_each_result() {
    assert_equals_model(Shape::SelfJoin).await;
}

#[tokio::test]
async fn two_joins_with_one_table_get_each_result() {
    assert_equals_model(Shape::Twice).await;
}

#[test]
fn each_update_gets_its_result_under_faults() {
    for (seed, shape) in (0..).zip([Shape::Plain, Shape::Copies, Shape::SelfJoin, Shape::Twice]) {
        let (is_left, events) = (seed % 2 == 0, events(shape, seed));
        let output = simulate(&simulator(&observed(shape, is_left), &events, 3), seed);
        assert_eq!(output, expected(shape, is_left, &events), "{shape:?}");
    }
}

#[tokio::test]
async fn each_update_gets_its_result_in_a_replay_and_after_a_move() {
    for shape in [Shape::Plain, Shape::Twice] {
        let (topology, events) = (observed(shape, true), events(shape, 8));
        assert_eq!(
            in_replay(&topology, &events),
            expected(shape, true, &events),
            "{shape:?}"
        );
        assert_eq!(
            after_a_move(&topology, &events).await,
            expected(shape, true, &events),
            "{shape:?}"
        );
    }
}

struct KeepOdd;

impl FixedKeyProcessor<String, Option<i64>, Option<i64>> for KeepOdd {
    fn process(
        &mut self,
        cx: &FixedKeyContext<'_, '_, String, Option<i64>>,
        record: FixedKeyRecord<'_, String, Option<i64>>,
    ) -> Result<(), BoxError> {
        if is_odd(record.value()) {
            cx.forward(record)?;
        }
        Ok(())
    }
}

fn is_odd(value: &Option<i64>) -> bool {
    value.is_some_and(|value| value % 2 == 1)
}

#[tokio::test]
async fn each_way_to_select_records_sees_every_update_of_a_backlog() {
    let selections: [fn(&Updates); 4] = [
        |updates| {
            updates
                .flat_map_values(|value| is_odd(value).then_some(*value))
                .to("out")
        },
        |updates| updates.split().branch(|_, value| is_odd(value)).to("out"),
        |updates| updates.to_dynamic(|_, value| if is_odd(value) { "out" } else { "even" }.to_owned()),
        |updates| updates.process_values(|| KeepOdd).to("out"),
    ];
    let events = events(Shape::Plain, 9);
    let mut expected = expected(Shape::Plain, false, &events);
    expected.values_mut().for_each(|values| values.retain(is_odd));
    expected.retain(|_, values| !values.is_empty());
    for (number, select) in selections.into_iter().enumerate() {
        let site = Site::new(3);
        site.env.cluster.create_topics(&["even"], 1).unwrap();
        let topology = exact(|builder| select(&joined(builder, Shape::Plain, false).to_stream()));
        site.run(&topology, &events).await;
        assert_eq!(site.output(), expected, "selection {number}");
    }
}

#[tokio::test]
async fn final_windows_and_lookups_after_the_join_equal_those_of_the_driver() {
    let count = exact(|builder| {
        let updates = joined(builder, Shape::Plain, true).to_stream().group_by_key();
        let windows = updates.windowed_by(TimeWindows::of(seconds(2)).grace(seconds(0)));
        let counts = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
        counts.map(|window, count| (window.key.clone(), *count)).to("out");
    });
    let lookup = exact(|builder| {
        let (other, input) = (builder.table("other"), builder.stream::<String, Option<i64>>("in"));
        let table = join(&input.to_table_opt(), &other, false);
        let joined = Joined::named("lookup").own_updates(OwnUpdates::Included);
        input
            .repartition()
            .join_with(&table, |_, _, row| *row, joined)
            .to("out");
    });
    for topology in [count, lookup] {
        let events = events(Shape::Plain, 4);
        let expected = on_driver(&topology, &events);
        assert!(expected.values().flatten().count() > 20);
        assert_eq!(on_cluster(&topology, &events, 3).await, expected);
    }
}

#[tokio::test]
async fn windows_after_the_join_close_when_idle() {
    let topology = exact(|builder| {
        builder.event_time(EventTime::default().close_when_idle(seconds(1)));
        let updates = joined(builder, Shape::SelfJoin, true).to_stream().group_by_key();
        let windows = updates.windowed_by(TimeWindows::of(minutes(1)).grace(seconds(0)));
        let counts = windows.emit(EmitStrategy::OnWindowClose).count().to_stream();
        counts.map(|window, count| (window.key.clone(), *count)).to("out");
    });
    let site = Site::new(3);
    site.write(&[1, 2, 3].map(|n| event("other", "a", n, n)));
    let app = site.env.start(site.env.app(), topology).await;
    site.env.until("the window closes", || !site.output().is_empty()).await;
    site.env.close(app).await.unwrap();
    assert_eq!(site.output(), by_key([(Some("a".to_owned()), Some(3))]));
}

#[tokio::test]
async fn windows_that_expire_during_a_backlog_keep_their_results() {
    let topology = exact(|builder| {
        let (other, input) = (
            builder.table::<String, i64>("other"),
            builder.stream::<String, Option<i64>>("in"),
        );
        let windows = TimeWindows::of(seconds(1)).grace(seconds(0));
        let counts = input.group_by_key().windowed_by(windows).count();
        let updates = counts.left_join_on(&other, foreign_key, combine).to_stream();
        // The windows of a key that one foreign row updates are a tie.
        updates
            .map(|window, value| (format!("{}@{}", window.key, window.window.start % 100_000), *value))
            .to("out");
    });
    let events = events(Shape::Plain, 5);
    assert_eq!(on_cluster(&topology, &events, 3).await, on_driver(&topology, &events));
}

fn unobserved(shape: Shape) -> Topology {
    exact(|builder| joined(builder, shape, false).to_stream().to("out"))
}

#[test]
fn a_join_that_is_not_observed_has_the_topics_and_stores_of_kafka_streams() {
    for shape in [Shape::Plain, Shape::SelfJoin] {
        let builder = StreamsBuilder::like_kafka_streams();
        builder.event_time(EventTime::ordered());
        joined(&builder, shape, false).to_stream().to("out");
        let parts = |topology: Topology| {
            let parts = topology.subtopologies().iter();
            let stores = parts
                .clone()
                .flat_map(|part| &part.stores)
                .map(|store| store.spec.name.clone());
            let topics = parts.flat_map(|part| &part.sources).map(|topic| topic.name().clone());
            Vec::from_iter(stores.chain(topics).filter(|name| !name.ends_with("-emitted")))
        };
        assert_eq!(parts(unobserved(shape)), parts(builder.build().unwrap()));
    }
}

/// Earlier releases ran every join like one that is not observed.
#[tokio::test]
async fn rows_that_subscribed_before_the_join_was_observed_get_each_later_result() {
    for shape in [Shape::Plain, Shape::SelfJoin] {
        let (site, events) = (Site::new(3), events(shape, 6));
        site.run(&unobserved(shape), &events[..50]).await;
        let mut all = site.output();
        site.run(&observed(shape, false), &events[50..]).await;
        let before = expected(shape, false, &events[..50]);
        for (key, values) in expected(shape, false, &events) {
            let later = &values[before.get(&key).map_or(0, Vec::len)..];
            all.entry(key).or_default().extend(later);
        }
        assert_eq!(site.output(), all, "{shape:?}");
    }
}

#[tokio::test]
async fn subscriptions_without_a_number_are_resolved_before_those_with_one() {
    let define = |builder: &StreamsBuilder| {
        let (other, input): (Table, Table) = (builder.table("other"), builder.table("in"));
        let sum = |value: &i64, other: &i64| value + other;
        input
            .join_on_with(&other, |_, value| foreign_key(value), sum, "join", Materialized::new())
            .to_stream()
    };
    let old = exact(|builder| {
        builder.event_time(waiting_for_ever());
        define(builder).to("out");
    });
    let new = exact(|builder| define(builder).filter(|_, _| true).to("out"));
    let (site, topic) = (Site::new(3), "join-subscription-registration-topic");
    let before = [
        event("other", "k1", 100, 0),
        event("other", "k2", 200, 1),
        event("in", "a", 1, 2),
    ];
    site.run_until_waiting(&old, &before, topic, 1).await;
    site.run(
        &new,
        &[
            event("in", "a", 2, 3),
            event("other", "k2", 300, 4),
            event("in", "a", 1, 5),
        ],
    )
    .await;
    assert_eq!(
        site.output(),
        by_key([101, 202, 302, 101].map(|sum| (Some("a".to_owned()), Some(sum))))
    );
}

#[test]
fn an_observer_is_added_or_removed_while_records_wait_in_the_topics() {
    let table =
        |output: ByKey| Vec::from_iter(output.into_iter().filter_map(|(key, all)| Some((key, (*all.last()?)?))));
    for (shape, ms) in [Shape::Plain, Shape::SelfJoin]
        .into_iter()
        .flat_map(|shape| [(shape, 1_500), (shape, 4_000)])
    {
        let (events, old, new) = (events(shape, ms), unobserved(shape), observed(shape, false));
        let expected = table(expected(shape, false, &events));
        assert_eq!(
            table(upgraded(&old, &new, &events, millis(ms))),
            expected,
            "{shape:?} {ms}"
        );
        if shape == Shape::Plain {
            assert_eq!(
                table(upgraded(&new, &old, &events, millis(ms))),
                expected,
                "removed at {ms}"
            );
        }
    }
}

#[test]
fn results_that_meet_their_own_table_need_a_repartition() {
    let build = |is_repartitioned: bool, accepts: bool, select: fn(&Updates)| {
        let builder = StreamsBuilder::exact();
        accepts.then(|| builder.accept(Risk::IntermediateResults));
        let (other, input): (Table, Table) = (builder.table("other"), builder.table("in"));
        let direct = match is_repartitioned {
            true => input.to_stream().repartition().to_table_opt(),
            false => input.clone(),
        };
        select(&join(&input, &other, false).join(&direct, |a, b| a + b).to_stream());
        builder.build().map(|topology| topology.warnings().join("\n"))
    };
    let filter: fn(&Updates) = |updates| updates.filter(|_, value| is_odd(value)).to("out");
    let split: fn(&Updates) = |updates| updates.split().branch(|_, value| is_odd(value)).to("out");
    for select in [filter, split] {
        let error = build(false, false, select).unwrap_err().to_string();
        assert!(error.contains("repartition()"), "{error}");
    }
    for (is_repartitioned, select) in [(true, filter), (true, split), (false, filter), (false, split)] {
        assert_eq!(build(is_repartitioned, !is_repartitioned, select).unwrap(), "");
    }
}

#[test]
fn a_numbered_response_leaves_no_header_in_the_output() {
    let driver = TopologyTestDriver::new(&observed(Shape::Plain, true)).unwrap();
    driver.pipe("in", "k1".to_owned(), Some(7_i64)).unwrap();
    let headers = driver.produced_to("out").into_iter().map(|record| record.headers.len());
    assert_eq!(Vec::from_iter(headers), [0]);
}
