//! Rejects security settings that would not hold on every connection.
//!
//! Group and admin requests always use the native client, even if librdkafka carries the records. A restriction that
//! only librdkafka can enforce would leave those connections unrestricted.
use millstream_cluster::Result;

use super::{Properties, errors::fatal, name_with_aliases, reserved::unprefixed_name, tls::policy};

/// Name prefixes that show the intent to use TLS.
const TLS_PREFIXES: [&str; 9] = [
    "ssl.ca.",
    "ssl.certificate.",
    "ssl.key.location",
    "ssl.key.pem",
    "ssl.crl.",
    "ssl.cipher.",
    "ssl.curves.",
    "ssl.sigalgs.",
    "ssl.enabled.",
];
/// Names that show the intent to use SASL.
const SASL_CREDENTIALS: [&str; 5] = [
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.username",
    "sasl.password",
    "sasl.kerberos.principal",
    "sasl.kerberos.keytab",
];
const PROVIDER: &str = "install a provider with `rustls::crypto::CryptoProvider::install_default`";
/// Settings that rustls cannot enforce, as `(name, values that are accepted anyway, advice for the error message)`.
const UNSUPPORTED: [(&str, &[&str], &str); 7] = [
    ("ssl.sigalgs.list", &[], PROVIDER),
    ("ssl.providers", &["default", "legacy", "base"], PROVIDER),
    ("ssl.provider", &[], PROVIDER),
    ("security.providers", &[], PROVIDER),
    ("ssl.engine.location", &[], PROVIDER),
    ("ssl.engine.id", &["dynamic"], PROVIDER),
    ("ssl.ca.certificate.stores", &["Root"], "set ssl.ca.location"),
];

/// Whether a property, named without its prefix, concerns encryption or authentication.
pub fn is_security(name: &str) -> bool {
    let name = name.strip_prefix("enable.").unwrap_or(name);
    starts_with_any(name, &["security.", "ssl.", "sasl.", "https.ca."])
}

/// Whether a property is a credential with a `consumer.` or `producer.` prefix. Only librdkafka supports those.
pub(crate) fn is_prefixed_credential(name: &str) -> bool {
    let unprefixed = unprefixed_name(name);
    unprefixed != name
        && (SASL_CREDENTIALS.contains(&unprefixed) || starts_with_any(unprefixed, &["ssl.certificate.", "ssl.key."]))
}

fn starts_with_any(name: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| name.starts_with(start))
}

/// Rejects security settings that would have no effect, or would not apply to every connection.
///
/// # Errors
/// `Fatal`, with the name of every such setting and without values.
pub(super) fn check(bootstrap: &str, properties: &Properties, encrypted: bool, authenticated: bool) -> Result<()> {
    let mut problems = Vec::new();
    if !encrypted && bootstrap.to_ascii_uppercase().contains("SSL://") {
        problems.push(
            "the scheme of a bootstrap server does not enable TLS: set security.protocol to SSL or SASL_SSL".into(),
        );
    }
    let mut names: Vec<&str> = properties.pairs().iter().map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    for name in names.into_iter().filter(|name| is_security(unprefixed_name(name))) {
        let (value, shown) = (properties.get(name).unwrap_or_default(), name_with_java_source(name));
        if name != unprefixed_name(name) {
            if !repeats_common_value(properties, unprefixed_name(name), value) {
                problems.push(format!(
                    "{shown} would apply to some connections only: set it without the prefix"
                ));
            }
            continue;
        }
        let unused =
            !encrypted && starts_with_any(name, &TLS_PREFIXES) || !authenticated && SASL_CREDENTIALS.contains(&name);
        if unused && !value.trim().is_empty() && properties.get("security.protocol").is_none() {
            problems.push(format!(
                "{shown} has no effect because security.protocol is not set: set it"
            ));
        }
        if name == policy::SUITES && policy::entries(value).any(policy::is_expression) {
            problems.push(format!(
                "an OpenSSL expression in {name} is understood by Client::Rdkafka only, and would not apply to group and \
                 admin connections: list the suites by name"
            ));
        }
        if let Some((_, harmless, instead)) = UNSUPPORTED.iter().find(|(known, ..)| encrypted && *known == name)
            && !policy::entries(value).all(|entry| harmless.contains(&entry))
        {
            problems.push(format!(
                "{name} cannot be enforced on every connection: remove it, and {instead}"
            ));
        }
    }
    match problems.is_empty() {
        true => Ok(()),
        false => Err(fatal(0, format!("invalid security settings: {}", problems.join("; ")))),
    }
}

/// Warns of security settings that the TLS and SASL setup did not read. They are not errors, because one file often
/// serves several environments that differ only in the protocol or mechanism.
pub(super) fn warn_of_unused(properties: &Properties) {
    for name in properties.unused_names().into_iter().filter(|name| is_security(name)) {
        let shown = name_with_java_source(name);
        tracing::warn!("{shown} has no effect with this security.protocol and the other security settings");
    }
}

fn repeats_common_value(properties: &Properties, name: &str, value: &str) -> bool {
    let default = match name {
        "security.protocol" => "PLAINTEXT",
        "sasl.mechanism" => "",
        "ssl.endpoint.identification.algorithm" => "https",
        "enable.ssl.certificate.verification" => "true",
        _ => return properties.get(name).unwrap_or_default() == value,
    };
    properties
        .get(name)
        .unwrap_or(default)
        .trim()
        .eq_ignore_ascii_case(value.trim())
}

/// Formats a translated name together with the Java property that it may have come from.
pub(super) fn name_with_java_source(name: &str) -> String {
    let unprefixed = unprefixed_name(name);
    let prefix = name.strip_suffix(unprefixed).unwrap_or_default();
    match unprefixed {
        "ssl.certificate.location" | "ssl.key.location" => format!("{name} ({prefix}ssl.keystore.location)"),
        _ if SASL_CREDENTIALS.contains(&unprefixed) => format!("{name} ({prefix}sasl.jaas.config)"),
        _ => format!(
            "{prefix}{}",
            name_with_aliases(unprefixed).replace('(', &format!("({prefix}"))
        ),
    }
}
