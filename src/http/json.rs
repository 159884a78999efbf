//! Builds JSON responses that are safe to embed in HTML. The JSON of a store row is copied unchanged from its serde.
use std::io;

use serde::Serialize;
use serde_json::{Serializer, ser::Formatter, value::RawValue};

/// A JSON formatter that also escapes the characters that can end a script or an HTML comment.
struct HtmlSafe;

impl Formatter for HtmlSafe {
    fn write_string_fragment<W: ?Sized + io::Write>(&mut self, out: &mut W, fragment: &str) -> io::Result<()> {
        fragment.chars().try_for_each(|c| match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\u{7f}'..='\u{9f}' => write!(out, "\\u{:04x}", u32::from(c)),
            c => write!(out, "{c}"),
        })
    }
}

pub(super) fn text(value: &(impl Serialize + ?Sized)) -> serde_json::Result<String> {
    let mut out = Vec::new();
    value.serialize(&mut Serializer::with_formatter(&mut out, HtmlSafe))?;
    Ok(String::from_utf8_lossy(&out).into_owned())
}

/// Builds an object that keeps the order of its fields. Each value is JSON text.
pub(super) fn object<'a>(fields: impl IntoIterator<Item = (&'a str, String)>) -> serde_json::Result<Box<RawValue>> {
    let fields = fields
        .into_iter()
        .map(|(name, value)| Ok((name, RawValue::from_string(value)?)));
    let mut out = Vec::new();
    serde::Serializer::collect_map(
        &mut Serializer::new(&mut out),
        fields.collect::<serde_json::Result<Vec<_>>>()?,
    )?;
    serde_json::from_slice(&out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips_and_cannot_end_a_script() {
        for given in ["", "a \"b\" \\ c", "</script><!--", "\n\t\0\u{7f}\u{2028}", "ü €"] {
            let written = text(given).unwrap();
            assert_eq!(serde_json::from_str::<String>(&written).unwrap(), given);
            assert!(!written.contains(['<', '>', '&']), "{written}");
        }
        let both = object([("a", text(&(1, "x")).unwrap()), ("b", "null".into())]);
        assert_eq!(both.unwrap().get(), r#"{"a":[1,"x"],"b":null}"#);
    }
}
