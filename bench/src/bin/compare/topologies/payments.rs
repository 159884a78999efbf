//! The application of `bench small`: payments are re-keyed, joined with their merchant, and summed by the minute.
use millstream::prelude::*;
use serde::{Deserialize, Serialize};

use super::App;

#[derive(Serialize, Deserialize)]
pub(crate) struct Purchase {
    pub(crate) id: u64,
    pub(crate) merchant: i64,
    pub(crate) cents: i64,
    pub(crate) currency: String,
    pub(crate) terminal: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Merchant {
    pub(crate) name: String,
    pub(crate) country: String,
    /// The factor for the merchant's amounts.
    pub(crate) rate: i64,
}

pub(super) fn sales(app: &App<'_>) {
    app.stream::<Purchase>(0)
        .map(|_, purchase| (purchase.merchant, purchase.cents))
        .join(&app.table::<Merchant>(1), |cents, merchant| cents * merchant.rate)
        .group_by_key()
        .windowed_by(TimeWindows::of(minutes(1)).grace(minutes(1)))
        .reduce(|sum, cents| sum + cents)
        .to_stream()
        .to_keyed_by(app.output(), super::real::window_key);
}
