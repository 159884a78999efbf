//! Parses durations and sizes that have units.
use std::time::Duration;

/// Each unit is given in nanoseconds.
const MILLISECOND: u128 = 1_000_000;
const SECOND: u128 = 1_000 * MILLISECOND;
const MINUTE: u128 = 60 * SECOND;
const HOUR: u128 = 60 * MINUTE;
const DAY: u128 = 24 * HOUR;

/// Parses `1.5s` or `1h 30min`, or ISO 8601 such as `PT5M`. Months and years have no fixed length and are invalid.
pub(super) fn duration(text: &str) -> Option<Duration> {
    let nanoseconds = match text.to_ascii_uppercase().strip_prefix('P') {
        Some(period) => iso_8601(period)?,
        None => sum(text, |unit| match unit {
            "ms" | "millis" | "millisecond" | "milliseconds" => Some(MILLISECOND),
            "s" | "sec" | "secs" | "second" | "seconds" => Some(SECOND),
            "m" | "min" | "mins" | "minute" | "minutes" => Some(MINUTE),
            "h" | "hr" | "hrs" | "hour" | "hours" => Some(HOUR),
            "d" | "day" | "days" => Some(DAY),
            _ => None,
        })?,
    };
    let milliseconds = Duration::from_millis(u64::try_from(nanoseconds / MILLISECOND).ok()?);
    Some(milliseconds + Duration::from_nanos(u64::try_from(nanoseconds % MILLISECOND).ok()?))
}

fn iso_8601(period: &str) -> Option<u128> {
    let days = |text| sum(text, |unit| (unit == "D").then_some(DAY));
    let time = |text| {
        sum(text, |unit| match unit {
            "H" => Some(HOUR),
            "M" => Some(MINUTE),
            "S" => Some(SECOND),
            _ => None,
        })
    };
    match period.split_once('T') {
        None => days(period),
        Some(("", rest)) => time(rest),
        Some((first, rest)) => days(first)?.checked_add(time(rest)?),
    }
}

/// Parses `512Mi` or `1.5 GB`, and rounds down. `512M` is invalid: it is decimal in Kubernetes, but binary in Java.
pub(super) fn bytes(text: &str) -> Option<usize> {
    let unit = |unit: &str| match unit.to_ascii_lowercase().as_str() {
        "b" => Some(1),
        "kb" => Some(1_000),
        "mb" => Some(1_000_000),
        "gb" => Some(1_000_000_000),
        "tb" => Some(1_000_000_000_000),
        "ki" | "kib" => Some(1 << 10),
        "mi" | "mib" => Some(1 << 20),
        "gi" | "gib" => Some(1 << 30),
        "ti" | "tib" => Some(1 << 40),
        _ => None,
    };
    match quantity(text, unit)? {
        (bytes, _, "") => bytes.try_into().ok(),
        _ => None,
    }
}

/// Adds up one or more quantities, as in `1h 30min`. Each unit must be smaller than the previous one.
fn sum(mut text: &str, unit: impl Fn(&str) -> Option<u128> + Copy) -> Option<u128> {
    let (mut total, mut previous) = (0_u128, u128::MAX);
    loop {
        let (value, factor, rest) = quantity(text, unit).filter(|(_, factor, _)| *factor < previous)?;
        (total, previous, text) = (total.checked_add(value)?, factor, rest);
        if text.is_empty() {
            return Some(total);
        }
    }
}

/// Reads a number and its unit, such as `1.5 kB`. Returns the amount (1,500), the unit's factor (1,000) and the rest.
fn quantity(text: &str, unit: impl Fn(&str) -> Option<u128>) -> Option<(u128, u128, &str)> {
    let (number, rest) = split_while(text, |c| c.is_ascii_digit() || matches!(c, '_' | '.'));
    let (name, rest) = split_while(rest.trim_start(), char::is_alphabetic);
    let (number, factor) = (number.replace('_', ""), unit(name)?);
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
    // Integer arithmetic, so that `0.1s` is exactly 100 ms.
    let digits: u128 = [whole, fraction].concat().parse().ok()?;
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    Some((digits.checked_mul(factor)? / scale, factor, rest.trim_start()))
}

fn split_while(text: &str, belongs: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    #[test]
    fn common_spellings_are_accepted() {
        for (text, milliseconds) in [("1.5s", 1_500), (".25 s", 250), ("PT5M", 300_000), ("pt0.1s", 100)] {
            assert_eq!(duration(text), Some(Duration::from_millis(milliseconds)), "{text}");
        }
        assert_eq!(duration("P2D"), duration("48h"));
        for (text, size) in [("512Mi", 512 << 20), ("1.5Gi", 3 << 29), ("0.5 kB", 500)] {
            assert_eq!(bytes(text), Some(size), "{text}");
        }
    }

    #[test]
    fn ambiguous_or_malformed_text_is_rejected() {
        for text in [
            "P1M", "P1Y", "P", "PT", "P1DT", "5M", "1s 1s", "1s 1h", "1h 30", "1.2.3s", ".s", "1e3s",
        ] {
            assert_eq!(duration(text), None, "{text}");
        }
        for text in ["512M", "1g", "1.5", "1Gi 1Mi", "1,5Gi"] {
            assert_eq!(bytes(text), None, "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(1024) })]
        #[test]
        fn every_spelling_of_a_duration_is_equal(d in 0..400_u64, h in 0..24_u64, m in 0..60_u64, s in 0..60_u64, ms in 0..1000_u64) {
            let seconds = ((d * 24 + h) * 60 + m) * 60 + s;
            for text in [
                format!("{d}d{h}h{m}m{s}s{ms}ms"),
                format!("{d} days {h} hours {m} min {s}.{ms:03} s"),
                format!("P{d}DT{h}H{m}M{s}.{ms:03}S"),
                format!("{seconds}.{ms:03}s"),
            ] {
                prop_assert_eq!(duration(&text), Some(Duration::from_millis(seconds * 1000 + ms)), "{}", text);
            }
        }

        #[test]
        fn fractions_of_a_size_are_exact(whole in 0..4000_usize, eighths in 0..8_usize, unit in "Mi|MiB| mib") {
            let text = format!("{whole}.{:03}{unit}", eighths * 125);
            prop_assert_eq!(bytes(&text), Some((whole << 20) + (eighths << 17)));
        }

        #[test]
        fn text_without_a_digit_is_never_a_quantity(text in "([0-9]{1,45}|[._ PTDMS]|ms|h|Gi|\\PC){0,8}") {
            let is_valid = duration(&text).is_some() | bytes(&text).is_some();
            prop_assert!(!is_valid || text.contains(|c: char| c.is_ascii_digit()));
        }
    }
}
