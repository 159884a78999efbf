//! Escapes untrusted text for display in a terminal.
use std::fmt::Write as _;

/// Escapes invisible characters, such as control codes and bidirectional overrides.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\'' | '"' => escaped.push(c),
            _ => escaped.extend(c.escape_debug()),
        }
    }
    escaped
}

/// Formats bytes as text if possible, otherwise as hexadecimal.
pub(crate) fn bytes(bytes: Option<&[u8]>) -> String {
    match bytes.map(|bytes| (std::str::from_utf8(bytes), bytes)) {
        None => "null".to_owned(),
        Some((Ok(text), _)) => escape(text),
        Some((Err(_), bytes)) => hex(bytes),
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold("0x".to_owned(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Formats JSON with invisible characters as `\u` escapes. They occur only in strings, so the JSON value is unchanged.
pub(crate) fn json(value: &serde_json::Value) -> String {
    let mut escaped = String::new();
    for c in value.to_string().chars() {
        if c.is_ascii_graphic() || c == ' ' || !matches!(c.escape_debug().next(), Some('\\')) {
            escaped.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            let _ = write!(escaped, "\\u{unit:04x}");
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(
            escape("a\u{1b}[2J\u{9b}1m\r\u{202e}b"),
            r"a\u{1b}[2J\u{9b}1m\r\u{202e}b"
        );
        assert_eq!(escape("it's \"öl\""), "it's \"öl\"");
        assert_eq!(bytes(Some(b"\xff\x00")), "0xff00");
        assert_eq!(bytes(None), "null");
    }

    #[test]
    fn escaping_preserves_json_value() {
        let value = serde_json::json!({"k": "a\u{1b}\u{9b}\u{7f}\u{e0001}\\\"ö\n"});
        let text = json(&value);
        assert!(!text.chars().any(|c| c.is_control() || c == '\u{e0001}'), "{text}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&text).unwrap(), value);
    }
}
