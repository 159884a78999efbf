//! Request-reply authorization of payments. The verdict compares the card's recent payments with the current `Rules`.
//!
//! The requests are keyed by card, so no repartition delays the reply.
use std::time::Duration;

use millstream::cluster::Cluster;
use millstream::dsl::topology::Risk;
use millstream::prelude::*;
use serde::{Deserialize, Serialize};

use super::model::{Payment, Verdict};
use super::{AUTHORIZATIONS, REPLIES, RULE_CHANGES, RULES, UNREADABLE_RULES};
use crate::BoxError;
use crate::setup::PARTITIONS;

/// The record key under which the thresholds are written to the topic [`RULES`].
const THRESHOLDS_KEY: &str = "thresholds";
/// New `Rules` take effect this long after they were written, so that every instance can read them before they apply.
const LEAD_TIME: Duration = seconds(2);

/// One version of the thresholds.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Rules {
    version: u32,
    /// A payment is declined if the card has more payments than this within a minute.
    payments_in_a_minute: i64,
    /// The customer must confirm a payment if the card's total within an hour is higher than this.
    cents_in_an_hour: i64,
}

/// The history of a card, including the current payment.
#[derive(Clone, Serialize, Deserialize)]
struct History {
    payments_in_a_minute: i64,
    cents_in_an_hour: i64,
}

/// The reply to an authorization request: the verdict, and the features and rule version on which it is based.
#[derive(Serialize, Deserialize)]
pub(super) struct Authorization {
    verdict: Verdict,
    features: History,
    rule_version: Option<u32>,
}

millstream::json_serde!(Rules, Authorization);

/// Applies the rules to the card's history. If there are no rules, the customer must confirm the payment.
fn authorize(card: &History, rules: Option<&Rules>) -> Authorization {
    let verdict = match rules {
        Some(rules) if card.payments_in_a_minute > rules.payments_in_a_minute => Verdict::Decline,
        Some(rules) if card.cents_in_an_hour <= rules.cents_in_an_hour => Verdict::Approve,
        _ => Verdict::Ask,
    };
    Authorization {
        verdict,
        features: card.clone(),
        rule_version: rules.map(|rules| rules.version),
    }
}

pub(super) fn add_to(builder: &StreamsBuilder) {
    // A version of the rules that cannot be deserialized is skipped, so the previous version continues to apply.
    let rules = Consumed::<String, Rules>::topic(RULES).on_error(LogAndContinue);
    let rules = rules.dead_letters(UNREADABLE_RULES);
    let rules = builder.versioned_global_table_with::<String, Rules>(rules, LEAD_TIME, "rules");
    let mut features = Rolling::<Payment>::named("authorized");
    let [payments] = features.count("payments", [minutes(1)]);
    let [cents] = features.sum("cents", [hours(1)], |payment| {
        i64::from(u32::try_from(payment.cents).unwrap_or(u32::MAX))
    });
    let cards = builder
        .requests::<String, Payment>(AUTHORIZATIONS, REPLIES)
        .group_by_key();
    let histories = cards.rolling(features, move |_, recent| History {
        payments_in_a_minute: recent[payments],
        cents_in_an_hour: recent[cents],
    });
    let verdicts = histories.left_join_global(&rules, |_, _| THRESHOLDS_KEY.to_owned(), authorize);
    verdicts.reply();

    // No outside producer can reach the in-process cluster, so new versions of the rules are also accepted as requests.
    // A version applies from the time at which it reaches `RULES`, so a backlog of changes takes effect later.
    builder.accept(Risk::Feedback);
    let changes = builder.requests::<String, Rules>(RULE_CHANGES, REPLIES);
    changes.to(RULES);
    changes.reply();
}

/// Creates the topics. If the rules topic is empty, also writes the first version of the rules.
pub(super) fn prepare(cluster: &dyn Cluster) -> Result<(), BoxError> {
    cluster.create_request_topics(&[AUTHORIZATIONS], PARTITIONS)?;
    cluster.create_request_topics(&[RULE_CHANGES], 1)?;
    cluster.create_topics(&[REPLIES], PARTITIONS)?;
    // A versioned global table requires a topic that keeps every record and uses the broker's append time.
    let settings = [
        ("cleanup.policy", "delete"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("message.timestamp.type", "LogAppendTime"),
    ];
    cluster.create_topics_with(&[RULES], 1, &settings)?;
    cluster.create_topics(&[UNREADABLE_RULES], 1)?;
    let any = Option::<Vec<u8>>::default_serde;
    if cluster.read(RULES, any(), any())?.is_empty() {
        let first = Rules {
            version: 1,
            payments_in_a_minute: 5,
            cents_in_an_hour: 50_000,
        };
        cluster.write(RULES, StringSerde, json::<Rules>(), [(THRESHOLDS_KEY, first)])?;
    }
    Ok(())
}
