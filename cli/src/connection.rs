//! Cluster connection settings. Flags override the environment, which overrides the configuration file.
use std::path::PathBuf;

use clap::Args;
use millstream::{cluster::kafka::KafkaCluster, config::StreamsConfig};

use crate::failure::{Exit, Failure, Result};

const ENV_PREFIX: &str = "MILLSTREAM_";

/// Connection settings, the same as an application's.
#[derive(Args, Clone, Default)]
pub(crate) struct Connection {
    /// Bootstrap servers [environment: MILLSTREAM_BOOTSTRAP_SERVERS].
    #[arg(long, global = true, value_name = "HOST:PORT,...")]
    pub(crate) bootstrap: Option<String>,
    /// A connection property, by its Millstream or Kafka client name; may be repeated.
    #[arg(long = "property", global = true, value_name = "KEY=VALUE")]
    pub(crate) property: Vec<String>,
    /// The application's configuration file (Java properties or TOML); use it for secrets.
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) properties: Option<PathBuf>,
}

impl Connection {
    pub(crate) fn open(&self) -> Result<(KafkaCluster, StreamsConfig)> {
        let config = self.config()?;
        Ok((cluster(&config)?, config))
    }

    pub(crate) fn config(&self) -> Result<StreamsConfig> {
        let usage_error = |error: millstream::error::Error| Failure::new(Exit::Usage, error.to_string());
        let mut config = match &self.properties {
            Some(path) => StreamsConfig::from_file(path).map_err(usage_error)?,
            None => StreamsConfig::new(""),
        };
        config = config.read_env(ENV_PREFIX).map_err(usage_error)?;
        for property in &self.property {
            let (key, value) = split_property(property)?;
            config = config.property(key, value);
        }
        if let Some(servers) = &self.bootstrap {
            config = config.bootstrap_servers(servers);
        }
        Ok(config)
    }
}

fn cluster(config: &StreamsConfig) -> Result<KafkaCluster> {
    config.cluster().map_err(|error| {
        let advice = "set the connection with --bootstrap HOST:PORT, --property KEY=VALUE or --properties FILE";
        Failure::new(Exit::Usage, format!("{error}; {advice}"))
    })
}

/// Splits `KEY=VALUE`. The error never quotes the input, which may be a password.
fn split_property(text: &str) -> Result<(&str, &str)> {
    let usage_error = |why| Failure::new(Exit::Usage, format!("one --property {why}"));
    let (key, value) = text
        .split_once('=')
        .ok_or_else(|| usage_error("is not of the form key=value"))?;
    match key.trim() {
        "" => Err(usage_error("has no key before the `=`")),
        key => Ok((key, value.trim())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_never_quote_a_value() {
        assert_eq!(split_property("sasl.password = a=b "), Ok(("sasl.password", "a=b")));
        for secret in ["secret", "=secret"] {
            let failure = split_property(secret).unwrap_err();
            assert!(!failure.message.contains("secret"), "{failure}");
        }
    }

    #[test]
    fn application_config_file_supplies_connection_settings() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("shop.properties");
        std::fs::write(
            &path,
            "application.id=shop\nbootstrap.servers=127.0.0.1:1\nnum.stream.threads=4\n",
        )
        .unwrap();
        let with_file = |properties: Option<PathBuf>| Connection {
            properties,
            ..Connection::default()
        };
        assert!(with_file(Some(path)).open().is_ok());
        let failure = with_file(Some(folder.path().join("missing"))).open().err().unwrap();
        assert!(
            failure.exit == Exit::Usage && failure.message.contains("missing"),
            "{failure}"
        );
    }
}
