//! Splits the window from a windowed key.
use clap::ValueEnum;
use serde_json::{Value, json};

use super::decode::{Format, as_text};
use crate::internal_topics::is_changelog;

/// The latest plausible window time: the year 2200, in milliseconds. A larger number is assumed not to be a time.
const LATEST_MS: i64 = 7_258_118_400_000;

#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Windows {
    #[default]
    Auto,
    None,
    Time,
    Session,
}

impl Windows {
    /// Returns the inner key and its window. Only a session has its end in the key.
    pub(crate) fn split<'k>(self, topic: &str, key: &'k [u8], format: Format) -> Option<(&'k [u8], Value)> {
        match self {
            Self::None => None,
            Self::Time => time_window(topic, key),
            Self::Session => session(key),
            Self::Auto if format == Format::Hex || as_text(key).is_some() => None,
            Self::Auto => {
                let has_key = |(inner, _): &(&[u8], Value)| !inner.is_empty();
                session(key)
                    .filter(has_key)
                    .or_else(|| time_window(topic, key).filter(has_key))
            }
        }
    }
}

fn split_time(bytes: &[u8]) -> Option<(&[u8], i64)> {
    let (rest, time) = bytes.split_last_chunk()?;
    Some((rest, i64::from_be_bytes(*time))).filter(|(_, time)| (0..LATEST_MS).contains(time))
}

/// Splits a time-windowed key: the inner key and an eight-byte start time. In a changelog topic, the key also ends with
/// a four-byte sequence number.
fn time_window<'k>(topic: &str, key: &'k [u8]) -> Option<(&'k [u8], Value)> {
    let changelog_key = key.split_last_chunk::<4>().filter(|_| is_changelog(topic));
    let (key, start) = changelog_key
        .and_then(|(key, _)| split_time(key))
        .or_else(|| split_time(key))?;
    Some((key, json!({ "start": start })))
}

/// Splits a session key: the inner key, an eight-byte end time and an eight-byte start time.
fn session(key: &[u8]) -> Option<(&[u8], Value)> {
    let (rest, start) = split_time(key)?;
    let (key, end) = split_time(rest).filter(|(_, end)| *end >= start)?;
    Some((key, json!({ "start": start, "end": end })))
}
