//! Reads and writes Kafka protocol *frames*: length-prefixed requests and responses. Only headers are parsed.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The Kafka API keys that tests use in proxy rules.
pub mod api {
    /// Produce.
    pub const PRODUCE: i16 = 0;
    /// Fetch.
    pub const FETCH: i16 = 1;
    /// Metadata.
    pub const METADATA: i16 = 3;
    /// ListOffsets.
    pub const LIST_OFFSETS: i16 = 2;
    /// OffsetFetch.
    pub const OFFSET_FETCH: i16 = 9;
    /// FindCoordinator.
    pub const FIND_COORDINATOR: i16 = 10;
    /// OffsetCommit.
    pub const OFFSET_COMMIT: i16 = 8;
    /// Heartbeat.
    pub const HEARTBEAT: i16 = 12;
    /// InitProducerId.
    pub const INIT_PRODUCER_ID: i16 = 22;
    /// AddPartitionsToTxn.
    pub const ADD_PARTITIONS_TO_TXN: i16 = 24;
    /// AddOffsetsToTxn.
    pub const ADD_OFFSETS_TO_TXN: i16 = 25;
    /// EndTxn.
    pub const END_TXN: i16 = 26;
    /// TxnOffsetCommit.
    pub const TXN_OFFSET_COMMIT: i16 = 28;
    /// StreamsGroupHeartbeat.
    pub const STREAMS_GROUP_HEARTBEAT: i16 = 88;
    /// StreamsGroupDescribe.
    pub const STREAMS_GROUP_DESCRIBE: i16 = 89;
}

const MAX_FRAME_BYTES: usize = 128 << 20;

/// The bytes of a frame after its length prefix.
pub(super) type Frame = Vec<u8>;

/// Reads one frame. EOF is an error.
pub(super) async fn read(from: &mut (impl AsyncReadExt + Unpin)) -> io::Result<Frame> {
    let length = usize::try_from(from.read_i32().await?).unwrap_or(usize::MAX);
    if length > MAX_FRAME_BYTES {
        return Err(io::Error::other("not a frame of the Kafka protocol"));
    }
    let mut frame = vec![0; length];
    from.read_exact(&mut frame).await?;
    Ok(frame)
}

/// Writes a frame with its four-byte length prefix. `at_most` truncates the output, and includes the prefix.
pub(super) async fn write(
    to: &mut (impl AsyncWriteExt + Unpin),
    frame: &[u8],
    at_most: Option<usize>,
) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(frame.len() + 4);
    bytes.extend(u32::try_from(frame.len()).map_err(io::Error::other)?.to_be_bytes());
    bytes.extend(frame);
    let end = at_most.unwrap_or(bytes.len()).min(bytes.len());
    to.write_all(bytes.get(..end).unwrap_or_default()).await?;
    to.flush().await
}

/// The fields of a request that proxy rules can match on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RequestHead {
    pub(super) api_key: i16,
    pub(super) version: i16,
    pub(super) correlation: i32,
    pub(super) client_id: String,
    /// For EndTxn, whether it commits rather than aborts.
    pub(super) commits: Option<bool>,
}

impl RequestHead {
    pub(super) fn parse(frame: &[u8]) -> Option<Self> {
        let api_key = i16_at(frame, 0)?;
        let version = i16_at(frame, 2)?;
        let correlation = correlation_at(frame, 4)?;
        // The client ID has the length -1 if it is null.
        let length = usize::try_from(i16_at(frame, 8)?).unwrap_or(0);
        let client_id = String::from_utf8_lossy(frame.get(10..10 + length)?).into_owned();
        // The last field of `EndTxn` is the commit flag. From version 3, one byte of empty tagged fields follows it.
        let flag = frame.len().checked_sub(if version >= 3 { 2 } else { 1 });
        let commits = (api_key == api::END_TXN).then(|| flag.and_then(|at| frame.get(at)) == Some(&1));
        Some(Self {
            api_key,
            version,
            correlation,
            client_id,
            commits,
        })
    }
}

fn i16_at(frame: &[u8], at: usize) -> Option<i16> {
    Some(i16::from_be_bytes(frame.get(at..at + 2)?.try_into().ok()?))
}

/// Reads a correlation ID. It is the first field of a response and the third field of a request.
pub(super) fn correlation_at(frame: &[u8], at: usize) -> Option<i32> {
    Some(i32::from_be_bytes(frame.get(at..at + 4)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// EndTxn v1 as librdkafka sends it: client "c", transactional id "t", producer 5, epoch 2.
    fn end_txn(commit: u8) -> Frame {
        let mut frame = vec![0, 26, 0, 1, 0, 0, 0, 9, 0, 1, b'c', 0, 1, b't'];
        frame.extend(5_i64.to_be_bytes());
        frame.extend(2_i16.to_be_bytes());
        frame.push(commit);
        frame
    }

    #[test]
    fn request_head_has_api_key_client_id_and_commit_flag() {
        let head = RequestHead::parse(&end_txn(1)).unwrap();
        assert_eq!((head.api_key, head.version, head.correlation), (api::END_TXN, 1, 9));
        assert_eq!((head.client_id.as_str(), head.commits), ("c", Some(true)));
        assert_eq!(RequestHead::parse(&end_txn(0)).unwrap().commits, Some(false));
    }

    #[test]
    fn request_head_handles_null_client_id_and_truncation() {
        let nameless = [0, 3, 0, 9, 0, 0, 0, 1, 255, 255];
        assert_eq!(RequestHead::parse(&nameless).unwrap().client_id, "");
        assert_eq!(RequestHead::parse(&nameless[..9]), None);
    }

    #[tokio::test]
    async fn frames_round_trip_and_oversized_ones_are_rejected() {
        let mut wire = Vec::new();
        write(&mut wire, b"abc", None).await.unwrap();
        assert_eq!(read(&mut wire.as_slice()).await.unwrap(), b"abc");
        assert!(read(&mut [127, 0, 0, 0, 1].as_slice()).await.is_err());
        wire.clear();
        write(&mut wire, b"abc", Some(5)).await.unwrap();
        assert_eq!(wire, [0, 0, 0, 3, b'a']);
    }
}
