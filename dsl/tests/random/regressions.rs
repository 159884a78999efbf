//! Shrunk failures that random topologies have found.
use super::{
    build, naive,
    plan::{Emit, Event, Fold, JoinKind, Key, Plan, Step, WindowKind},
};

type TestResult = Result<(), Box<dyn std::error::Error>>;

fn event(topic: usize, key: &str, value: Option<&str>, time: i64) -> Event {
    Event {
        topic,
        key: Some(key.to_owned()),
        value: value.map(str::to_owned),
        time,
        ..Event::default()
    }
}

fn assert_matches_reference(plan: &Plan, events: &[Event]) -> Result<super::Outcome, Box<dyn std::error::Error>> {
    let actual = build::run(plan, events)?;
    assert_eq!(naive::run(plan, events), actual);
    Ok(actual)
}

/// As in Kafka Streams, a count sends zero as the old value of a new row.
#[test]
fn new_count_subtracts_its_initial_value_when_regrouped() -> TestResult {
    let plan = Plan {
        streams: 1,
        steps: vec![
            Step::Aggregate {
                from: 0,
                by: None,
                fold: Fold::Count,
            },
            Step::TableGroup {
                from: 0,
                by: Key::First,
            },
        ],
        ..Plan::default()
    };
    let outcome = assert_matches_reference(&plan, &[event(0, "a", Some("a"), 0)])?;
    let groups = [
        (Some("0".to_owned()), None, 0, None),
        (Some("1".to_owned()), Some("+1".to_owned()), 0, None),
    ];
    assert_eq!(outcome.outputs["of-table-1"], groups);
    Ok(())
}

/// A record with a null value must not advance the time of its side's store, which would expire rows that should match.
#[test]
fn null_value_does_not_advance_join_time() -> TestResult {
    let plan = Plan {
        streams: 2,
        steps: vec![Step::JoinStream {
            from: 0,
            with: 1,
            kind: JoinKind::Inner,
            before: 10,
            after: 10,
            grace: 0,
        }],
        ..Plan::default()
    };
    let events = [
        event(0, "a", Some("x"), 1),
        event(0, "a", None, 1_000),
        event(1, "a", Some("y"), 5),
    ];
    let joined = [(Some("a".to_owned()), Some("x+y".to_owned()), 5, None)];
    assert_eq!(assert_matches_reference(&plan, &events)?.outputs["of-stream-2"], joined);
    Ok(())
}

/// `build` must not borrow the builder twice if a windowed stream has no serde of its own.
#[test]
fn a_windowed_cogroup_of_a_mapped_stream_can_be_built() -> TestResult {
    let plan = Plan {
        streams: 1,
        steps: vec![
            Step::FlatMap { from: 0, by: Key::Same },
            Step::CogroupWindowed {
                from: 1,
                with: 0,
                kind: WindowKind::Aligned { size: 5, advance: 5 },
                grace: 0,
                emit: Emit::Update,
            },
        ],
        ..Plan::default()
    };
    let outcome = assert_matches_reference(&plan, &[event(0, "a", Some("x"), 1)])?;
    let together = outcome.outputs["of-stream-2"].last().cloned();
    let expected = (Some("a@0/5".to_owned()), Some("&xxa".to_owned()), 1, None);
    assert_eq!(together, Some(expected));
    Ok(())
}

/// Punctuations that are due at the same time run in heap order, as in Kafka Streams, rather than in creation order.
#[test]
fn simultaneous_punctuations_run_in_heap_order() -> TestResult {
    let counting = |from| Step::Process {
        from,
        interval: 5,
        wall: false,
    };
    let plan = Plan {
        streams: 1,
        steps: vec![counting(0), counting(1), counting(0)],
        ..Plan::default()
    };
    let outcome = assert_matches_reference(&plan, &[event(0, "a", Some("x"), 0), event(0, "a", Some("x"), 5)])?;
    let output: Vec<_> = outcome.outputs["of-stream-2"]
        .iter()
        .filter_map(|o| o.1.clone())
        .collect();
    // The second processor punctuates after the first in the first round, and before it in the next.
    assert_eq!(output, ["x#1#1", "=1#2", "=2", "x#2#3", "=3", "=2#4"]);
    Ok(())
}
