//! The value transformation of `relay`, shared by Millstream and the bare loop.
use std::fmt::Write as _;

/// Splits a value around the number between its first and second commas.
fn parts(value: &str) -> Option<(&str, i32, &str)> {
    let commas = value.bytes().enumerate().filter(|(_, byte)| *byte == b',');
    let mut commas = commas.map(|(at, _)| at);
    let (from, to) = (commas.next()? + 1, commas.next()?);
    Some((value.get(..from)?, value.get(from..to)?.parse().ok()?, value.get(to..)?))
}

/// Returns whether the record passes the filter.
pub fn passes(value: &str) -> bool {
    parts(value).is_some_and(|(_, amount, _)| amount % 10 != 0)
}

/// The same text with the amount multiplied by three.
pub fn triple(value: &str) -> String {
    let Some((before, amount, behind)) = parts(value) else {
        return String::new();
    };
    // The result has at most one more digit, so it is allocated once, as in Java.
    let mut tripled = String::with_capacity(value.len() + 1);
    tripled.push_str(before);
    // Writing to a string does not fail.
    let _ = write!(tripled, "{}", amount * 3);
    tripled.push_str(behind);
    tripled
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenth_is_dropped_and_the_amount_is_tripled() {
        assert!(passes("17,1234,pad,ding"));
        assert!(!passes("17,1230,padding"));
        assert_eq!(triple("17,1234,pad,ding"), "17,3702,pad,ding");
        assert_eq!(triple("17,9999,"), "17,29997,");
        assert_eq!(triple("no numbers"), "");
    }
}
