//! Failures, changed retries, windows and headers, in the test driver.

use std::time::Duration;

use millstream::{dsl::driver::ProducedRecord, prelude::*, testing::DriverError};

use super::{build, skipping, sums};
use crate::support::site::{DAY, MINUTE};

const START: i64 = 20_000 * DAY;

fn driver(is_exact: bool, define: impl FnOnce(&StreamsBuilder)) -> TopologyTestDriver {
    let topology = build(is_exact, define);
    TopologyTestDriver::builder(&topology)
        .initial_wall_clock_ms(START)
        .build()
        .unwrap()
}

fn pay(driver: &TopologyTestDriver, id: &str, cents: i64) -> Result<i64, DriverError> {
    driver.request::<String, i64, i64>("in", id, "card", cents)
}

/// Sends the amounts as requests of one card, `gap` apart.
fn replies(driver: &TopologyTestDriver, amounts: &[i64], gap: Duration) -> Vec<Option<i64>> {
    let ask = |(id, cents): (usize, &i64)| {
        driver.advance_wall_clock(gap).unwrap();
        pay(driver, &id.to_string(), *cents).ok()
    };
    amounts.iter().enumerate().map(ask).collect()
}

/// Pipes a record that a topology has written, with its headers.
fn pass_on(record: &ProducedRecord, driver: &TopologyTestDriver, topic: &str) {
    let headers = Headers::new();
    record
        .headers
        .iter()
        .for_each(|header| headers.add(&header.key, header.value.as_deref()));
    driver
        .pipe_bytes(topic, record.key.as_deref(), record.value.as_deref(), START, &headers)
        .unwrap();
}

#[test]
fn one_bad_amount_or_a_tombstone_does_not_stop_the_service() {
    let source = Consumed::<String, i64>::topic("in").dead_letters("dead");
    let driver = driver(true, |builder| sums(&builder.requests(source, "out"), days(30)).reply());
    assert_eq!(pay(&driver, "1", 100).unwrap(), 100);
    assert!(matches!(pay(&driver, "2", i64::MAX), Err(DriverError::NoResult(why)) if why.contains("has failed")));
    driver.pipe_at("in", "card".to_owned(), None::<i64>, START).unwrap();
    let unreadable = driver.request::<String, String, i64>("in", "3", "card", "text");
    assert!(matches!(unreadable, Err(DriverError::Rejected(_))));
    assert_eq!(pay(&driver, "3", 1).unwrap(), 101);
    assert_eq!((driver.produced_to("dead").len(), driver.dropped_records()), (3, 3));
}

#[test]
fn the_handler_of_requests_still_applies_after_labels_are_merged_in() {
    for (is_exact, source) in [(false, skipping("in")), (true, Consumed::topic("in"))] {
        let driver = driver(is_exact, |builder| {
            let all = builder
                .requests(source, "out")
                .merge(&builder.stream("labels"))
                .repartition();
            all.try_map_values(|n| (*n != 13).then_some(*n).ok_or("no score"))
                .reply();
        });
        let failed = pay(&driver, "1", 13);
        assert!(matches!(
            (is_exact, failed),
            (true, Err(DriverError::NoResult(_))) | (false, Err(DriverError::NoReply))
        ));
        assert_eq!(pay(&driver, "2", 100).unwrap(), 100);
        assert!(
            driver.pipe_at("labels", "shop".to_owned(), 13_i64, START).is_err(),
            "a label is no request"
        );
    }
}

#[test]
fn a_request_gets_an_error_reply_only_when_its_last_copy_is_dropped() {
    let driver = driver(true, |builder| {
        let copies = builder
            .requests::<String, i64>("in", "out")
            .flat_map_values(|n| [0, *n])
            .repartition();
        let copies = copies.filter(|_, n| *n > 0).flat_map_values(|n| [1, *n]).repartition();
        copies.filter(|_, n| *n > 1).reply();
    });
    for _ in 0..2 {
        assert_eq!(replies(&driver, &[0, 1, 2], seconds(1)), [None, None, Some(2)]);
    }
    assert_eq!(driver.produced_to("out").len(), 6);
}

/// Keeps each odd amount, and forwards it with the next even one.
#[derive(Default)]
struct KeepsOdd(Vec<(i64, Headers)>);

impl Processor<String, i64, String, i64> for KeepsOdd {
    fn process(
        &mut self,
        ctx: &ProcessorContext<'_, String, i64>,
        record: Record<'_, String, i64>,
    ) -> Result<(), BoxError> {
        self.0.push((*record.value, record.headers.clone()));
        if record.value % 2 == 0 {
            for (value, headers) in self.0.drain(..) {
                ctx.forward(Record::new(record.key, &value, record.timestamp, &headers))?;
            }
        }
        Ok(())
    }
}

#[test]
fn a_processor_can_keep_a_request_only_if_it_declares_a_hold() {
    for (hold, first) in [(seconds(0), None), (seconds(5), Some(1))] {
        let driver = driver(true, |builder| {
            let payments = builder.requests::<String, i64>("in", "out");
            payments
                .process_with(KeepsOdd::default, Processing::new().hold(hold))
                .reply();
        });
        replies(&driver, &[1, 2], seconds(1));
        assert_eq!(
            driver.read::<Option<String>, Option<i64>>("out").unwrap(),
            [(None, first), (None, Some(2))]
        );
    }
}

#[test]
fn a_retry_must_have_the_same_value_but_not_the_same_json_text() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Payment {
        cents: i64,
    }
    millstream::json_serde!(Payment);
    let driver = driver(true, |builder| {
        sums(
            &builder.requests::<String, Payment>("in", "out").map_values(|p| p.cents),
            days(1),
        )
        .reply()
    });
    let pay = |text: &str| driver.request::<String, String, i64>("in", "1", "card", text);
    assert_eq!(pay(r#"{"cents":100,"shop":"a"}"#).unwrap(), 100);
    assert!(
        matches!(pay(r#"{"cents":99999900,"shop":"a"}"#), Err(DriverError::Rejected(why)) if why.contains("another value"))
    );
    assert_eq!(pay(r#"{"shop": "a", "note": null, "cents": 100}"#).unwrap(), 100);
}

#[test]
fn ids_and_replies_outlast_a_backlog_and_are_then_deleted() {
    let driver = driver(true, |builder| sums(&builder.requests("in", "out"), days(1)).reply());
    assert_eq!(pay(&driver, "1", 5).unwrap(), 5);
    driver.advance_wall_clock(hours(3)).unwrap();
    let headers = Headers::new();
    headers.add("kafka_correlationId", Some(b"1"));
    driver
        .pipe_bytes(
            "in",
            Some(b"card"),
            Some(&5_i64.to_be_bytes()),
            START + MINUTE,
            &headers,
        )
        .unwrap();
    assert_eq!(
        driver.read::<Option<String>, i64>("out").unwrap(),
        [(None, 5), (None, 5)]
    );
    assert_eq!(pay(&driver, "2", 5).unwrap(), 10);
    driver.advance_wall_clock(seconds(1)).unwrap();
    for store in ["in-request-ids", "in-replies"] {
        let rows = driver.key_value_store(store, BytesSerde, BytesSerde).unwrap();
        assert_eq!(rows.all().unwrap().len(), 1, "{store}");
    }
}

#[test]
fn an_event_time_after_the_arrival_is_rejected() {
    let source = Consumed::<String, i64>::topic("in").event_time(|time| *time);
    let driver = driver(true, |builder| builder.requests(source, "out").reply());
    assert_eq!(replies(&driver, &[START + 45_000, DAY], seconds(1)), [None, Some(DAY)]);
}

#[test]
fn an_ordinary_record_from_the_future_does_not_stop_the_time_of_requests() {
    for is_exact in [false, true] {
        let driver = driver(is_exact, |builder| {
            sums(&builder.requests("in", "out"), minutes(1)).reply()
        });
        driver
            .pipe_at("in", "other".to_owned(), 1_i64, START + 50 * MINUTE)
            .unwrap();
        assert_eq!(replies(&driver, &[1; 4], minutes(10)), [Some(1); 4]);
    }
}

#[test]
fn a_sliding_window_and_a_session_reply_with_the_total_up_to_the_request() {
    for is_exact in [false, true] {
        for (is_sliding, expected) in [
            (true, [100, 200, 300, 400, 500, 500]),
            (false, [100, 200, 300, 400, 500, 600]),
        ] {
            let driver = driver(is_exact, |builder| {
                let cards = builder.requests::<String, i64>("in", "out").group_by_key();
                let sums = match is_sliding {
                    true => cards
                        .windowed_by(SlidingWindows::of(seconds(45)).grace(seconds(0)))
                        .reduce(|sum, n| sum + n),
                    false => cards
                        .windowed_by(SessionWindows::of(minutes(5)).grace(seconds(0)))
                        .reduce(|sum, n| sum + n),
                };
                sums.to_stream().reply();
            });
            assert_eq!(replies(&driver, &[100; 6], seconds(10)), expected.map(Some));
            assert_eq!((driver.produced_to("out").len(), driver.dropped_records()), (6, 0));
        }
    }
}

/// Another service reads `unscored`, and writes `scores` with the same headers.
#[test]
fn a_request_that_is_joined_with_a_stream_gets_one_reply() {
    for is_exact in [false, true] {
        let driver = driver(is_exact, |builder| {
            let (payments, scores) = (
                builder.requests::<String, i64>("in", "out"),
                builder.stream::<String, i64>("scores"),
            );
            payments.to("unscored");
            payments
                .join_stream(
                    &scores,
                    |_, score| *score,
                    JoinWindows::of(seconds(5)).grace(seconds(0)),
                )
                .reply();
        });
        replies(&driver, &[100], millis(0));
        pass_on(&driver.produced_to("unscored")[0], &driver, "scores");
        assert_eq!(driver.produced_to("out").len(), 1);
    }
}

#[test]
fn output_is_no_request_for_the_next_application_and_each_reply_has_its_trace() {
    for is_exact in [false, true] {
        let approvals = driver(is_exact, |builder| {
            let payments = builder.requests::<String, i64>("in", "verdicts").repartition();
            payments.reply();
            payments.to("bookings");
        });
        for trace in ["first", "retry"] {
            let input = approvals.input("in", StringSerde, I64Serde).unwrap();
            input
                .header("kafka_correlationId", "id")
                .header("kafka_replyTopic", "verdicts")
                .header("traceparent", trace)
                .pipe("card", 100)
                .unwrap();
        }
        let header_values = |topic: &str| {
            let records = approvals.produced_to(topic);
            let headers = records.iter().flat_map(|record| &record.headers);
            Vec::from_iter(headers.map(|header| String::from_utf8_lossy(header.value.as_deref().unwrap()).into_owned()))
        };
        assert_eq!(header_values("verdicts"), ["first", "id", "retry", "id"]);
        assert_eq!(header_values("bookings"), ["first"]);
        let ledger = driver(is_exact, |builder| {
            sums(&builder.requests("in", "out"), days(1)).reply()
        });
        pass_on(&approvals.produced_to("bookings")[0], &ledger, "in");
        assert_eq!(replies(&ledger, &[1], seconds(1)), [Some(101)]);
    }
}
