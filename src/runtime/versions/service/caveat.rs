//! What a version's past means for a promotion, which otherwise judges it by its current program alone.
use serde::{Deserialize, Serialize};

/// Says that an output is not exact until some time. A release can apply one whose cause it does not know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caveat {
    /// `None` stands for all outputs.
    pub output: Option<String>,
    pub side: Side,
    /// An event time.
    pub until: i64,
    /// Whether that time is later by the longest delay of the output in the other version. If that version lacks the output,
    /// the caveat does not apply.
    pub adds_other_hold: bool,
    pub effect: Effect,
    pub reason: String,
}

/// The part that a version must have in a promotion for a caveat to apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Side {
    Old,
    New,
}

/// The verdict that a caveat gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    InDoubt,
    /// It ends when the version is promoted, because its state is then the best that there is.
    Incomplete,
}

impl Caveat {
    /// The version has not released its results at the times that its holds make them due.
    pub(in crate::runtime) fn other_due_times(output: &str, side: Side, until: i64, cause: &str) -> Self {
        Self {
            output: Some(output.to_owned()),
            side,
            until,
            // A promotion writes what the new version has withheld for as long as the old one holds it.
            adds_other_hold: side == Side::New,
            effect: Effect::InDoubt,
            reason: format!("{cause}, so results may be repeated or missing"),
        }
    }

    pub(in crate::runtime) fn changed_delay(id: &str, output: &str, until: i64) -> [Self; 2] {
        let cause = format!("a deployment has changed its delay in {id}");
        [Side::Old, Side::New].map(|side| Self::other_due_times(output, side, until, &cause))
    }

    /// The version lacks an output whose results an earlier program has released up to the timestamp `released`.
    pub(super) fn dropped_output(output: &str, released: i64) -> Self {
        Self {
            output: Some(output.to_owned()),
            side: Side::Old,
            until: released,
            adds_other_hold: true,
            effect: Effect::InDoubt,
            reason: "an earlier version has written it with a shorter delay, so results may be repeated".to_owned(),
        }
    }

    /// Whether it concerns the service, so that each live version passes it to the next.
    pub(in crate::runtime) fn is_inherited(&self) -> bool {
        self.side == Side::Old && self.adds_other_hold
    }

    pub(in crate::runtime) fn added_store(id: &str, output: &str, until: i64) -> Self {
        let reason =
            format!("a deployment has added a store to {id}, which lacks the earlier records; a new follower has them");
        Self::incomplete(output, until, reason)
    }

    pub(in crate::runtime) fn incomplete(output: &str, until: i64, reason: String) -> Self {
        Self {
            output: Some(output.to_owned()),
            side: Side::New,
            until,
            adds_other_hold: false,
            effect: Effect::Incomplete,
            reason,
        }
    }

    /// Adds it to a list, or extends the one with the same cause.
    pub(in crate::runtime) fn add_to(self, list: &mut Vec<Self>) {
        let has_same_cause =
            |own: &&mut Self| (&own.output, own.side, &own.reason) == (&self.output, self.side, &self.reason);
        match list.iter_mut().find(has_same_cause) {
            Some(known) => known.until = known.until.max(self.until),
            None => list.push(self),
        }
    }
}
