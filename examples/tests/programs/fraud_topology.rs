//! Tests of the fraud topology in the test driver.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
use millstream::prelude::*;
use millstream::testing::{TestInput, TestOutput, TopologyTestDriver};
use millstream_examples::fraud::{self, Alert, CardPresent, Kind, Payment, Profile};

struct Fixture {
    payments: TestInput<String, Payment>,
    profiles: TestInput<String, Profile>,
    presents: TestInput<String, CardPresent>,
    alerts: TestOutput<String, Alert>,
}

impl Fixture {
    fn open() -> Self {
        let topology = fraud::topology().unwrap();
        let driver = TopologyTestDriver::builder(&topology).cache_bytes(0).build().unwrap();
        Self {
            payments: driver.input(fraud::PAYMENTS, StringSerde, json()).unwrap(),
            profiles: driver.input(fraud::PROFILES, StringSerde, json()).unwrap(),
            presents: driver.input(fraud::CARD_PRESENTS, StringSerde, json()).unwrap(),
            alerts: driver.output(fraud::ALERTS, StringSerde, json()).unwrap(),
        }
    }

    fn pipe_profile(&self) {
        let profile = Profile {
            home_country: "AT".to_owned(),
            limit_cents: 50_000,
        };
        self.profiles.at_ms(0).pipe("card", profile).unwrap();
    }

    fn pipe_payment(&self, id: u64, amount_cents: u64, country: &str, at_ms: i64) {
        let payment = Payment {
            id,
            amount_cents,
            country: country.to_owned(),
            shop: "shop".to_owned(),
        };
        self.payments.at_ms(at_ms).pipe("card", payment).unwrap();
    }

    fn pipe_card_present(&self, country: &str, at_ms: i64) {
        let present = CardPresent {
            country: country.to_owned(),
            terminal: "terminal".to_owned(),
        };
        self.presents.at_ms(at_ms).pipe("card", present).unwrap();
    }

    fn read_alerts(&self) -> Vec<(Kind, Option<u64>)> {
        let all = self.alerts.read_key_values().unwrap();
        all.into_iter().map(|(_, alert)| (alert.kind, alert.payment)).collect()
    }
}

#[test]
fn ordinary_payment_raises_no_alert() {
    let fixture = Fixture::open();
    fixture.pipe_profile();
    fixture.pipe_payment(1, 50_000, "AT", 1_000);
    fixture.pipe_payment(2, 100, "JP", 2_000);
    assert_eq!(fixture.read_alerts(), []);
}

#[test]
fn large_payment_abroad_raises_a_profile_alert() {
    let fixture = Fixture::open();
    fixture.pipe_profile();
    fixture.pipe_payment(1, 50_001, "JP", 1_000);
    assert_eq!(fixture.read_alerts(), [(Kind::Profile, Some(1))]);
}

#[test]
fn ninth_payment_in_a_minute_alerts_and_next_minute_resets() {
    let fixture = Fixture::open();
    fixture.pipe_profile();
    for i in 0..8 {
        fixture.pipe_payment(i, 100, "AT", 60_000 + i64::try_from(i).unwrap());
    }
    assert_eq!(fixture.read_alerts(), []);
    fixture.pipe_payment(8, 100, "AT", 119_999);
    assert_eq!(fixture.read_alerts(), [(Kind::Burst, None)]);
    fixture.pipe_payment(9, 100, "AT", 120_000);
    assert_eq!(fixture.read_alerts(), []);
}

#[test]
fn payment_abroad_soon_after_card_present_at_home_raises_an_alert() {
    let fixture = Fixture::open();
    fixture.pipe_profile();
    fixture.pipe_card_present("AT", 1_000);
    fixture.pipe_payment(1, 100, "AT", 2_000);
    fixture.pipe_payment(2, 100, "JP", 301_000);
    fixture.pipe_payment(3, 100, "JP", 301_001);
    assert_eq!(fixture.read_alerts(), [(Kind::Elsewhere, Some(2))]);
}
