//! Converts the bytes of a key or a value into JSON. A topic does not record its encoding, so the default is a guess.
use clap::ValueEnum;
use millstream::{
    dsl::serde::{Serde, SerdeContext},
    state::Headers,
};
use millstream_schemas::SchemaRegistry;
use serde_json::{Value, json};

use crate::{
    escape::{escape, hex},
    failure::{Exit, Failure, Result},
};

#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
    #[default]
    Auto,
    Text,
    Json,
    Registry,
    I32,
    I64,
    F32,
    F64,
    Hex,
}

pub(crate) struct Decoder<'a> {
    topic: &'a str,
    registry: Option<Box<dyn Serde<Value>>>,
    has_warned: std::cell::Cell<bool>,
}

impl<'a> Decoder<'a> {
    pub(crate) fn new(topic: &'a str, registry: Option<SchemaRegistry>) -> Self {
        Self {
            topic,
            registry: registry.map(|registry| Box::new(registry.generic()) as _),
            has_warned: false.into(),
        }
    }

    pub(crate) fn key(&self, bytes: Option<&[u8]>, format: Format, headers: &Headers) -> Result<Value> {
        bytes.map_or(Ok(Value::Null), |bytes| {
            self.decode(bytes, format, &SerdeContext::key(self.topic, headers))
        })
    }

    pub(crate) fn value(&self, bytes: &[u8], format: Format, headers: &Headers) -> Result<Value> {
        self.decode(bytes, format, &SerdeContext::value(self.topic, headers))
    }

    fn decode(&self, bytes: &[u8], format: Format, context: &SerdeContext<'_>) -> Result<Value> {
        let decoded = match format {
            Format::Auto if !has_schema_id(bytes, context) => Some(guess_value(bytes)),
            Format::Auto => match self.decode_with_registry(bytes, context) {
                Err(failure) if failure.exit == Exit::Usage => Some(self.warn_and_guess(bytes, &failure)),
                decoded => Some(decoded?),
            },
            Format::Registry => Some(self.decode_with_registry(bytes, context)?),
            Format::Text => std::str::from_utf8(bytes).ok().map(Value::from),
            Format::Json => serde_json::from_slice(bytes).ok(),
            Format::I32 => bytes.try_into().ok().map(|bytes| i32::from_be_bytes(bytes).into()),
            Format::I64 => bytes.try_into().ok().map(|bytes| i64::from_be_bytes(bytes).into()),
            Format::F32 => bytes.try_into().ok().map(|bytes| f32::from_be_bytes(bytes).into()),
            Format::F64 => bytes.try_into().ok().map(|bytes| f64::from_be_bytes(bytes).into()),
            Format::Hex => Some(hex(bytes).into()),
        };
        decoded.ok_or_else(|| {
            let part = if context.is_key { "key" } else { "value" };
            let message = format!("the {part} is not valid {format:?}; choose another --{part}-format");
            Failure::new(Exit::Usage, message)
        })
    }

    fn decode_with_registry(&self, bytes: &[u8], context: &SerdeContext<'_>) -> Result<Value> {
        let missing = || Failure::new(Exit::Usage, "no schema registry is set; add --registry URL");
        let mut value = None;
        match self
            .registry
            .as_ref()
            .ok_or_else(missing)?
            .deserialize_at(bytes, context, &mut value)
        {
            Ok(()) => Ok(value.unwrap_or_default()),
            Err(error) if error.is_unavailable() => Err(Failure::new(Exit::Unreachable, error.to_string())),
            Err(error) => Err(Failure::new(Exit::Usage, escape(&error.to_string()))),
        }
    }

    fn warn_and_guess(&self, bytes: &[u8], failure: &Failure) -> Value {
        // Do not warn about an eight-byte value. It is usually an `i64` whose first byte resembles the magic byte.
        if bytes.len() != 8 && !self.has_warned.replace(true) {
            tracing::warn!("records that seem to have a schema ID are not decoded: {failure}");
        }
        guess_value(bytes)
    }
}

fn has_schema_id(bytes: &[u8], context: &SerdeContext<'_>) -> bool {
    let header = if context.is_key {
        "__key_schema_id"
    } else {
        "__value_schema_id"
    };
    // The registry's wire format starts with the magic byte 0 and a four-byte schema ID. The ID is never 0, so a small
    // big-endian integer does not match, and causes no registry request.
    matches!(bytes, [0, a, b, c, d, _, ..] if a | b | c | d != 0) || context.headers.last(header).is_some()
}

pub(super) fn as_text(bytes: &[u8]) -> Option<&str> {
    let is_printable = |c: char| !c.is_control() || c.is_ascii_whitespace();
    std::str::from_utf8(bytes)
        .ok()
        .filter(|text| text.chars().all(is_printable))
}

/// Guesses the encoding: tries JSON, then text, then a big-endian number. Anything else is shown as hexadecimal.
pub(crate) fn guess_value(bytes: &[u8]) -> Value {
    if let Some(text) = as_text(bytes) {
        // Text such as `007`, `1.50` or `null` must stay as it is.
        let is_structured = text.trim_start().starts_with(['{', '[', '"']);
        let json = serde_json::from_str::<Value>(text).ok();
        let json = json.filter(|json| is_structured || !json.is_null() && json.to_string().as_str() == text);
        return json.unwrap_or_else(|| text.into());
    }
    if let Ok(bytes) = bytes.try_into() {
        // Choose `f64` if that gives a plausible magnitude. Read as `i64`, the same bytes would exceed 10^18.
        let float = f64::from_be_bytes(bytes);
        return match (1e-9..1e15).contains(&float.abs()) {
            true => json!(float),
            false => json!(i64::from_be_bytes(bytes)),
        };
    }
    bytes
        .try_into()
        .map_or_else(|_| hex(bytes).into(), |bytes| i32::from_be_bytes(bytes).into())
}
