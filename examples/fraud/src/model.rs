//! The JSON records of the example.
use serde::{Deserialize, Serialize};

/// A card payment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Payment {
    /// The payment ID.
    pub id: u64,
    /// Amount in cents.
    pub amount_cents: u64,
    /// Country of the shop.
    pub country: String,
    /// Shop.
    pub shop: String,
}

/// The profile of a cardholder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// Where the customer lives.
    pub home_country: String,
    /// Usual limit of one payment in cents.
    pub limit_cents: u64,
}

/// A card was presented at a terminal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CardPresent {
    /// Country of the terminal.
    pub country: String,
    /// Terminal.
    pub terminal: String,
}

/// Payments of one card in one minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Minute {
    /// The number of payments.
    pub count: u64,
    /// The total amount in cents.
    pub sum_cents: u64,
}

/// The rule that raised the alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The payment does not match the customer's profile.
    Profile,
    /// The count or amount within a minute is too high.
    Burst,
    /// The card was in another country.
    Elsewhere,
}

/// A suspicion of fraud, for review.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The rule that raised the alert.
    pub kind: Kind,
    /// The risk score, from 0 to 100.
    pub score: u32,
    /// Human-readable reasons for the score.
    pub reasons: Vec<String>,
    /// The payment ID, if the alert concerns a single payment.
    pub payment: Option<u64>,
}
