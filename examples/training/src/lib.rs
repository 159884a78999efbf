//! Uses the same feature definitions to build a training set and to score live payments. See `docs/training.md`.
use std::{collections::BTreeMap, time::Duration};

use millstream::prelude::*;
use millstream_files::Timestamp;
use serde::{Deserialize, Serialize};

pub mod history;
pub mod steps;

/// A payment is labelled as genuine if no chargeback arrives within this time.
pub const LABEL_DELAY: Duration = Duration::from_secs(7 * 86_400);

/// A record of the topic `payments`, whose key is the card.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Payment {
    pub id: i64,
    pub at: Timestamp,
    pub card: i64,
    pub terminal: i64,
    pub amount: f64,
}

/// A record of the topic `chargebacks`, whose key is the payment ID.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Chargeback {
    /// The ID of the payment.
    pub payment: i64,
    /// The terminal at which the payment was made.
    pub terminal: i64,
    /// When the fraud was reported. This is the event time, so that no feature sees a chargeback before it was known.
    pub known_at: Timestamp,
}

/// A row of the training set: a payment with the features that were known at the time of the payment.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Row {
    pub id: i64,
    pub at: Timestamp,
    /// Whether the payment received a chargeback. It is `None` until the row is joined with the chargebacks.
    pub fraud: Option<bool>,
    #[serde(flatten)]
    pub features: FeatureColumns,
}

millstream::json_serde!(Payment, Chargeback, Row);

/// Returns the feature rows and the chargebacks, both keyed by payment ID. Records before `cut_over` come from files.
fn features(builder: &StreamsBuilder, cut_over: Option<i64>) -> (KStream<i64, Row>, KStream<i64, Chargeback>) {
    let chargebacks = Consumed::topic("chargebacks").event_time(|c: &Chargeback| c.known_at.0);
    let payments = Consumed::<i64, Payment>::topic("payments").event_time(|p: &Payment| p.at.0);
    // Both are written in the order of their times.
    let (chargebacks, payments) = (chargebacks.sort_within(seconds(0)), payments.sort_within(seconds(0)));
    let (chargebacks, payments) = match cut_over {
        Some(time) => (chargebacks.history_before(time), payments.history_before(time)),
        None => (chargebacks, payments),
    };
    let (chargebacks, payments) = (builder.stream(chargebacks), builder.stream(payments));

    let mut card = Rolling::<Payment>::named("card");
    card.count("payments", [days(1), days(14)]);
    card.last("amount", 2, [days(14)], |p| p.amount);
    card.quantile("median", 0.5, [days(14)], |p| p.amount);
    card.std_dev("spread", [days(14)], |p| p.amount);
    card.since_previous("gap", [days(14)], |_| true);
    let payments = payments.group_by_key().rolling(card, |p, r| {
        let (id, at, fraud, features) = (p.id, p.at, None, r.columns());
        (
            p.terminal,
            Row {
                id,
                at,
                fraud,
                features,
            },
        )
    });

    let mut reported = Rolling::<Chargeback>::named("reported");
    reported.count("chargebacks", [days(3), days(14)]);
    let terminals = payments
        .map(|_, terminal_and_row| terminal_and_row.clone())
        .group_by_key();
    let rows = terminals
        .rolling_with(Rolling::named("terminal"), |row, r| Row {
            features: row.features.clone().and(r),
            ..*row
        })
        .with_stream(&chargebacks.group_by(|_, chargeback| chargeback.terminal), reported)
        .into_stream();
    (rows.select_key(|_, row| row.id), chargebacks)
}

/// Writes each payment's row with its label to `training-set`.
///
/// # Errors
/// If the topology is invalid.
pub fn training() -> Result<Topology, BuildError> {
    let builder = StreamsBuilder::exact();
    let (rows, chargebacks) = features(&builder, None);
    let label = |row: &Row, chargeback: Option<&Chargeback>| Row {
        fraud: Some(chargeback.is_some()),
        ..row.clone()
    };
    let windows = JoinWindows::of(Duration::ZERO).after(LABEL_DELAY).grace(Duration::ZERO);
    // The rows are computed from the chargebacks, and reach this join through repartition topics. The chargebacks are
    // repartitioned too, because in a live application they would otherwise run ahead of the rows.
    rows.left_join_stream(&chargebacks.repartition(), label, windows)
        .to("training-set");
    builder.build()
}

/// A logistic regression, as `train.py` writes it.
#[derive(Clone, Deserialize)]
pub struct Model {
    intercept: f64,
    weights: BTreeMap<String, f64>,
}

impl Model {
    /// Returns the probability of fraud. A null counts as 0, as in training.
    pub fn score(&self, features: &FeatureColumns) -> f64 {
        let terms = self
            .weights
            .iter()
            .map(|(name, weight)| weight * features.get(name).unwrap_or(0.0));
        1.0 / (1.0 + (-self.intercept - terms.sum::<f64>()).exp())
    }
}

/// Builds the live topology, which writes scores to `scores`. Records before the timestamp `cut_over` come from files.
///
/// # Errors
/// If the model needs a column that the features lack.
pub fn scoring(model: Model, cut_over: i64) -> Result<Topology, BoxError> {
    let (builder, model_columns) = (StreamsBuilder::exact(), Vec::from_iter(model.weights.keys().cloned()));
    let (rows, _) = features(&builder, Some(cut_over));
    rows.map_values(move |row| model.score(&row.features)).to("scores");
    let topology = builder.build()?;
    let columns = topology.feature_columns();
    match model_columns.iter().find(|name| columns.get(name).is_none()) {
        Some(name) => {
            Err(format!("the model needs the column `{name}`, which is not a feature; train it again").into())
        }
        None => Ok(topology),
    }
}
