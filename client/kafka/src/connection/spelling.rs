//! Compares property names, and suggests corrections for misspelt ones.

use super::table::names;

/// Returns the most similar known property name, if one is close enough.
pub(super) fn closest(name: &str) -> Option<&'static str> {
    closest_of(name, names())
}

/// Returns the most similar of `names`, if one is close enough.
pub fn closest_of<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > MAX_NAME_LENGTH {
        return None;
    }
    let candidates = names.map(|known| (distance(name, known), known));
    let (distance, known) = candidates.min()?;
    (distance <= 1 + name.len() / 8).then_some(known)
}

/// A longer name cannot be a misspelling of a known one.
const MAX_NAME_LENGTH: usize = 100;

/// Compares names, ignoring case and the kind of separator, because environment variables use `_`.
pub fn same(a: &str, b: &str) -> bool {
    a.len() == b.len() && a.bytes().zip(b.bytes()).all(|(x, y)| normalize(x) == normalize(y))
}

fn normalize(letter: u8) -> u8 {
    match letter {
        b'.' | b'-' => b'_',
        letter => letter.to_ascii_lowercase(),
    }
}

/// Returns the Levenshtein distance between the normalized names.
fn distance(a: &str, b: &str) -> usize {
    let [a, b] = [a, b].map(|name| name.bytes().map(normalize).collect::<Vec<_>>());
    strsim::generic_levenshtein(&a, &b)
}

#[cfg(test)]
mod tests {
    use super::{closest, distance, same};
    use crate::connection::table::find;

    #[test]
    fn a_misspelt_name_is_recognised() {
        assert!(find("linger.ms").is_some() && find("linger").is_none());
        assert_eq!(distance("kitten", "sitting"), 3);
        assert_eq!(distance("", "ab"), 2);
        assert_eq!(closest("sasl.pasword"), Some("sasl.password"));
        assert_eq!(closest("security-protocol"), Some("security.protocol"));
        assert_eq!(closest("something.else.altogether"), None);
    }

    #[test]
    fn comparison_ignores_case_and_separators() {
        assert!(same("SASL_MECHANISM", "sasl.mechanism") && same("log-level", "log_level"));
        assert!(!same("sasl.mechanism", "sasl.mechanisms") && !same("acks", "ackz"));
    }
}
