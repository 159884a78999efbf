//! Per-group settings that override the cluster's.
use std::collections::BTreeMap;

use millstream_cluster::{Result, internal::codes::INVALID_CONFIG};

use super::Groups;
use crate::{config::MemoryClusterConfig, errors::ToError};

/// The overrides of each group, by group ID.
pub(super) type GroupConfigs = BTreeMap<String, Overrides>;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Overrides {
    standby_replicas: Option<usize>,
    session_timeout_ms: Option<i64>,
}

impl Groups {
    /// Changes some settings of a group, which need not exist.
    pub(crate) fn configure(&mut self, group: &str, configs: &[(String, String)]) -> Result<()> {
        let mut overrides = self.configs.get(group).copied().unwrap_or_default();
        for (name, value) in configs {
            let invalid_value = |_| INVALID_CONFIG.error(format!("Invalid value {value} for configuration {name}."));
            match name.as_str() {
                "streams.num.standby.replicas" => {
                    overrides.standby_replicas = Some(value.parse().map_err(invalid_value)?);
                }
                "streams.session.timeout.ms" => {
                    overrides.session_timeout_ms = Some(value.parse().map_err(invalid_value)?)
                }
                _ => return Err(INVALID_CONFIG.error(format!("Unknown group config name: {name}"))),
            }
        }
        self.configs.insert(group.to_owned(), overrides);
        Ok(())
    }

    pub(super) fn effective_config(&self, group: &str, cluster: &MemoryClusterConfig) -> MemoryClusterConfig {
        let mut config = cluster.clone();
        if let Some(overrides) = self.configs.get(group) {
            config.num_standby_replicas = overrides.standby_replicas.unwrap_or(config.num_standby_replicas);
            config.session_timeout_ms = overrides.session_timeout_ms.unwrap_or(config.session_timeout_ms);
        }
        config
    }
}
