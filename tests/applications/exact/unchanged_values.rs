//! A topic that `exact()` adds to a program which builds without it does not change the values.
use millstream::{dsl::serde::SerdeError, prelude::*};
use serde::{Deserialize, Serialize};

use super::{
    implied::exact,
    sequential::{ByKey, Event, after_a_move, by_key, event, in_replay, on_cluster, on_driver, simulate, simulator},
};

#[derive(Serialize, Deserialize)]
struct Payment {
    id: i64,
    #[serde(skip)]
    score: i64,
}

millstream::json_serde!(Payment);

fn payment(n: &i64) -> Payment {
    Payment { id: n % 20, score: *n }
}

fn numbers(builder: &StreamsBuilder, topic: &str) -> KStream<String, i64> {
    builder.use_serde_of::<Payment>();
    builder.stream(topic)
}

fn once(payments: &KStream<String, Payment>) -> KStream<String, Payment> {
    payments.deduplicate(|_, payment| payment.id, hours(1))
}

fn write_scores(payments: &KStream<String, Payment>) {
    payments.map_values(|payment| payment.score).to("out");
}

/// The second and the third 20 are duplicates with other keys.
fn events(topics: [&'static str; 2]) -> Vec<Event> {
    Vec::from_iter((1..=60).map(|n| event(topics[n as usize % 2], &format!("k{}", n % 7), n, 100 * n)))
}

fn originals(events: &[Event]) -> ByKey {
    by_key(events[..20].iter().map(|event| (event.key.clone(), event.value)))
}

#[tokio::test]
async fn deduplicate_keeps_a_skipped_field_across_restarts_faults_and_moves() {
    let topology = exact(|b| {
        let direct = numbers(b, "in").filter(|_, _| true).map_values(payment);
        let negated = numbers(b, "other").map_values(|n| -n).peek(|_, _| {});
        write_scores(&once(&once(
            &direct.merge(&negated.filter_map_values(|n| Some(payment(&-n)))),
        )));
    });
    let events = events(["in", "other"]);
    let expected = originals(&events);
    assert_eq!(on_driver(&topology, &events), expected);
    assert_eq!(topology.warnings(), [""; 0]);
    assert_eq!(on_cluster(&topology, &events, 3).await, expected);
    assert_eq!(simulate(&simulator(&topology, &events, 3), 1), expected);
    assert_eq!(in_replay(&topology, &events), expected);
    assert_eq!(after_a_move(&topology, &events).await, expected);
}

/// Can only read, or only write.
struct OneWay;

impl Serde<Payment> for OneWay {
    fn serialize(&self, _: &Payment, _: &mut Vec<u8>) -> Result<(), SerdeError> {
        Err(SerdeError::new("read-only"))
    }
    fn deserialize(&self, bytes: &[u8]) -> Result<Payment, SerdeError> {
        I64Serde.deserialize(bytes).map(|n| payment(&n))
    }
}

struct Report(i64);

impl Serde<Report> for OneWay {
    fn serialize(&self, report: &Report, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        I64Serde.serialize(&report.0, out)
    }
    fn deserialize(&self, _: &[u8]) -> Result<Report, SerdeError> {
        Err(SerdeError::new("write-only"))
    }
}

#[tokio::test]
async fn deduplicate_takes_serdes_that_only_read_or_only_write() {
    let topology = exact(|b| {
        b.default_serde::<Report>(OneWay);
        let payments = b.stream(Consumed::<String, Payment>::topic("in").value_serde(OneWay));
        let reports = once(&payments).map_values(|payment| Report(payment.score));
        reports.deduplicate(|_, report| report.0, hours(1)).to("out");
    });
    let events = events(["in"; 2]);
    assert_eq!(on_cluster(&topology, &events, 3).await, originals(&events));
}

#[tokio::test]
async fn a_value_that_cannot_be_computed_again_travels_only_if_it_may_lose_a_field() {
    let payments = |b: &StreamsBuilder| numbers(b, "in").flat_map_values(|n| [payment(n)]);
    let (builder, events) = (StreamsBuilder::exact(), events(["in"; 2]));
    write_scores(&once(&payments(&builder)));
    let error = builder.build().unwrap_err().to_string();
    assert!(error.contains("builder.accept(Risk::SkippedFields);"), "{error}");

    let advised = exact(|b| {
        b.accept(Risk::SkippedFields);
        once(&payments(b)).map_values(|payment| payment.id).to("out")
    });
    assert_eq!(advised.warnings(), [""; 0]);
    assert_eq!(on_cluster(&advised, &events, 3).await.values().flatten().count(), 20);
}

#[tokio::test]
async fn a_direct_branch_keeps_a_skipped_field() {
    let topology = exact(|b| {
        b.accept(Risk::Race);
        let input = numbers(b, "in");
        let counts = input.group_by(|key, _| key.clone()).count();
        let payments = input.map_values(payment);
        payments
            .left_join(&counts, |payment, count| 100 * payment.score + count.unwrap_or(&0))
            .to("out");
    });
    let events = events(["in"; 2]);
    let expected = by_key((events.iter()).map(|event| (event.key.clone(), event.value.map(|n| 100 * n + (n - 1) / 7))));
    assert_eq!(on_driver(&topology, &events), expected);
    assert_eq!(on_cluster(&topology, &events, 3).await, expected);
}

#[tokio::test]
async fn the_results_of_deduplicate_can_meet_its_input() {
    let events = events(["in"; 2]);
    type Numbers = KStream<String, i64>;
    let define: [fn(&Numbers, &Numbers); 2] = [
        |first, second| first.merge(second).to("out"),
        |first, second| [first, second].iter().for_each(|stream| stream.to("out")),
    ];
    for meet in define {
        let topology = exact(|b| {
            let input = numbers(b, "in");
            meet(
                &once(&input.map_values(payment)).map_values(|payment| -payment.score),
                &input,
            );
        });
        let rows = events.iter().flat_map(|event| {
            let values = event
                .value
                .filter(|n| *n <= 20)
                .map(|n| -n)
                .into_iter()
                .chain(event.value);
            values.map(|n| (event.key.clone(), Some(n)))
        });
        assert_eq!(topology.warnings(), [""; 0]);
        assert_eq!(on_cluster(&topology, &events, 3).await, by_key(rows));
    }
}
