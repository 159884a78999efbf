//! Tests the group clients against a broker that is too old, has streams groups disabled, never responds or
//! disconnects.
use std::{
    io::Write,
    net::{TcpListener, TcpStream},
    sync::Arc,
    time::Duration,
};

use bytes::{Buf, BytesMut};
use kafka_protocol::{
    messages::{
        ApiVersionsResponse, FindCoordinatorResponse, LeaveGroupResponse,
        api_versions_response::{ApiVersion, FinalizedFeatureKey},
        find_coordinator_response::Coordinator,
    },
    protocol::{Encodable, StrBytes},
};
use millstream_cluster::{
    ErrorClass, Result,
    internal::{
        ClassicMember, GroupClient, GroupRequest, GroupResponse, HeartbeatRequest, NoopWaker,
        classic::{ClassicIdentity, ClassicRequest, ClassicResponse, JoinGroup},
        codes::{LOST, NOT_SENT},
    },
};

use super::{WireClient, WireConfig};
use crate::tests::{listen, read_request, wait_for};

/// Starts a broker and returns its port. It offers `apis` in versions 0 to 9, coordinates every group, accepts
/// LeaveGroup, never responds to JoinGroup, and closes the connection on any other request. The API keys in these tests
/// are FindCoordinator (10), JoinGroup (11), Heartbeat (12), LeaveGroup (13), ApiVersions (18) and
/// StreamsGroupHeartbeat (88).
fn broker(apis: &'static [i16], streams: bool) -> u16 {
    listen(move |stream, port| serve(stream, apis, streams, port))
}

fn serve(mut stream: TcpStream, apis: &[i16], streams: bool, port: u16) -> std::io::Result<()> {
    loop {
        let mut request = read_request(&mut stream)?;
        let (key, _version, correlation) = (request.get_i16(), request.get_i16(), request.get_i32());
        let mut out = BytesMut::new();
        out.extend_from_slice(&correlation.to_be_bytes());
        let encoded = match key {
            18 => {
                let api = |&key| ApiVersion::default().with_api_key(key).with_max_version(9);
                let feature = FinalizedFeatureKey::default().with_name(StrBytes::from_static_str("streams.version"));
                let features = if streams {
                    vec![feature.with_max_version_level(1)]
                } else {
                    Vec::new()
                };
                let response = ApiVersionsResponse::default().with_api_keys(apis.iter().map(api).collect());
                response
                    .with_finalized_features_epoch(1)
                    .with_finalized_features(features)
                    .encode(&mut out, 3)
            }
            10 => {
                out.extend_from_slice(&[0]);
                let here = Coordinator::default().with_host(StrBytes::from_static_str("127.0.0.1"));
                let response = FindCoordinatorResponse::default();
                response
                    .with_coordinators(vec![here.with_port(i32::from(port))])
                    .encode(&mut out, 4)
            }
            11 => continue,
            13 => {
                out.extend_from_slice(&[0]);
                LeaveGroupResponse::default().encode(&mut out, 5)
            }
            _ => return Ok(()),
        };
        encoded.expect("encodes");
        stream.write_all(&(out.len() as u32).to_be_bytes())?;
        stream.write_all(&out)?;
    }
}

fn client(port: u16) -> WireClient {
    let config = WireConfig::from_properties(&format!("127.0.0.1:{port}"), &[]).expect("valid input");
    WireClient::new(config).expect("a client")
}

fn group(port: u16) -> impl GroupClient {
    client(port).group("c", "g", Arc::new(NoopWaker))
}

fn heartbeat(group: &mut impl GroupClient) -> Result<GroupResponse> {
    let request = HeartbeatRequest {
        member_id: "m".into(),
        ..HeartbeatRequest::default()
    };
    let id = group.send(GroupRequest::Heartbeat(request));
    let (completed, response) = wait_for(|| group.poll());
    assert_eq!(completed, id);
    response
}

#[test]
fn missing_streams_groups_error_is_fatal_and_names_the_required_version() {
    for (apis, streams) in [(&[10, 18][..], true), (&[10, 18, 88], false)] {
        let error = heartbeat(&mut group(broker(apis, streams))).expect_err("refused");
        assert_eq!((error.class, error.code), (ErrorClass::Fatal, 35));
        assert!(
            error.message.contains("choose group_protocol(GroupProtocol::Classic)"),
            "{error}"
        );
    }
}

#[test]
fn lost_connection_is_distinguished_from_a_failed_connect() {
    let mut disconnected_group = group(broker(&[10, 18, 88], true));
    for _ in 0..3 {
        let error = heartbeat(&mut disconnected_group).expect_err("connection lost");
        assert_eq!((error.class, error.code), (ErrorClass::Retry, LOST), "{error}");
    }
    let closed = TcpListener::bind("127.0.0.1:0")
        .and_then(|listener| listener.local_addr())
        .expect("a port")
        .port();
    let error = heartbeat(&mut group(closed)).expect_err("the port is closed");
    assert_eq!((error.class, error.code), (ErrorClass::Retry, NOT_SENT), "{error}");
    assert!(error.message.contains(&closed.to_string()), "{error}");
}

#[test]
fn leave_cancels_a_pending_join() {
    let identity = ClassicIdentity {
        member_id: "m".into(),
        ..ClassicIdentity::default()
    };
    let join = || {
        ClassicRequest::Join(JoinGroup {
            identity: identity.clone(),
            ..JoinGroup::default()
        })
    };
    let mut member = client(broker(&[10, 11, 13, 18], false)).classic_member("c", "g", Arc::new(NoopWaker));
    member.send(join());
    std::thread::sleep(Duration::from_millis(100));
    assert!(member.poll().is_none());
    member.send(ClassicRequest::Leave(identity.clone()));
    assert_eq!(
        wait_for(|| member.poll()).map_err(|error| error.message),
        Ok(ClassicResponse::Left)
    );
    assert!(member.poll().is_none());

    // This broker closes the connection on a heartbeat.
    let mut member = client(broker(&[10, 12, 18], false)).classic_member("c", "g", Arc::new(NoopWaker));
    for _ in 0..2 {
        member.send(ClassicRequest::Beat(identity.clone()));
        let error = wait_for(|| member.poll()).expect_err("connection lost");
        assert_eq!((error.class, error.code), (ErrorClass::Retry, LOST), "{error}");
    }
    member.send(join());
    let error = wait_for(|| member.poll()).expect_err("not offered");
    assert_eq!((error.class, error.code), (ErrorClass::Fatal, 35), "{error}");
}
