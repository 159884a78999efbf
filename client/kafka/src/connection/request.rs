//! The API key and response type of each request that the client sends.
//!
//! `kafka-protocol` has such a trait only with its `broker` feature, which increases its compile time by half.
use kafka_protocol::{
    messages::{self, ApiKey},
    protocol::{Decodable, Encodable, HeaderVersion, Message},
};

pub(crate) trait Request: Message + Encodable + HeaderVersion {
    const KEY: i16;
    type Response: Decodable + HeaderVersion;
}

macro_rules! requests {
    ($($key:ident: $request:ident -> $response:ident,)*) => {
        $(impl Request for messages::$request {
            const KEY: i16 = ApiKey::$key as i16;
            type Response = messages::$response;
        })*

        #[test]
        fn api_keys_and_response_types_match_kafka_protocol() {
            fn key<R>() -> i16
            where
                R: Request + kafka_protocol::protocol::Request<Response = <R as Request>::Response>,
            {
                <R as kafka_protocol::protocol::Request>::KEY
            }
            $(assert_eq!(<messages::$request as Request>::KEY, key::<messages::$request>());)*
        }
    };
}

requests! {
    AddOffsetsToTxn: AddOffsetsToTxnRequest -> AddOffsetsToTxnResponse,
    AddPartitionsToTxn: AddPartitionsToTxnRequest -> AddPartitionsToTxnResponse,
    ApiVersions: ApiVersionsRequest -> ApiVersionsResponse,
    CreateTopics: CreateTopicsRequest -> CreateTopicsResponse,
    DeleteGroups: DeleteGroupsRequest -> DeleteGroupsResponse,
    DeleteRecords: DeleteRecordsRequest -> DeleteRecordsResponse,
    DeleteTopics: DeleteTopicsRequest -> DeleteTopicsResponse,
    DescribeConfigs: DescribeConfigsRequest -> DescribeConfigsResponse,
    DescribeGroups: DescribeGroupsRequest -> DescribeGroupsResponse,
    DescribeTransactions: DescribeTransactionsRequest -> DescribeTransactionsResponse,
    EndTxn: EndTxnRequest -> EndTxnResponse,
    Fetch: FetchRequest -> FetchResponse,
    FindCoordinator: FindCoordinatorRequest -> FindCoordinatorResponse,
    Heartbeat: HeartbeatRequest -> HeartbeatResponse,
    IncrementalAlterConfigs: IncrementalAlterConfigsRequest -> IncrementalAlterConfigsResponse,
    InitProducerId: InitProducerIdRequest -> InitProducerIdResponse,
    JoinGroup: JoinGroupRequest -> JoinGroupResponse,
    LeaveGroup: LeaveGroupRequest -> LeaveGroupResponse,
    ListGroups: ListGroupsRequest -> ListGroupsResponse,
    ListOffsets: ListOffsetsRequest -> ListOffsetsResponse,
    Metadata: MetadataRequest -> MetadataResponse,
    OffsetCommit: OffsetCommitRequest -> OffsetCommitResponse,
    OffsetFetch: OffsetFetchRequest -> OffsetFetchResponse,
    OffsetForLeaderEpoch: OffsetForLeaderEpochRequest -> OffsetForLeaderEpochResponse,
    Produce: ProduceRequest -> ProduceResponse,
    SaslAuthenticate: SaslAuthenticateRequest -> SaslAuthenticateResponse,
    SaslHandshake: SaslHandshakeRequest -> SaslHandshakeResponse,
    SyncGroup: SyncGroupRequest -> SyncGroupResponse,
    TxnOffsetCommit: TxnOffsetCommitRequest -> TxnOffsetCommitResponse,
}
