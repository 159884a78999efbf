//! Packs the variable-size fields of offset metadata into *words*: `i64` values that are stored as entries `#0`, `#1`
//! and so on. The largest field is the *lineage*, a list of *logs*. A log is a topic name, a topic ID and an offset.
//!
//! The bytes are `checksum(4) flags(1)`, the sections that the flags announce, and zeros up to a multiple of eight.
//! Hashes have four bytes, and numbers are zigzag varints. A later version may append sections.
//!
//! Kafka Streams mixes the values of a task's partitions by taking the highest for each name, and recommits them with
//! later offsets. Mixed values fail the checksum. The checksum also covers the partition time, so recommitted values
//! fail it once that time has changed. In both cases the values are ignored.

use super::{OffsetMetadata, codec::TARGET_LENGTH, take};
use crate::dsl::internal::fnv::hash32;
use crate::task::format::{Lineage, LogId, LogPosition};

/// `count {log}`, where a log is `name ID offset`.
const CHANGELOGS: u8 = 1;
/// `cluster generation epoch count(1) {log}`.
const LINEAGE: u8 = 2;
/// Set if the second log is the `LogPosition::coverage` of the first log's topic. Only its partition count is stored.
const OWN_COVERAGE: u8 = 4;
/// Announces the two numbers of `Checkpoint::gaps`. This section precedes the lineage.
const GAPS: u8 = 8;

const CHECKSUM_BYTES: usize = 4;
/// The number of logs that are stored even if there is no room: the partition's own log, and two more. Those two
/// show that other partitions had committed offsets, so that the loss of such an offset can be detected.
pub(super) const MIN_LOGS: usize = 3;

/// Returns the packed words. The lineage is shortened if there would be more than `room` words.
pub(super) fn write(metadata: &OffsetMetadata, room: usize) -> Vec<i64> {
    let mut bytes = Vec::with_capacity(TARGET_LENGTH);
    bytes.extend([0_u8; CHECKSUM_BYTES + 1]);
    let mut flags = 0;
    if !metadata.changelogs.is_empty() {
        flags |= CHANGELOGS;
        write_varint(metadata.changelogs.len() as i64, &mut bytes);
        metadata.changelogs.iter().for_each(|log| put_log(log, &mut bytes));
    }
    if let Some(gaps) = metadata.checkpoint.and_then(|checkpoint| checkpoint.gaps) {
        flags |= GAPS;
        write_varint(gaps.0, &mut bytes);
        write_varint(gaps.1, &mut bytes);
    }
    if let Some(lineage) = &metadata.lineage {
        flags |= put_lineage(lineage, room * 8, &mut bytes);
    }
    if flags == 0 {
        return Vec::new();
    }
    bytes[CHECKSUM_BYTES] = flags;
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    let checksum = checksum(metadata, &bytes[CHECKSUM_BYTES..]);
    bytes[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_be_bytes());
    bytes.as_chunks().0.iter().copied().map(i64::from_be_bytes).collect()
}

pub(super) fn checksum(metadata: &OffsetMetadata, bytes: &[u8]) -> u32 {
    hash32(&[&metadata.partition_time.unwrap_or(-1).to_be_bytes(), bytes].concat())
}

/// Writes the lineage, and returns the flags of the sections written.
fn put_lineage(lineage: &Lineage, max_bytes: usize, bytes: &mut Vec<u8>) -> u8 {
    let has_own_coverage =
        matches!(&lineage.logs[..], [own, next, ..] if *next == own.with_committed_partition_count(next.offset));
    bytes.extend(lineage.cluster.to_be_bytes());
    write_varint(lineage.generation, bytes);
    write_varint(lineage.leader_epoch.map_or(-1, i64::from), bytes);
    let count_at = bytes.len();
    bytes.push(0);
    for (n, log) in lineage.logs.iter().enumerate().take(u8::MAX.into()) {
        let before = bytes.len();
        match n {
            1 if has_own_coverage => write_varint(log.offset, bytes),
            _ => put_log(log, bytes),
        }
        if n >= MIN_LOGS && bytes.len() > max_bytes {
            bytes.truncate(before);
            break;
        }
        bytes[count_at] += 1;
    }
    if has_own_coverage {
        LINEAGE | OWN_COVERAGE
    } else {
        LINEAGE
    }
}

fn put_log(log: &LogPosition, bytes: &mut Vec<u8>) {
    bytes.extend(log.name_hash.to_be_bytes());
    bytes.extend(log.id.map_or(0, LogId::bits).to_be_bytes());
    write_varint(log.offset, bytes);
}

pub(super) fn write_varint(number: i64, bytes: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
}

/// Sets the packed fields. Returns `None` if the words are malformed or do not come from a single commit.
pub(super) fn read(words: impl Iterator<Item = i64>, metadata: &mut OffsetMetadata) -> Option<()> {
    let bytes: Vec<u8> = words.flat_map(i64::to_be_bytes).collect();
    let rest = &mut &bytes[..];
    if u32::from_be_bytes(take(rest)?) != checksum(metadata, rest) {
        return None;
    }
    let [flags] = take(rest)?;
    if flags & CHANGELOGS != 0 {
        metadata.changelogs = (0..read_varint(rest)?).map(|_| log(rest)).collect::<Option<_>>()?;
    }
    if flags & GAPS != 0 {
        metadata.checkpoint.as_mut()?.gaps = Some((read_varint(rest)?, read_varint(rest)?));
    }
    if flags & LINEAGE != 0 {
        metadata.lineage = Some(lineage(rest, flags & OWN_COVERAGE != 0)?);
    }
    Some(())
}

fn lineage(rest: &mut &[u8], has_own_coverage: bool) -> Option<Lineage> {
    let mut lineage = Lineage {
        cluster: u32::from_be_bytes(take(rest)?),
        generation: read_varint(rest)?,
        leader_epoch: i32::try_from(read_varint(rest)?).ok().filter(|epoch| *epoch >= 0),
        logs: Vec::new(),
    };
    let [count] = take(rest)?;
    for _ in 0..count {
        let next = match lineage.logs[..] {
            [own] if has_own_coverage => own.with_committed_partition_count(read_varint(rest)?),
            _ => log(rest)?,
        };
        lineage.logs.push(next);
    }
    Some(lineage)
}

fn log(rest: &mut &[u8]) -> Option<LogPosition> {
    Some(LogPosition {
        name_hash: u32::from_be_bytes(take(rest)?),
        id: LogId::from_bits(u32::from_be_bytes(take(rest)?)),
        offset: read_varint(rest)?,
    })
}

pub(super) fn read_varint(rest: &mut &[u8]) -> Option<i64> {
    let mut bits = 0_u64;
    for shift in (0..64).step_by(7) {
        let [byte] = take(rest)?;
        bits |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed());
        }
    }
    None
}
