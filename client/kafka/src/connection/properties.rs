//! What a user has set, under one name for each thing: librdkafka's. Java's names are translated.
use std::sync::Arc;

use millstream_cluster::Result;

use super::{
    errors::fatal,
    known::{self, closest, is_known},
    sasl::Login,
    tls::policy,
};

/// Same value, other name.
const RENAMED: [(&str, &str); 10] = [
    ("ssl.truststore.location", "ssl.ca.location"),
    ("ssl.truststore.certificates", "ssl.ca.pem"),
    ("ssl.keystore.certificate.chain", "ssl.certificate.pem"),
    ("ssl.keystore.key", "ssl.key.pem"),
    ("receive.buffer.bytes", "socket.receive.buffer.bytes"),
    ("send.buffer.bytes", "socket.send.buffer.bytes"),
    ("fetch.max.wait.ms", "fetch.wait.max.ms"),
    ("max.request.size", "message.max.bytes"),
    ("compression.gzip.level", "compression.level"),
    ("compression.zstd.level", "compression.level"),
];

/// Java needs to be told; here it follows from the files, or from what both sides speak. Or there is nothing to tune.
const NEEDLESS: [&str; 32] = [
    "ssl.truststore.type",
    "ssl.truststore.password",
    "ssl.keystore.type",
    "ssl.keystore.password",
    "ssl.provider",
    "ssl.keymanager.algorithm",
    "ssl.trustmanager.algorithm",
    "ssl.secure.random.implementation",
    "security.providers",
    "socket.connection.setup.timeout.max.ms",
    "metric.reporters",
    "auto.include.jmx.reporter",
    "metrics.recording.level",
    "metrics.num.samples",
    "metrics.sample.window.ms",
    "metadata.max.idle.ms",
    "compression.lz4.level",
    "exclude.internal.topics",
    "partitioner.adaptive.partitioning.enable",
    "partitioner.availability.timeout.ms",
    "sasl.kerberos.ticket.renew.jitter",
    "sasl.kerberos.ticket.renew.window.factor",
    "sasl.login.connect.timeout.ms",
    "sasl.login.read.timeout.ms",
    "sasl.login.refresh.buffer.seconds",
    "sasl.login.refresh.min.period.seconds",
    "sasl.login.refresh.window.factor",
    "sasl.login.refresh.window.jitter",
    "sasl.login.retry.backoff.max.ms",
    "sasl.login.retry.backoff.ms",
    "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.header.urlencode",
];

const TOKENS: &str = "sasl.mechanism=OAUTHBEARER with `StreamsConfig::sasl_tokens`, whose function provides the tokens";
const CODE: &str = "nothing: classes of Java cannot be loaded";
const INSTEAD: [(&str, &str); 12] = [
    ("sasl.login.callback.handler.class", TOKENS),
    ("sasl.client.callback.handler.class", TOKENS),
    ("sasl.login.class", TOKENS),
    ("interceptor.classes", CODE),
    ("ssl.engine.factory.class", CODE),
    ("partitioner.class", "a partitioner in Produced"),
    ("max.poll.records", "buffered_records_per_partition(..)"),
    ("max.block.ms", "nothing: sending never blocks"),
    ("default.api.timeout.ms", "startup_timeout(..)"),
    (
        "replication.factor",
        "a default of the brokers: default.replication.factor",
    ),
    ("poll.ms", "poll_interval(..)"),
    (
        "num.standby.replicas",
        "the group setting streams.num.standby.replicas on the broker",
    ),
];

/// Those of [`INSTEAD`] that no result depends on.
const TUNING: [&str; 3] = ["max.poll.records", "max.block.ms", "default.api.timeout.ms"];

/// What becomes of a property that is handed to the clients.
pub enum Verdict {
    /// The clients apply it.
    Taken,
    /// Nothing, and why that is well.
    Needless(String),
    /// What to do about it.
    Refused(String),
}

/// `name` is without `consumer.` and `producer.`; the answer never has the value in it.
pub fn judge(name: &str, value: &str) -> Verdict {
    match translated(name, value) {
        Ok(pairs) if pairs.is_empty() => Verdict::Needless("nothing: these clients do it by themselves".into()),
        Ok(_) => Verdict::Taken,
        Err(_) if TUNING.contains(&name) => {
            let instead = INSTEAD.iter().find(|(tuning, _)| *tuning == name);
            Verdict::Needless(instead.map(|(_, instead)| (*instead).into()).unwrap_or_default())
        }
        Err(why) => Verdict::Refused(why),
    }
}

/// All names that mean something to the clients, or to those of Java.
pub fn names() -> impl Iterator<Item = &'static str> {
    let renamed = RENAMED.iter().map(|(java, _)| *java);
    let instead = INSTEAD.iter().map(|(java, _)| *java);
    let translated = ["buffer.memory", "sasl.jaas.config"];
    known::names()
        .chain(renamed)
        .chain(NEEDLESS)
        .chain(instead)
        .chain(translated)
        .chain(policy::VERSIONS)
}

/// A property as people may have written it: its name here, and Java's if that is another.
pub(crate) fn names_of(name: &str) -> String {
    let java: Vec<&str> = RENAMED
        .iter()
        .filter(|(_, own)| *own == name)
        .map(|(java, _)| *java)
        .collect();
    if java.is_empty() {
        name.to_owned()
    } else {
        format!("{name} ({})", java.join(", "))
    }
}

/// Pairs of name and value; the last one counts. Names may begin with `consumer.` or `producer.`.
#[derive(Clone, Default)]
pub(crate) struct Properties(Arc<[(String, String)]>);

impl Properties {
    /// # Errors
    /// `Fatal` with all names that mean nothing here, each with what to use instead; never with a value.
    pub(crate) fn read(properties: &[(String, String)]) -> Result<Self> {
        let mut read = Vec::with_capacity(properties.len());
        let mut wrong = Vec::new();
        for (name, value) in properties {
            let prefix = ["consumer.", "producer."]
                .into_iter()
                .find(|prefix| name.starts_with(prefix));
            let prefix = prefix.unwrap_or_default();
            let bare = name.strip_prefix(prefix).unwrap_or(name);
            match translated(bare, value) {
                Ok(pairs) => read.extend(
                    pairs
                        .into_iter()
                        .map(|(name, value)| (format!("{prefix}{name}"), value)),
                ),
                Err(why) => wrong.push(format!("{name}: {why}")),
            }
        }
        if wrong.is_empty() {
            return Ok(Self(read.into()));
        }
        let message = format!("these properties cannot be used: {}", wrong.join("; "));
        Err(fatal(0, message))
    }

    /// What all clients have in common.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().rev().find(|(own, _)| own == name);
        found.map(|(_, value)| value.as_str())
    }

    /// As one kind of client sees it: `prefix` is `consumer.` or `producer.`, what was set under it goes first.
    pub(crate) fn of(&self, prefix: &str, name: &str) -> Option<&str> {
        let own = self
            .0
            .iter()
            .rev()
            .find(|(own, _)| own.strip_prefix(prefix) == Some(name));
        own.map(|(_, value)| value.as_str()).or_else(|| self.get(name))
    }

    pub(crate) fn without(&self, unwanted: impl Fn(&str) -> bool) -> Self {
        Self(self.0.iter().filter(|(name, _)| !unwanted(name)).cloned().collect())
    }

    pub(crate) fn pairs(&self) -> &[(String, String)] {
        &self.0
    }
}

/// Values may be secrets.
impl std::fmt::Debug for Properties {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

type Pairs = Vec<(String, String)>;

fn translated(name: &str, value: &str) -> std::result::Result<Pairs, String> {
    let as_it_is = |name: &str, value: &str| Ok(vec![(name.to_owned(), value.to_owned())]);
    if let Some((_, own)) = RENAMED.iter().find(|(java, _)| *java == name) {
        return as_it_is(own, value);
    }
    match name {
        // One file with both, as Java's PEM stores are.
        "ssl.keystore.location" => Ok(["ssl.certificate.location", "ssl.key.location"]
            .map(|own| (own.to_owned(), value.to_owned()))
            .into()),
        "buffer.memory" => match value.trim().parse::<u64>() {
            Ok(bytes) => as_it_is("queue.buffering.max.kbytes", &bytes.div_ceil(1024).to_string()),
            Err(_) => Err("is no number of bytes".into()),
        },
        // How Java is told not to look at names.
        "ssl.endpoint.identification.algorithm" if value.trim().is_empty() => as_it_is(name, "none"),
        "sasl.jaas.config" => credentials(value),
        "sasl.mechanism" | "sasl.mechanisms" if value.eq_ignore_ascii_case("AWS_MSK_IAM") => Err(format!(
            "AWS_MSK_IAM is spoken by Java only; the same brokers take {TOKENS}"
        )),
        "sasl.mechanisms" => as_it_is("sasl.mechanism", value),
        // Unlike other providers of Java, these restrict the algorithms.
        "ssl.provider" | "security.providers" if value.to_ascii_lowercase().contains("fips") => as_it_is(name, value),
        _ if policy::VERSIONS.contains(&name) => as_it_is(name, value),
        _ if NEEDLESS.contains(&name) => Ok(Vec::new()),
        _ if is_known(name) => as_it_is(name, value),
        _ => Err(match INSTEAD.iter().find(|(java, _)| *java == name) {
            Some((_, instead)) => format!("use {instead}"),
            None => match closest(name) {
                Some(meant) => format!("is not known; did you mean {meant}?"),
                None => "is not known; see librdkafka's list of properties".into(),
            },
        }),
    }
}

/// Options of Java's login module for Kerberos.
const KERBEROS: [(&str, &str); 3] = [
    ("principal", "sasl.kerberos.principal"),
    ("keyTab", "sasl.kerberos.keytab"),
    ("serviceName", "sasl.kerberos.service.name"),
];

fn credentials(jaas: &str) -> std::result::Result<Pairs, String> {
    let login = Login::parse(jaas)?;
    match login.module.as_str() {
        "PlainLoginModule" | "ScramLoginModule" => {
            if login
                .option("tokenauth")
                .is_some_and(|on| on.eq_ignore_ascii_case("true"))
            {
                return Err("delegation tokens (tokenauth) are not supported".into());
            }
            let get = |name| login.option(name).map(str::to_owned);
            match (get("username"), get("password")) {
                (Some(user), Some(password)) => {
                    Ok(vec![("sasl.username".into(), user), ("sasl.password".into(), password)])
                }
                _ => Err("username or password is missing in it".into()),
            }
        }
        "OAuthBearerLoginModule" | "IAMLoginModule" => Err(format!("use {TOKENS}")),
        // Where it is from besides (`useTicketCache` and the like), Kerberos knows itself.
        "Krb5LoginModule" => Ok(KERBEROS
            .into_iter()
            .filter_map(|(option, own)| Some((own.to_owned(), login.option(option)?.to_owned())))
            .collect()),
        _ => {
            Err("its login module is not known; expected PlainLoginModule, ScramLoginModule or Krb5LoginModule".into())
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Properties;

    fn read(pairs: &[(&str, &str)]) -> Result<Properties, String> {
        let pairs: Vec<_> = pairs.iter().map(|&(n, v)| (n.to_owned(), v.to_owned())).collect();
        Properties::read(&pairs).map_err(|error| error.message)
    }

    #[test]
    fn both_families_of_names_mean_the_same() {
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
        .expect("legal");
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
        assert_eq!(java.of("consumer.", "fetch.wait.max.ms"), Some("7"));
        assert_eq!(java.of("producer.", "ssl.ca.location"), Some("/ca.pem"));
        assert_eq!(java.get("ssl.truststore.type"), None);
    }

    #[test]
    fn kerberos_is_understood_as_java_has_it() {
        let jaas = r#"com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true
            keyTab="/etc/ada.keytab" principal="ada@EXAMPLE.COM";"#;
        let read = read(&[("sasl.jaas.config", jaas), ("sasl.kerberos.service.name", "streams")]).expect("legal");
        assert_eq!(read.get("sasl.kerberos.principal"), Some("ada@EXAMPLE.COM"));
        assert_eq!(read.get("sasl.kerberos.keytab"), Some("/etc/ada.keytab"));
        assert_eq!(read.get("sasl.kerberos.service.name"), Some("streams"));
    }

    #[test]
    fn all_unusable_names_are_told_at_once_with_what_to_use_and_without_values() {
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
        fn any_property_is_survived_and_its_value_never_told(name in "[a-z.]{0,30}|sasl.jaas.config|buffer.memory|\\PC{0,9}", value in "canary\\PC{0,20}") {
            if let Err(message) = read(&[(&name, &value)]) {
                prop_assert!(!message.contains("canary"));
            }
        }
    }
}
