//! Parses the values of settings.
use std::{str::FromStr, time::Duration};

use super::units;

/// The unparsed value of a setting, and the name that was used for it. A name that ends in `.ms` implies the unit.
pub(super) struct RawValue<'a> {
    pub(super) name: &'a str,
    pub(super) text: &'a str,
}

/// These four texts describe the expected values in error messages.
pub(super) const DURATION: &str = "a duration like 100ms, 1.5s, 5min, 1h 30m or PT5M; under a name that ends in .ms \
     also a plain number of milliseconds";
pub(super) const SIZE: &str = "a size: a number of bytes, or one like 512Mi, 64 MiB, 1.5 GB";
pub(super) const NUMBER: &str = "a whole number";
pub(super) const YES_OR_NO: &str = "true or false";

impl RawValue<'_> {
    pub(super) fn number<T: FromStr>(&self) -> Option<T> {
        self.text.replace('_', "").parse().ok()
    }

    pub(super) fn yes_or_no(&self) -> Option<bool> {
        self.one_of(&[("true", true), ("false", false)])
    }

    pub(super) fn duration(&self) -> Option<Duration> {
        match self.number() {
            Some(number) if number == 0 || self.name.ends_with(".ms") => Some(Duration::from_millis(number)),
            _ => units::duration(self.text),
        }
    }

    pub(super) fn bytes(&self) -> Option<usize> {
        self.number().or_else(|| units::bytes(self.text))
    }

    /// Matches the value against `words`, ignoring case and treating `-` and spaces as `_`.
    pub(super) fn one_of<T: Copy>(&self, words: &[(&str, T)]) -> Option<T> {
        let word = self.text.to_ascii_lowercase().replace(['-', ' '], "_");
        words.iter().find(|(known, _)| *known == word).map(|(_, meant)| *meant)
    }

    /// Returns the name of a Java class without its package.
    pub(super) fn class(&self) -> &str {
        self.text.rsplit(['.', '$']).next().unwrap_or(self.text)
    }

    pub(super) fn list(&self) -> Vec<String> {
        let parts = self.text.split(',').map(str::trim).filter(|part| !part.is_empty());
        parts.map(str::to_owned).collect()
    }

    pub(super) fn non_empty<T: for<'t> From<&'t str>>(&self) -> Option<T> {
        (!self.text.is_empty()).then(|| self.text.into())
    }

    pub(super) fn address(&self) -> Option<(String, u16)> {
        let (host, port) = self.text.rsplit_once(':')?;
        Some((host.into(), port.parse().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::RawValue;

    #[test]
    fn a_duration_needs_a_unit_unless_its_name_ends_in_ms() {
        let read = |name, text| RawValue { name, text }.duration().map(|read| read.as_millis());
        for (text, milliseconds) in [
            ("100ms", 100),
            ("30 s", 30_000),
            ("5min", 300_000),
            ("2 hours", 7_200_000),
            ("1d", 86_400_000),
            ("1_000ms", 1000),
            ("0", 0),
        ] {
            assert_eq!(read("commit_interval", text), Some(milliseconds), "{text}");
            assert_eq!(read("commit.interval.ms", text), Some(milliseconds), "{text}");
        }
        assert_eq!(read("commit.interval.ms", "250"), Some(250));
        for wrong in [
            "",
            "250",
            "-1",
            "ms",
            "1 parsec",
            "5,5s",
            "99999999999999999999ms",
            "18446744073709551615d",
        ] {
            assert_eq!(read("commit_interval", wrong), None, "{wrong}");
        }
    }

    #[test]
    fn sizes_default_to_bytes() {
        let read = |text| RawValue { name: "", text }.bytes();
        for (text, bytes) in [
            ("10485760", 10 << 20),
            ("64 MiB", 64 << 20),
            ("512KiB", 512 << 10),
            ("2 GB", 2_000_000_000),
            ("0", 0),
        ] {
            assert_eq!(read(text), Some(bytes), "{text}");
        }
        for wrong in ["", "-1", "64 M", "MiB", "18446744073709551615 GiB"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
