//! Splits JSON text one nesting level at a time. Nested values stay unparsed text, so numbers keep all their digits.
use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::value::{Mismatch, Result};

pub(super) fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T> {
    serde_json::from_str(json).map_err(|_| Mismatch::new("the JSON does not have the form of its type"))
}

/// Returns the content of a JSON string literal, without its quotes and escapes.
pub(super) fn unquote(json: &str) -> Result<Cow<'_, str>> {
    match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(content) if !content.contains('\\') => Ok(content.into()),
        _ => parse::<String>(json).map(Cow::Owned),
    }
}

/// Returns the entries of a JSON object. Keys and values are JSON text, so the keys still have their quotes.
pub(super) fn entries(json: &str) -> Result<Vec<(&str, &str)>> {
    parse::<Entries<'_>>(json).map(|entries| entries.0)
}

pub(super) fn find<'a>(entries: &[(&str, &'a str)], name: &str) -> Option<&'a str> {
    let found = entries
        .iter()
        .find(|(key, _)| unquote(key).is_ok_and(|key| key == name));
    found.map(|(_, value)| *value)
}

/// The inverse of [`entries`].
pub(super) fn object<'a>(entries: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let entries: Vec<String> = entries.map(|(key, value)| format!("{key}:{value}")).collect();
    format!("{{{}}}", entries.join(","))
}

struct Entries<'a>(Vec<(&'a str, &'a str)>);

impl<'de> Deserialize<'de> for Entries<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> std::result::Result<Self, D::Error> {
        from.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Entries<'de> {
    type Value = Self;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }
    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> std::result::Result<Self, A::Error> {
        while let Some((key, value)) = map.next_entry::<&RawValue, &RawValue>()? {
            self.0.push((key.get(), value.get()));
        }
        Ok(self)
    }
}
