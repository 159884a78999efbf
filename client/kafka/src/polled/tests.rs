//! Tests channels and broker connections against misbehaving servers.
use std::{
    io::Write,
    net::{TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use bytes::{Buf, BytesMut};
use kafka_protocol::{
    messages::{
        ApiVersionsResponse, BrokerId, FindCoordinatorResponse, ListOffsetsRequest, MetadataResponse, TopicName,
        api_versions_response::ApiVersion,
        find_coordinator_response::Coordinator,
        metadata_response::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic},
    },
    protocol::{Encodable, StrBytes},
};
use millstream_cluster::internal::{
    Waker,
    codes::{LOST, NOT_SENT, TIMED_OUT},
};

use super::brokers::{BrokerResponse, Brokers, CoordinatorType, Purpose};
use crate::{
    connection::{Settings, Shared},
    tests::{listen, read_request},
};

/// The mock's reaction to a request other than ApiVersions, Metadata and FindCoordinator.
#[derive(Clone, Copy)]
enum Reply {
    /// Responds with a body of this many bytes.
    Bytes(usize),
    Silence,
    HangUp,
}

/// Starts a broker that leads partition 0 of every topic and is every coordinator, and returns its port. `reply`
/// chooses the reaction to each request that needs a `Reply`. Its argument counts those requests, starting at 0.
fn broker(reply: impl Fn(usize) -> Reply + Send + Sync + 'static) -> u16 {
    let count = AtomicUsize::new(0);
    listen(move |stream, port| serve(stream, port, || reply(count.fetch_add(1, SeqCst))))
}

fn serve(mut stream: TcpStream, port: u16, reply: impl Fn() -> Reply) -> std::io::Result<()> {
    loop {
        let mut request = read_request(&mut stream)?;
        let (key, version, correlation) = (request.get_i16(), request.get_i16(), request.get_i32());
        let mut out = BytesMut::new();
        out.extend_from_slice(&correlation.to_be_bytes());
        match (key, reply_about_cluster(key, version, port, &mut out)) {
            (_, true) => {}
            _ => match reply() {
                Reply::Bytes(count) => out.resize(4 + 1 + count, 0),
                Reply::Silence => continue,
                Reply::HangUp => return Ok(()),
            },
        }
        stream.write_all(&(out.len() as u32).to_be_bytes())?;
        stream.write_all(&out)?;
    }
}

fn reply_about_cluster(key: i16, version: i16, port: u16, out: &mut BytesMut) -> bool {
    let host = StrBytes::from_static_str("127.0.0.1");
    match key {
        18 => {
            let api = |key: i16| ApiVersion::default().with_api_key(key).with_max_version(12);
            let response = ApiVersionsResponse::default().with_api_keys([2, 3, 10, 18].map(api).to_vec());
            response.encode(out, 3).unwrap();
        }
        3 => {
            out.extend_from_slice(&[0]);
            let broker = MetadataResponseBroker::default()
                .with_node_id(BrokerId(7))
                .with_host(host);
            let partition = MetadataResponsePartition::default()
                .with_leader_id(BrokerId(7))
                .with_leader_epoch(3);
            let topic = MetadataResponseTopic::default()
                .with_name(Some(TopicName(StrBytes::from_static_str("t"))))
                .with_partitions(vec![partition]);
            let response = MetadataResponse::default().with_brokers(vec![broker.with_port(i32::from(port))]);
            response.with_topics(vec![topic]).encode(out, version).unwrap();
        }
        10 => {
            out.extend_from_slice(&[0]);
            let here = Coordinator::default().with_node_id(BrokerId(7)).with_host(host);
            let response = FindCoordinatorResponse::default();
            let response = response.with_coordinators(vec![here.with_port(i32::from(port))]);
            response.encode(out, version).unwrap();
        }
        _ => return false,
    }
    true
}

/// Unparks the test thread.
struct Notifier(std::thread::Thread);

impl Waker for Notifier {
    fn wake(&self) {
        self.0.unpark();
    }
}

struct Client {
    brokers: Brokers<u32>,
}

impl Client {
    fn new(ports: &[u16]) -> Self {
        let bootstrap: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let shared = Shared::start(Settings::from_properties(&bootstrap.join(","), &[]).unwrap()).unwrap();
        let notifier = Arc::new(Notifier(std::thread::current()));
        let mut brokers = Brokers::new(shared, "c", notifier);
        brokers.track_topic("t", Instant::now());
        Self { brokers }
    }

    /// Polls until `found` returns a value. It parks between polls, so a missing wake-up fails the test.
    fn poll_until<R>(
        &mut self,
        mut found: impl FnMut(&mut Brokers<u32>, Option<BrokerResponse<u32>>) -> Option<R>,
    ) -> R {
        let start = Instant::now();
        loop {
            let event = self.brokers.poll(Instant::now());
            let idle = event.is_none();
            if let Some(found) = found(&mut self.brokers, event) {
                return found;
            }
            assert!(start.elapsed() < Duration::from_secs(20), "the client was not woken");
            if idle {
                std::thread::park_timeout(Duration::from_secs(20));
            }
        }
    }

    fn leader(&mut self) -> i32 {
        self.poll_until(|brokers, _| brokers.leader("t", 0)?.node)
    }

    /// Pipelines one request per timeout (in milliseconds), and returns the length or error code of each response.
    fn send_requests(&mut self, timeouts_ms: &[u64]) -> Vec<(u32, Result<usize, i32>)> {
        let node = self.leader();
        self.poll_until(|brokers, _| {
            let now = Instant::now();
            let channel = brokers.channel(node, Purpose::ListOffsets, now)?;
            let frame = channel.frame::<ListOffsetsRequest>((6, 7)).unwrap();
            for (tag, limit) in timeouts_ms.iter().enumerate() {
                let deadline = now + Duration::from_millis(*limit);
                let written = channel.write(frame, tag as u32, deadline, |body| {
                    body.small_fields().extend_from_slice(b"small");
                    body.push_shared(vec![0; 100_000].into());
                    body.small_fields().extend_from_slice(b"and small again");
                    Ok(())
                });
                written.unwrap();
            }
            assert_eq!(channel.in_flight(), timeouts_ms.len());
            assert!(channel.waiting_bytes() > 100_000 * timeouts_ms.len());
            Some(())
        });
        let mut responses = Vec::new();
        self.poll_until(|_, event| {
            if let Some(event) = event {
                assert_eq!(event.node, 7);
                let body = event.response.body.map(|body| body.len()).map_err(|error| error.code);
                responses.push((event.response.tag, body));
            }
            (responses.len() == timeouts_ms.len()).then_some(())
        });
        responses
    }
}

#[test]
fn pipelined_requests_complete_in_order() {
    let port = broker(|index| Reply::Bytes(index * 300_000));
    let responses = Client::new(&[port]).send_requests(&[10_000; 4]);
    let expected = [(0, Ok(0)), (1, Ok(300_000)), (2, Ok(600_000)), (3, Ok(900_000))];
    assert_eq!(responses, expected);
}

#[test]
fn lost_connection_fails_pending_requests_and_reconnects() {
    let port = broker(|index| if index == 1 { Reply::HangUp } else { Reply::Bytes(1) });
    let mut client = Client::new(&[port]);
    let responses = client.send_requests(&[10_000; 3]);
    assert_eq!(responses[0], (0, Ok(1)));
    for (tag, response) in &responses[1..] {
        assert!(matches!(response, Err(LOST | NOT_SENT)), "{tag}: {response:?}");
    }
    assert_eq!(client.send_requests(&[10_000; 2]), [(0, Ok(1)), (1, Ok(1))]);
}

#[test]
fn unresponsive_broker_times_out_at_the_earliest_deadline() {
    let port = broker(|_| Reply::Silence);
    // `poll_until` fails long before the first request reaches its own deadline.
    let responses = Client::new(&[port]).send_requests(&[600_000, 300]);
    assert_eq!(responses, [(0, Err(TIMED_OUT)), (1, Err(TIMED_OUT))]);
}

#[test]
fn dead_bootstrap_server_is_reported_only_if_there_is_no_other() {
    let closed_port = || TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let port = broker(|_| Reply::Bytes(0));
    let mut client = Client::new(&[closed_port(), port]);
    assert_eq!(client.leader(), 7);
    assert!(client.brokers.take_error().is_none());
    let closed_port = closed_port();
    let error = Client::new(&[closed_port]).poll_until(|brokers, _| brokers.take_error());
    assert!(error.message.contains(&closed_port.to_string()), "{error}");
}

#[test]
fn a_coordinator_is_found_and_looked_up_again_after_it_moved() {
    let mut client = Client::new(&[broker(|_| Reply::Bytes(0))]);
    let find = |brokers: &mut Brokers<u32>, _| brokers.coordinator(CoordinatorType::Transaction, "id");
    assert_eq!(client.poll_until(find), 7);
    client
        .brokers
        .forget_coordinator(CoordinatorType::Transaction, "id", Instant::now());
    assert_eq!(client.brokers.coordinator(CoordinatorType::Transaction, "id"), None);
    assert_eq!(client.poll_until(find), 7);
}
