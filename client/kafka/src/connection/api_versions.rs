//! The API versions and finalized features that a broker reports.
use std::collections::HashMap;

use kafka_protocol::messages::{ApiKey, ApiVersionsResponse};
use millstream_cluster::{Result, internal::codes::UNSUPPORTED_VERSION};

use super::errors::fatal;

#[derive(Clone, Debug, Default)]
pub(crate) struct ApiVersions {
    versions: HashMap<i16, (i16, i16)>,
    /// The level of each finalized feature, or `None` if the broker does not know them yet.
    finalized_features: Option<HashMap<String, i16>>,
}

impl ApiVersions {
    pub(super) fn from_response(response: ApiVersionsResponse) -> Self {
        let versions = response
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect();
        let features = response
            .finalized_features
            .iter()
            .map(|f| (f.name.to_string(), f.max_version_level))
            .collect();
        Self {
            versions,
            finalized_features: (response.finalized_features_epoch >= 0).then_some(features),
        }
    }

    /// Returns the highest version of an API that both sides support. `ours` is the client's `(min, max)` version.
    pub(crate) fn version(&self, key: i16, ours: (i16, i16)) -> Option<i16> {
        let broker_range = self.versions.get(&key)?;
        let version = ours.1.min(broker_range.1);
        (version >= ours.0 && version >= broker_range.0).then_some(version)
    }

    /// Like [`Self::version`], with an error that names the API and both ranges.
    pub(crate) fn require(&self, key: i16, ours: (i16, i16), address: &str) -> Result<i16> {
        self.version(key, ours).ok_or_else(|| {
            let api = ApiKey::try_from(key).map_or_else(|_| key.to_string(), |api| format!("{api:?}"));
            let range = |(min, max): (i16, i16)| format!("{min} to {max}");
            let broker_range = self.versions.get(&key).copied().map_or_else(|| "none".into(), range);
            let message = format!(
                "no common version of the {api} API (UNSUPPORTED_VERSION): the broker at {address} supports {broker_range}, \
                 and this client {}",
                range(ours)
            );
            fatal(UNSUPPORTED_VERSION, message)
        })
    }

    /// Returns whether the feature is finalized at `level` or above. Assumes so if the broker reported no features.
    pub(crate) fn has_feature(&self, name: &str, level: i16) -> bool {
        self.finalized_features
            .as_ref()
            .is_none_or(|features| features.get(name).is_some_and(|&l| l >= level))
    }

    /// Returns the finalized level of a feature, or `None` if it is not finalized or the broker does not know.
    pub(crate) fn finalized_level(&self, name: &str) -> Option<i16> {
        self.finalized_features.as_ref()?.get(name).copied()
    }
}
