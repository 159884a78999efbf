//! The result of checking the recorded events of a test run: how much was compared, and which invariants were violated.

use std::collections::BTreeMap;
use std::fmt;

/// The invariants that the `history` module lists. The *fold* is the expected result, computed from the input alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Invariant {
    /// Nothing acknowledged is lost.
    NoLoss,
    /// The committed output equals the fold, and a record that a `read_committed` consumer has seen never changes.
    NoDuplicates,
    /// Stores equal the fold.
    StateIsFold,
    /// Stores equal their changelogs.
    ChangelogIsStore,
    /// Committed offsets never decrease and reach the end.
    Offsets,
    /// No transaction stays open.
    NothingOpen,
    /// Recovery stays within its bound.
    Recovery,
    /// No record of a fenced producer is committed.
    Fencing,
    /// The output of a key is in input order.
    Order,
}

impl Invariant {
    /// All invariants, ordered by number.
    pub const ALL: [Self; 9] = [
        Self::NoLoss,
        Self::NoDuplicates,
        Self::StateIsFold,
        Self::ChangelogIsStore,
        Self::Offsets,
        Self::NothingOpen,
        Self::Recovery,
        Self::Fencing,
        Self::Order,
    ];
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoLoss => "I1 no loss",
            Self::NoDuplicates => "I2 no duplicates",
            Self::StateIsFold => "I3 state is the fold",
            Self::ChangelogIsStore => "I4 store is its changelog",
            Self::Offsets => "I5 offsets",
            Self::NothingOpen => "I6 nothing hangs",
            Self::Recovery => "I7 recovery",
            Self::Fencing => "I8 fencing",
            Self::Order => "I10 order",
        })
    }
}

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// The location and details.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.what)
    }
}

/// The number of compared elements and the violations found.
#[derive(Clone, Debug, Default)]
pub struct Report {
    compared: BTreeMap<Invariant, u64>,
    outputs: u64,
    violations: Vec<Violation>,
}

impl Report {
    pub(super) fn compared(&mut self, invariant: Invariant, elements: usize) {
        *self.compared.entry(invariant).or_default() += elements as u64;
    }

    /// Saves the number of output records compared so far. Later checks also count towards `NoDuplicates`, and must not
    /// change this number. Reports a violation if the number is zero.
    pub(super) fn finish_output_comparison(&mut self) {
        self.outputs = self.compared.get(&Invariant::NoDuplicates).copied().unwrap_or(0);
        if self.outputs == 0 {
            self.violated(Invariant::NoDuplicates, "nothing was compared");
        }
    }

    pub(super) fn violated(&mut self, invariant: Invariant, what: impl Into<String>) {
        self.violations.push(Violation {
            invariant,
            what: what.into(),
        });
    }

    /// Returns the violations in check order. Comparing no output is also a violation.
    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Returns the number of compared elements for each invariant that was checked.
    pub fn elements(&self) -> &BTreeMap<Invariant, u64> {
        &self.compared
    }

    /// Returns the number of output records that were compared with the fold.
    pub fn compared_records(&self) -> u64 {
        self.outputs
    }

    /// Returns the number of compared output records, if no invariant was violated.
    ///
    /// # Errors
    /// A summary of the first few violations, if there are any.
    pub fn verdict(&self) -> Result<u64, String> {
        if self.violations.is_empty() {
            return Ok(self.compared_records());
        }
        let first: Vec<String> = self.violations.iter().take(3).map(ToString::to_string).collect();
        let more = match self.violations.len().saturating_sub(3) {
            0 => String::new(),
            more => format!("; and {more} more"),
        };
        Err(first.join("; ") + &more)
    }
}
