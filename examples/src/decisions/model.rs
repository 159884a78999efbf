//! The JSON records in the example's topics and stores.
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A payment request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payment {
    /// The payment ID.
    pub id: u64,
    /// Amount in cents.
    pub cents: u64,
    /// The country of the shop.
    pub country: String,
    /// The phone or computer.
    pub device: String,
}

/// The owner of a card, a row of the bank's database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Customer {
    /// The country of residence.
    pub home_country: String,
    /// Usual limit of one payment in cents.
    pub limit_cents: u64,
}

/// A customer's report of a fraudulent payment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chargeback {
    /// The customer's explanation.
    pub reason: String,
}

/// The features on which a payment is decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The card.
    pub card: String,
    /// The payment.
    pub payment: Payment,
    /// The number of other cards used with the device within a day.
    pub other_cards: usize,
    /// The number of chargebacks for earlier payments from the same device.
    pub chargebacks: u32,
    /// The number of payments with the card within a minute, including this one.
    pub in_a_minute: usize,
    /// Another country in which the card has paid within the last hour, if there is one.
    pub elsewhere: Option<String>,
}

/// An update to a device's history: a payment or a chargeback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Sign {
    /// The card, and a payment that was made with it on this device.
    Payment(String, Payment),
    /// An earlier payment from this device has received a chargeback.
    Fraud,
}

/// The history of a device.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Device {
    /// The time of each card's last payment, in milliseconds since the epoch.
    pub cards: BTreeMap<String, i64>,
    /// The number of chargebacks for payments from this device.
    pub chargebacks: u32,
}

impl Device {
    /// Updates the history. For a payment, returns `Evidence` in which `in_a_minute` and `elsewhere` are placeholders.
    pub(super) fn observe(&mut self, sign: &Sign, now_ms: i64) -> Option<Evidence> {
        const DAY_MS: i64 = 86_400_000;
        let Sign::Payment(card, payment) = sign else {
            self.chargebacks += 1;
            return None;
        };
        self.cards.retain(|_, at_ms| now_ms - *at_ms < DAY_MS);
        self.cards.insert(card.clone(), now_ms);
        Some(Evidence {
            card: card.clone(),
            payment: payment.clone(),
            other_cards: self.cards.len() - 1,
            chargebacks: self.chargebacks,
            in_a_minute: 1,
            elsewhere: None,
        })
    }
}

/// The countries in which a card has paid.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Countries(pub BTreeSet<String>);

/// A request to the scoring service.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Case {
    pub evidence: Evidence,
    pub customer: Option<Customer>,
}

/// The outcome for a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The payment is approved.
    Approve,
    /// The customer must confirm the payment.
    Ask,
    /// The payment is declined.
    Decline,
}

/// A verdict with its reasons.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The outcome for a payment.
    pub verdict: Verdict,
    /// The risk score. It starts at 0 and can exceed 100.
    pub score: u32,
    /// Human-readable reasons for the score.
    pub reasons: Vec<String>,
    /// The card used.
    pub card: String,
    /// The device used.
    pub device: String,
}

millstream::json_serde!(
    Payment, Customer, Chargeback, Evidence, Sign, Device, Countries, Case, Decision
);
