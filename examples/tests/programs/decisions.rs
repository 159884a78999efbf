//! Tests that decisions are accurate, and are made exactly once under faults.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
use clap::Parser;
use millstream::prelude::*;
use millstream::testing::{Simulator, TopologyTestDriver};
use millstream_examples::decisions::{self, Chargeback, Decision, Event, Generator, Payment, Verdict};

pub(crate) fn payment(id: u64, device: &str) -> Payment {
    Payment {
        id,
        cents: 500,
        country: "AT".into(),
        device: device.into(),
    }
}

fn customer(card: &str) -> (String, String) {
    let row = r#"{"home_country":"AT","limit_cents":1000}"#;
    let event = format!(r#"{{"before":null,"after":{row},"op":"c","source":{{"ts_ms":0,"table":"customers"}}}}"#);
    (format!(r#"{{"card":"{card}"}}"#), event)
}

#[test]
fn a_chargeback_stops_the_next_payment_with_the_device() {
    let driver = TopologyTestDriver::new(&decisions::topology().unwrap()).unwrap();
    let customers = driver.input(decisions::CUSTOMERS, StringSerde, StringSerde).unwrap();
    let payments = driver
        .input(decisions::PAYMENTS, StringSerde, json::<Payment>())
        .unwrap();
    let chargebacks = driver
        .input(decisions::CHARGEBACKS, StringSerde, json::<Chargeback>())
        .unwrap();
    for card in ["a", "b"] {
        let (key, event) = customer(card);
        customers.pipe(key, event).unwrap();
    }
    payments.at_ms(0).pipe("a", payment(1, "phone")).unwrap();
    let reason = "not mine".to_owned();
    chargebacks.at_ms(1).pipe("1", Chargeback { reason }).unwrap();
    payments.at_ms(2).pipe("b", payment(2, "phone")).unwrap();
    let decided = driver
        .output(decisions::DECISIONS, StringSerde, json::<Decision>())
        .unwrap();
    let verdicts: Vec<_> = decided
        .read_values()
        .unwrap()
        .iter()
        .map(|decision| decision.verdict)
        .collect();
    assert_eq!(verdicts, [Verdict::Approve, Verdict::Decline]);
}

/// Returns generated payments as `(card, payment, timestamp)`, in time order.
fn payments() -> Vec<(String, Payment, i64)> {
    let generator = Generator::new(3, 20, 150, crate::exact::PAST_MS);
    let events = generator.events().iter().cloned();
    let payments = events.filter_map(|(at_ms, event)| match event {
        Event::Payment(card, payment) => Some((card, payment, at_ms)),
        Event::Chargeback(..) => None,
    });
    payments.collect()
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn most_fraud_is_stopped_with_few_false_positives() {
        let arguments = [
            "card_decisions",
            "--payments",
            "6000",
            "--cards",
            "1500",
            "--exactly-once",
        ];
        let quality = decisions::run(&decisions::Arguments::parse_from(arguments))
            .await
            .unwrap();
        assert_eq!(quality.repeated, 0, "{quality}");
        assert!(quality.precision() > 0.9 && quality.recall() > 0.6, "{quality}");
    }

    #[test]
    fn each_payment_is_decided_once_under_faults() {
        let config = StreamsConfig::new("decisions").processing_guarantee(ProcessingGuarantee::ExactlyOnce);
        let simulator = Simulator::new(config, decisions::topology().unwrap())
            .instances(3)
            .topic(decisions::CUSTOMERS, 4)
            .topic(decisions::PAYMENTS, 4)
            .topic(decisions::CHARGEBACKS, 4)
            .topic(decisions::DECISIONS, 4)
            .timed_records(decisions::PAYMENTS, StringSerde, json::<Payment>(), payments());
        let mut expected_ids: Vec<String> = payments()
            .iter()
            .map(|(_, payment, _)| payment.id.to_string())
            .collect();
        expected_ids.sort();
        for seed in 0..20 {
            let run = simulator.run(seed).unwrap();
            let decisions = run.read(decisions::DECISIONS, StringSerde, json::<Decision>()).unwrap();
            let mut decided: Vec<String> = decisions.into_iter().map(|(payment, _)| payment).collect();
            decided.sort();
            assert_eq!(decided, expected_ids, "seed {seed}");
        }
    }
}
