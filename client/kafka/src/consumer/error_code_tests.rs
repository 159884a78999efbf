//! The consumer's action for every error code of a partition or topic, compared with that of the Java client 4.3.1.
use std::time::{Duration, Instant};

use kafka_protocol::{
    ResponseError::{self, *},
    messages::list_offsets_response::ListOffsetsPartitionResponse,
};
use millstream_cluster::{ErrorClass, Isolation, internal::ReadFailures};
use uuid::Uuid;

use self::Action::{Fail, OutOfRange, Refresh, Retry};
use super::{
    partition::{AssignedPartition, NextFetch},
    tests::{error_response, key},
};
use crate::{
    batch::compression::Decompressor,
    connection::metadata::{Leader, Topic},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Retry,
    /// Retry with new metadata.
    Refresh,
    /// The caller decides where to continue.
    OutOfRange,
    Fail,
}

/// A table row: the errors, the Java client's action, and this client's action with a reason if it differs from Java's.
/// An empty list of errors matches every error that no earlier row lists.
type Row = (&'static [ResponseError], Action, Option<(Action, &'static str)>);

const PERMANENT: Option<(Action, &str)> = Some((Fail, "the same request would fail forever"));

/// The Fetch errors. Java's actions are from `FetchCollector.handleInitializeErrors`.
const FETCH: &[Row] = &[
    (&[OffsetOutOfRange], OutOfRange, None),
    (
        &[NotLeaderOrFollower, ReplicaNotAvailable, FencedLeaderEpoch],
        Refresh,
        None,
    ),
    (&[KafkaStorageError, OffsetNotAvailable], Refresh, None),
    (
        &[UnknownTopicOrPartition, UnknownTopicId, InconsistentTopicId],
        Refresh,
        None,
    ),
    (&[UnknownServerError], Retry, None),
    (&[TopicAuthorizationFailed, ClusterAuthorizationFailed], Fail, None),
    (&[InvalidTopicException, UnsupportedVersion, InvalidRequest], Fail, None),
    (
        &[UnknownLeaderEpoch],
        Retry,
        Some((Refresh, "the epoch may be that of a deleted topic")),
    ),
    (&[LeaderNotAvailable], Fail, Some((Refresh, "an election ends it"))),
    (
        &[CorruptMessage],
        Fail,
        Some((Retry, "the next leader may have an intact log")),
    ),
    (
        &[],
        Fail,
        Some((Retry, "nothing is skipped, and a lasting error is reported")),
    ),
];

/// The ListOffsets errors. Java's actions are from `OffsetFetcherUtils.handleListOffsetResponse` and
/// `onSuccessfulResponseForResettingPositions`.
const LIST_OFFSETS: &[Row] = &[
    (&[TopicAuthorizationFailed], Fail, None),
    (&[ClusterAuthorizationFailed, InvalidTopicException], Refresh, PERMANENT),
    (&[UnsupportedVersion, InvalidRequest], Refresh, PERMANENT),
    (
        &[UnsupportedForMessageFormat],
        Retry,
        Some((Refresh, "it only occurs in searches by time")),
    ),
    (&[], Refresh, None),
];

/// The Metadata errors, if they persist. Java's actions are from `Metadata.handleMetadataResponse`. No row has `Retry`,
/// because retrying a Metadata request is the same as refreshing the metadata.
const METADATA: &[Row] = &[
    (&[TopicAuthorizationFailed, InvalidTopicException], Fail, None),
    (
        &[UnknownTopicOrPartition],
        Refresh,
        Some((Fail, "the runtime waits for missing topics")),
    ),
    (
        &[ClusterAuthorizationFailed, UnsupportedVersion, InvalidRequest],
        Refresh,
        PERMANENT,
    ),
    (&[], Refresh, None),
];

pub(super) fn topic(id: u128, error: i16) -> Topic {
    let leader = Leader {
        node: Some(1),
        epoch: 0,
    };
    Topic {
        id: Uuid::from_u128(id),
        leaders: vec![leader; if error == 0 { 8 } else { 0 }],
        error,
        unknown_since: (error == 3).then(Instant::now),
    }
}

/// Checks every error code against `table`. `respond` applies a code and returns whether the metadata is refreshed.
fn compare(table: &[Row], next: NextFetch, respond: impl Fn(&mut AssignedPartition, i16, Instant) -> bool) {
    let now = Instant::now();
    for code in (-1..200).filter(|code| *code != 0) {
        let matches_code = |row: &&Row| row.0.is_empty() || row.0.iter().any(|error| error.code() == code);
        let (_, java, ours) = table.iter().find(matches_code).unwrap();
        let (expected, why) = ours.unwrap_or((*java, "as in Java"));
        let mut assigned = AssignedPartition::new(1, next);
        assigned.waiting_since = Some(now);
        let refreshes = respond(&mut assigned, code, now);
        let action = match assigned.take(&key(), 1, &mut Decompressor::default()) {
            Err(error) if error.class == ErrorClass::Corrupted => OutOfRange,
            Err(_) => Fail,
            Ok(_) if refreshes => Refresh,
            Ok(_) => Retry,
        };
        assert_eq!((action, assigned.next), (expected, next), "error {code}: {why}");
        if matches!(action, Retry | Refresh) {
            assert!(respond(&mut assigned, code, now), "error {code} repeats");
            let (failures, later) = (ReadFailures::default(), now + Duration::from_secs(60));
            assigned.report_health(&key(), &failures, later);
            assert!(failures.unreadable(later)[0].last_error.ends_with(&format!("({code})")));
        }
    }
}

#[test]
fn fetch_errors() {
    compare(FETCH, NextFetch::At(7), |assigned, code, now| {
        assigned.handle_response(&key(), Isolation::ReadCommitted, error_response(code), now)
    });
}

#[test]
fn list_offsets_errors() {
    let response = |code| ListOffsetsPartitionResponse::default().with_error_code(code);
    compare(LIST_OFFSETS, NextFetch::Find(-1), |assigned, code, now| {
        assigned.handle_list_offsets(&key(), &response(code), now)
    });
    let mut assigned = AssignedPartition::new(1, NextFetch::Find(-1));
    assigned.handle_list_offsets(&key(), &response(0).with_offset(-1), Instant::now());
    assert_eq!(assigned.next, NextFetch::Find(-1), "an unknown offset is no position");
}

#[test]
fn metadata_errors() {
    compare(METADATA, NextFetch::At(7), |assigned, code, now| {
        let _ = assigned.check_metadata(&key(), &topic(9, code), now);
        let result = assigned.check_metadata(&key(), &topic(9, code), now + Duration::from_secs(10));
        result.map_err(|error| assigned.fail(error)) == Ok(false)
    });
}
