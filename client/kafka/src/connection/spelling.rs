//! Compares property names, and finds the one that a misspelt name was meant to be.

use super::table::names;

/// The known name that looks most like this one.
pub(super) fn closest(name: &str) -> Option<&'static str> {
    closest_of(name, names())
}

/// Which of these names looks most like this one.
pub fn closest_of<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > LONGEST {
        return None;
    }
    let candidates = names.map(|known| (distance(name, known), known));
    let (distance, known) = candidates.min()?;
    (distance <= 1 + name.len() / 8).then_some(known)
}

/// Nobody means a known name by a longer one.
const LONGEST: usize = 100;

/// Whether the names are the same but for upper case and what separates their words: environment variables have `_`.
pub fn same(a: &str, b: &str) -> bool {
    a.len() == b.len() && a.bytes().zip(b.bytes()).all(|(x, y)| plain(x) == plain(y))
}

fn plain(letter: u8) -> u8 {
    match letter {
        b'.' | b'-' => b'_',
        letter => letter.to_ascii_lowercase(),
    }
}

/// How many letters are to be added, left out or changed.
fn distance(a: &str, b: &str) -> usize {
    let [a, b] = [a, b].map(|name| name.bytes().map(plain).collect::<Vec<_>>());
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
    fn separators_and_upper_case_make_no_other_name() {
        assert!(same("SASL_MECHANISM", "sasl.mechanism") && same("log-level", "log_level"));
        assert!(!same("sasl.mechanism", "sasl.mechanisms") && !same("acks", "ackz"));
    }
}
