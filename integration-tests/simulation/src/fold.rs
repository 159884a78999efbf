//! Computes the expected output of a counting application, and compares the committed output with it.
//!
//! The expected output is called the *fold*, and is computed from the input topic alone. The comparison collects every
//! violation, because their pattern shows which protocol step failed: which keys are affected, at which position, and
//! whether results were lost or duplicated. A comparison of zero results fails.

use std::collections::BTreeMap;

/// The values of each key, in offset order.
pub type PerKey = BTreeMap<String, Vec<i64>>;

/// One difference between the fold and the committed output of a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// The output ends before the fold does: records were lost.
    #[error("{key}: lost, {found} of {expected} results committed")]
    Lost {
        /// Key of the sequence.
        key: String,
        /// The number of expected elements.
        expected: usize,
        /// The number of committed elements.
        found: usize,
    },
    /// The output is longer than the fold: records were processed twice.
    #[error("{key}: duplicates, {found} results for {expected}")]
    Surplus {
        /// Key of the sequence.
        key: String,
        /// The number of expected elements.
        expected: usize,
        /// The number of committed elements.
        found: usize,
    },
    /// An element differs, because of a duplicate, a gap or a wrong state rollback.
    #[error("{key}: result {position} is {found}, must be {expected}")]
    Differs {
        /// Key of the sequence.
        key: String,
        /// Position in the sequence, from 0.
        position: usize,
        /// The expected value.
        expected: i64,
        /// The committed value.
        found: i64,
    },
    /// The output has a key that the input never had.
    #[error("{key}: in the output but never in the input")]
    UnknownKey {
        /// The key.
        key: String,
    },
    /// Nothing was compared.
    #[error("nothing was compared")]
    NothingCompared,
}

/// Decodes a number as `I64Serde` writes it. Returns `None` unless there are exactly eight bytes.
pub fn decode_i64(bytes: &[u8]) -> Option<i64> {
    bytes.try_into().ok().map(i64::from_be_bytes)
}

/// Returns the running counts of each key: 1, 2, 3 and so on, one for each input record.
pub fn running_counts<'a>(input_keys: impl IntoIterator<Item = &'a str>) -> PerKey {
    let mut folds = PerKey::new();
    for key in input_keys {
        let fold = folds.entry(key.to_owned()).or_default();
        fold.push(fold.len() as i64 + 1);
    }
    folds
}

/// Compares the output with the fold and returns the number of compared elements.
///
/// # Errors
/// All violations, in key order; `NothingCompared` when both sides are empty.
pub fn compare(fold: &PerKey, output: &PerKey) -> Result<usize, Vec<Violation>> {
    let mut violations = Vec::new();
    let mut compared = 0;
    for (key, expected) in fold {
        let found = output.get(key).map_or(&[][..], Vec::as_slice);
        compared += expected.len().min(found.len());
        if let Some(position) = expected.iter().zip(found).position(|(e, f)| e != f) {
            let (expected, found) = (expected[position], found[position]);
            violations.push(Violation::Differs {
                key: key.clone(),
                position,
                expected,
                found,
            });
        }
        let (expected, found) = (expected.len(), found.len());
        if found < expected {
            violations.push(Violation::Lost {
                key: key.clone(),
                expected,
                found,
            });
        } else if found > expected {
            violations.push(Violation::Surplus {
                key: key.clone(),
                expected,
                found,
            });
        }
    }
    violations.extend(
        output
            .keys()
            .filter(|key| !fold.contains_key(*key))
            .map(|key| Violation::UnknownKey { key: key.clone() }),
    );
    if compared == 0 && violations.is_empty() {
        violations.push(Violation::NothingCompared);
    }
    if violations.is_empty() {
        Ok(compared)
    } else {
        Err(violations)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fold() -> PerKey {
        running_counts(["a", "b", "a", "a"])
    }

    #[test]
    fn equal_output_returns_the_compared_count() {
        assert_eq!(compare(&fold(), &fold()), Ok(4));
    }

    #[test]
    fn duplicate_is_detected() {
        let mut output = fold();
        output.get_mut("a").unwrap().insert(1, 1);
        let violations = compare(&fold(), &output).unwrap_err();
        assert!(violations.contains(&Violation::Differs {
            key: "a".into(),
            position: 1,
            expected: 2,
            found: 1
        }));
        assert!(violations.contains(&Violation::Surplus {
            key: "a".into(),
            expected: 3,
            found: 4
        }));
    }

    #[test]
    fn lost_record_is_detected() {
        let mut output = fold();
        output.get_mut("a").unwrap().pop();
        assert_eq!(
            compare(&fold(), &output),
            Err(vec![Violation::Lost {
                key: "a".into(),
                expected: 3,
                found: 2
            }])
        );
    }

    #[test]
    fn unknown_key_is_detected() {
        let mut output = fold();
        output.insert("z".into(), vec![1]);
        assert_eq!(
            compare(&fold(), &output),
            Err(vec![Violation::UnknownKey { key: "z".into() }])
        );
    }

    #[test]
    fn comparing_nothing_fails() {
        assert_eq!(
            compare(&PerKey::new(), &PerKey::new()),
            Err(vec![Violation::NothingCompared])
        );
    }
}
