//! Schema registry settings from files and the environment. `millstream-schemas` validates and applies them.
use super::StreamsConfig;

const PREFIX: &str = "schema.registry.";

/// The settings that Confluent's clients also accept without the prefix.
const UNPREFIXED: &str = "auto.register.schemas avro.remove.java.properties basic.auth.credentials.source \
    basic.auth.user.info bearer.auth.client.id bearer.auth.client.secret bearer.auth.credentials.source \
    bearer.auth.identity.pool.id bearer.auth.issuer.endpoint.url bearer.auth.logical.cluster bearer.auth.scope \
    bearer.auth.token context.name.strategy json.fail.invalid.schema key.schema.id.serializer \
    key.subject.name.strategy normalize.schemas reference.subject.name.strategy rule.actions rule.executors \
    skip.known.types subject.name.strategy use.latest.version use.latest.with.metadata use.schema.guid use.schema.id \
    value.schema.id.serializer value.subject.name.strategy";

fn dotted(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '-'], ".")
}

pub(super) fn is_setting(name: &str) -> bool {
    let name = dotted(name);
    name.starts_with(PREFIX) || UNPREFIXED.split(' ').any(|known| known == name)
}

/// Sets a registry setting, replacing an earlier value. Registry settings have no effect unless the application calls
/// `SchemaRegistry::from_config`. To warn of that only once, a warning is returned only for the URL.
pub(super) fn set(config: &mut StreamsConfig, name: &str, value: &str) -> Option<String> {
    let name = dotted(name);
    let unprefixed = name.trim_start_matches(PREFIX);
    let note =
        (unprefixed == "url").then(|| "applies only to `SchemaRegistry::from_config` of millstream-schemas".into());
    config
        .registry
        .retain(|(known, _)| known.trim_start_matches(PREFIX) != unprefixed);
    config.registry.push((name, value.to_owned()));
    note
}

impl StreamsConfig {
    /// Returns the settings for `SchemaRegistry::from_config`, including secrets.
    #[doc(hidden)]
    pub fn schema_registry_properties(&self) -> impl Iterator<Item = (&str, &str)> {
        self.registry.iter().map(|(name, value)| (&**name, &**value))
    }
}
