//! The TLS versions, cipher suites and key exchange groups that the settings allow.
use rustls::{
    NamedGroup, SupportedCipherSuite, SupportedProtocolVersion,
    crypto::CryptoProvider,
    version::{TLS12, TLS13},
};

use crate::connection::Properties;

pub(crate) const SUITES: &str = "ssl.cipher.suites";
const CURVES: &str = "ssl.curves.list";
const ENABLED: &str = "ssl.enabled.protocols";
const HIGHEST: &str = "ssl.protocol";
/// Java's settings for TLS versions. librdkafka has none.
pub(crate) const VERSIONS: [&str; 2] = [ENABLED, HIGHEST];

/// Splits a list in Java's or OpenSSL's syntax.
pub(crate) fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ':', ' ', '\t', '\n'])
        .filter(|entry| !entry.is_empty())
}

/// Returns whether a cipher list entry is an OpenSSL expression, such as `HIGH` or `!aNULL`, instead of a suite name.
pub(crate) fn is_expression(entry: &str) -> bool {
    entry.starts_with('-') || entry.contains(['!', '+', '@']) || !entry.contains(['-', '_'])
}

/// Returns the name of a restriction that librdkafka cannot enforce, if one is set.
#[cfg(feature = "rdkafka")]
pub(crate) fn unsupported_by_librdkafka(properties: &Properties) -> Option<&'static str> {
    let restricts = |name: &&str| ![&TLS12, &TLS13].iter().all(|version| allows(properties, name, version));
    let suites = list(properties, SUITES).is_some_and(has_iana_names);
    VERSIONS.into_iter().find(restricts).or(suites.then_some(SUITES))
}

fn list<'a>(properties: &'a Properties, name: &str) -> Option<&'a str> {
    properties.get(name).map(str::trim).filter(|list| !list.is_empty())
}

fn list_contains(list: &str, name: &str) -> bool {
    entries(list).any(|entry| entry.eq_ignore_ascii_case(name))
}

fn has_iana_names(list: &str) -> bool {
    list.contains('_')
}

fn allows(properties: &Properties, name: &str, version: &SupportedProtocolVersion) -> bool {
    let Some(list) = list(properties, name) else {
        return true;
    };
    // As in Java, ssl.protocol names the highest version.
    let any = name == HIGHEST
        && ["TLS", "SSL", "Default", "TLSv1.3"]
            .iter()
            .any(|word| list_contains(list, word));
    any || list_contains(list, if *version == TLS13 { "TLSv1.3" } else { "TLSv1.2" })
}

/// Removes from the provider what the settings do not allow, and returns the versions that remain.
///
/// # Errors
/// A message with the setting that leaves nothing to negotiate.
pub(super) fn restrict(
    provider: &mut CryptoProvider,
    properties: &Properties,
) -> Result<Vec<&'static SupportedProtocolVersion>, String> {
    let suites = &mut provider.cipher_suites;
    if let Some(list) = list(properties, SUITES) {
        let listed = |suite: &SupportedCipherSuite| {
            list_contains(list, &iana_name(suite)) || list_contains(list, &openssl_name(suite))
        };
        if !suites.iter().any(listed) {
            let supported: Vec<_> = suites.iter().map(iana_name).collect();
            return Err(format!(
                "{SUITES} lists none of the supported suites: {}",
                supported.join(", ")
            ));
        }
        // As in librdkafka, a list of OpenSSL names does not restrict TLS 1.3.
        suites.retain(|suite| listed(suite) || suite.tls13().is_some() && !has_iana_names(list));
    }
    for name in VERSIONS {
        suites.retain(|suite| allows(properties, name, suite.version()));
        if suites.is_empty() {
            return Err(format!(
                "{name} leaves no usable TLS version: expected TLSv1.2 or TLSv1.3, allowed by the other ssl.* settings too"
            ));
        }
    }
    if let Some(list) = list(properties, CURVES) {
        provider.kx_groups.retain(|group| match group.name() {
            NamedGroup::secp256r1 if list_contains(list, "P-256") || list_contains(list, "prime256v1") => true,
            NamedGroup::secp384r1 if list_contains(list, "P-384") => true,
            NamedGroup::secp521r1 if list_contains(list, "P-521") => true,
            other => list_contains(list, &format!("{other:?}")),
        });
        if provider.kx_groups.is_empty() {
            return Err(format!(
                "{CURVES} lists no supported curve, such as X25519, P-256 or P-384"
            ));
        }
    }
    let mut versions = vec![&TLS13, &TLS12];
    versions.retain(|version| provider.cipher_suites.iter().any(|suite| suite.version() == *version));
    Ok(versions)
}

fn iana_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

fn openssl_name(suite: &SupportedCipherSuite) -> String {
    let changes = [
        ("TLS_", ""),
        ("WITH_", ""),
        ("AES_", "AES"),
        ("POLY1305_SHA256", "POLY1305"),
        ("_", "-"),
    ];
    match suite.tls13() {
        Some(_) => iana_name(suite),
        None => changes
            .iter()
            .fold(iana_name(suite), |name, (from, to)| name.replace(from, to)),
    }
}
