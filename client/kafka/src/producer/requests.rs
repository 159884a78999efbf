//! Encodes the producer's requests and decodes their responses.
//!
//! Each `(i16, i16)` constant is the lowest and highest version of a request. `_IMPLICIT` ranges are used with
//! `transaction.version` 2 (KIP-890). `_EXPLICIT` ranges are used with AddPartitionsToTxn and AddOffsetsToTxn.
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::{
    messages::{
        AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
        EndTxnRequest, EndTxnResponse, GroupId, InitProducerIdRequest, InitProducerIdResponse, ProduceResponse,
        ProducerId, TopicName, TransactionalId, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
        add_partitions_to_txn_request::AddPartitionsToTxnTopic,
        txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
    },
    protocol::Decodable,
};
use millstream_cluster::{
    OffsetToCommit, Result,
    internal::{GroupIdentity, codes::OPERATION_NOT_ATTEMPTED},
};

use super::{
    accumulator::{InFlightBatch, Reply},
    errors::Call,
};
use crate::{
    batch::encode::ProducerIdentity,
    connection::errors::malformed,
    polled::outgoing::Body,
    protocol::{
        offsets::by_topic,
        primitives::{put_nullable_string, put_tags, put_varint},
        text,
    },
};

/// Versions of Produce. From version 12, writing to a partition adds it to the transaction.
pub(super) const PRODUCE: (i16, i16) = (7, 12);
pub(super) const PRODUCE_IMPLICIT: (i16, i16) = (12, 12);
pub(super) const PRODUCE_EXPLICIT: (i16, i16) = (7, 11);
/// The first Produce version with compact lengths and tagged fields.
const FIRST_FLEXIBLE_VERSION: i16 = 9;
/// Versions of InitProducerId. From version 3, the request may include the current producer ID and epoch.
pub(super) const INIT_PRODUCER_ID: (i16, i16) = (3, 5);
/// Versions of InitProducerId for a non-transactional producer, which always requests a new identity.
pub(super) const INIT_IDEMPOTENT: (i16, i16) = (0, 5);
/// Versions of AddPartitionsToTxn. Later versions are only for brokers.
pub(super) const ADD_PARTITIONS: (i16, i16) = (1, 3);
pub(super) const ADD_OFFSETS: (i16, i16) = (1, 4);
/// Versions of TxnOffsetCommit and EndTxn. From version 5, committing offsets adds them to the transaction, and each
/// EndTxn bumps the epoch.
pub(super) const COMMIT_OFFSETS_IMPLICIT: (i16, i16) = (5, 5);
pub(super) const COMMIT_OFFSETS_EXPLICIT: (i16, i16) = (3, 4);
pub(super) const END_IMPLICIT: (i16, i16) = (5, 5);
pub(super) const END_EXPLICIT: (i16, i16) = (1, 4);

const ALL_REPLICAS: i16 = -1;

/// Encodes a Produce request without copying the batches, which must be sorted by topic.
pub(super) fn produce<'a>(
    body: &mut Body,
    version: i16,
    transactional_id: Option<&str>,
    timeout_ms: i32,
    batches: &[(InFlightBatch, Bytes)],
    name: impl Fn(u32) -> &'a str,
) {
    let out = body.small_fields();
    put_name(out, version, transactional_id);
    out.put_i16(ALL_REPLICAS);
    out.put_i32(timeout_ms);
    let topics = batches.chunk_by(|(a, _), (b, _)| a.topic == b.topic);
    put_length(out, version, topics.clone().count());
    for topic in topics {
        let Some((first, _)) = topic.first() else { continue };
        put_name(body.small_fields(), version, Some(name(first.topic)));
        put_length(body.small_fields(), version, topic.len());
        for (sent_batch, batch) in topic {
            body.small_fields().put_i32(sent_batch.partition);
            put_length(body.small_fields(), version, batch.len());
            body.push_shared(batch.clone());
            put_tagged_fields(body.small_fields(), version);
        }
        put_tagged_fields(body.small_fields(), version);
    }
    put_tagged_fields(body.small_fields(), version);
}

fn put_name(out: &mut BytesMut, version: i16, name: Option<&str>) {
    match name {
        name if version >= FIRST_FLEXIBLE_VERSION => put_nullable_string(out, name),
        Some(name) => {
            out.put_i16(name.len() as i16);
            out.put_slice(name.as_bytes());
        }
        None => out.put_i16(-1),
    }
}

/// Writes the length of an array or a byte string.
fn put_length(out: &mut BytesMut, version: i16, length: usize) {
    match version >= FIRST_FLEXIBLE_VERSION {
        true => put_varint(out, length as u32 + 1),
        false => out.put_i32(length as i32),
    }
}

/// Writes the tagged fields at the end of a struct.
fn put_tagged_fields(out: &mut BytesMut, version: i16) {
    if version >= FIRST_FLEXIBLE_VERSION {
        put_tags(out);
    }
}

/// The details that accompany an error code in a Produce response.
#[derive(Clone, Debug, Default)]
pub(super) struct ErrorDetail {
    pub(super) message: Option<String>,
    /// The indexes in the batch of the records that caused the error.
    pub(super) records: Vec<i32>,
}

/// Decodes a Produce response, and calls `each` with the result and error details of every batch. Returns the throttle
/// time in milliseconds.
pub(super) fn decode_produce<'a>(
    mut body: Bytes,
    version: i16,
    sent_batches: &[InFlightBatch],
    name: impl Fn(u32) -> &'a str,
    mut each: impl FnMut(InFlightBatch, Reply, Option<ErrorDetail>),
) -> Result<i32> {
    let response = ProduceResponse::decode(&mut body, version).map_err(|_| malformed("Produce"))?;
    let responses = response.responses.iter().flat_map(|topic| {
        let partitions = topic.partition_responses.iter();
        partitions.map(|partition| ((&**topic.name, partition.index), partition))
    });
    // The response may list partitions in any order.
    let mut responses: Vec<_> = responses.collect();
    responses.sort_unstable_by_key(|(key, _)| *key);
    for sent_batch in sent_batches {
        let key = (name(sent_batch.topic), sent_batch.partition);
        let matching_response = responses.binary_search_by_key(&key, |(key, _)| *key).ok();
        let matching_response = matching_response.and_then(|at| responses.get(at));
        match matching_response {
            Some((_, partition)) => {
                let reply = Reply::Code(partition.error_code, partition.base_offset);
                let detail = (partition.error_code != 0).then(|| ErrorDetail {
                    message: partition.error_message.as_deref().map(str::to_owned),
                    records: partition
                        .record_errors
                        .iter()
                        .map(|record| record.batch_index)
                        .collect(),
                });
                each(*sent_batch, reply, detail);
            }
            None => each(*sent_batch, Reply::Lost, None),
        }
    }
    Ok(response.throttle_time_ms)
}

pub(super) fn init_producer_id(
    id: Option<&str>,
    timeout_ms: i32,
    known: Option<ProducerIdentity>,
) -> InitProducerIdRequest {
    let known = known.unwrap_or(ProducerIdentity { id: -1, epoch: -1 });
    InitProducerIdRequest::default()
        .with_transactional_id(id.map(|id| TransactionalId(text(id))))
        .with_transaction_timeout_ms(timeout_ms)
        .with_producer_id(ProducerId(known.id))
        .with_producer_epoch(known.epoch)
}

pub(super) fn add_partitions<'a>(
    id: &str,
    producer: ProducerIdentity,
    partitions: &[(u32, i32)],
    name: impl Fn(u32) -> &'a str,
) -> AddPartitionsToTxnRequest {
    let mut sorted = partitions.to_vec();
    sorted.sort_unstable();
    let topics = sorted.chunk_by(|a, b| a.0 == b.0).filter_map(|partitions| {
        let numbers = partitions.iter().map(|(_, number)| *number).collect();
        let topic = AddPartitionsToTxnTopic::default().with_partitions(numbers);
        Some(topic.with_name(TopicName(text(name(partitions.first()?.0)))))
    });
    AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(TransactionalId(text(id)))
        .with_v3_and_below_producer_id(ProducerId(producer.id))
        .with_v3_and_below_producer_epoch(producer.epoch)
        .with_v3_and_below_topics(topics.collect())
}

pub(super) fn add_offsets(id: &str, producer: ProducerIdentity, group: &str) -> AddOffsetsToTxnRequest {
    AddOffsetsToTxnRequest::default()
        .with_transactional_id(TransactionalId(text(id)))
        .with_producer_id(ProducerId(producer.id))
        .with_producer_epoch(producer.epoch)
        .with_group_id(GroupId(text(group)))
}

pub(super) fn commit_offsets(
    id: &str,
    producer: ProducerIdentity,
    offsets: &[OffsetToCommit],
    group: &GroupIdentity,
) -> TxnOffsetCommitRequest {
    let topics = by_topic(offsets, |offset| &offset.partition);
    let topics = topics.into_iter().map(|(name, offsets)| {
        let partitions = offsets.iter().map(|offset| {
            TxnOffsetCommitRequestPartition::default()
                .with_partition_index(offset.partition.partition)
                .with_committed_offset(offset.offset)
                .with_committed_leader_epoch(-1)
                .with_committed_metadata(Some(text(&offset.metadata)))
        });
        let topic = TxnOffsetCommitRequestTopic::default().with_partitions(partitions.collect());
        topic.with_name(TopicName(text(name)))
    });
    TxnOffsetCommitRequest::default()
        .with_transactional_id(TransactionalId(text(id)))
        .with_group_id(GroupId(text(&group.group_id)))
        .with_producer_id(ProducerId(producer.id))
        .with_producer_epoch(producer.epoch)
        .with_generation_id_or_member_epoch(group.member_epoch)
        .with_member_id(text(&group.member_id))
        .with_topics(topics.collect())
}

pub(super) fn end(id: &str, producer: ProducerIdentity, commit: bool) -> EndTxnRequest {
    EndTxnRequest::default()
        .with_transactional_id(TransactionalId(text(id)))
        .with_producer_id(ProducerId(producer.id))
        .with_producer_epoch(producer.epoch)
        .with_committed(commit)
}

/// Decodes a coordinator's response into its most significant error code and, if it has one, the new producer identity.
pub(super) fn decode_coordinator_response(
    call: Call,
    mut body: Bytes,
    version: i16,
) -> Result<(i16, Option<ProducerIdentity>)> {
    let identity = |code: i16, id: ProducerId, epoch: i16| {
        let identity = ProducerIdentity { id: id.0, epoch };
        (code, (code == 0 && id.0 >= 0).then_some(identity))
    };
    let body = &mut body;
    let response = match call {
        Call::Initialise => InitProducerIdResponse::decode(body, version)
            .map(|response| identity(response.error_code, response.producer_id, response.producer_epoch)),
        Call::End => EndTxnResponse::decode(body, version)
            .map(|response| identity(response.error_code, response.producer_id, response.producer_epoch)),
        Call::AddOffsets => AddOffsetsToTxnResponse::decode(body, version).map(|response| (response.error_code, None)),
        Call::AddPartitions => AddPartitionsToTxnResponse::decode(body, version).map(|response| {
            let topics = response.results_by_topic_v3_and_below.iter();
            let partitions = topics.flat_map(|topic| &topic.results_by_partition);
            (
                primary_error_code(partitions.map(|partition| partition.partition_error_code)),
                None,
            )
        }),
        Call::Produce | Call::CommitOffsets => TxnOffsetCommitResponse::decode(body, version).map(|response| {
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            (
                primary_error_code(partitions.map(|partition| partition.error_code)),
                None,
            )
        }),
    };
    response.map_err(|_| malformed(&format!("{call:?}")))
}

/// Returns the first error code, or 0. OPERATION_NOT_ATTEMPTED only means that another partition failed, so any other
/// error code is preferred.
fn primary_error_code(codes: impl Iterator<Item = i16>) -> i16 {
    codes
        .filter(|code| *code != 0)
        .min_by_key(|code| i32::from(*code) == OPERATION_NOT_ATTEMPTED)
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use kafka_protocol::{
        messages::{
            ProduceRequest, RequestHeader,
            produce_response::{PartitionProduceResponse, TopicProduceResponse},
        },
        protocol::Encodable,
    };

    use super::*;
    use crate::{connection::Frame, polled::outgoing::Outgoing};

    fn batch(topic: u32, partition: i32) -> InFlightBatch {
        let mut flight = InFlightBatch::default();
        (flight.topic, flight.partition) = (topic, partition);
        flight
    }

    #[test]
    fn batches_are_written_in_each_version() {
        let batches = [(batch(0, 1), "first"), (batch(0, 2), "second"), (batch(1, 0), "third")];
        let batches = batches.map(|(flight, batch)| (flight, Bytes::from_static(batch.as_bytes())));
        for version in PRODUCE.0..=PRODUCE.1 {
            for id in [None, Some("id")] {
                let frame = Frame::new::<ProduceRequest>(version);
                let mut body = Body::begin(frame, 1, &text("client")).unwrap();
                produce(&mut body, version, id, 7, &batches, |topic| ["a", "b"][topic as usize]);
                let (mut out, mut written) = (Outgoing::default(), Vec::new());
                out.push(body).unwrap();
                out.write(&mut written, &mut Context::from_waker(Waker::noop()))
                    .unwrap();

                let mut bytes = Bytes::from(written).split_off(4);
                RequestHeader::decode(&mut bytes, frame.request_header).unwrap();
                let read = ProduceRequest::decode(&mut bytes, version).unwrap();
                assert!(bytes.is_empty(), "{version}");
                assert_eq!(read.transactional_id.as_ref().map(|id| &***id), id);
                assert_eq!((read.acks, read.timeout_ms), (-1, 7));
                let partitions = read.topic_data.iter().flat_map(|topic| {
                    let partitions = topic.partition_data.iter();
                    partitions.map(|p| (&**topic.name, p.index, p.records.as_deref().unwrap_or_default()))
                });
                let expected: [(&str, i32, &[u8]); 3] = [("a", 1, b"first"), ("a", 2, b"second"), ("b", 0, b"third")];
                assert_eq!(partitions.collect::<Vec<_>>(), expected, "{version}");
            }
        }
    }

    #[test]
    fn responses_are_matched_to_batches_in_any_order() {
        let names = ["b", "a"];
        let sent_batches = [batch(0, 1), batch(0, 2), batch(0, 10), batch(1, 0), batch(1, 7)];
        let partition = |index: i32| {
            let partition = PartitionProduceResponse::default().with_index(index);
            partition.with_base_offset(100 + i64::from(index))
        };
        let topic = |name: &'static str, partitions: &[i32]| {
            let topic = TopicProduceResponse::default().with_name(TopicName(crate::protocol::text(name)));
            topic.with_partition_responses(partitions.iter().map(|index| partition(*index)).collect())
        };
        let response = ProduceResponse::default().with_throttle_time_ms(3).with_responses(vec![
            topic("a", &[7]),
            topic("b", &[10, 1]),
            topic("a", &[0]),
        ]);
        let mut body = BytesMut::new();
        response.encode(&mut body, PRODUCE.1).unwrap();
        let mut replies = Vec::new();
        let throttled = decode_produce(
            body.freeze(),
            PRODUCE.1,
            &sent_batches,
            |topic| names[topic as usize],
            |flight, reply, _| replies.push((flight.partition, reply)),
        );
        assert_eq!(throttled.unwrap(), 3);
        let written = |index: i32| (index, Reply::Code(0, 100 + i64::from(index)));
        assert_eq!(
            replies,
            [written(1), (2, Reply::Lost), written(10), written(0), written(7)]
        );
    }
}
