//! Builds the heartbeat requests that join, stay in and leave a streams group.
use super::MemberConfig;
use crate::cluster::internal::{HeartbeatRequest, TaskLists};

pub(super) const JOIN: i32 = 0;
const LEAVE: i32 = -1;
/// The endpoint epoch for which the broker always returns the endpoints.
const NO_ENDPOINTS_YET: i32 = -1;

/// Builds a join request. The broker requires its task lists to be empty, not null.
pub(super) fn join(config: &MemberConfig) -> HeartbeatRequest {
    HeartbeatRequest {
        member_id: config.member_id.clone(),
        member_epoch: JOIN,
        endpoint_epoch: NO_ENDPOINTS_YET,
        rebalance_timeout_ms: config.rebalance_timeout_ms,
        topology: Some(config.topology.clone()),
        owned: Some(TaskLists::default()),
        process_id: Some(config.process_id.clone()),
        user_endpoint: config.user_endpoint.clone(),
        client_tags: Some(config.client_tags.clone()),
        shutdown_application: false,
    }
}

/// Builds a regular heartbeat, which optionally reports the owned tasks.
pub(super) fn heartbeat(
    config: &MemberConfig,
    epoch: i32,
    endpoint_epoch: i32,
    owned: Option<TaskLists>,
) -> HeartbeatRequest {
    HeartbeatRequest {
        member_id: config.member_id.clone(),
        member_epoch: epoch,
        endpoint_epoch,
        rebalance_timeout_ms: -1,
        owned,
        ..HeartbeatRequest::default()
    }
}

pub(super) fn leave(config: &MemberConfig, endpoint_epoch: i32) -> HeartbeatRequest {
    heartbeat(config, LEAVE, endpoint_epoch, None)
}
