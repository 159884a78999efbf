//! Generates deterministic payments with injected fraud.
use super::model::{CardPresent, Payment, Profile};
use super::rules::USUAL_COUNT;
use millstream_examples_common::random::Random;

/// The default time of the first payment: 2025-01-01T00:00:00Z, in milliseconds.
const START_MS: i64 = 1_735_689_600_000;
const STEP_MS: i64 = 10;
const MINUTE_MS: i64 = 60_000;
const COUNTRIES: [&str; 8] = ["AT", "BR", "DE", "FR", "IN", "JP", "US", "ZA"];
const BURST_PAYMENTS: u64 = USUAL_COUNT + 4;

/// The number of injected fraud cases of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InjectedFraud {
    /// Payments that do not match the customer's profile.
    pub profile: u64,
    /// Bursts, in each of which one card makes too many payments within a minute.
    pub burst: u64,
    /// Payments abroad while the card was presented at a terminal in its home country.
    pub elsewhere: u64,
}

/// A generated event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A record for `payments`.
    Payment(Payment),
    /// A record for `card-presents`.
    CardPresent(CardPresent),
}

/// Generates customers and events.
pub struct Generator {
    random: Random,
    start_ms: i64,
    cards: u64,
    next_payment: u64,
    payments: u64,
    injected: InjectedFraud,
}

impl Generator {
    /// Creates a generator for this number of cards and payments.
    pub fn new(seed: u64, cards: u64, payments: u64) -> Self {
        Self {
            random: Random::new(seed),
            start_ms: START_MS,
            cards: cards.max(1),
            next_payment: 0,
            payments,
            injected: InjectedFraud::default(),
        }
    }

    /// Shifts all events so that the last payment is at most two minutes before `now_ms`. Use this with a real broker,
    /// whose default retention would delete records with timestamps that are more than a week old.
    #[must_use]
    pub fn ending_at(mut self, now_ms: i64) -> Self {
        let length_ms = i64::try_from(self.payments).unwrap_or(0).saturating_mul(STEP_MS);
        // Round down to a whole minute, so that the same payments share a window in every run.
        self.start_ms = now_ms.saturating_sub(length_ms) / MINUTE_MS * MINUTE_MS;
        self
    }

    /// Returns the fraud injected so far.
    pub fn injected(&self) -> InjectedFraud {
        self.injected
    }

    /// Returns `(card, profile, timestamp)` for every card. The timestamp is one minute before the first payment.
    pub fn profiles(&self) -> impl Iterator<Item = (String, Profile, i64)> {
        let before = self.start_ms - MINUTE_MS;
        (0..self.cards).map(move |card| (card_name(card), profile_of(card), before))
    }

    /// Returns the next events as `(card, event, timestamp)`. The result is empty after the last payment.
    pub fn step(&mut self) -> Vec<(String, Event, i64)> {
        if self.next_payment >= self.payments {
            return Vec::new();
        }
        let at_ms = self.start_ms + i64::try_from(self.next_payment).unwrap_or(0) * STEP_MS;
        let card = self.random.below(self.cards);
        match self.random.below(2_000) {
            0..10 => self.profile_fraud(card, at_ms),
            10..16 => self.location_fraud(card, at_ms),
            16..18 if at_ms % MINUTE_MS < MINUTE_MS / 2 => self.burst_fraud(card, at_ms),
            _ => self.ordinary_payment(card, at_ms),
        }
    }

    fn payment(&mut self, card: u64, amount_cents: u64, country: &str, at_ms: i64) -> (String, Event, i64) {
        let payment = Payment {
            id: self.next_payment,
            amount_cents,
            country: country.to_owned(),
            shop: format!("shop-{}", self.random.below(5_000)),
        };
        self.next_payment += 1;
        (card_name(card), Event::Payment(payment), at_ms)
    }

    fn foreign_country(&mut self, home: &str) -> &'static str {
        let others: Vec<&'static str> = COUNTRIES.into_iter().filter(|c| *c != home).collect();
        self.random.pick(&others).copied().unwrap_or("AQ")
    }

    fn ordinary_payment(&mut self, card: u64, at_ms: i64) -> Vec<(String, Event, i64)> {
        let profile = profile_of(card);
        let cents = 100 + self.random.below(profile.limit_cents / 2);
        let mut all = vec![self.payment(card, cents, &profile.home_country, at_ms)];
        if self.random.below(4) == 0 {
            all.push(present_at_home(card, at_ms));
        }
        all
    }

    fn profile_fraud(&mut self, card: u64, at_ms: i64) -> Vec<(String, Event, i64)> {
        self.injected.profile += 1;
        let profile = profile_of(card);
        let country = self.foreign_country(&profile.home_country);
        vec![self.payment(card, profile.limit_cents * 2, country, at_ms)]
    }

    fn location_fraud(&mut self, card: u64, at_ms: i64) -> Vec<(String, Event, i64)> {
        self.injected.elsewhere += 1;
        let country = self.foreign_country(&profile_of(card).home_country);
        vec![present_at_home(card, at_ms), self.payment(card, 500, country, at_ms)]
    }

    /// Generates small payments `STEP_MS` apart. `at_ms` must be early in a minute, so that they share a window.
    fn burst_fraud(&mut self, card: u64, at_ms: i64) -> Vec<(String, Event, i64)> {
        self.injected.burst += 1;
        let home = profile_of(card).home_country;
        let count = BURST_PAYMENTS.min(self.payments - self.next_payment);
        let each = (0..).take(usize::try_from(count).unwrap_or(0));
        each.map(|i| self.payment(card, 100, &home, at_ms + i * STEP_MS))
            .collect()
    }
}

/// Returns the event that the card is in a terminal in its owner's country.
fn present_at_home(card: u64, at_ms: i64) -> (String, Event, i64) {
    let present = CardPresent {
        country: profile_of(card).home_country,
        terminal: format!("terminal-{card}"),
    };
    (card_name(card), Event::CardPresent(present), at_ms)
}

fn card_name(card: u64) -> String {
    format!("card-{card:06}")
}

fn profile_of(card: u64) -> Profile {
    let mut random = Random::new(card);
    let home_country = random.pick(&COUNTRIES).copied().unwrap_or("AQ").to_owned();
    Profile {
        home_country,
        limit_cents: 20_000 + 10_000 * random.below(10),
    }
}

impl Iterator for Generator {
    type Item = Vec<(String, Event, i64)>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.step()).filter(|step| !step.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(seed: u64) -> (Vec<(String, Event, i64)>, InjectedFraud) {
        let mut generator = Generator::new(seed, 500, 20_000);
        let events = generator.by_ref().flatten().collect();
        (events, generator.injected())
    }

    #[test]
    fn the_same_seed_gives_the_same_events() {
        assert_eq!(all(1), all(1));
        assert_ne!(all(1).0, all(2).0);
    }

    #[test]
    fn generates_requested_payments_with_every_kind_of_fraud() {
        let (events, injected) = all(1);
        let payments = events.iter().filter(|(_, e, _)| matches!(e, Event::Payment(_))).count();
        assert_eq!(payments, 20_000);
        assert!(
            injected.profile > 0 && injected.burst > 0 && injected.elsewhere > 0,
            "{injected:?}"
        );
    }

    #[test]
    fn shifted_input_is_recent_and_has_the_same_fraud() {
        let mut moved = Generator::new(1, 500, 20_000).ending_at(2_000_000_012_345);
        let last = moved.by_ref().flatten().map(|(_, _, at_ms)| at_ms).max().unwrap_or(0);
        assert_eq!(moved.injected(), all(1).1);
        assert!(
            (2_000_000_012_345 - 2 * MINUTE_MS..=2_000_000_012_345).contains(&last),
            "{last}"
        );
    }
}
