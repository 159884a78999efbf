//! Builds the JoinGroup, SyncGroup, Heartbeat and LeaveGroup requests of a classic group, and interprets their
//! responses.
use bytes::Bytes;
use kafka_protocol::{
    messages::{
        GroupId, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
        LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse, join_group_request::JoinGroupRequestProtocol,
        leave_group_request::MemberIdentity, sync_group_request::SyncGroupRequestAssignment,
    },
    protocol::StrBytes,
};
use millstream_cluster::{
    Result,
    internal::{
        classic::{ClassicIdentity, ClassicResponse, JoinGroup, JoinedGroup, JoinedMember, SyncGroup},
        codes::MEMBER_ID_REQUIRED,
    },
};

use crate::{
    pool::errors::{Call, broker_error},
    protocol::text,
};

// The lowest and highest version of each request. The lowest is the first version that has `group.instance.id`.
pub(crate) const JOIN: (i16, i16) = (5, 9);
pub(crate) const SYNC: (i16, i16) = (3, 5);
pub(crate) const HEARTBEAT: (i16, i16) = (3, 4);
pub(crate) const LEAVE: (i16, i16) = (3, 5);

/// Brokers parse the subscriptions of this protocol type, and retain the offsets of subscribed topics.
const PROTOCOL_TYPE: &str = "consumer";

fn group(group_id: &str) -> GroupId {
    GroupId(text(group_id))
}

fn instance(identity: &ClassicIdentity) -> Option<StrBytes> {
    identity.instance_id.as_deref().map(text)
}

/// Returns the name of a member for error messages.
fn name(identity: &ClassicIdentity) -> &str {
    match &identity.instance_id {
        Some(id) => id,
        None => &identity.member_id,
    }
}

fn check(code: i16, what: impl FnOnce() -> String) -> Result<()> {
    match code {
        0 => Ok(()),
        code => Err(broker_error(Call::Membership, code, &what(), None)),
    }
}

pub(crate) fn join_request(group_id: &str, join: &JoinGroup) -> JoinGroupRequest {
    let protocols = join.protocols.iter().map(|(name, subscription)| {
        JoinGroupRequestProtocol::default()
            .with_name(text(name))
            .with_metadata(Bytes::copy_from_slice(subscription))
    });
    JoinGroupRequest::default()
        .with_group_id(group(group_id))
        .with_session_timeout_ms(join.session_timeout_ms)
        .with_rebalance_timeout_ms(join.rebalance_timeout_ms)
        .with_member_id(text(&join.identity.member_id))
        .with_group_instance_id(instance(&join.identity))
        .with_protocol_type(text(PROTOCOL_TYPE))
        .with_protocols(protocols.collect())
}

pub(crate) fn join_response(group_id: &str, join: &JoinGroup, response: JoinGroupResponse) -> Result<ClassicResponse> {
    if i32::from(response.error_code) == MEMBER_ID_REQUIRED {
        return Ok(ClassicResponse::Named(response.member_id.to_string()));
    }
    check(response.error_code, || {
        let timeout = join.session_timeout_ms;
        let as_member = match name(&join.identity) {
            "" => String::new(),
            name => format!(" as {name}"),
        };
        format!("joining group {group_id}{as_member} with a session timeout of {timeout} ms")
    })?;
    let members = response.members.into_iter().map(|member| JoinedMember {
        member_id: member.member_id.to_string(),
        instance_id: member.group_instance_id.map(|id| id.to_string()),
        subscription: member.metadata.to_vec(),
    });
    Ok(ClassicResponse::Joined(JoinedGroup {
        generation: response.generation_id,
        protocol: response.protocol_name.unwrap_or_default().to_string(),
        leader: response.leader.to_string(),
        member_id: response.member_id.to_string(),
        members: members.collect(),
        skip_assignment: response.skip_assignment,
    }))
}

pub(crate) fn sync_request(group_id: &str, sync: &SyncGroup) -> SyncGroupRequest {
    let assignments = sync.assignments.iter().map(|(member, assignment)| {
        SyncGroupRequestAssignment::default()
            .with_member_id(text(member))
            .with_assignment(Bytes::copy_from_slice(assignment))
    });
    SyncGroupRequest::default()
        .with_group_id(group(group_id))
        .with_generation_id(sync.identity.generation)
        .with_member_id(text(&sync.identity.member_id))
        .with_group_instance_id(instance(&sync.identity))
        .with_protocol_type(Some(text(PROTOCOL_TYPE)))
        .with_protocol_name(Some(text(&sync.protocol)))
        .with_assignments(assignments.collect())
}

pub(crate) fn sync_response(group_id: &str, sync: &SyncGroup, response: &SyncGroupResponse) -> Result<ClassicResponse> {
    check(response.error_code, || {
        let member = name(&sync.identity);
        format!("fetching the assignment of member {member} of group {group_id}")
    })?;
    Ok(ClassicResponse::Synced(response.assignment.to_vec()))
}

pub(crate) fn heartbeat_request(group_id: &str, identity: &ClassicIdentity) -> HeartbeatRequest {
    HeartbeatRequest::default()
        .with_group_id(group(group_id))
        .with_generation_id(identity.generation)
        .with_member_id(text(&identity.member_id))
        .with_group_instance_id(instance(identity))
}

pub(crate) fn heartbeat_response(
    group_id: &str,
    identity: &ClassicIdentity,
    response: &HeartbeatResponse,
) -> Result<ClassicResponse> {
    check(response.error_code, || {
        format!("heartbeat of member {} of group {group_id}", name(identity))
    })?;
    Ok(ClassicResponse::Beaten)
}

pub(crate) fn leave_request(group_id: &str, identity: &ClassicIdentity) -> LeaveGroupRequest {
    let member = MemberIdentity::default()
        .with_member_id(text(&identity.member_id))
        .with_group_instance_id(instance(identity));
    LeaveGroupRequest::default()
        .with_group_id(group(group_id))
        .with_members(vec![member])
}

pub(crate) fn leave_response(
    group_id: &str,
    identity: &ClassicIdentity,
    response: &LeaveGroupResponse,
) -> Result<ClassicResponse> {
    // Check the top-level error code, then that of the only member.
    let codes = [response.error_code]
        .into_iter()
        .chain(response.members.iter().map(|member| member.error_code));
    for code in codes {
        check(code, || format!("member {} leaving group {group_id}", name(identity)))?;
    }
    Ok(ClassicResponse::Left)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{
        join_group_response::JoinGroupResponseMember, leave_group_response::MemberResponse,
    };

    use super::*;
    use crate::tests::round_trip;

    fn identity() -> ClassicIdentity {
        ClassicIdentity {
            member_id: "m".into(),
            instance_id: Some("i".into()),
            generation: 3,
        }
    }

    #[test]
    fn join_round_trips_in_each_version() {
        let join = JoinGroup {
            identity: identity(),
            session_timeout_ms: 1,
            rebalance_timeout_ms: 2,
            protocols: vec![("p".into(), b"subscription".to_vec()), ("q".into(), Vec::new())],
        };
        let request = join_request("g", &join);
        let member = JoinGroupResponseMember::default()
            .with_member_id(text("m"))
            .with_group_instance_id(Some(text("i")))
            .with_metadata(Bytes::from_static(b"subscription"));
        let response = JoinGroupResponse::default()
            .with_generation_id(4)
            .with_protocol_name(Some(text("p")))
            .with_leader(text("m"))
            .with_member_id(text("m"))
            .with_members(vec![member]);
        for version in JOIN.0..=JOIN.1 {
            assert_eq!(round_trip(&request, version), request, "{version}");
            let skips = version >= 9;
            let expected = JoinedGroup {
                generation: 4,
                protocol: "p".into(),
                leader: "m".into(),
                member_id: "m".into(),
                members: vec![JoinedMember {
                    member_id: "m".into(),
                    instance_id: Some("i".into()),
                    subscription: b"subscription".to_vec(),
                }],
                skip_assignment: skips,
            };
            let response = round_trip(&response.clone().with_skip_assignment(skips), version);
            let read = join_response("g", &join, response).unwrap();
            assert_eq!(read, ClassicResponse::Joined(expected), "{version}");
            let member_id_required = JoinGroupResponse::default()
                .with_error_code(79)
                .with_member_id(text("new"));
            let read = join_response("g", &join, round_trip(&member_id_required, version)).unwrap();
            assert_eq!(read, ClassicResponse::Named("new".into()));
        }
        let full = join_response("g", &join, JoinGroupResponse::default().with_error_code(81)).unwrap_err();
        assert!(
            full.message.contains("joining group g as i") && full.message.contains("group.max.size"),
            "{full}"
        );
        let refused = join_response("g", &join, JoinGroupResponse::default().with_error_code(30)).unwrap_err();
        assert!(refused.message.contains("READ on the group"), "{refused}");
    }

    #[test]
    fn sync_heartbeat_and_leave_round_trip_in_each_version() {
        let sync = SyncGroup {
            identity: identity(),
            protocol: "p".into(),
            assignments: vec![("m".into(), b"tasks".to_vec())],
        };
        for version in SYNC.0..=SYNC.1 {
            let request = round_trip(&sync_request("g", &sync), version);
            assert_eq!(
                (request.generation_id, &*request.member_id, request.assignments.len()),
                (3, "m", 1)
            );
            assert_eq!(request.protocol_name.as_deref(), (version >= 5).then_some("p"));
            let response = SyncGroupResponse::default().with_assignment(Bytes::from_static(b"tasks"));
            let read = sync_response("g", &sync, &round_trip(&response, version)).unwrap();
            assert_eq!(read, ClassicResponse::Synced(b"tasks".to_vec()));
        }
        for version in HEARTBEAT.0..=HEARTBEAT.1 {
            let request = heartbeat_request("g", &identity());
            assert_eq!(round_trip(&request, version), request);
        }
        for version in LEAVE.0..=LEAVE.1 {
            let request = leave_request("g", &identity());
            assert_eq!(round_trip(&request, version), request);
            let unknown_member = MemberResponse::default().with_member_id(text("m")).with_error_code(25);
            let response = LeaveGroupResponse::default().with_members(vec![unknown_member]);
            let error = leave_response("g", &identity(), &round_trip(&response, version)).unwrap_err();
            assert_eq!(error.code, 25, "{error}");
        }
    }
}
