//! Converts `serde_json` errors into messages that are safe to log. The original messages may quote the record's
//! payload. The converted messages quote only field names and type names, which come from the program.
use serde::de::DeserializeOwned;
use serde_json::{Value, error::Category};
use serde_path_to_error::{Path, Segment, Track};

use super::{
    SerdeError,
    strict::{NOT_FINITE_ERROR, NOT_ORDERED_ERROR},
};

/// The serde messages of the form `<prefix><found>, expected <type>`. The `<found>` part may quote the payload. Each
/// entry is (prefix, replacement for the found part). An empty replacement means the matching `VALUE_KINDS` entry.
const MISMATCH_PREFIXES: [(&str, &str); 5] = [
    ("invalid type: ", ""),
    ("invalid value: ", "another value, "),
    ("invalid length ", "another length, "),
    ("unknown variant ", "an unknown variant, "),
    ("unknown field ", "an unknown field, "),
];
/// The words that serde puts before a quoted value, such as `string` in `invalid type: string "abc"`.
const VALUE_KINDS: [&str; 9] = [
    "string",
    "integer",
    "boolean",
    "floating point",
    "null",
    "map",
    "sequence",
    "character",
    "byte array",
];
/// Prefixes of messages that name a field of the type.
const FIELD_NAME_PREFIXES: [&str; 2] = ["missing field ", "duplicate field "];
/// The message of `serde_json` for nesting beyond its fixed limit.
const TOO_DEEP: &str = "recursion limit exceeded";
/// Turns a key into one that is not the name of any struct field. It has two characters, so that it is no `char` either.
const UNKNOWN_SUFFIX: &str = "\u{1}\u{1}";

#[cold]
pub(super) fn serialize_error(error: &serde_json::Error) -> SerdeError {
    let text = error.to_string();
    if [NOT_FINITE_ERROR, NOT_ORDERED_ERROR].contains(&text.as_str()) {
        return SerdeError::new(text);
    }
    SerdeError::new(match error.classify() {
        Category::Io => "could not write JSON",
        _ => "JSON cannot represent the value",
    })
}

/// Why a document is not of a type, and the path to the value at which reading failed.
pub(super) struct Failure {
    pub(super) error: serde_json::Error,
    path: Path,
}

/// Reads a document again as the user's type. Only this depends on the type, so the rest of this file is compiled once.
type Locate<'a> = &'a dyn Fn(&[u8]) -> Option<Failure>;

/// Deserializes slowly, but keeps track of the path. Each kind of deserializer compiles the visitors of `T` once more,
/// so every uncommon case uses this one.
#[cold]
pub(super) fn read_tracked<T: DeserializeOwned>(text: &[u8]) -> Result<T, Failure> {
    let (mut reader, mut track) = (serde_json::Deserializer::from_slice(text), Track::new());
    let read = T::deserialize(serde_path_to_error::Deserializer::new(&mut reader, &mut track));
    let read = read.and_then(|value| reader.end().map(|()| value));
    read.map_err(|error| failure(error, track))
}

fn failure(error: serde_json::Error, track: Track) -> Failure {
    let path = track.path();
    Failure { error, path }
}

/// Converts an error from deserializing `text`.
#[cold]
pub(super) fn deserialize_error(text: &[u8], error: &serde_json::Error, locate: Locate<'_>) -> SerdeError {
    if text.is_empty() {
        return SerdeError::new("empty, where JSON is expected");
    }
    let location = format!("line {} column {}", error.line(), error.column());
    SerdeError::new(match error.classify() {
        Category::Syntax if error.to_string().starts_with(TOO_DEEP) => {
            format!("JSON with 128 or more levels, {location}")
        }
        Category::Syntax | Category::Io => format!("no JSON, {location}"),
        Category::Eof => format!("JSON that ends too early, {location}"),
        Category::Data => {
            let field = failing_field_path(text, locate)
                .map(|name| format!(" in `{name}`"))
                .unwrap_or_default();
            let message = error.to_string();
            let mismatch = describe_mismatch(message.rsplit_once(" at line ").map_or(&message, |(text, _)| text))
                .map(|what| format!(": {what}"))
                .unwrap_or_default();
            format!("JSON does not match the type{field}{mismatch}, {location}")
        }
    })
}

/// Removes the payload from a serde message: `invalid type: string "abc", expected i64` becomes `string, expected i64`.
/// Returns `None` for a message of an unknown form, because such a message may contain payload anywhere.
pub(super) fn describe_mismatch(text: &str) -> Option<String> {
    if FIELD_NAME_PREFIXES.iter().any(|prefix| text.starts_with(prefix)) {
        return Some(text.to_owned());
    }
    let (prefix, what) = MISMATCH_PREFIXES.iter().find(|(prefix, _)| text.starts_with(prefix))?;
    let (found, expected) = text.strip_prefix(prefix)?.rsplit_once(", expected ")?;
    let kind = VALUE_KINDS.iter().find(|kind| found.starts_with(*kind));
    let what = match kind {
        Some(kind) if what.is_empty() => format!("{kind}, "),
        _ => (*what).to_owned(),
    };
    Some(format!("{what}expected {expected}"))
}

/// Returns the path of the failing field, such as `lines[2].price`. Map keys are payload and appear as `*`.
fn failing_field_path(text: &[u8], locate: Locate<'_>) -> Option<String> {
    let failure = locate(text)?;
    let path: Vec<&Segment> = failure.path.iter().collect();
    let mut name = String::new();
    for (depth, segment) in path.iter().enumerate() {
        match segment {
            Segment::Seq { index } => name.push_str(&format!("[{index}]")),
            Segment::Map { key } => {
                if !name.is_empty() {
                    name.push('.');
                }
                name.push_str(if is_field(text, path.get(..depth)?, key, locate)? {
                    key
                } else {
                    "*"
                });
            }
            // The rest of the path is unknown.
            Segment::Enum { .. } | Segment::Unknown => break,
        }
    }
    Some(name).filter(|name| !name.is_empty())
}

/// Returns whether `key` is the name of a struct field, which may be logged, or a map key, which is payload.
///
/// The error path does not distinguish the two, so this renames the entry and deserializes again. If the entry was a
/// struct field, deserialization now succeeds or reports a missing field. If it was a map entry, it fails as before.
fn is_field(text: &[u8], parents: &[&Segment], key: &str, locate: Locate<'_>) -> Option<bool> {
    let locate_as = |name: &str| {
        let mut whole: Value = serde_json::from_slice(text).ok()?;
        let mut node = &mut whole;
        for parent in parents {
            node = match parent {
                Segment::Seq { index } => node.get_mut(*index)?,
                Segment::Map { key } => node.get_mut(key)?,
                Segment::Enum { .. } | Segment::Unknown => return None,
            };
        }
        let object = node.as_object_mut()?;
        let value = object.remove(key)?;
        // Remove the other entries, so that none of them fails first.
        object.clear();
        object.insert(name.to_owned(), value);
        Some(locate(whole.to_string().as_bytes()))
    };
    Some(match locate_as(&format!("{key}{UNKNOWN_SUFFIX}"))? {
        // `Value` also drops duplicate keys, so the new name must be what has removed the error.
        None => locate_as(key)?.is_some(),
        // Only a missing field in this object proves that it is a struct. Any other error may come from a map entry, or
        // from an earlier part of the document.
        Some(Failure { error, path }) => {
            path.iter().count() == parents.len() && error.to_string().starts_with(FIELD_NAME_PREFIXES[0])
        }
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Serialize};

    use crate::serde::{Serde, json};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Parcel {
        town: String,
        items: Vec<Item>,
        #[serde(default)]
        prices: BTreeMap<String, i64>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Item {
        grams: Option<u8>,
        kind: Kind,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Kind {
        Letter,
        Box,
    }

    fn error_text(text: &str) -> String {
        let read = json::<Parcel>().deserialize(text.as_bytes());
        read.err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn error_names_field_and_expected_type_without_payload() {
        for (text, expected_message) in [
            ("{}", "type: missing field `town`, line 1 column 2"),
            (r#"{"town": 77}"#, "in `town`: integer, expected a string, line"),
            (
                r#"{"town": "secret, expected 7", "items": "secret, expected 8"}"#,
                "in `items`: string, expected a sequence, line",
            ),
            (
                r#"{"town": "", "items": [{"grams": 1, "kind": "Box"}, {"grams": 999}]}"#,
                "in `items[1].grams`: another value, expected u8, line",
            ),
            (
                r#"{"town": "", "items": [{"kind": "secret"}]}"#,
                "in `items[0].kind`: an unknown variant, expected `Letter` or `Box`, line",
            ),
            (
                r#"{"town": "", "items": [], "prices": {"secret": "9.50"}}"#,
                "in `prices.*`: string, expected i64, line",
            ),
            ("", "empty"),
            ("secret", "no JSON, line 1"),
            (r#"{"town": "secr"#, "JSON that ends too early, line 1"),
        ] {
            let error = error_text(text);
            assert!(error.contains(expected_message), "{text}: {error}");
            assert!(
                !["secret", "999", "77", "9.50"].iter().any(|part| error.contains(part)),
                "{error}"
            );
        }
    }

    #[test]
    fn a_map_key_is_not_taken_for_a_field() {
        let duplicate = r#"{"town": "", "items": [], "prices": {"secret": "x", "secret": 1}}"#;
        let too_long = json::<BTreeMap<char, i64>>().deserialize(br#"{"secret": 1}"#);
        for error in [
            error_text(duplicate),
            too_long.err().map(|e| e.to_string()).unwrap_or_default(),
        ] {
            assert!(error.contains("*`") && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn invalid_utf8_is_an_error_only_where_it_is_read_as_text() {
        let read = |text: &[u8]| json::<Parcel>().deserialize(text).map_err(|error| error.to_string());
        assert!(read(b"{\"town\": \"Ulm\", \"items\": [], \"note\": \"\xff\"}").is_ok());
        assert!(read(b"{\"town\": \"\xff\", \"items\": []}").is_err_and(|error| error.starts_with("no JSON")));
        assert!(read(b"{\"town\": \"Ulm\", \"items\": []} \xff").is_err_and(|error| error.starts_with("no JSON")));
    }

    #[test]
    fn text_may_omit_the_quotes_of_a_string() {
        assert_eq!(json::<Kind>().parse_text("Box").ok(), Some(Kind::Box));
        assert_eq!(
            json::<String>().parse_text("a \"b\" \\").ok().as_deref(),
            Some("a \"b\" \\")
        );
        assert!(json::<i64>().parse_text("seven").is_err());
    }

    #[test]
    fn deep_nesting_is_named_as_the_cause() {
        let text = "[".repeat(10_000) + &"]".repeat(10_000);
        let error = json::<serde_json::Value>().deserialize(text.as_bytes()).err();
        let error = error.map(|error| error.to_string()).unwrap_or_default();
        assert!(error.starts_with("JSON with 128 or more levels"), "{error}");
    }

    #[test]
    fn a_byte_order_mark_is_skipped() {
        let read = json::<i64>().deserialize("\u{feff}7".as_bytes());
        assert_eq!(read.ok(), Some(7));
    }
}
