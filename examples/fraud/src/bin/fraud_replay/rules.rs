//! A topology that needs only the card, the time and the amount of a payment.
use millstream::prelude::*;
use millstream_examples_fraud::rules::USUAL_COUNT;
use serde::{Deserialize, Serialize};

pub(crate) const PAYMENTS: &str = "payments";
pub(crate) const VERDICTS: &str = "verdicts";
/// An amount raises an alert if it is more than this many times the mean of the card's earlier payments in 30 days.
const MEAN_FACTOR: f64 = 3.0;
/// The amount rule applies only if the card has at least this many earlier payments in the last 30 days.
pub(crate) const MIN_EARLIER_PAYMENTS: i64 = 5;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Payment {
    pub(crate) amount: f64,
    /// Whether the file labels the payment as fraud. The rules only copy the label to the `Verdict`.
    pub(crate) label: Option<bool>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Verdict {
    pub(crate) amount: f64,
    pub(crate) large_amount: bool,
    pub(crate) many_payments: bool,
    /// The mean of the card's earlier payments, unless they are too few.
    pub(crate) mean_amount: Option<f64>,
    pub(crate) payments_in_minute: i64,
    pub(crate) label: Option<bool>,
}

impl Verdict {
    pub(crate) fn is_alert(&self) -> bool {
        self.large_amount || self.many_payments
    }
}

pub(crate) fn description() -> String {
    format!("over {MEAN_FACTOR} times the card's mean amount of 30 days, or over {USUAL_COUNT} payments in a minute")
}

pub(crate) fn topology() -> Result<Topology, BuildError> {
    let mut features = Rolling::<Payment>::named("card");
    let [in_minute, in_month] = features.count("payments", [minutes(1), days(30)]);
    let [spent] = features.sum("spent", [days(30)], |payment| payment.amount.abs());

    let builder = StreamsBuilder::exact();
    // The file is sorted, so a date in the future makes no other payment late.
    let payments = Consumed::topic(PAYMENTS).max_ahead(std::time::Duration::MAX);
    builder
        .stream(payments.with(StringSerde, json::<Payment>()))
        .group_by_key()
        .rolling(features, move |payment, card| {
            // The rolling features include the current payment. Subtract it to get the mean of the earlier payments.
            let (amount, earlier) = (payment.amount.abs(), card[in_month] - 1);
            let is_large =
                earlier >= MIN_EARLIER_PAYMENTS && amount > MEAN_FACTOR * (card[spent] - amount) / earlier as f64;
            Verdict {
                amount: payment.amount,
                large_amount: is_large,
                many_payments: card[in_minute].unsigned_abs() > USUAL_COUNT,
                mean_amount: (earlier >= MIN_EARLIER_PAYMENTS).then(|| (card[spent] - amount) / earlier as f64),
                payments_in_minute: card[in_minute],
                label: payment.label,
            }
        })
        .to(Produced::topic(VERDICTS).with(StringSerde, json::<Verdict>()));
    builder.build()
}
