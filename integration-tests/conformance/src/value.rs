//! The dynamically typed keys and values of conformance test cases. `README.md` defines the format of a case.
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use serde_json::{Value as Json, json};

/// A key or value of any type that a test case can use (`README.md`, section 1).
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Dyn {
    Null,
    Text(String),
    Long(i64),
    Int(i32),
    Double(f64),
    Bytes(Vec<u8>),
    Windowed { key: Box<Dyn>, start: i64, end: i64 },
}

/// The error that a function in a test case returns. It simulates an exception in user code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct FunctionFailed(pub String);

impl Dyn {
    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub(crate) fn of_text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }

    /// Converts the value to a string, as `text(x)` in `README.md` specifies.
    pub(crate) fn text(&self) -> String {
        match self {
            Self::Null => "null".into(),
            Self::Text(s) => s.clone(),
            Self::Long(n) => n.to_string(),
            Self::Int(n) => n.to_string(),
            Self::Double(n) => double_text(*n),
            Self::Bytes(b) => format!("bytes({})", b.len()),
            Self::Windowed { key, start, end } => format!("[{}@{start}/{end}]", key.text()),
        }
    }

    /// Converts the value to an integer, as `num(x)` in `README.md` specifies. Null becomes 0.
    pub(crate) fn number(&self) -> Result<i64, FunctionFailed> {
        match self {
            Self::Null => Ok(0),
            Self::Long(n) => Ok(*n),
            Self::Int(n) => Ok(i64::from(*n)),
            #[expect(clippy::cast_possible_truncation, reason = "as Java's longValue")]
            Self::Double(n) => Ok(*n as i64),
            Self::Text(s) => s.parse().map_err(|_| FunctionFailed(format!("not a number: {s}"))),
            other => Err(FunctionFailed(format!("not a number: {}", other.text()))),
        }
    }

    /// Returns the value as it appears in results.
    pub(crate) fn to_json(&self) -> Json {
        match self {
            Self::Null => Json::Null,
            Self::Text(s) => json!(s),
            Self::Long(n) => json!(n),
            Self::Int(n) => json!(n),
            Self::Double(n) => json!(n),
            Self::Bytes(b) => json!(base64(b)),
            Self::Windowed { key, start, end } => json!({"key": key.to_json(), "start": start, "end": end}),
        }
    }

    /// Parses the key or value of an event, according to the serde of its topic.
    pub(crate) fn from_json(json: &Json, serde: &str) -> Result<Self, String> {
        let type_error = || format!("{json} is not a valid {serde}");
        if json.is_null() {
            return Ok(Self::Null);
        }
        match serde {
            "long" => json.as_i64().map(Self::Long).ok_or_else(type_error),
            "int" => json
                .as_i64()
                .and_then(|n| i32::try_from(n).ok())
                .map(Self::Int)
                .ok_or_else(type_error),
            "double" => json.as_f64().map(Self::Double).ok_or_else(type_error),
            "bytes" => decode_base64(json.as_str().ok_or_else(type_error)?).map(Self::Bytes),
            _ => Ok(Self::Text(
                json.as_str().map_or_else(|| json.to_string(), str::to_owned),
            )),
        }
    }
}

const ESCAPED_TOPIC: &str = "escaped.";

/// Java's test driver writes to any name, although no broker would accept it. Millstream checks names in its driver too.
pub(crate) fn legal_topic(name: String) -> String {
    match name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
        true => name,
        false => format!("{ESCAPED_TOPIC}{}", URL_SAFE_NO_PAD.encode(name)),
    }
}

/// Reverses [`legal_topic`].
pub(crate) fn original_topic(name: &str) -> String {
    let escaped = name
        .strip_prefix(ESCAPED_TOPIC)
        .and_then(|text| URL_SAFE_NO_PAD.decode(text).ok());
    escaped
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .unwrap_or_else(|| name.to_owned())
}

pub(crate) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub(crate) fn decode_base64(text: &str) -> Result<Vec<u8>, String> {
    STANDARD.decode(text).map_err(|e| format!("{text}: {e}"))
}

/// Formats a double like Java's `Double.toString` (1.0, 0.25). No test case needs Java's scientific notation.
fn double_text(n: f64) -> String {
    if n == n.trunc() && n.abs() < 1e7 {
        format!("{n:.1}")
    } else {
        n.to_string()
    }
}
