//! Two mock brokers with one topic, `t`. Like brokers with ZooKeeper, they do not forward requests to the controller.
use std::{
    io::Write,
    net::TcpStream,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::{Buf, BytesMut};
use kafka_protocol::{
    messages::*,
    protocol::{Decodable, Encodable, StrBytes},
};

use super::{listen, mock_logs::Logs, read_request};
use crate::cluster::KafkaCluster;

pub(super) const PARTITIONS: i32 = 8;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    Code(i16),
    /// A Metadata response with this top-level error code, no brokers, and an unknown topic.
    NoBrokers(i16),
    NoResponse,
    /// The request takes effect, but the connection closes instead of a response.
    Disconnect,
    /// The response arrives byte by byte over this time.
    Trickle(Duration),
    /// A response with this throttle time in milliseconds. CreateTopics also fails with THROTTLING_QUOTA_EXCEEDED.
    Throttle(i32),
}

#[derive(Default)]
pub(super) struct State {
    ports: Vec<u16>,
    /// The broker (0 or 1) that is the controller, the coordinator and the leader of every partition.
    pub(super) leader: usize,
    /// The broker that closes every connection.
    pub(super) dead: Option<usize>,
    /// The broker that accepts connections but never responds.
    pub(super) silent: Option<usize>,
    /// The APIs that the brokers do not offer.
    pub(super) missing: Vec<ApiKey>,
    pub(super) max_message_bytes: Option<usize>,
    pub(super) produced_bytes: usize,
    /// The next sequence number of each partition.
    pub(super) sequences: [i32; PARTITIONS as usize],
    /// Each fault applies to one request.
    pub(super) faults: Vec<(ApiKey, Fault)>,
    pub(super) requests: Vec<(usize, ApiKey)>,
    pub(super) logs: Logs,
}

#[derive(Clone, Default)]
pub(super) struct Mock(Arc<Mutex<State>>);

impl Mock {
    pub(super) fn start(leader: usize) -> Self {
        let mock = Self::default();
        mock.state().leader = leader;
        for node in 0..2 {
            let broker = mock.clone();
            let port = listen(move |stream, _| broker.serve(node, stream));
            mock.state().ports.push(port);
        }
        mock
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub(super) fn inject(&self, api: ApiKey, fault: Fault) {
        self.state().faults.push((api, fault));
    }

    pub(super) fn count(&self, node: usize, api: ApiKey) -> usize {
        self.state()
            .requests
            .iter()
            .filter(|seen| **seen == (node, api))
            .count()
    }

    pub(super) fn connect(&self, bootstrap: &[usize], properties: &[(&str, &str)]) -> KafkaCluster {
        let address = |node: &usize| format!("127.0.0.1:{}", self.state().ports[*node]);
        let bootstrap: Vec<_> = bootstrap.iter().map(address).collect();
        KafkaCluster::connect(&bootstrap.join(","), &super::owned(properties)).unwrap()
    }

    fn serve(&self, node: usize, mut stream: TcpStream) -> std::io::Result<()> {
        stream.set_nodelay(true)?;
        loop {
            let mut request = read_request(&mut stream)?;
            let api = ApiKey::try_from((&request[..]).get_i16()).unwrap();
            let version = (&request[2..]).get_i16();
            let header = RequestHeader::decode(&mut request, api.request_header_version(version)).unwrap();
            let mut state = self.state();
            state.requests.push((node, api));
            if state.dead == Some(node) {
                return Ok(());
            }
            let fault = state.faults.iter().position(|(of, _)| *of == api);
            let fault = fault.map(|at| state.faults.remove(at).1);
            if state.silent == Some(node) || fault == Some(Fault::NoResponse) {
                continue;
            }
            let code = match (fault, api) {
                (Some(Fault::Code(code)), _) => code,
                (Some(Fault::Throttle(_)), ApiKey::CreateTopics) => 89,
                (_, ApiKey::CreateTopics | ApiKey::DeleteTopics) if node != state.leader => 41,
                _ => 0,
            };
            let mut out = BytesMut::new();
            let header = ResponseHeader::default().with_correlation_id(header.correlation_id);
            header.encode(&mut out, api.response_header_version(version)).unwrap();
            let body_at = out.len();
            match api {
                ApiKey::ApiVersions => state.api_versions(code).encode(&mut out, version).unwrap(),
                ApiKey::Metadata => state.metadata(code, fault).encode(&mut out, version).unwrap(),
                ApiKey::FindCoordinator => state.coordinator(code).encode(&mut out, version).unwrap(),
                ApiKey::Produce => {
                    let request = ProduceRequest::decode(&mut request, version).unwrap();
                    state.produce(&request, code, fault).encode(&mut out, version).unwrap();
                }
                ApiKey::Fetch => {
                    let request = FetchRequest::decode(&mut request, version).unwrap();
                    state
                        .fetch(node, request, code, fault)
                        .encode(&mut out, version)
                        .unwrap();
                }
                _ => respond(api, version, code, &mut out),
            }
            drop(state);
            if fault == Some(Fault::Disconnect) {
                return Ok(());
            }
            if api == ApiKey::Fetch {
                // Instead of waiting for records.
                std::thread::sleep(Duration::from_millis(2));
            }
            if let Some(Fault::Throttle(ms)) = fault.filter(|_| api != ApiKey::Produce) {
                out[body_at..][..4].copy_from_slice(&ms.to_be_bytes());
            }
            stream.write_all(&(out.len() as u32).to_be_bytes())?;
            let Some(Fault::Trickle(time)) = fault else {
                stream.write_all(&out)?;
                continue;
            };
            for byte in out.chunks(1) {
                std::thread::sleep(time / out.len() as u32);
                stream.write_all(byte)?;
            }
        }
    }
}

/// Builds a message with these fields, and defaults for the others.
macro_rules! message {
    ($kind:ty, $($field:ident: $value:expr),+) => {{
        let mut message = <$kind>::default();
        $(message.$field = $value;)+
        message
    }};
}

fn name() -> TopicName {
    TopicName(StrBytes::from_static_str("t"))
}

impl State {
    fn api_versions(&self, code: i16) -> ApiVersionsResponse {
        let offered = (0..50).filter(|key| !self.missing.iter().any(|api| *api as i16 == *key));
        let max_version = |key| {
            self.logs
                .max_version
                .filter(|_| key == ApiKey::Fetch as i16)
                .unwrap_or(13)
        };
        let api = |key| message!(api_versions_response::ApiVersion, api_key: key, max_version: max_version(key));
        message!(ApiVersionsResponse, api_keys: offered.map(api).collect(), error_code: code)
    }

    fn metadata(&self, code: i16, fault: Option<Fault>) -> MetadataResponse {
        use metadata_response::{MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic};
        let mut topic =
            message!(MetadataResponseTopic, name: Some(name()), error_code: code, topic_id: self.logs.topic_id);
        if let Some(Fault::NoBrokers(code)) = fault {
            return message!(MetadataResponse, error_code: code, topics: vec![topic.with_error_code(3)]);
        }
        let leader = BrokerId(self.leader as i32);
        if code == 0 {
            let partition = |index| message!(MetadataResponsePartition, partition_index: index, leader_id: leader);
            topic.partitions = (0..PARTITIONS.max(self.logs.ends.len() as i32))
                .map(partition)
                .collect();
        }
        let brokers = (0..).zip(&self.ports).map(|(node, port)| {
            message!(MetadataResponseBroker, node_id: BrokerId(node), host: "127.0.0.1".into(), port: i32::from(*port))
        });
        message!(MetadataResponse, brokers: brokers.collect(), controller_id: leader, topics: vec![topic])
    }

    fn coordinator(&self, code: i16) -> FindCoordinatorResponse {
        let found = message!(find_coordinator_response::Coordinator, node_id: BrokerId(self.leader as i32),
            host: "127.0.0.1".into(), port: self.ports[self.leader].into(), error_code: code);
        message!(FindCoordinatorResponse, coordinators: vec![found])
    }

    fn fetch(&mut self, node: usize, request: FetchRequest, code: i16, fault: Option<Fault>) -> FetchResponse {
        let is_throttled = matches!(fault, Some(Fault::Throttle(_)));
        match code {
            0 => self.logs.fetch(node, node == self.leader, request, is_throttled),
            _ => message!(FetchResponse, error_code: code),
        }
    }

    fn produce(&mut self, request: &ProduceRequest, code: i16, fault: Option<Fault>) -> ProduceResponse {
        use produce_response::{PartitionProduceResponse, TopicProduceResponse};
        let partitions = request.topic_data[0].partition_data.iter().map(|partition| {
            let batch = partition.records.as_ref().unwrap();
            self.produced_bytes += batch.len();
            let (sequence, count) = ((&batch[53..]).get_i32(), (&batch[57..]).get_i32());
            let next = &mut self.sequences[partition.index as usize];
            let code = match code {
                0 if self.max_message_bytes.is_some_and(|most| batch.len() > most) => 10,
                0 if sequence > *next => 45,
                code => code,
            };
            if code == 0 && sequence == *next {
                *next += count;
            }
            message!(PartitionProduceResponse, index: partition.index, error_code: code, base_offset: sequence.into())
        });
        let topic = message!(TopicProduceResponse, name: name(), partition_responses: partitions.collect());
        let throttle = if let Some(Fault::Throttle(ms)) = fault { ms } else { 0 };
        message!(ProduceResponse, responses: vec![topic], throttle_time_ms: throttle)
    }
}

/// Encodes a response that has only an error code.
fn respond(api: ApiKey, version: i16, code: i16, out: &mut BytesMut) {
    macro_rules! by_partition {
        ($response:ty, $module:ident, $topic:ident, $partition:ident) => {{
            let partition = message!($module::$partition, error_code: code);
            let topic = message!($module::$topic, name: name(), partitions: vec![partition]);
            message!($response, topics: vec![topic]).encode(out, version)
        }};
    }
    let encoded = match api {
        ApiKey::OffsetFetch => {
            let group = message!(offset_fetch_response::OffsetFetchResponseGroup, error_code: code);
            message!(OffsetFetchResponse, groups: vec![group]).encode(out, version)
        }
        ApiKey::CreateTopics => {
            let topic = message!(create_topics_response::CreatableTopicResult, name: name(), error_code: code);
            message!(CreateTopicsResponse, topics: vec![topic]).encode(out, version)
        }
        ApiKey::DeleteTopics => {
            let topic = message!(delete_topics_response::DeletableTopicResult, name: Some(name()), error_code: code);
            message!(DeleteTopicsResponse, responses: vec![topic]).encode(out, version)
        }
        ApiKey::ListOffsets => by_partition!(
            ListOffsetsResponse,
            list_offsets_response,
            ListOffsetsTopicResponse,
            ListOffsetsPartitionResponse
        ),
        ApiKey::DeleteRecords => by_partition!(
            DeleteRecordsResponse,
            delete_records_response,
            DeleteRecordsTopicResult,
            DeleteRecordsPartitionResult
        ),
        ApiKey::OffsetCommit => by_partition!(
            OffsetCommitResponse,
            offset_commit_response,
            OffsetCommitResponseTopic,
            OffsetCommitResponsePartition
        ),
        ApiKey::TxnOffsetCommit => by_partition!(
            TxnOffsetCommitResponse,
            txn_offset_commit_response,
            TxnOffsetCommitResponseTopic,
            TxnOffsetCommitResponsePartition
        ),
        ApiKey::InitProducerId => {
            message!(InitProducerIdResponse, producer_id: ProducerId(1), error_code: code).encode(out, version)
        }
        ApiKey::AddPartitionsToTxn => AddPartitionsToTxnResponse::default().encode(out, version),
        ApiKey::AddOffsetsToTxn => message!(AddOffsetsToTxnResponse, error_code: code).encode(out, version),
        ApiKey::EndTxn => message!(EndTxnResponse, error_code: code).encode(out, version),
        ApiKey::Heartbeat => message!(HeartbeatResponse, error_code: code).encode(out, version),
        _ => panic!("the mock does not implement {api:?}"),
    };
    encoded.unwrap();
}
