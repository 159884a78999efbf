//! Chooses between the streams and the classic group protocol if `group_protocol` is not set.
//!
//! An existing group keeps its protocol even while it is empty, so neither a broker upgrade nor an outage changes it. A
//! new group uses the streams protocol if the brokers support it, unless its topology is exact. The group coordinator
//! supplies all these facts, so instances that start together make the same choice.

use std::{sync::Arc, time::Duration};

use crate::{
    cluster::{self, Cluster, ErrorClass, GroupAdmin, GroupKind, internal::codes::UNSUPPORTED_VERSION},
    config::{GroupProtocol, StreamsConfig},
    error::{Error, ErrorKind, Result},
    runtime::{
        io::{retry::AUTHORIZATION_ERRORS, start_metadata},
        shared::topology::backup_group,
        startup::steps::Timer,
    },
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
        if settings.is_exact && !settings.is_classic() {
            tracing::warn!(
                group,
                "a streams group moves tasks without a warm-up, so all output stops while a moved task is restored, \
                 and after a crash also for the group's session timeout, 45 s by default. To avoid that, stop all \
                 instances and start them with group_protocol(GroupProtocol::Classic); offsets and state are kept"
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
    let mut groups = cluster.group_admin(&format!("{group}-start"))?;
    let (protocol, reason) = match groups.protocol(group, REQUEST_TIMEOUT)? {
        Some(GroupKind::Streams) => (GroupProtocol::Streams, "the existing group uses it"),
        Some(_) => (GroupProtocol::Classic, "the existing group uses it"),
        None if config.group.is_service || config.group.is_exact && !is_being_recreated(groups.as_mut(), config)? => (
            GroupProtocol::Classic,
            "it warms tasks up and allows a short session timeout",
        ),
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

/// Returns whether a group that no member has joined replaces a streams group, as after a change of the topology.
///
/// The offsets are then in the backup group or already back in the group, so they are read in that order. A new
/// application has at most a start offset, unless its state has moved from another application.
fn is_being_recreated(groups: &mut dyn GroupAdmin, config: &StreamsConfig) -> cluster::Result<bool> {
    let has_backup = match groups.committed(&backup_group(config), REQUEST_TIMEOUT) {
        Err(error) if AUTHORIZATION_ERRORS.contains(&error.code) => false,
        offsets => !offsets?.is_empty(),
    };
    let offsets = groups.committed(&config.application_id, REQUEST_TIMEOUT)?;
    let has_run = offsets
        .iter()
        .any(|offset| !offset.metadata.is_empty() && offset.metadata != start_metadata());
    Ok(has_backup || config.move_state_from.is_none() && has_run)
}
