//! The ordering state that is stored in offset metadata.

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};

use super::stamp::{Stamp, WriterId};
use crate::task::{CommittedMetadata, metadata::take};

/// The highest time seen on the partition, processed or not. All instances read it to find the horizon.
pub(super) const SEEN: &str = "millstream-seen";
/// The time of the last stamp of a source partition.
pub(super) const STAMPED: &str = "millstream-stamped";
const MERGE: &str = "millstream-merge/";

/// The position of a record in the output of a merge. The last element is its offset.
pub(super) type Place = (Stamp, WriterId, i64);

/// Describes, in constant size, which records after the committed offset have been processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Checkpoint {
    /// A record has been processed if it is not after this place and its offset is below `skip_below`.
    pub(super) released: Place,
    pub(super) skip_below: i64,
    /// The next offset to read.
    pub(super) read: i64,
    /// The lowest promise of any writer, as of `read`.
    pub(super) floor: Stamp,
    /// The number of records below `read` that have not been processed.
    pub(super) held: u64,
}

impl Checkpoint {
    /// Returns a processor value whose name holds the bytes, as that of a [`Lineage`](crate::task::Lineage) does.
    pub(super) fn entry(&self) -> (String, i64) {
        let (stamp, writer, offset) = self.released;
        let mut bytes = stamp.to_bytes().to_vec();
        writer.write(&mut bytes);
        bytes.extend(offset.to_be_bytes());
        bytes.extend(self.skip_below.to_be_bytes());
        bytes.extend(self.floor.to_bytes());
        bytes.extend(self.held.to_be_bytes());
        (format!("{MERGE}{}", STANDARD_NO_PAD.encode(bytes)), self.read)
    }

    pub(super) fn of(entries: &[(String, i64)]) -> Option<Self> {
        entries.iter().find_map(|(name, read)| {
            let bytes = STANDARD_NO_PAD.decode(name.strip_prefix(MERGE)?).ok()?;
            let rest = &mut &bytes[..];
            Some(Self {
                released: (
                    Stamp::read(rest)?,
                    WriterId::read(rest)?,
                    i64::from_be_bytes(take(rest)?),
                ),
                skip_below: i64::from_be_bytes(take(rest)?),
                floor: Stamp::read(rest)?,
                held: u64::from_be_bytes(take(rest)?),
                read: *read,
            })
        })
    }
}

/// Returns the offset below which everything has been processed. The committed offset of an ordered topic can be lower.
pub fn processed_below(committed: i64, metadata: &str) -> i64 {
    let checkpoint = Checkpoint::of(&CommittedMetadata::decode(metadata).processors);
    checkpoint
        .filter(|c| c.held == 0)
        .map_or(committed, |c| c.read.max(committed))
}

pub fn time_seen(metadata: &str) -> Option<i64> {
    CommittedMetadata::value_of(&CommittedMetadata::decode(metadata).processors, SEEN)
}
