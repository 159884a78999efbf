//! Reads settings from environment variables.
use std::ffi::OsString;

use super::{
    apply::{Entry, Source},
    references,
    settings::HTTP_TOKEN,
};

const UNEXPANDED: &str = "is a `${NAME}` that was not expanded: set the variable to the value itself";

/// Returns the variables that start with `prefix`, sorted by name. An empty variable counts as unset.
pub(super) fn read(prefix: &str, variables: impl Iterator<Item = (OsString, OsString)>) -> Source {
    let mut entries = Vec::new();
    let mut errors = Vec::new();
    for (name, value) in variables {
        let Some(name) = name.to_str() else { continue };
        let Some(setting_name) = name.strip_prefix(prefix).filter(|rest| !rest.is_empty()) else {
            continue;
        };
        match value.to_str().map(str::trim) {
            // An empty `HTTP_TOKEN` is kept, and rejected later. Skipping it would silently disable authentication.
            Some("") if !setting_name.eq_ignore_ascii_case(HTTP_TOKEN) => {}
            Some(value) => entries.push(Entry {
                line: 0,
                location: name.to_owned(),
                name: setting_name.to_ascii_lowercase(),
                value: match super::unquoted(value) {
                    value if references::is_unexpanded(value) => Err(UNEXPANDED.into()),
                    value => Ok(value.to_owned()),
                },
            }),
            None => errors.push((0, format!("{name}: is not UTF-8"))),
        }
    }
    entries.sort_by(|a, b| a.location.cmp(&b.location));
    let prefix = prefix.to_owned();
    Source {
        entries,
        errors,
        rejects_unknown_names: false,
        spelling: Box::new(move |known| format!("{prefix}{}", known.replace(['.', '-'], "_").to_ascii_uppercase())),
    }
}
