//! Parses points in time, given as a timestamp or as a duration before now.
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(crate) fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as i64)
}

/// Parses `2026-01-31T12:00:00Z`, `2026-01-31 12:00:00` (also UTC) or `2h 30m` (ago) into milliseconds since the epoch.
pub(crate) fn parse_time_ms(text: &str) -> Result<i64, String> {
    let time = match humantime::parse_rfc3339_weak(text) {
        Ok(time) => Some(time),
        Err(_) => humantime::parse_duration(text)
            .ok()
            .and_then(|ago| SystemTime::now().checked_sub(ago)),
    };
    let since = time.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let since = since.and_then(|since| i64::try_from(since.as_millis()).ok());
    since.ok_or_else(|| "neither a time such as 2026-01-31T12:00:00Z nor a duration such as 2h".to_owned())
}

pub(crate) fn format_time(timestamp_ms: i64) -> String {
    let since = u64::try_from(timestamp_ms).ok().map(Duration::from_millis);
    // Times after the year 9999 cannot be formatted as dates.
    let since = since.filter(|since| since.as_secs() < 253_402_300_800);
    match since.and_then(|since| UNIX_EPOCH.checked_add(since)) {
        Some(time) => humantime::format_rfc3339_millis(time).to_string(),
        None => timestamp_ms.to_string(),
    }
}

/// The position from which a reset application reads its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Begin {
    /// At the first record of each partition.
    Earliest,
    /// After the last record.
    Latest,
    /// At the first record that is not older than this, in milliseconds since the epoch.
    Since(i64),
}

pub(crate) fn parse_begin(text: &str) -> Result<Begin, String> {
    match text {
        "earliest" => Ok(Begin::Earliest),
        "latest" => Ok(Begin::Latest),
        _ => parse_time_ms(text)
            .map(Begin::Since)
            .map_err(|why| format!("neither `earliest` nor `latest`, {why}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_and_durations_are_parsed() {
        assert_eq!(parse_time_ms("1970-01-01T00:00:01Z"), Ok(1000));
        assert_eq!(parse_time_ms("1970-01-02 00:00:00"), Ok(86_400_000));
        let now = parse_time_ms("0s").unwrap();
        let ago = now - parse_time_ms("2h 30m").unwrap();
        assert!((8_999_000..=9_000_000).contains(&ago), "{ago}");
        for wrong in ["", "yesterday", "1960-01-01T00:00:00Z", "99999999999y"] {
            assert!(parse_time_ms(wrong).is_err(), "{wrong}");
        }
        assert_eq!(parse_begin("latest"), Ok(Begin::Latest));
    }

    #[test]
    fn any_record_timestamp_can_be_displayed() {
        assert_eq!(format_time(1000), "1970-01-01T00:00:01.000Z");
        assert_eq!(format_time(-1), "-1");
        assert_eq!(format_time(i64::MAX), i64::MAX.to_string());
    }
}
