//! The scoring rules, as plain functions.
use super::model::{Customer, Decision, Evidence, Verdict};

/// The lowest score that requires confirmation.
const ASK_SCORE: u32 = 50;
/// The lowest score that is declined.
const DECLINE_SCORE: u32 = 80;

/// Sums the risk scores of a payment and derives the verdict.
pub fn decide(evidence: &Evidence, customer: Option<&Customer>) -> Decision {
    let mut score = 0;
    let mut reasons = Vec::new();
    let mut add_risk = |points: u32, reason: String| {
        score += points;
        reasons.push(reason);
    };
    let payment = &evidence.payment;
    if evidence.chargebacks > 0 {
        add_risk(
            90,
            format!(
                "the device has paid {} times with another person's card",
                evidence.chargebacks
            ),
        );
    }
    match evidence.other_cards {
        0 | 1 => {}
        2 => add_risk(30, "the device has paid with 2 other cards in a day".to_owned()),
        more => add_risk(60, format!("the device has paid with {more} other cards in a day")),
    }
    if evidence.in_a_minute > 5 {
        add_risk(60, format!("{} payments in a minute", evidence.in_a_minute));
    }
    if let Some(country) = &evidence.elsewhere {
        add_risk(
            60,
            format!(
                "the card was in {country} less than an hour ago, and is in {}",
                payment.country
            ),
        );
    }
    match customer {
        None => add_risk(30, "nothing is known about the owner".to_owned()),
        Some(customer) => {
            if payment.cents > customer.limit_cents {
                add_risk(40, format!("more than the usual {} cents", customer.limit_cents));
            }
            if payment.country != customer.home_country {
                add_risk(15, format!("{} is not home", payment.country));
            }
        }
    }
    let verdict = match score {
        DECLINE_SCORE.. => Verdict::Decline,
        ASK_SCORE.. => Verdict::Ask,
        _ => Verdict::Approve,
    };
    Decision {
        verdict,
        score,
        reasons,
        card: evidence.card.clone(),
        device: payment.device.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::model::Payment;
    use super::*;

    #[test]
    fn a_chargeback_declines_a_payment_but_travel_only_requires_confirmation() {
        let mut evidence = Evidence {
            card: "c".into(),
            payment: Payment {
                id: 1,
                cents: 500,
                country: "JP".into(),
                device: "d".into(),
            },
            other_cards: 0,
            chargebacks: 0,
            in_a_minute: 1,
            elsewhere: None,
        };
        let customer = Customer {
            home_country: "AT".into(),
            limit_cents: 10_000,
        };
        assert_eq!(decide(&evidence, Some(&customer)).verdict, Verdict::Approve);
        evidence.elsewhere = Some("AT".into());
        assert_eq!(decide(&evidence, Some(&customer)).verdict, Verdict::Ask);
        evidence.chargebacks = 1;
        let decision = decide(&evidence, Some(&customer));
        assert_eq!((decision.verdict, decision.reasons.len()), (Verdict::Decline, 3));
    }
}
