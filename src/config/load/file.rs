//! Reads settings from a file.
use std::path::Path;

use super::{
    ParsedFile,
    apply::{Entry, Source},
    names::{Meaning, meaning},
    properties, references, text,
};

/// Reads a `.toml` file as TOML, and any other as Java properties. An error message starts with the path.
pub(super) fn read(path: &Path) -> Result<Source, String> {
    let is_toml = path.extension().is_some_and(|end| end.eq_ignore_ascii_case("toml"));
    let location = path.display();
    let text = text::read(path).map_err(|what| format!("{location} {what}"))?;
    let found = if is_toml {
        read_toml(&text)
    } else {
        properties::read(&text)
    };
    let errors = found
        .errors
        .iter()
        .map(|(line, what)| (*line, format!("{location}:{line}: {what}")));
    // Variables are trimmed, because a secret often ends in a line break.
    let variable = |name: &str| Some(std::env::var(name).ok()?.trim().to_owned());
    let pairs = found.pairs.into_iter();
    let entries = pairs.map(|(line, name, value)| Entry {
        line,
        location: match can_be_shown(&name) {
            true => format!("{location}:{line}: {name}"),
            false => format!("{location}:{line}"),
        },
        value: references::expand(if is_toml { &value } else { super::unquoted(&value) }, variable),
        name,
    });
    Ok(Source {
        entries: entries.collect(),
        errors: errors.collect(),
        rejects_unknown_names: is_toml,
        spelling: Box::new(str::to_owned),
    })
}

/// Returns whether a name is safe to log. If a multi-line password or private key lacks a `\` at the end of a line, its
/// next line is parsed as a name.
fn can_be_shown(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '_' | '-');
    let is_known = || !matches!(meaning(name), Meaning::Unknown(_));
    name.len() <= 100 && name.chars().all(is_plain) && (name.contains(['.', '_', '-']) || is_known())
}

#[cfg(feature = "toml")]
fn read_toml(text: &str) -> ParsedFile {
    super::toml::read(text)
}

#[cfg(not(feature = "toml"))]
fn read_toml(_: &str) -> ParsedFile {
    ParsedFile {
        pairs: Vec::new(),
        errors: vec![(
            1,
            "reading TOML requires the cargo feature `toml`; enable it or use a properties file".into(),
        )],
    }
}
