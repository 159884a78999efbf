//! Applies the entries (name and value) of a file or the environment to a configuration. One error lists all problems.
use super::{
    names::{Meaning, is_about_security, meaning, precedence},
    values::RawValue,
};
use crate::{
    cluster::connection::{Verdict, judge},
    config::{Property, StreamsConfig, registry, reserved, rules},
    error::{Error, ErrorKind, Result},
};

/// The entries of a file or of the environment.
pub(super) struct Source {
    pub(super) entries: Vec<Entry>,
    /// Syntax errors, with the line numbers by which they are sorted.
    pub(super) errors: Vec<(usize, String)>,
    /// Whether an unknown name is an error. This is the case if no other program reads its settings from this source.
    pub(super) rejects_unknown_names: bool,
    /// Formats a setting's name as this source would spell it.
    pub(super) spelling: Box<dyn Fn(&str) -> String>,
}

pub(super) struct Entry {
    /// The line number in the file, or 0 for an environment variable.
    pub(super) line: usize,
    /// The location for messages, such as `shop.properties:3: poll.ms`. The name is omitted if it could be a secret.
    pub(super) location: String,
    pub(super) name: String,
    /// The value, or the error message if a `${NAME}` reference in it cannot be expanded.
    pub(super) value: std::result::Result<String, String>,
}

/// The limit on entries, which bounds the time for "did you mean" suggestions. A larger input is certainly a mistake.
const MAX_ENTRIES: usize = 1000;
/// The maximum number of problems listed in an error.
const MAX_SHOWN: usize = 50;

/// The result of applying an entry: `Ok(None)`, `Ok(Some(warning))` if it has no effect, or `Err(error message)`.
type Outcome = std::result::Result<Option<String>, String>;

/// Applies the entries on top of `config`.
///
/// # Errors
///
/// One `Configuration` error that lists all problems. It never contains a setting's value.
pub(super) fn apply(mut config: StreamsConfig, source: Source) -> Result<StreamsConfig> {
    let count = source.entries.len();
    if count > MAX_ENTRIES {
        let message = format!("there are {count} settings, but at most {MAX_ENTRIES} are allowed");
        return Err(Error::new(ErrorKind::Configuration, message));
    }
    let mut entries: Vec<(&Entry, Meaning)> = source.entries.iter().map(|e| (e, meaning(&e.name))).collect();
    // Reserved names come last, because their valid values depend on the other settings.
    entries.sort_by_key(|(entry, meaning)| (matches!(meaning, Meaning::Reserved(_)), precedence(&entry.name)));
    let mut errors = source.errors.clone();
    let mut notes = Vec::new();
    for (entry, meaning) in entries {
        match apply_entry(&mut config, entry, meaning, &source) {
            Ok(note) => notes.extend(note.map(|what| (entry.line, format!("{}: {what}", entry.location)))),
            Err(what) => errors.push((entry.line, format!("{}: {what}", entry.location))),
        }
    }
    if !errors.is_empty() {
        return Err(error(errors));
    }
    notes.sort_by_key(|(line, _)| *line);
    for (_, note) in notes {
        tracing::warn!("{note}");
        config.notes.push(note);
    }
    Ok(config)
}

fn apply_entry(config: &mut StreamsConfig, entry: &Entry, meaning: Meaning, source: &Source) -> Outcome {
    let is_used = match &meaning {
        Meaning::Unknown(_) => registry::is_setting(&entry.name),
        Meaning::Unsupported(..) => false,
        // Probe with an invalid value. If the reserved property accepts it, the property ignores its value.
        Meaning::Reserved(found) => !(found.accepts)(config, "${}"),
        _ => true,
    };
    let text = match &entry.value {
        Ok(text) => text.as_str(),
        Err(problem) if is_used => return Err(problem.clone()),
        // The reference cannot be expanded, but the value is unused. It may be in another library's syntax.
        Err(_) => "${}",
    };
    match meaning {
        Meaning::Setting(setting, name) => {
            let raw_value = RawValue { name, text };
            (setting.apply)(config, &raw_value).ok_or_else(|| format!("expected {}", setting.expected))?;
            // Check the value alone, on a default configuration. Rules that involve several settings must wait for
            // `validate`, because a later file or variable may still change the other settings.
            // At-least-once has the fewer such rules.
            let mut default_config = StreamsConfig::new("application");
            default_config.guarantee = Some(crate::ProcessingGuarantee::AtLeastOnce);
            (setting.apply)(&mut default_config, &raw_value);
            let canonical_name = setting.names.first().copied().unwrap_or(name);
            config.origins.insert(canonical_name, entry.location.clone());
            rules::first_violation(&default_config, canonical_name).map_or(Ok(None), |must| Err(must.into()))
        }
        Meaning::Tag(tag) => {
            config.client_tags.retain(|(known, _)| *known != tag);
            config.client_tags.push((tag, text.into()));
            Ok(None)
        }
        Meaning::Reserved(_) if text.is_empty() => Ok(None),
        Meaning::Reserved(_) if reserved::is_input_isolation(&entry.name) => isolation_level(config, text),
        Meaning::Reserved(found) if (found.accepts)(config, text) => Ok(Some(no_effect_warning(found.instead))),
        Meaning::Reserved(found) => {
            let instead = found.instead;
            let why = instead
                .strip_prefix("nothing: ")
                .map_or_else(|| format!("use {instead}"), str::to_owned);
            Err(format!(
                "cannot come from outside, and results would differ without it; {why}"
            ))
        }
        Meaning::Client(prefix, name) => match judge(name, text) {
            Verdict::Taken => {
                config.origins.insert(name, entry.location.clone());
                config.properties.push(Property {
                    key: format!("{prefix}{name}"),
                    value: text.into(),
                });
                Ok(None)
            }
            Verdict::Needless(instead) => Ok(Some(no_effect_warning(&instead))),
            Verdict::Refused(why) => Err(why),
        },
        Meaning::Unsupported(instead, true) => Err(format!("use {instead}")),
        Meaning::Unsupported(instead, false) => Ok(Some(no_effect_warning(instead))),
        Meaning::Unknown(_) if registry::is_setting(&entry.name) => Ok(registry::set(config, &entry.name, text)),
        Meaning::Unknown(Some(suggestion)) => Err(format!(
            "is not known; did you mean {}?",
            (source.spelling)(&suggestion)
        )),
        Meaning::Unknown(None) if source.rejects_unknown_names => Err("is not known".into()),
        Meaning::Unknown(None) if is_about_security(&entry.name) => {
            Err("is not known, so connections may be less protected than it asks for; correct or remove it".into())
        }
        // Not an error: the file or the environment may serve other libraries too.
        Meaning::Unknown(None) => Ok(Some("is not known and has no effect".into())),
    }
}

fn isolation_level(config: &mut StreamsConfig, text: &str) -> Outcome {
    let is_committed = text.eq_ignore_ascii_case("read_committed");
    if !is_committed && !text.eq_ignore_ascii_case("read_uncommitted") {
        return Err("expected read_committed or read_uncommitted".into());
    }
    config.read_committed = Some(is_committed);
    let note = "is not needed; exactly-once always reads committed records only";
    Ok(config.exactly_once().then(|| note.into()))
}

fn no_effect_warning(instead: &str) -> String {
    match instead.strip_prefix("nothing: ") {
        Some(why) => format!("is not needed; {why}"),
        None => format!("has no effect; what counts is {instead}"),
    }
}

fn error(mut errors: Vec<(usize, String)>) -> Error {
    let count = errors.len();
    errors.sort_by_key(|(line, _)| *line);
    errors.truncate(MAX_SHOWN);
    let rest = match count - errors.len() {
        0 => String::new(),
        rest => format!("; and {rest} more"),
    };
    let shown: Vec<String> = errors.into_iter().map(|(_, what)| what).collect();
    let message = format!("{count} setting(s) cannot be used: {}{rest}", shown.join("; "));
    Error::new(ErrorKind::Configuration, message)
}
