//! User-supplied client properties, normalized to librdkafka's names. Java's names are translated.
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

use millstream_cluster::Result;

use super::{
    errors::fatal,
    sasl::java,
    spelling::closest,
    table::{Effect, effect, find},
};

/// How the clients treat a property.
pub enum Verdict {
    /// The clients apply it.
    Taken,
    /// The property is unnecessary. Holds the explanation.
    Needless(String),
    /// The property is rejected. Holds the remedy.
    Refused(String),
}

/// Classifies a property, named without its `consumer.` or `producer.` prefix. The result never contains the value.
pub fn judge(name: &str, value: &str) -> Verdict {
    match translate(name, value) {
        Ok(pairs) if pairs.is_empty() => Verdict::Needless("nothing: the clients handle this automatically".into()),
        Ok(_) => Verdict::Taken,
        Err(why) => match effect(name) {
            Some(Effect::Tuning(instead)) => Verdict::Needless(instead.into()),
            _ => Verdict::Refused(why),
        },
    }
}

/// Formats a property name for messages, with its Java aliases.
pub(crate) fn name_with_aliases(name: &str) -> String {
    match find(name).map_or("", |row| row.aliases) {
        "" => name.to_owned(),
        java => format!("{name} ({})", java.replace(' ', ", ")),
    }
}

/// Name-value pairs. If a name occurs twice, the last value wins. Names may have the prefix `consumer.` or `producer.`.
#[derive(Clone, Default)]
pub(crate) struct Properties {
    pairs: Arc<[(String, String)]>,
    /// The names passed to `get`, shared by clones. A security setting that was never read causes a warning.
    used: Arc<Mutex<BTreeSet<String>>>,
}

impl Properties {
    /// Validates and translates the properties.
    ///
    /// # Errors
    /// `Fatal`, listing each unusable name with its alternative. The message contains no values.
    pub(crate) fn read(properties: &[(String, String)]) -> Result<Self> {
        let mut read = Vec::with_capacity(properties.len());
        let mut problems = Vec::new();
        for (name, value) in properties {
            let prefix = ["consumer.", "producer."]
                .into_iter()
                .find(|prefix| name.starts_with(prefix));
            let prefix = prefix.unwrap_or_default();
            let unprefixed = name.strip_prefix(prefix).unwrap_or(name);
            match translate(unprefixed, value) {
                Ok(pairs) => read.extend(
                    pairs
                        .into_iter()
                        .map(|(name, value)| (format!("{prefix}{name}"), value)),
                ),
                Err(why) => problems.push(format!("{name}: {why}")),
            }
        }
        if problems.is_empty() {
            return Ok(Self {
                pairs: read.into(),
                used: Arc::default(),
            });
        }
        let message = format!("these properties cannot be used: {}", problems.join("; "));
        Err(fatal(0, message))
    }

    /// Returns the unprefixed value, which applies to all clients.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.used
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(name.into());
        let found = self.pairs.iter().rev().find(|(own, _)| own == name);
        found.map(|(_, value)| value.as_str())
    }

    pub(crate) fn non_empty(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// Returns whether a two-valued property is set to `other`. Any third value counts as `default`, with a warning.
    pub(crate) fn is_set_to_other(&self, name: &str, default: &str, other: &str) -> bool {
        let value = self.non_empty(name).unwrap_or(default).trim();
        if !value.eq_ignore_ascii_case(default) && !value.eq_ignore_ascii_case(other) {
            tracing::warn!("invalid {name}: expected `{default}` or `{other}`; using `{default}`");
        }
        value.eq_ignore_ascii_case(other)
    }

    /// Returns a copy with its own, empty `used` set. Reading the copy does not mark names as used in `self`.
    pub(crate) fn tracking_copy(&self) -> Self {
        self.without(|_| false)
    }

    /// Returns the names that have a value and were never looked up.
    pub(crate) fn unused_names(&self) -> BTreeSet<&str> {
        let used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let unused = self
            .pairs
            .iter()
            .filter(|(name, value)| !value.is_empty() && !used.contains(name));
        unused.map(|(name, _)| name.as_str()).collect()
    }

    /// Returns the value for one kind of client. A value under `prefix` (`consumer.` or `producer.`) takes precedence.
    pub(crate) fn get_scoped(&self, prefix: &str, name: &str) -> Option<&str> {
        let own = self
            .pairs
            .iter()
            .rev()
            .find(|(own, _)| own.strip_prefix(prefix) == Some(name));
        own.map(|(_, value)| value.as_str()).or_else(|| self.get(name))
    }

    pub(crate) fn without(&self, unwanted: impl Fn(&str) -> bool) -> Self {
        Self {
            pairs: self.pairs.iter().filter(|(name, _)| !unwanted(name)).cloned().collect(),
            used: Arc::default(),
        }
    }

    pub(crate) fn pairs(&self) -> &[(String, String)] {
        &self.pairs
    }
}

/// Omits the values, which may be secrets.
impl std::fmt::Debug for Properties {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.pairs.iter().map(|(name, _)| name)).finish()
    }
}

type Pairs = Vec<(String, String)>;

fn translate(name: &str, value: &str) -> std::result::Result<Pairs, String> {
    let single_pair = |name: &str, value: &str| Ok(vec![(name.to_owned(), value.to_owned())]);
    let row = find(name).ok_or_else(|| match closest(name) {
        Some(meant) => format!("is not known; did you mean {meant}?"),
        None => "is not known; see librdkafka's list of properties".into(),
    })?;
    match name {
        // A keystore holds both the certificate and the key.
        "ssl.keystore.location" => Ok(["ssl.certificate.location", "ssl.key.location"]
            .map(|own| (own.to_owned(), value.to_owned()))
            .into()),
        "buffer.memory" => match value.trim().parse::<u64>() {
            Ok(bytes) => single_pair("queue.buffering.max.kbytes", &bytes.div_ceil(1024).to_string()),
            Err(_) => Err("is not a number of bytes".into()),
        },
        // In Java, an empty value disables hostname verification.
        "ssl.endpoint.identification.algorithm" if value.trim().is_empty() => single_pair(name, "none"),
        "sasl.jaas.config" => java::login(value),
        "sasl.mechanism" | "sasl.mechanisms" => Ok(java::mechanism(value)),
        "sasl.login.callback.handler.class"
        | "sasl.client.callback.handler.class"
        | "sasl.oauthbearer.jwt.retriever.class" => java::handler(value),
        // Unlike other Java providers, FIPS providers restrict the algorithms.
        "ssl.provider" | "security.providers" if value.to_ascii_lowercase().contains("fips") => {
            single_pair(name, value)
        }
        _ if !row.aliases.is_empty() => single_pair(row.names, value),
        _ => match row.effect {
            Effect::JavaOnly => Ok(Vec::new()),
            Effect::Tuning(instead) | Effect::Unsupported(instead) => Err(format!("use {instead}")),
            _ => single_pair(name, value),
        },
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Properties;

    fn read(pairs: &[(&str, &str)]) -> Result<Properties, String> {
        Properties::read(&crate::tests::owned(pairs)).map_err(|error| error.message)
    }

    #[test]
    fn java_names_are_translated() {
        let java = read(&[
            ("ssl.truststore.location", "/ca.pem"),
            ("ssl.truststore.type", "PEM"),
            ("ssl.keystore.location", "/me.pem"),
            ("ssl.endpoint.identification.algorithm", ""),
            ("buffer.memory", "33554432"),
            (
                "sasl.jaas.config",
                r#"a.ScramLoginModule required username="me" password="p;w";"#,
            ),
            ("consumer.fetch.max.wait.ms", "7"),
        ])
        .expect("valid input");
        for (name, value) in [
            ("ssl.ca.location", "/ca.pem"),
            ("ssl.certificate.location", "/me.pem"),
            ("ssl.key.location", "/me.pem"),
            ("ssl.endpoint.identification.algorithm", "none"),
            ("queue.buffering.max.kbytes", "32768"),
            ("sasl.username", "me"),
            ("sasl.password", "p;w"),
        ] {
            assert_eq!(java.get(name), Some(value), "{name}");
        }
        assert_eq!(java.get("fetch.wait.max.ms"), None);
        assert_eq!(java.get_scoped("consumer.", "fetch.wait.max.ms"), Some("7"));
        assert_eq!(java.get_scoped("producer.", "ssl.ca.location"), Some("/ca.pem"));
        assert_eq!(java.get("ssl.truststore.type"), None);
    }

    #[test]
    fn kerberos_jaas_options_are_translated() {
        let jaas = r#"com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true
            keyTab="/etc/ada.keytab" principal="ada@EXAMPLE.COM";"#;
        let read = read(&[("sasl.jaas.config", jaas), ("sasl.kerberos.service.name", "streams")]).expect("valid input");
        assert_eq!(read.get("sasl.kerberos.principal"), Some("ada@EXAMPLE.COM"));
        assert_eq!(read.get("sasl.kerberos.keytab"), Some("/etc/ada.keytab"));
        assert_eq!(read.get("sasl.kerberos.service.name"), Some("streams"));
    }

    #[test]
    fn error_lists_all_invalid_names_with_alternatives_and_no_values() {
        let message = read(&[
            ("sasl.pasword", "canary"),
            ("sasl.client.callback.handler.class", "canary"),
            ("producer.interceptor.classes", "canary"),
            ("sasl.jaas.config", "canary required username=canary"),
            ("my.own.thing", "canary"),
            ("linger.ms", "5"),
        ])
        .expect_err("unusable");
        for part in [
            "did you mean sasl.password?",
            "StreamsConfig::sasl_tokens",
            "producer.interceptor.classes: use nothing",
            "its login module is not known",
            "my.own.thing: is not known",
        ] {
            assert!(message.contains(part), "{part} in {message}");
        }
        assert!(!message.contains("canary") && !message.contains("linger"), "{message}");
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(256) })]
        #[test]
        fn arbitrary_property_never_panics_or_leaks_its_value(name in "[a-z.]{0,30}|sasl.jaas.config|buffer.memory|\\PC{0,9}", value in "canary\\PC{0,20}") {
            if let Err(message) = read(&[(&name, &value)]) {
                prop_assert!(!message.contains("canary"));
            }
        }
    }
}
