//! Splits a JSON object into fields without converting their values, so that numbers keep all their digits.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// Returns `None` for anything but an object. The parser's error is dropped, because it quotes the payload.
pub(crate) fn fields(bytes: &[u8]) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_slice(bytes).ok()
}

/// Returns the content of a string, and the JSON text of any other value.
pub(crate) fn text(value: &RawValue) -> Cow<'_, str> {
    let json = value.get();
    match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(plain) if !plain.contains('\\') => plain.into(),
        // Only an unpaired surrogate fails. It has no UTF-8 form, so it stays escaped.
        Some(escaped) => serde_json::from_str::<String>(json).map_or(escaped.into(), Cow::Owned),
        None => json.into(),
    }
}
