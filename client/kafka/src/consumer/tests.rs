//! Tests the state of an assigned partition, and the decoding of Fetch responses.
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    messages::{
        FetchResponse, TopicName,
        fetch_response::{AbortedTransaction, FetchableTopicResponse, PartitionData},
    },
    protocol::{Encodable, StrBytes},
};
use millstream_cluster::{ClusterError, ErrorClass, Isolation, TopicId, TopicPartition, internal::Fetched};
use uuid::Uuid;

use super::{
    error_code_tests::topic,
    fetch_response::{Partition, Response},
    partition::{AssignedPartition, NextFetch},
};
use crate::{
    batch::{
        compression::Decompressor,
        tests::{Batch, batch},
    },
    replay::decode_everything,
};

pub(super) fn key() -> TopicPartition {
    TopicPartition::new("orders", 3)
}

/// Builds a response for a log that ends at `end`.
fn partition_response(batches: &[Batch], end: i64) -> Partition {
    Partition {
        index: 3,
        error: 0,
        high_watermark: end,
        last_stable_offset: end,
        log_start: 0,
        aborted: Vec::new(),
        replica: None,
        records: batches.iter().flat_map(Batch::bytes).collect::<Vec<u8>>().into(),
        diverges_at: None,
    }
}

pub(super) fn error_response(error: i16) -> Partition {
    Partition {
        error,
        ..partition_response(&[], 50)
    }
}

struct Reader {
    assigned: AssignedPartition,
    now: Instant,
}

impl Reader {
    fn at(offset: i64) -> Self {
        Self {
            assigned: AssignedPartition::new(1, NextFetch::At(offset)),
            now: Instant::now(),
        }
    }

    fn handle_response(&mut self, response: Partition) -> bool {
        self.assigned.is_in_flight = true;
        self.assigned
            .handle_response(&key(), Isolation::ReadCommitted, response, self.now)
    }

    /// Returns `Some(2)` for two records, `Some(-5)` for the end of the log at offset 5, and `None` for nothing.
    fn take(&mut self, max: usize) -> Result<Option<i64>, ClusterError> {
        let taken = self.assigned.take(&key(), max, &mut Decompressor::default())?;
        Ok(match taken {
            Fetched::Records(records) => Some(records.len() as i64),
            Fetched::End { position } => Some(-position),
            Fetched::Nothing => None,
        })
    }
}

#[test]
fn end_is_reported_once_and_after_the_records() {
    let mut reader = Reader::at(0);
    reader.handle_response(partition_response(&[batch(0, &["a", "b"])], 2));
    reader.handle_response(partition_response(&[batch(2, &["c"])], 3));
    let taken: Vec<_> = (0..4).map(|_| reader.take(10).unwrap()).collect();
    assert_eq!(taken, [Some(2), Some(1), Some(-3), None]);
    reader.handle_response(partition_response(&[], 3));
    assert_eq!(reader.take(10).unwrap(), None, "already reported");
    reader.handle_response(partition_response(&[batch(3, &["d"])], 5));
    assert_eq!(
        (reader.take(10).unwrap(), reader.take(10).unwrap()),
        (Some(1), None),
        "the end of the log has not been reached"
    );
    reader.handle_response(partition_response(&[batch(4, &["e"])], 5));
    assert_eq!(
        (reader.take(10).unwrap(), reader.take(10).unwrap()),
        (Some(1), Some(-5))
    );
}

#[test]
fn partition_with_a_full_buffer_is_not_fetched() {
    let mut reader = Reader::at(0);
    let bytes = batch(0, &["a", "b"]).bytes().len();
    reader.handle_response(partition_response(&[batch(0, &["a", "b"])], 9));
    assert!(reader.assigned.needs_fetch(bytes), "one response is prefetched");
    reader.handle_response(partition_response(&[batch(2, &["c", "d"])], 9));
    assert!(!reader.assigned.needs_fetch(bytes));
    reader.take(1).unwrap();
    assert!(reader.assigned.needs_fetch(bytes));
    assert_eq!(reader.assigned.next, NextFetch::At(4));
}

#[test]
fn corrupt_batch_is_refetched_and_never_skipped() {
    let mut reader = Reader::at(0);
    let corrupt = |from: i64| {
        let mut response = partition_response(&[batch(0, &["a"]), batch(1, &["b"])], 2);
        let mut bytes = response.records.to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        response.records = if from == 0 {
            bytes.into()
        } else {
            Bytes::from(bytes).slice(batch(0, &["a"]).bytes().len()..)
        };
        response
    };
    reader.handle_response(corrupt(0));
    assert_eq!(reader.take(10).unwrap(), Some(1));
    for _ in 0..2 {
        assert_eq!(reader.take(10).unwrap(), None);
        assert_eq!(reader.assigned.next, NextFetch::At(1));
        reader.handle_response(corrupt(1));
    }
    let error = reader.take(10).unwrap_err();
    assert_eq!(error.class, ErrorClass::Fatal);
    assert!(
        error
            .message
            .contains("orders-3: the batch at offset 1 cannot be read: its checksum is wrong"),
        "{error}"
    );
    assert_eq!(reader.assigned.next, NextFetch::At(1));
    reader.handle_response(partition_response(&[batch(1, &["b"])], 2));
    assert_eq!(
        (reader.take(10).unwrap(), reader.take(10).unwrap()),
        (Some(1), Some(-2)),
        "the refetched batch is intact"
    );
}

#[test]
fn missing_offsets_are_reported_to_the_caller() {
    let mut reader = Reader::at(70);
    assert!(!reader.handle_response(error_response(1)));
    assert!(!reader.assigned.needs_fetch(100), "not until the error is reported");
    let error = reader.take(10).unwrap_err();
    assert_eq!((error.class, error.partition), (ErrorClass::Corrupted, Some(key())));
    assert!(
        error.message.contains("offset 70 does not exist; there are 0 to 50"),
        "{}",
        error.message
    );

    let mut reader = Reader::at(70);
    let cut = Partition {
        diverges_at: Some(60),
        ..partition_response(&[], 65)
    };
    reader.handle_response(cut);
    let error = reader.take(10).unwrap_err();
    assert_eq!(error.class, ErrorClass::Corrupted);
    assert!(error.message.contains("cut at 60"), "{error}");
}

#[test]
fn preferred_replica_is_used_until_it_fails() {
    let mut reader = Reader::at(7);
    let redirect_to_follower = Partition {
        replica: Some(2),
        ..partition_response(&[], 50)
    };
    reader.handle_response(redirect_to_follower);
    assert_eq!(reader.assigned.replica(reader.now), Some(2));
    assert_eq!(
        reader.assigned.replica(reader.now + Duration::from_secs(301)),
        None,
        "the preferred replica expires"
    );
    reader.handle_response(error_response(1));
    assert_eq!(reader.assigned.replica(reader.now), None);
    assert_eq!(reader.take(10).unwrap(), None, "the follower may only be lagging");
    assert!(reader.handle_response(error_response(6)), "the leader has changed");
}

#[test]
fn decodes_fetch_versions_11_to_17() {
    let partition = PartitionData::default()
        .with_partition_index(3)
        .with_high_watermark(50)
        .with_last_stable_offset(40)
        .with_log_start_offset(10)
        .with_aborted_transactions(Some(vec![
            AbortedTransaction::default()
                .with_producer_id(7.into())
                .with_first_offset(20),
        ]))
        .with_preferred_read_replica(2.into())
        .with_records(Some(Bytes::from_static(b"records")));
    let topic = FetchableTopicResponse::default().with_partitions(vec![partition]);
    for version in 11..=17 {
        let topic = match version {
            11 | 12 => topic.clone().with_topic(TopicName(StrBytes::from_static_str("orders"))),
            _ => topic.clone().with_topic_id(Uuid::from_u128(9)),
        };
        let mut bytes = BytesMut::new();
        let response = FetchResponse::default()
            .with_throttle_time_ms(5)
            .with_responses(vec![topic]);
        response.encode(&mut bytes, version).unwrap();
        let mut bytes = bytes.freeze();
        let whole = bytes.clone();
        let response = Response::read(&mut bytes, version).unwrap();
        assert_eq!(
            (bytes.len(), response.throttle_ms, response.topics.len()),
            (0, 5, 1),
            "{version}"
        );
        let topic = &response.topics[0];
        match version {
            11 | 12 => assert_eq!(topic.name.as_deref(), Some("orders")),
            _ => assert_eq!(topic.id, Uuid::from_u128(9)),
        }
        let read = &topic.partitions[0];
        assert_eq!(
            (read.index, read.high_watermark, read.last_stable_offset, read.log_start),
            (3, 50, 40, 10)
        );
        assert_eq!((read.aborted[0].producer_id, read.aborted[0].first_offset), (7, 20));
        assert_eq!(
            (read.replica, &*read.records, read.diverges_at),
            (Some(2), &b"records"[..], None)
        );
        for cut in 0..whole.len() {
            assert!(
                Response::read(&mut whole.slice(..cut), version).is_err(),
                "version {version} cut at {cut}"
            );
        }
    }
}

#[test]
fn decodes_fetch_versions_4_to_10() {
    for version in 4..=10 {
        let partition = PartitionData::default()
            .with_last_stable_offset(40)
            .with_log_start_offset(10)
            .with_records(Some(Bytes::from_static(b"records")));
        let topic = FetchableTopicResponse::default().with_partitions(vec![partition]);
        let mut bytes = BytesMut::new();
        FetchResponse::default()
            .with_responses(vec![topic])
            .encode(&mut bytes, version)
            .unwrap();
        let response = Response::read(&mut bytes.freeze(), version).unwrap();
        let read = &response.topics[0].partitions[0];
        assert_eq!(
            (read.last_stable_offset, read.replica, &*read.records),
            (40, None, &b"records"[..])
        );
        assert_eq!(read.log_start, if version == 4 { -1 } else { 10 });
    }
}

#[test]
fn fetch_decoder_never_panics() {
    decode_everything("fetch-response", |bytes| {
        for version in [4, 6, 11, 12, 17] {
            let Ok(response) = Response::read(&mut Bytes::copy_from_slice(bytes), version) else {
                continue;
            };
            let partitions: usize = response.topics.iter().map(|topic| topic.partitions.len()).sum();
            assert!(partitions <= bytes.len());
        }
    });
}

#[test]
fn a_diverging_epoch_is_a_truncation_only_if_it_ends_below_the_position() {
    for (end, code) in [(9, Some(ClusterError::LOG_TRUNCATED)), (10, None), (11, None)] {
        let mut reader = Reader::at(10);
        reader.assigned.last_epoch = 4;
        reader.handle_response(Partition {
            diverges_at: Some(end),
            ..partition_response(&[], 20)
        });
        assert_eq!(reader.take(10).err().map(|error| error.code), code, "end {end}");
        assert_eq!(reader.assigned.last_epoch == -1, code.is_none());
    }
}

#[test]
fn lagging_follower_is_not_a_truncation() {
    let mut reader = Reader::at(10);
    reader.handle_response(Partition {
        replica: Some(2),
        ..partition_response(&[], 20)
    });
    reader.handle_response(Partition {
        diverges_at: Some(8),
        ..partition_response(&[], 8)
    });
    assert_eq!(
        (reader.take(10).unwrap(), reader.assigned.replica(reader.now)),
        (None, None)
    );
}

#[test]
fn only_two_different_topic_ids_mean_a_recreated_topic() {
    let Reader { mut assigned, now } = Reader::at(7);
    for (id, known) in [(0, 0), (9, 9), (0, 9), (9, 9)] {
        assert!(assigned.check_metadata(&key(), &topic(id, 0), now).unwrap());
        assert_eq!(assigned.topic_id, TopicId::new(known));
    }
    let error = assigned.check_metadata(&key(), &topic(8, 0), now).unwrap_err();
    assert_eq!(
        (error.class, error.code),
        (ErrorClass::Corrupted, ClusterError::TOPIC_RECREATED)
    );
}

#[test]
fn a_follower_without_a_connection_is_avoided_for_a_while() {
    let mut reader = Reader::at(7);
    reader.handle_response(Partition {
        replica: Some(2),
        ..partition_response(&[], 50)
    });
    let Reader { mut assigned, now } = reader;
    let at = |seconds| now + Duration::from_secs(seconds);
    assert_eq!(
        [0, 2, 3].map(|seconds| assigned.check_unreachable(1, at(seconds))),
        [false, false, true]
    );
    assert_eq!(assigned.replica(at(3)), None);
    assert!(assigned.avoids_followers(at(4)) && !assigned.avoids_followers(at(60)));
}

#[test]
fn out_of_range_error_is_retried_without_the_leader_epoch() {
    let mut reader = Reader::at(7);
    reader.assigned.validate(2, 4);
    for epoch_of_the_retry in [4, -1] {
        reader.handle_response(error_response(1));
        assert_eq!(
            (reader.take(10).unwrap(), reader.assigned.last_epoch),
            (None, epoch_of_the_retry)
        );
    }
    reader.handle_response(partition_response(&[batch(7, &["a"])], 9));
    reader.handle_response(partition_response(&[batch(8, &["b"])], 9));
    let epochs = [6, 7, 8, 9, 10].map(|position| reader.assigned.epochs.epoch_before(position));
    assert_eq!(epochs, [None, Some(4), Some(5), Some(5), None]);
}
