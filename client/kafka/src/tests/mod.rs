//! The native clients against a mock cluster on loopback, for faults that a real broker does not produce on demand.
//! The crate's other tests share some of its helpers.
mod broker_errors;
mod fetch_sessions;
mod java_client;
mod mock;
mod mock_logs;
mod network;
mod quotas;
mod security;

use std::{
    io::{self, Read},
    net::{TcpListener, TcpStream},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable};
use millstream_cluster::{
    Cluster, OffsetToCommit, Result, TopicPartition,
    internal::{
        GroupClient, GroupIdentity, GroupRequest, NoopWaker, Producer, ProducerConfig, ProducerRecord, Sent, Step,
    },
};

use crate::cluster::KafkaCluster;

const LIMIT: Duration = Duration::from_secs(20);

pub(crate) fn owned(properties: &[(&str, &str)]) -> Vec<(String, String)> {
    properties
        .iter()
        .map(|&(name, value)| (name.into(), value.into()))
        .collect()
}

/// Decodes hexadecimal digits, ignoring all other characters.
pub(crate) fn from_hex(hex: &str) -> Vec<u8> {
    let digits: Vec<u32> = hex.chars().filter_map(|c| c.to_digit(16)).collect();
    digits.chunks(2).map(|pair| (pair[0] * 16 + pair[1]) as u8).collect()
}

pub(crate) fn wait_for<T>(mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(start.elapsed() < LIMIT, "no result within {LIMIT:?}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Serves each connection to a new loopback port on its own thread. Returns the port, which `serve` also receives.
pub(crate) fn listen(serve: impl Fn(TcpStream, u16) -> io::Result<()> + Send + Sync + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, serve) = (listener.local_addr().unwrap().port(), Arc::new(serve));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            std::thread::spawn(move || serve(stream, port));
        }
    });
    port
}

pub(crate) fn read_request(stream: &mut TcpStream) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut request = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut request)?;
    Ok(request.into())
}

/// Encodes and decodes a message.
pub(crate) fn round_trip<T: Encodable + Decodable>(message: &T, version: i16) -> T {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes, version).unwrap();
    T::decode(&mut bytes.freeze(), version).unwrap()
}

fn poll_until_done(mut step: impl FnMut() -> Result<Step<()>>) -> Result<()> {
    wait_for(|| match step() {
        Ok(Step::Pending) => None,
        other => Some(other.map(drop)),
    })
}

fn producer(cluster: &KafkaCluster, transactional_id: Option<&str>) -> Box<dyn Producer> {
    let config = ProducerConfig::new("c", transactional_id, Duration::from_secs(60));
    cluster.producer(&config, Arc::new(NoopWaker)).unwrap()
}

/// Writes records of 1,000 bytes to the partitions of topic `t` in turn, and flushes them.
fn write(producer: &mut dyn Producer, records: i32) -> Result<()> {
    let topic = producer.topic("t")?;
    for number in 0..records {
        let record = ProducerRecord::new(topic, number % mock::PARTITIONS, None, Some(&[0; 1_000])).with_timestamp(1);
        assert!(matches!(producer.send(&record)?, Sent::Queued));
    }
    poll_until_done(|| producer.poll_flush())
}

fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn offsets() -> Vec<OffsetToCommit> {
    vec![OffsetToCommit::new(partition(), 1, "")]
}

fn group(cluster: &KafkaCluster) -> Box<dyn GroupClient> {
    cluster.group("c", "g", Arc::new(NoopWaker)).unwrap()
}

fn commit(group: &mut dyn GroupClient) -> Result<()> {
    group.send(GroupRequest::CommitOffsets {
        identity: GroupIdentity::non_member("g"),
        offsets: offsets(),
    });
    wait_for(|| group.poll()).1.map(drop)
}
