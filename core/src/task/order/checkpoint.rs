//! The ordering state that is stored in offset metadata.

use super::stamp::{Stamp, WriterId};
use crate::task::metadata::{OffsetMetadata, take};

/// The position of a record in the output of a merge. The last element is its offset.
pub(super) type Place = (Stamp, WriterId, i64);

/// Describes, in constant size, which records after the committed offset have been processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::task) struct Checkpoint {
    /// A record has been processed if it is not after this place and its offset is below `skip_below`.
    pub(super) released: Place,
    pub(super) skip_below: i64,
    /// The next offset to read.
    pub(in crate::task) read: i64,
    /// The lowest promise of any writer, as of `read`.
    pub(super) floor: Stamp,
    /// The number of records below `read` that have not been processed.
    pub(super) held: u64,
}

impl Checkpoint {
    /// Returns the stored form of the fields other than `read`.
    pub(in crate::task) fn to_bytes(self) -> Vec<u8> {
        let (stamp, writer, offset) = self.released;
        let mut bytes = stamp.to_bytes().to_vec();
        writer.write(&mut bytes);
        bytes.extend(offset.to_be_bytes());
        bytes.extend(self.skip_below.to_be_bytes());
        bytes.extend(self.floor.to_bytes());
        bytes.extend(self.held.to_be_bytes());
        bytes
    }

    pub(in crate::task) fn from_bytes(mut bytes: &[u8], read: i64) -> Option<Self> {
        let rest = &mut bytes;
        Some(Self {
            released: (
                Stamp::read(rest)?,
                WriterId::read(rest)?,
                i64::from_be_bytes(take(rest)?),
            ),
            skip_below: i64::from_be_bytes(take(rest)?),
            floor: Stamp::read(rest)?,
            held: u64::from_be_bytes(take(rest)?),
            read,
        })
    }
}

/// Returns the offset below which everything has been processed. The committed offset of an ordered topic can be lower.
pub fn processed_below(committed: i64, metadata: &str) -> i64 {
    let checkpoint = OffsetMetadata::decode(metadata).checkpoint;
    checkpoint
        .filter(|c| c.held == 0)
        .map_or(committed, |c| c.read.max(committed))
}

pub fn time_seen(metadata: &str) -> Option<i64> {
    OffsetMetadata::decode(metadata).seen
}
