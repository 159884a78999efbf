//! A relay that emulates an older or third-party broker. It restricts the API versions that Apache Kafka advertises,
//! and disconnects clients that exceed them.
use std::{
    collections::HashMap,
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
};

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::{
    messages::ApiVersionsResponse,
    protocol::{Decodable, Encodable},
};

const API_VERSIONS: i16 = 18;
// Each table lists `(API key, highest version)` for one broker product. APIs that are not listed are not offered.
pub(crate) const KAFKA_2_8: [(i16, i16); 23] = [
    (0, 9),  // Produce
    (1, 12), // Fetch
    (2, 6),  // ListOffsets
    (3, 11), // Metadata
    (8, 8),  // OffsetCommit
    (9, 7),  // OffsetFetch
    (10, 3), // FindCoordinator
    (11, 7), // JoinGroup
    (12, 4), // Heartbeat
    (13, 4), // LeaveGroup
    (14, 5), // SyncGroup
    (18, 3), // ApiVersions
    (19, 7), // CreateTopics
    (20, 6), // DeleteTopics
    (21, 2), // DeleteRecords
    (22, 4), // InitProducerId
    (24, 3), // AddPartitionsToTxn
    (25, 3), // AddOffsetsToTxn
    (26, 3), // EndTxn
    (28, 3), // TxnOffsetCommit
    (32, 4), // DescribeConfigs
    (42, 2), // DeleteGroups
    (44, 1), // IncrementalAlterConfigs
];
pub(crate) const REDPANDA_24_3: [(i16, i16); 23] = [
    (0, 7),  // Produce
    (1, 11), // Fetch
    (2, 4),  // ListOffsets
    (3, 8),  // Metadata
    (8, 8),  // OffsetCommit
    (9, 7),  // OffsetFetch
    (10, 3), // FindCoordinator
    (11, 6), // JoinGroup
    (12, 4), // Heartbeat
    (13, 4), // LeaveGroup
    (14, 4), // SyncGroup
    (18, 3), // ApiVersions
    (19, 6), // CreateTopics
    (20, 5), // DeleteTopics
    (21, 2), // DeleteRecords
    (22, 3), // InitProducerId
    (24, 3), // AddPartitionsToTxn
    (25, 1), // AddOffsetsToTxn
    (26, 3), // EndTxn
    (28, 3), // TxnOffsetCommit
    (32, 4), // DescribeConfigs
    (42, 2), // DeleteGroups
    (44, 1), // IncrementalAlterConfigs
];

/// Forwards connections from the port `listen` to the port `broker`, until the process exits.
pub(crate) fn relay(listen: u16, broker: u16, highest: &'static [(i16, i16)]) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, listen)).unwrap();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || serve(client, broker, highest));
        }
    });
}

fn serve(mut client: TcpStream, broker: u16, highest: &'static [(i16, i16)]) -> io::Result<()> {
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, broker))?;
    // The version of each pending ApiVersions request, by correlation ID.
    let versions: Arc<Mutex<HashMap<i32, i16>>> = Arc::default();
    let (mut from, mut to, pending_versions) = (server.try_clone()?, client.try_clone()?, versions.clone());
    thread::spawn(move || {
        while let Ok(response) = frame(&mut from) {
            let version = pending_versions.lock().unwrap().remove(&(&response[..]).get_i32());
            let response = version.map_or(response.clone(), |version| {
                restrict_versions(response, version, highest)
            });
            if write(&mut to, &response).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    while let Ok(request) = frame(&mut client) {
        let mut head = &request[..];
        let (key, version, correlation) = (head.get_i16(), head.get_i16(), head.get_i32());
        if !highest.iter().any(|(api, highest)| *api == key && version <= *highest) {
            eprintln!("version {version} of API {key} was not offered");
            break;
        }
        if key == API_VERSIONS {
            versions.lock().unwrap().insert(correlation, version);
        }
        write(&mut server, &request)?;
    }
    let _ = client.shutdown(Shutdown::Both);
    server.shutdown(Shutdown::Both)
}

pub(crate) fn frame(from: &mut impl Read) -> io::Result<Bytes> {
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    from.read_exact(&mut frame)?;
    Ok(frame.into())
}

pub(crate) fn write(to: &mut impl Write, frame: &[u8]) -> io::Result<()> {
    let length = frame.len() as u32;
    to.write_all(&[&length.to_be_bytes(), frame].concat())
}

pub(crate) fn restrict_versions(mut response: Bytes, version: i16, highest: &[(i16, i16)]) -> Bytes {
    let correlation = response.get_i32();
    let mut offered = ApiVersionsResponse::decode(&mut response, version).unwrap();
    offered.api_keys.retain_mut(|api| {
        let highest = highest.iter().find(|(key, _)| *key == api.api_key);
        highest.is_some_and(|(_, highest)| {
            api.max_version = api.max_version.min(*highest);
            api.min_version <= api.max_version
        })
    });
    offered.finalized_features.clear();
    let mut encoded = BytesMut::from(&correlation.to_be_bytes()[..]);
    offered.encode(&mut encoded, version).unwrap();
    encoded.freeze()
}
