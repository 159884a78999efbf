//! Kafka client properties, and the redaction of secret ones.

use std::fmt;

/// A Kafka client property. `Debug` hides its value unless it is known not to be secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Property {
    /// The librdkafka property name.
    pub key: String,
    /// The property value.
    pub value: String,
}

impl fmt::Debug for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if is_secret(&self.key) {
            write!(f, "{}=<redacted>", self.key)
        } else {
            write!(f, "{}={}", self.key, self.value)
        }
    }
}

/// Returns whether a property may be secret. This errs on the safe side, with a superset of librdkafka's sensitive
/// properties.
pub(crate) fn is_secret(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    [
        "password",
        "secret",
        "token",
        "jaas",
        "username",
        "oauthbearer",
        "sasl.aws.",
        ".pem",
        "ssl.key",
        "ssl.ca",
        "ssl.certificate",
        "keystore",
        "assertion",
        "private",
    ]
    .iter()
    .any(|part| key.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_do_not_appear_in_debug() {
        for key in [
            "sasl.password",
            "ssl.key.pem",
            "sasl.username",
            "sasl.oauthbearer.config",
            "ssl.ca.pem",
            "ssl.keystore.password",
        ] {
            let p = Property {
                key: key.into(),
                value: "canary".into(),
            };
            assert!(!format!("{p:?}").contains("canary"), "{key}");
        }
        let open = Property {
            key: "security.protocol".into(),
            value: "SASL_SSL".into(),
        };
        assert_eq!(format!("{open:?}"), "security.protocol=SASL_SSL");
    }
}
