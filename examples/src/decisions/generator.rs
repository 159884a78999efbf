//! Generates ten days of deterministic payments with injected fraud.
use std::collections::BTreeSet;

use super::model::{Chargeback, Customer, Payment};
use crate::random::Random;

const DAY_MS: i64 = 86_400_000;
const DAYS: i64 = 10;
const MINUTE_MS: i64 = 60_000;
const COUNTRIES: [&str; 8] = ["AT", "BR", "DE", "FR", "IN", "JP", "US", "ZA"];
/// The number of legitimate payments per thousand that are made on a public computer.
const PUBLIC_DEVICE_PER_MILLE: u64 = 3;
/// The delay between a payment and its chargeback: customers look at their statements after three days.
const CHARGEBACK_DELAY_MS: i64 = 3 * DAY_MS;

/// A generated event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The card, and a payment that was made with it.
    Payment(String, Payment),
    /// The ID of a payment, and the chargeback that disputes it.
    Chargeback(u64, Chargeback),
}

/// The generated events and the IDs of the fraudulent payments.
pub struct Generator {
    random: Random,
    cards: u64,
    next_payment_id: u64,
    events: Vec<(i64, Event)>,
    fraud: BTreeSet<u64>,
}

impl Generator {
    /// Generates `payments` legitimate payments for `cards` cards, and adds fraud. No event is later than `end_ms`.
    pub fn new(seed: u64, cards: u64, payments: u64, end_ms: i64) -> Self {
        let mut generator = Self {
            random: Random::new(seed),
            cards: cards.max(1),
            next_payment_id: 0,
            events: Vec::new(),
            fraud: BTreeSet::new(),
        };
        let start_ms = end_ms - DAYS * DAY_MS;
        for _ in 0..payments {
            let at_ms = start_ms + generator.random_offset_ms(DAYS * DAY_MS);
            generator.add_legitimate_payment(at_ms);
        }
        for _ in 0..payments / 500 {
            let at_ms = start_ms + generator.random_offset_ms((DAYS - 4) * DAY_MS);
            generator.add_fraud_ring(at_ms);
            generator.add_cloned_card_abroad(at_ms);
            generator.add_burst(at_ms);
        }
        generator.events.sort_by_key(|(at_ms, _)| *at_ms);
        generator.events.retain(|(at_ms, _)| *at_ms <= end_ms);
        generator
    }

    /// Returns each card with its owner.
    pub fn customers(&self) -> impl Iterator<Item = (String, Customer)> {
        (0..self.cards).map(|card| (card_name(card), customer(card)))
    }

    /// Returns the events in time order.
    pub fn events(&self) -> &[(i64, Event)] {
        &self.events
    }

    /// Returns the IDs of the fraudulent payments.
    pub fn fraud(&self) -> &BTreeSet<u64> {
        &self.fraud
    }

    fn random_offset_ms(&mut self, below_ms: i64) -> i64 {
        i64::try_from(self.random.below(below_ms.unsigned_abs())).unwrap_or(0)
    }

    fn add_payment(&mut self, at_ms: i64, card: u64, cents: u64, country: &str, device: &str) -> u64 {
        let id = self.next_payment_id;
        self.next_payment_id += 1;
        let payment = Payment {
            id,
            cents,
            country: country.to_owned(),
            device: device.to_owned(),
        };
        self.events.push((at_ms, Event::Payment(card_name(card), payment)));
        id
    }

    /// Marks a payment as fraud. Seven in ten customers notice it and request a chargeback.
    fn mark_fraud(&mut self, at_ms: i64, payment: u64) {
        self.fraud.insert(payment);
        if self.random.below(10) < 7 {
            let reason = "I did not buy this".to_owned();
            self.events.push((
                at_ms + CHARGEBACK_DELAY_MS,
                Event::Chargeback(payment, Chargeback { reason }),
            ));
        }
    }

    fn add_legitimate_payment(&mut self, at_ms: i64) {
        let card = self.random.below(self.cards);
        let owner = customer(card);
        let device = match self.random.below(1_000) {
            0..PUBLIC_DEVICE_PER_MILLE => format!("library-{}", self.random.below(10)),
            // Families share a computer.
            100..200 => format!("home-{}", card / 2),
            _ => format!("phone-{card}"),
        };
        let cents = 100 + self.random.below(owner.limit_cents);
        self.add_payment(at_ms, card, cents, &owner.home_country, &device);
    }

    /// Adds 12 small domestic payments with stolen cards from one device. The last four follow the first chargebacks.
    fn add_fraud_ring(&mut self, at_ms: i64) {
        let device = format!("burner-{}", self.random.bits());
        for n in 0..12 {
            let card = self.random.below(self.cards);
            let country = customer(card).home_country;
            let at_ms = at_ms + n * 5 * MINUTE_MS + if n < 8 { 0 } else { CHARGEBACK_DELAY_MS + DAY_MS / 2 };
            let payment = self.add_payment(at_ms, card, 900, &country, &device);
            self.mark_fraud(at_ms, payment);
        }
    }

    /// Adds a legitimate payment at home and, ten minutes later, a large payment abroad with a clone of the same card.
    fn add_cloned_card_abroad(&mut self, at_ms: i64) {
        let card = self.random.below(self.cards);
        let owner = customer(card);
        let others: Vec<&str> = COUNTRIES
            .into_iter()
            .filter(|country| *country != owner.home_country)
            .collect();
        let country = self.random.pick(&others).copied().unwrap_or("AQ");
        self.add_payment(at_ms, card, 500, &owner.home_country, &format!("phone-{card}"));
        let device = format!("terminal-{}", self.random.bits());
        let payment = self.add_payment(at_ms + 10 * MINUTE_MS, card, owner.limit_cents * 2, country, &device);
        self.mark_fraud(at_ms, payment);
    }

    /// Adds 15 fraudulent payments of one card within 30 seconds. The first few are indistinguishable from normal ones.
    fn add_burst(&mut self, at_ms: i64) {
        let card = self.random.below(self.cards);
        let country = customer(card).home_country;
        let device = format!("script-{}", self.random.bits());
        for n in 0..15 {
            let at_ms = at_ms + n * 2_000;
            let payment = self.add_payment(at_ms, card, 300, &country, &device);
            self.mark_fraud(at_ms, payment);
        }
    }
}

fn card_name(card: u64) -> String {
    format!("card-{card:06}")
}

fn customer(card: u64) -> Customer {
    let mut random = Random::new(card);
    Customer {
        home_country: random.pick(&COUNTRIES).copied().unwrap_or("AQ").to_owned(),
        limit_cents: 20_000 + 10_000 * random.below(10),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_generates_the_same_events() {
        let days = |seed| Generator::new(seed, 500, 5_000, 2_000_000_000_000).events().to_vec();
        assert_eq!(days(1), days(1));
        assert_ne!(days(1), days(2));
        assert!(days(1).is_sorted_by_key(|(at_ms, _)| *at_ms));
    }
}
