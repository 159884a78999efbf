//! The offsets of a commit, and how to recognise them after an unknown outcome.

use crate::{cluster::OffsetToCommit, task::CommittedMetadata};

/// The offsets of one commit.
///
/// Under exactly-once, every attempt has a unique signature in its offset metadata, because the offsets alone do not
/// identify a commit. After an aborted transaction, the task's next owner processes the same records and commits the
/// same offsets. If the previous owner mistook that commit for its own, it would keep store writes whose changelog
/// records were aborted.
#[derive(Clone, Debug, Default)]
pub struct Attempt {
    offsets: Vec<OffsetToCommit>,
}

impl Attempt {
    pub fn new(mut offsets: Vec<OffsetToCommit>) -> Self {
        offsets.sort_by(|a, b| a.partition.cmp(&b.partition));
        Self { offsets }
    }

    /// Adds a `signature`, which must be unique among the attempts of all members.
    pub fn signed(mut self, signature: i64) -> Self {
        if let Some(first) = self.offsets.first_mut() {
            first.metadata = CommittedMetadata::signed(&first.metadata, signature);
        }
        self
    }

    pub fn offsets(&self) -> &[OffsetToCommit] {
        &self.offsets
    }

    /// Returns whether the committed offsets are exactly this attempt. An attempt without offsets never matches.
    pub(super) fn matches_committed(&self, committed: &[OffsetToCommit]) -> bool {
        !self.offsets.is_empty()
            && self.offsets.iter().all(|wanted| {
                committed.iter().any(|c| {
                    c.partition == wanted.partition && c.offset == wanted.offset && c.metadata == wanted.metadata
                })
            })
    }
}
