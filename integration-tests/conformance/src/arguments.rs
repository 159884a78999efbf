//! Typed access to the fields of one JSON object in a conformance test case. A null field counts as absent.
use serde_json::Value as Json;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Args<'a>(pub(crate) &'a Json);

impl<'a> Args<'a> {
    pub(crate) fn get(self, field: &str) -> Option<&'a Json> {
        self.0.get(field).filter(|v| !v.is_null())
    }

    pub(crate) fn has(self, field: &str) -> bool {
        self.get(field).is_some()
    }

    pub(crate) fn text(self, field: &str) -> Option<&'a str> {
        self.get(field).and_then(Json::as_str)
    }

    pub(crate) fn text_or(self, field: &str, default: &'a str) -> &'a str {
        self.text(field).unwrap_or(default)
    }
    pub(crate) fn serde_names(self) -> (&'a str, &'a str) {
        (
            self.text_or("key_serde", "string"),
            self.text_or("value_serde", "string"),
        )
    }

    pub(crate) fn required(self, field: &str) -> Result<&'a str, String> {
        self.text(field)
            .ok_or_else(|| format!("field {field} is missing in {}", self.0))
    }

    pub(crate) fn long(self, field: &str) -> Option<i64> {
        self.get(field).and_then(Json::as_i64)
    }

    pub(crate) fn long_or(self, field: &str, default: i64) -> i64 {
        self.long(field).unwrap_or(default)
    }

    pub(crate) fn flag(self, field: &str) -> Option<bool> {
        self.get(field).and_then(Json::as_bool)
    }

    pub(crate) fn nested(self, field: &str) -> Option<Args<'a>> {
        self.get(field).map(Args)
    }

    /// Reads a list of strings. A single string counts as a list of one.
    pub(crate) fn list(self, field: &str) -> Vec<&'a str> {
        match self.get(field) {
            Some(Json::Array(items)) => items.iter().filter_map(Json::as_str).collect(),
            Some(Json::String(one)) => vec![one],
            Some(_) | None => Vec::new(),
        }
    }

    /// Returns an error if the object has a field that is not in `known`.
    pub(crate) fn allow_fields(self, known: &[&str]) -> Result<(), String> {
        let mut fields = self.0.as_object().into_iter().flatten();
        match fields.find(|(name, v)| !v.is_null() && !known.contains(&name.as_str())) {
            Some((name, _)) => Err(format!("unknown field {name} in {}", self.0)),
            None => Ok(()),
        }
    }

    /// Like `allow_fields`, but also accepts `id`, `op` and `from`, which every step with an input has.
    pub(crate) fn allow_step_fields(self, known: &[&str]) -> Result<(), String> {
        self.allow_fields(&[known, &["id", "op", "from"]].concat())
    }

    /// Like `allow_step_fields`, and also accepts the names of the key and value serdes.
    pub(crate) fn allow_step_and_serde_fields(self, known: &[&str]) -> Result<(), String> {
        self.allow_step_fields(&[known, &["key_serde", "value_serde"]].concat())
    }
}
