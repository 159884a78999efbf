//! Authorizations: the caller waits for a verdict on the history of the card and the thresholds in force.
//!
//! The requests are keyed by card, so no repartition delays the reply.
use millstream::cluster::Cluster;
use millstream::prelude::*;
use serde::{Deserialize, Serialize};

use super::model::{Payment, Verdict};
use super::{AUTHORIZATIONS, REPLIES, RULE_CHANGES, RULES};
use crate::BoxError;
use crate::setup::PARTITIONS;

/// The key of the thresholds in [`RULES`].
const THRESHOLDS: &str = "thresholds";

/// One version of the thresholds.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Rules {
    version: u32,
    /// More payments than this are declined.
    payments_in_a_minute: i64,
    /// A higher sum must be confirmed.
    cents_in_an_hour: i64,
}

/// The history of a card, including the current payment.
#[derive(Clone, Serialize, Deserialize)]
struct History {
    payments_in_a_minute: i64,
    cents_in_an_hour: i64,
}

/// A verdict with the features and the rules behind it.
#[derive(Serialize, Deserialize)]
pub(super) struct Authorization {
    verdict: Verdict,
    features: Option<History>,
    rule_version: Option<u32>,
}

millstream::json_serde!(Rules, Authorization);

/// Without features or rules, the customer must confirm the payment.
fn authorize(features: Option<&History>, rules: Option<&Rules>) -> Authorization {
    let verdict = match features.zip(rules) {
        Some((card, rules)) if card.payments_in_a_minute > rules.payments_in_a_minute => Verdict::Decline,
        Some((card, rules)) if card.cents_in_an_hour <= rules.cents_in_an_hour => Verdict::Approve,
        _ => Verdict::Ask,
    };
    Authorization {
        verdict,
        features: features.cloned(),
        rule_version: rules.map(|rules| rules.version),
    }
}

pub(super) fn add_to(builder: &StreamsBuilder) {
    let rules = builder.global_table_with::<String, Rules>(RULES, "rules");
    let mut features = Rolling::<Payment>::named("authorized");
    let [payments] = features.count("payments", [minutes(1)]);
    let [cents] = features.sum("cents", [hours(1)], |payment| {
        i64::from(u32::try_from(payment.cents).unwrap_or(u32::MAX))
    });
    let source = Consumed::<String, Payment>::topic(AUTHORIZATIONS).max_ahead(minutes(1));
    let cards = builder.requests(source, REPLIES).group_by_key();
    let late = cards.late("late-authorizations").map_values(|_| None);
    let on_time = cards.rolling(features, move |_, recent| {
        Some(History {
            payments_in_a_minute: recent[payments],
            cents_in_an_hour: recent[cents],
        })
    });
    let key = |_: &String, _: &Option<History>| THRESHOLDS.to_owned();
    let verdicts = on_time
        .merge(&late)
        .left_join_global(&rules, key, |card, rules| authorize(card.as_ref(), rules));
    verdicts.reply();

    // The in-process cluster has no other way in for a new version.
    let changes = builder.requests::<String, Rules>(RULE_CHANGES, REPLIES);
    changes.to(RULES);
    changes.reply();
}

/// Creates the topics, and the first version of the rules if there is none.
pub(super) fn prepare(cluster: &dyn Cluster) -> Result<(), BoxError> {
    cluster.create_topics(&[AUTHORIZATIONS, REPLIES], PARTITIONS)?;
    cluster.create_topics(&[RULES, RULE_CHANGES], 1)?;
    let any = Option::<Vec<u8>>::default_serde;
    if cluster.read(RULES, any(), any())?.is_empty() {
        let first = Rules {
            version: 1,
            payments_in_a_minute: 5,
            cents_in_an_hour: 50_000,
        };
        cluster.write(RULES, StringSerde, json::<Rules>(), [(THRESHOLDS, first)])?;
    }
    Ok(())
}
