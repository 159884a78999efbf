//! Parses the values of settings.
use std::{str::FromStr, time::Duration};

/// A raw value and the name under which it was set, which in Java may imply a unit.
pub(super) struct Given<'a> {
    pub(super) name: &'a str,
    pub(super) text: &'a str,
}

pub(super) const DURATION: &str =
    "a duration like 100ms, 30 s, 5min, 2h or 1d; under a name that ends in .ms also a plain number of milliseconds";
pub(super) const SIZE: &str = "a size: a number of bytes, or one like 512 KiB, 64 MiB, 1 GiB";
pub(super) const NUMBER: &str = "a whole number";
pub(super) const YES_OR_NO: &str = "true or false";

impl Given<'_> {
    pub(super) fn number<T: FromStr>(&self) -> Option<T> {
        self.text.replace('_', "").parse().ok()
    }

    pub(super) fn yes_or_no(&self) -> Option<bool> {
        self.one_of(&[("true", true), ("false", false)])
    }

    pub(super) fn duration(&self) -> Option<Duration> {
        let (number, unit) = self.with_unit()?;
        let milliseconds = match unit {
            "" if number == 0 || self.name.ends_with(".ms") => 1,
            "ms" => 1,
            "s" | "sec" | "second" | "seconds" => 1_000,
            "m" | "min" | "minute" | "minutes" => 60_000,
            "h" | "hour" | "hours" => 3_600_000,
            "d" | "day" | "days" => 86_400_000,
            _ => return None,
        };
        number.checked_mul(milliseconds).map(Duration::from_millis)
    }

    pub(super) fn bytes(&self) -> Option<usize> {
        let (number, unit) = self.with_unit()?;
        let bytes = match unit.to_ascii_lowercase().as_str() {
            "" | "b" => 1,
            "kb" => 1_000,
            "mb" => 1_000_000,
            "gb" => 1_000_000_000,
            "kib" => 1 << 10,
            "mib" => 1 << 20,
            "gib" => 1 << 30,
            _ => return None,
        };
        number.checked_mul(bytes)?.try_into().ok()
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

    pub(super) fn unless_empty<T: for<'t> From<&'t str>>(&self) -> Option<T> {
        (!self.text.is_empty()).then(|| self.text.into())
    }

    pub(super) fn address(&self) -> Option<(String, u16)> {
        let (host, port) = self.text.rsplit_once(':')?;
        Some((host.into(), port.parse().ok()?))
    }

    fn with_unit(&self) -> Option<(u64, &str)> {
        let end = self.text.find(|c: char| !c.is_ascii_digit() && c != '_');
        let (number, unit) = self.text.split_at(end.unwrap_or(self.text.len()));
        Some((number.replace('_', "").parse().ok()?, unit.trim_start()))
    }
}

#[cfg(test)]
mod tests {
    use super::Given;

    #[test]
    fn durations_have_a_unit_or_javas_name() {
        let read = |name, text| Given { name, text }.duration().map(|read| read.as_millis());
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
        let read = |text| Given { name: "", text }.bytes();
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
