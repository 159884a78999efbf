//! The scoring rules, as plain functions.
use super::model::{Alert, CardPresent, Kind, Minute, Payment, Profile};

/// The lowest score that raises an alert.
pub const ALERT_SCORE: u32 = 70;
/// The highest normal payment count per card and minute.
pub const USUAL_COUNT: u64 = 8;
/// The highest normal amount per card and minute, in cents.
pub const USUAL_SUM_CENTS: u64 = 1_000_000;

/// Formats an amount in cents.
fn format_cents(cents: u64) -> String {
    format!("{}.{:02}", cents / 100, cents % 100)
}

/// Scores a payment against the customer's profile.
pub fn score_profile(payment: &Payment, profile: Option<&Profile>) -> Alert {
    let mut score = 0;
    let mut reasons = Vec::new();
    match profile {
        None => {
            score += 40;
            reasons.push("nothing is known about the owner of the card".to_owned());
        }
        Some(profile) => {
            if payment.amount_cents > profile.limit_cents {
                score += 50;
                let (paid, limit) = (format_cents(payment.amount_cents), format_cents(profile.limit_cents));
                reasons.push(format!("{paid} is above the limit of {limit}"));
            }
            if payment.country != profile.home_country {
                score += 30;
                reasons.push(format!(
                    "paid in {}, lives in {}",
                    payment.country, profile.home_country
                ));
            }
        }
    }
    Alert {
        kind: Kind::Profile,
        score,
        reasons,
        payment: Some(payment.id),
    }
}

/// Adds a payment to a card's totals for the minute.
pub fn add_payment(minute: Minute, payment: &Payment) -> Minute {
    Minute {
        count: minute.count + 1,
        sum_cents: minute.sum_cents.saturating_add(payment.amount_cents),
    }
}

/// Scores a card's totals for one minute.
pub fn score_velocity(minute: &Minute) -> Alert {
    let mut reasons = Vec::new();
    if minute.count > USUAL_COUNT {
        reasons.push(format!("{} payments in one minute", minute.count));
    }
    if minute.sum_cents > USUAL_SUM_CENTS {
        reasons.push(format!("{} in one minute", format_cents(minute.sum_cents)));
    }
    let score = match reasons.len() {
        0 => 0,
        1 => 75,
        _ => 100,
    };
    Alert {
        kind: Kind::Burst,
        score,
        reasons,
        payment: None,
    }
}

/// Scores a payment that was joined with a card-present event. The payment is suspicious if the countries differ.
pub fn score_location(payment: &Payment, present: &CardPresent) -> Alert {
    if payment.country == present.country {
        return Alert {
            kind: Kind::Elsewhere,
            score: 0,
            reasons: Vec::new(),
            payment: Some(payment.id),
        };
    }
    let reason = format!(
        "paid in {} while the card was in {} ({})",
        payment.country, present.country, present.terminal
    );
    Alert {
        kind: Kind::Elsewhere,
        score: 90,
        reasons: vec![reason],
        payment: Some(payment.id),
    }
}

/// Returns whether the score is high enough for an alert.
pub fn is_suspicious(alert: &Alert) -> bool {
    alert.score >= ALERT_SCORE
}

/// Returns the alert with the higher score, or the newer one on a tie.
pub fn higher_scoring(old: Alert, new: &Alert) -> Alert {
    if new.score >= old.score { new.clone() } else { old }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn payment(amount_cents: u64, country: &str) -> Payment {
        Payment {
            id: 7,
            amount_cents,
            country: country.to_owned(),
            shop: "shop".to_owned(),
        }
    }

    fn profile() -> Profile {
        Profile {
            home_country: "AT".to_owned(),
            limit_cents: 50_000,
        }
    }

    #[test]
    fn one_anomaly_is_scored_and_two_raise_an_alert() {
        assert_eq!(score_profile(&payment(50_000, "AT"), Some(&profile())).score, 0);
        assert!(!is_suspicious(&score_profile(&payment(50_001, "AT"), Some(&profile()))));
        assert!(!is_suspicious(&score_profile(&payment(10, "JP"), Some(&profile()))));
        let both = score_profile(&payment(60_000, "JP"), Some(&profile()));
        assert!(is_suspicious(&both));
        assert_eq!(
            both.reasons,
            ["600.00 is above the limit of 500.00", "paid in JP, lives in AT"]
        );
    }

    #[test]
    fn ninth_payment_in_a_minute_raises_an_alert() {
        let eight = (0..8).fold(Minute::default(), |m, _| add_payment(m, &payment(100, "AT")));
        assert!(!is_suspicious(&score_velocity(&eight)));
        assert!(is_suspicious(&score_velocity(&add_payment(eight, &payment(100, "AT")))));
    }

    #[test]
    fn a_card_in_two_countries_is_an_alert() {
        let present = CardPresent {
            country: "AT".to_owned(),
            terminal: "t".to_owned(),
        };
        assert!(is_suspicious(&score_location(&payment(1, "JP"), &present)));
        assert!(!is_suspicious(&score_location(&payment(1, "AT"), &present)));
    }
}
