//! Rewrites the error codes in a response.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, EndTxnResponse, FetchResponse, FindCoordinatorResponse,
    InitProducerIdResponse, ListOffsetsResponse, OffsetFetchResponse, ProduceResponse, ResponseHeader,
    TxnOffsetCommitResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

use super::frame::api;

/// The reason why a response was not rewritten.
#[derive(Debug, thiserror::Error)]
pub(super) enum RewriteError {
    #[error("the proxy cannot rewrite responses of this API")]
    UnknownApi,
    #[error("the response cannot be decoded or encoded: {0}")]
    Malformed(String),
}

/// Sets every error code in the response to `code`.
pub(super) fn rewrite(api_key: i16, version: i16, response: &[u8], code: i16) -> Result<Vec<u8>, RewriteError> {
    match api_key {
        api::PRODUCE => reencode(response, version, |r: &mut ProduceResponse| {
            let partitions = r.responses.iter_mut().flat_map(|t| &mut t.partition_responses);
            partitions.for_each(|p| {
                p.error_code = code;
                p.base_offset = -1;
            });
        }),
        api::FETCH => reencode(response, version, |r: &mut FetchResponse| {
            let partitions = r.responses.iter_mut().flat_map(|t| &mut t.partitions);
            partitions.for_each(|p| {
                p.error_code = code;
                // Like a broker, send empty records. With null records, librdkafka would discard the whole response.
                p.records = Some(Bytes::new());
            });
        }),
        api::LIST_OFFSETS => reencode(response, version, |r: &mut ListOffsetsResponse| {
            let partitions = r.topics.iter_mut().flat_map(|t| &mut t.partitions);
            partitions.for_each(|p| p.error_code = code);
        }),
        api::OFFSET_FETCH => reencode(response, version, |r: &mut OffsetFetchResponse| {
            r.groups.iter_mut().for_each(|g| g.error_code = code);
            let partitions = r.groups.iter_mut().flat_map(|g| &mut g.topics);
            partitions
                .flat_map(|t| &mut t.partitions)
                .for_each(|p| p.error_code = code);
        }),
        api::FIND_COORDINATOR => reencode(response, version, |r: &mut FindCoordinatorResponse| {
            // From version 4, each coordinator has its own error code.
            if version < 4 {
                r.error_code = code;
            }
            r.coordinators.iter_mut().for_each(|c| c.error_code = code);
        }),
        api::INIT_PRODUCER_ID => reencode(response, version, |r: &mut InitProducerIdResponse| r.error_code = code),
        api::ADD_PARTITIONS_TO_TXN => reencode(response, version, |r: &mut AddPartitionsToTxnResponse| {
            let topics = r.results_by_topic_v3_and_below.iter_mut();
            topics
                .flat_map(|t| &mut t.results_by_partition)
                .for_each(|p| p.partition_error_code = code);
        }),
        api::ADD_OFFSETS_TO_TXN => reencode(response, version, |r: &mut AddOffsetsToTxnResponse| r.error_code = code),
        api::END_TXN => reencode(response, version, |r: &mut EndTxnResponse| r.error_code = code),
        api::TXN_OFFSET_COMMIT => reencode(response, version, |r: &mut TxnOffsetCommitResponse| {
            let partitions = r.topics.iter_mut().flat_map(|t| &mut t.partitions);
            partitions.for_each(|p| p.error_code = code);
        }),
        api::HEARTBEAT | api::STREAMS_GROUP_HEARTBEAT => overwrite_error_code(response, 9, code),
        // Byte 9 is the number of groups plus one. Only a response for exactly one group is supported.
        api::STREAMS_GROUP_DESCRIBE if response.get(9) == Some(&2) => overwrite_error_code(response, 10, code),
        _ => Err(RewriteError::UnknownApi),
    }
}

/// Overwrites the error code at byte `at`, for APIs that the `kafka-protocol` crate cannot decode. Their responses
/// start with nine bytes: the correlation ID (4), empty tagged fields (1) and the throttle time (4).
fn overwrite_error_code(response: &[u8], at: usize, code: i16) -> Result<Vec<u8>, RewriteError> {
    let mut rewritten = response.to_vec();
    match rewritten.get_mut(at..at + 2) {
        Some(field) => field.copy_from_slice(&code.to_be_bytes()),
        None => return Err(RewriteError::Malformed("too short".to_owned())),
    }
    Ok(rewritten)
}

fn reencode<R>(response: &[u8], version: i16, edit: impl FnOnce(&mut R)) -> Result<Vec<u8>, RewriteError>
where
    R: Decodable + Encodable + HeaderVersion,
{
    let malformed = |e: &dyn std::fmt::Display| RewriteError::Malformed(e.to_string());
    let header_version = R::header_version(version);
    let mut bytes = Bytes::copy_from_slice(response);
    let header = ResponseHeader::decode(&mut bytes, header_version).map_err(|e| malformed(&e))?;
    let mut body = R::decode(&mut bytes, version).map_err(|e| malformed(&e))?;
    edit(&mut body);
    let mut rewritten = BytesMut::new();
    header
        .encode(&mut rewritten, header_version)
        .map_err(|e| malformed(&e))?;
    body.encode(&mut rewritten, version).map_err(|e| malformed(&e))?;
    Ok(rewritten.to_vec())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};

    use super::*;

    #[test]
    fn rewritten_response_keeps_its_correlation_id() {
        // Correlation id 7, throttle time 0, no error.
        let success = [0, 0, 0, 7, 0, 0, 0, 0, 0, 0];
        let failure = rewrite(api::END_TXN, 1, &success, 51).unwrap();
        assert_eq!(failure, [0, 0, 0, 7, 0, 0, 0, 0, 0, 51]);
    }

    #[test]
    fn describe_response_is_rewritten_only_for_a_single_group() {
        // Correlation ID 7, no tags, throttle time 0, group count plus one, error code of the first group.
        let described = |groups: u8| [0, 0, 0, 7, 0, 0, 0, 0, 0, groups + 1, 0, 0];
        let failure = rewrite(api::STREAMS_GROUP_DESCRIBE, 0, &described(1), 16).unwrap();
        assert_eq!(failure, [0, 0, 0, 7, 0, 0, 0, 0, 0, 2, 0, 16]);
        assert!(rewrite(api::STREAMS_GROUP_DESCRIBE, 0, &described(2), 16).is_err());
    }

    #[test]
    fn rewritten_fetch_has_empty_rather_than_null_records() {
        let partition = PartitionData::default().with_records(Some(Bytes::from_static(b"some")));
        let topic = FetchableTopicResponse::default().with_partitions(vec![partition]);
        let mut success = BytesMut::new();
        ResponseHeader::default().encode(&mut success, 1).unwrap();
        FetchResponse::default()
            .with_responses(vec![topic])
            .encode(&mut success, 16)
            .unwrap();
        let mut failure = Bytes::from(rewrite(api::FETCH, 16, &success, 29).unwrap());
        ResponseHeader::decode(&mut failure, 1).unwrap();
        let failure = FetchResponse::decode(&mut failure, 16).unwrap();
        let partition = &failure.responses[0].partitions[0];
        assert_eq!((partition.error_code, &partition.records), (29, &Some(Bytes::new())));
    }

    #[test]
    fn rewriting_an_unsupported_response_fails() {
        assert!(matches!(rewrite(3, 1, &[], 1), Err(RewriteError::UnknownApi)));
        assert!(matches!(
            rewrite(api::END_TXN, 1, &[0], 1),
            Err(RewriteError::Malformed(_))
        ));
    }
}
