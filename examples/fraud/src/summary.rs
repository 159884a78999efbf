//! Alert totals for the terminal.
use std::collections::{BTreeMap, HashSet};
use std::fmt;

use super::generator::InjectedFraud;
use super::model::{Alert, Kind};

/// Counts alerts.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    alerts: BTreeMap<Kind, u64>,
    payments: HashSet<(Kind, u64)>,
    cards: HashSet<String>,
    latest: Vec<(String, Alert)>,
}

impl Summary {
    /// Counts an alert.
    pub fn add(&mut self, card: &str, alert: Alert) {
        *self.alerts.entry(alert.kind).or_default() += 1;
        self.payments.extend(alert.payment.map(|id| (alert.kind, id)));
        self.cards.insert(card.to_owned());
        self.latest.retain(|(_, other)| other.kind != alert.kind);
        self.latest.push((card.to_owned(), alert));
    }

    /// Returns the number of alerts.
    pub fn alerts(&self) -> u64 {
        self.alerts.values().sum()
    }

    /// Returns the number of alerts of a kind.
    pub fn of(&self, kind: Kind) -> u64 {
        self.alerts.get(&kind).copied().unwrap_or(0)
    }

    /// Returns the number of distinct payments with an alert of this kind.
    pub fn payments(&self, kind: Kind) -> u64 {
        self.payments.iter().filter(|(k, _)| *k == kind).count() as u64
    }

    /// Formats the most recent alert, with its reasons.
    pub fn last(&self) -> Option<String> {
        self.examples().pop()
    }

    /// Formats the most recent alert of each kind.
    pub(crate) fn examples(&self) -> Vec<String> {
        self.latest
            .iter()
            .map(|(card, alert)| format!("{card}: score {}, {}", alert.score, alert.reasons.join("; ")))
            .collect()
    }

    /// Returns whether all injected fraud was detected. Extra alerts are allowed: some ordinary payments are suspicious
    /// by chance, and the number of alerts per burst depends on the record cache.
    pub fn covers(&self, injected: &InjectedFraud) -> bool {
        self.payments(Kind::Profile) >= injected.profile
            && self.payments(Kind::Elsewhere) >= injected.elsewhere
            && (injected.burst == 0 || self.of(Kind::Burst) > 0)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} alerts on {} cards (unlike the customer {}, too many in a minute {}, card elsewhere {})",
            self.alerts(),
            self.cards.len(),
            self.of(Kind::Profile),
            self.of(Kind::Burst),
            self.of(Kind::Elsewhere),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alert(kind: Kind, payment: u64) -> Alert {
        Alert {
            kind,
            score: 80,
            reasons: vec!["why".to_owned()],
            payment: Some(payment),
        }
    }

    #[test]
    fn the_examples_are_the_latest_alert_of_each_kind() {
        let mut summary = Summary::default();
        summary.add("a", alert(Kind::Burst, 1));
        summary.add("b", alert(Kind::Profile, 2));
        summary.add("c", alert(Kind::Burst, 3));
        assert_eq!(summary.examples(), ["b: score 80, why", "c: score 80, why"]);
    }

    #[test]
    fn duplicate_alerts_cover_only_one_injected_fraud() {
        let mut summary = Summary::default();
        summary.add("card", alert(Kind::Profile, 1));
        summary.add("card", alert(Kind::Profile, 1));
        let injected = |profile| InjectedFraud {
            profile,
            ..InjectedFraud::default()
        };
        assert!(summary.covers(&injected(1)) && !summary.covers(&injected(2)));
        assert_eq!(summary.alerts(), 2);
    }
}
