//! Chooses between the streams and the classic group protocol if `group_protocol` is not set.
//!
//! An existing group keeps its protocol even while it is empty, so neither a broker upgrade nor an outage changes it. A
//! new group uses the streams protocol if the brokers support it, unless it is that of a service. The group coordinator
//! supplies both facts, so instances that start together make the same choice.

use std::{sync::Arc, time::Duration};

use crate::{
    cluster::{self, Cluster, ErrorClass, GroupKind, codes::UNSUPPORTED_VERSION},
    config::{GroupProtocol, StreamsConfig},
    error::{Error, ErrorKind, Result},
    runtime::startup::steps::Timer,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const BACKOFF: Duration = Duration::from_millis(200);

pub(crate) struct ProtocolChoice {
    pub(crate) protocol: GroupProtocol,
    reason: &'static str,
}

impl ProtocolChoice {
    /// Chooses a protocol. Requests that fail with a retriable error are repeated until `timeout` has passed.
    pub(crate) async fn new(
        timer: &Timer,
        cluster: &dyn Cluster,
        config: &StreamsConfig,
        timeout: Duration,
    ) -> Result<Self> {
        if let Some(protocol) = config.group.protocol {
            let reason = "group_protocol is set";
            return Ok(Self { protocol, reason });
        }
        let deadline = timer.now().elapsed + timeout;
        loop {
            let in_time = timer.now().elapsed < deadline;
            match look_up(cluster, config) {
                Err(error) if error.class != ErrorClass::Fatal && in_time => timer.pause(BACKOFF).await,
                Err(error) if error.code == UNSUPPORTED_VERSION => return Ok(UNKNOWN),
                found => return Ok(found?),
            }
        }
    }

    /// Returns the settings with this protocol, if it supports them and the topology.
    pub(crate) fn configure(&self, config: &StreamsConfig, has_patterns: bool) -> Result<Arc<StreamsConfig>> {
        let config = config.clone().group_protocol(self.protocol);
        config.validate_for_given_cluster()?;
        if has_patterns && !config.group.is_classic() {
            let message = "a source reads topics by a pattern, which streams groups do not support: choose \
                group_protocol(GroupProtocol::Classic), or name the topics";
            return Err(Error::new(ErrorKind::Topology, message));
        }
        Ok(Arc::new(config))
    }

    pub(crate) fn log(&self, config: &StreamsConfig) {
        let (group, settings) = (&config.application_id, &config.group);
        tracing::info!(group, protocol = ?self.protocol, "joining with this protocol because {}", self.reason);
        if settings.is_service && !settings.is_classic() && settings.session_timeout.is_none() {
            tracing::warn!(
                group,
                "if an instance dies, requests wait for the session timeout of the streams group, 45 s by default: \
                 lower group.streams.min.session.timeout.ms on the brokers and set session_timeout, or stop all \
                 instances and choose GroupProtocol::Classic"
            );
        }
    }
}

const UNKNOWN: ProtocolChoice = ProtocolChoice {
    protocol: GroupProtocol::Streams,
    reason: "the cluster does not describe its groups",
};

fn look_up(cluster: &dyn Cluster, config: &StreamsConfig) -> cluster::Result<ProtocolChoice> {
    let group = &config.application_id;
    // Use a new connection, because a broker reports its features only when a connection opens.
    let Some(mut groups) = cluster.group_admin(&format!("{group}-start"))? else {
        return Ok(UNKNOWN);
    };
    let (protocol, reason) = match groups.protocol(group, REQUEST_TIMEOUT)? {
        Some(GroupKind::Streams) => (GroupProtocol::Streams, "the existing group uses it"),
        Some(_) => (GroupProtocol::Classic, "the existing group uses it"),
        None if config.group.is_service => (GroupProtocol::Classic, "it allows a short session timeout"),
        None => match groups.describe(group, REQUEST_TIMEOUT) {
            Ok(_) => (GroupProtocol::Streams, "the cluster has streams groups"),
            Err(error) if error.code == UNSUPPORTED_VERSION => {
                (GroupProtocol::Classic, "the cluster has no streams groups")
            }
            Err(error) => return Err(error),
        },
    };
    Ok(ProtocolChoice { protocol, reason })
}
