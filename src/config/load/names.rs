//! Resolves the name of a loaded entry to a setting, a client property or an unsupported option.
use super::settings::{HTTP_TOKEN, SETTINGS, Setting};
use crate::{
    cluster::connection::{self, closest_of, is_security, same},
    config::reserved::{PREFIXES, RESERVED, Reserved},
};

pub(super) enum Meaning {
    /// A setting, and which of its names was used.
    Setting(&'static Setting, &'static str),
    /// A name of the form `client.tag.KEY`. The field is `KEY`.
    Tag(String),
    /// A property that Millstream sets itself, or that does not apply to it.
    Reserved(&'static Reserved),
    /// A client property: its prefix and its name.
    Client(&'static str, &'static str),
    /// A Kafka Streams name that has no effect here. The fields are what to use instead, and whether it is an error.
    Unsupported(&'static str, bool),
    /// An unknown name, with the most similar known name as a suggestion.
    Unknown(Option<String>),
}

/// The settings that are client properties in Java, and may therefore have a `producer.` or `consumer.` prefix.
const JAVA_CLIENT_SETTINGS: [&str; 4] = [
    "session.timeout.ms",
    "max.poll.interval.ms",
    "transaction.timeout.ms",
    "metadata.max.age.ms",
];
const TAGS: &str = "client.tag.";
const TOPICS: &str = "topic.";
const ALL_CLIENTS: &str = "the name without its prefix, which is for all clients";

/// Resolves a name, ignoring case and the choice of word separator.
pub(super) fn meaning(name: &str) -> Meaning {
    if let Some((setting, known)) = setting(name) {
        return Meaning::Setting(setting, known);
    }
    if let Some(tag) = strip_prefix(name, TAGS).filter(|tag| !tag.is_empty()) {
        return Meaning::Tag(tag.into());
    }
    let (prefix, unprefixed) = split(name);
    if strip_prefix(unprefixed, HTTP_TOKEN).is_some() {
        // Reject a name such as `http_token_file`. If it were ignored, state would be served without authentication.
        return Meaning::Unknown(Some(HTTP_TOKEN.into()));
    }
    if let Some((setting, known)) = setting(unprefixed) {
        let is_main_client = matches!(prefix, "producer." | "consumer." | "main.consumer.");
        if is_main_client && JAVA_CLIENT_SETTINGS.contains(&known) {
            return Meaning::Setting(setting, known);
        }
        // A prefixed `bootstrap.servers` is an error, because all clients use the same cluster. Any other prefixed
        // setting only causes a warning, because it has no effect in Kafka Streams either.
        return Meaning::Unsupported(setting.method, same(known, "bootstrap.servers"));
    }
    if let Some(reserved) = RESERVED
        .iter()
        .find(|reserved| reserved.names().any(|name| same(name, unprefixed)))
    {
        return Meaning::Reserved(reserved);
    }
    if let Some(known) = connection::names().find(|known| same(known, unprefixed)) {
        return match prefix {
            "" | "producer." | "consumer." => Meaning::Client(prefix, known),
            "main.consumer." => Meaning::Client("consumer.", known),
            // All clients share one set of security settings, so an override cannot be honoured.
            _ => Meaning::Unsupported(ALL_CLIENTS, is_security(known)),
        };
    }
    if strip_prefix(name, TOPICS).is_some() {
        return Meaning::Unsupported("topic_config(..) of the store, or defaults of the brokers", false);
    }
    Meaning::Unknown(closest_known_name(prefix, unprefixed))
}

pub(super) fn is_about_security(name: &str) -> bool {
    let families = ["ssl.", "sasl.", "security."];
    families
        .iter()
        .any(|family| strip_prefix(split(name).1, family).is_some())
}

/// Returns the precedence of a name. For example, `consumer.a` overrides `a`, whichever comes first in the file.
pub(super) fn precedence(name: &str) -> usize {
    let (prefix, _) = split(name);
    PREFIXES
        .iter()
        .position(|known| *known == prefix)
        .map_or(0, |at| at + 1)
}

fn setting(name: &str) -> Option<(&'static Setting, &'static str)> {
    SETTINGS.iter().find_map(|setting| {
        let known = setting.names.iter().find(|known| same(known, name))?;
        Some((setting, *known))
    })
}

fn split(name: &str) -> (&'static str, &str) {
    let found = PREFIXES
        .iter()
        .find_map(|prefix| Some((*prefix, strip_prefix(name, prefix)?)));
    found.unwrap_or(("", name))
}

fn strip_prefix<'a>(name: &'a str, prefix: &str) -> Option<&'a str> {
    let (start, rest) = name.split_at_checked(prefix.len())?;
    same(start, prefix).then_some(rest)
}

fn closest_known_name(prefix: &str, unprefixed: &str) -> Option<String> {
    let ours = SETTINGS.iter().flat_map(|setting| setting.names).copied();
    let reserved = RESERVED.iter().flat_map(Reserved::names);
    let known = closest_of(unprefixed, ours.chain(reserved).chain(connection::names()))?;
    Some(format!("{prefix}{known}"))
}

#[cfg(test)]
mod tests {
    use super::{Meaning, meaning, precedence};

    fn describe(name: &str) -> String {
        match meaning(name) {
            Meaning::Setting(setting, known) => format!("{} by {known}", setting.method),
            Meaning::Tag(tag) => format!("tag {tag}"),
            Meaning::Reserved(reserved) => format!("reserved {}", reserved.names),
            Meaning::Client(prefix, known) => format!("client {prefix}{known}"),
            Meaning::Unsupported(_, wrong) => format!("elsewhere {wrong}"),
            Meaning::Unknown(meant) => format!("unknown {}", meant.unwrap_or_default()),
        }
    }

    #[test]
    fn resolves_native_and_java_names_in_every_spelling() {
        for (name, meant) in [
            ("commit_interval", "commit_interval(..) by commit_interval"),
            ("commit.interval.ms", "commit_interval(..) by commit.interval.ms"),
            ("COMMIT_INTERVAL_MS", "commit_interval(..) by commit.interval.ms"),
            ("client.tag.zone", "tag zone"),
            ("client_tag.zone", "tag zone"),
            ("SASL_MECHANISM", "client sasl.mechanism"),
            ("log_level", "client log_level"),
            ("main.consumer.fetch.min.bytes", "client consumer.fetch.min.bytes"),
            ("PRODUCER_LINGER_MS", "client producer.linger.ms"),
            (
                "consumer.session.timeout.ms",
                "session_timeout(..) by session.timeout.ms",
            ),
            ("restore.consumer.session.timeout.ms", "elsewhere false"),
            (
                "restore.consumer.max.poll.records",
                "restore_batch_records(..) by restore.consumer.max.poll.records",
            ),
            ("admin.bootstrap.servers", "elsewhere true"),
            ("admin.sasl.jaas.config", "elsewhere true"),
            ("admin.retries", "elsewhere false"),
            ("producer.enable.idempotence", "reserved enable.idempotence"),
            ("topic.min.insync.replicas", "elsewhere false"),
            ("num.stream.treads", "unknown num.stream.threads"),
            ("producer.linger.mss", "unknown producer.linger.ms"),
            ("schema.registry.url", "unknown "),
            ("", "unknown "),
            ("\u{e4}\u{e4}\u{e4}", "unknown "),
        ] {
            assert_eq!(describe(name), meant, "{name}");
        }
    }

    #[test]
    fn client_prefixes_take_precedence() {
        let mut names = ["main.consumer.a", "a", "consumer.a"];
        names.sort_by_key(|name| precedence(name));
        assert_eq!(names, ["a", "consumer.a", "main.consumer.a"]);
    }
}
