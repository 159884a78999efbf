//! Fraud detection on three instances gives the same alerts with and without faults.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
use std::ops::Range;

use millstream::prelude::*;
use millstream::testing::{Faults, Simulator};
use millstream_examples::fraud::{self, Alert, CardPresent, Event, Generator, Payment, Profile};

/// The generated times are ahead of the simulator's clock, which an exact topology rejects. This makes them a day old.
const SHIFT_MS: i64 = 414 * 86_400_000;

fn simulator() -> Simulator {
    let generator = Generator::new(7, 12, 240);
    let profiles = Vec::from_iter(
        generator
            .profiles()
            .map(|(card, profile, at_ms)| (card, profile, at_ms - SHIFT_MS)),
    );
    let (mut payments, mut presents) = (Vec::new(), Vec::new());
    for (card, event, at_ms) in generator.flatten() {
        match event {
            Event::Payment(payment) => payments.push((card, payment, at_ms - SHIFT_MS)),
            Event::CardPresent(present) => presents.push((card, present, at_ms - SHIFT_MS)),
        }
    }
    let config = StreamsConfig::new("fraud")
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .record_cache_bytes(0);
    Simulator::new(config, fraud::topology().unwrap())
        .instances(3)
        .topic(fraud::PROFILES, 4)
        .topic(fraud::PAYMENTS, 4)
        .topic(fraud::CARD_PRESENTS, 4)
        .topic(fraud::ALERTS, 4)
        .timed_records(fraud::PROFILES, StringSerde, json::<Profile>(), profiles)
        .timed_records(fraud::CARD_PRESENTS, StringSerde, json::<CardPresent>(), presents)
        .timed_records(fraud::PAYMENTS, StringSerde, json::<Payment>(), payments)
}

/// Returns the alerts of one run, sorted by card and alert, because the rules may report on a payment in any order.
fn alerts(simulator: &Simulator, seed: u64) -> Vec<String> {
    let run = simulator.run(seed).unwrap();
    let alerts = run.read(fraud::ALERTS, StringSerde, json::<Alert>()).unwrap();
    let mut alerts: Vec<String> = alerts.iter().map(|(card, alert)| format!("{card} {alert:?}")).collect();
    alerts.sort();
    alerts
}

fn assert_faults_change_no_alert(seeds: Range<u64>) {
    let expected = alerts(&simulator().instances(1).faults(Faults::none()), 0);
    assert!(!expected.is_empty());
    let simulator = simulator();
    for seed in seeds {
        assert_eq!(alerts(&simulator, seed), expected, "seed {seed}");
    }
}

#[test]
fn crashes_and_rebalances_change_no_alert() {
    assert_faults_change_no_alert(0..8);
}

mod extended {
    #[test]
    fn crashes_and_rebalances_change_no_alert() {
        super::assert_faults_change_no_alert(8..30);
    }
}
