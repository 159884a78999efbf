//! The offset that a sink commits to its consumer group for one partition, and the choice of where the sink resumes.

use super::ids::digest;
use crate::{
    cluster::{OffsetToCommit, TopicId, TopicPartition},
    error::{Error, ErrorKind, Result},
};

const PREFIX: &str = "millstream-sink:1:";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SinkOffset {
    /// The ID of the topic. Empty if the offset was set manually.
    pub(super) topic_id: String,
    /// The offset after the last written record.
    pub(super) written: i64,
    /// The next offset to read. `written..next` contains only transaction markers, aborted records and skipped records.
    pub(super) next: i64,
    /// Whether the target has stored an offset. Otherwise a lost offset would look like a target that stores none.
    pub(super) is_stored: bool,
}

/// Formats a topic ID. Falls back to the topic name for brokers that have no IDs.
pub(super) fn topic_id(id: Option<TopicId>, topic: &str) -> String {
    id.map_or_else(|| topic.to_owned(), |id| format!("{:032x}", id.bits()))
}

fn target_id(description: &str) -> String {
    format!("{:032x}", digest(description.as_bytes()))
}

/// Returns whether an offset was committed for a target with another description. Older versions stored none.
pub(super) fn is_of_another_target(committed: &OffsetToCommit, description: &str) -> bool {
    field(committed, 2).is_some_and(|id| id != target_id(description))
}

fn field(committed: &OffsetToCommit, index: usize) -> Option<&str> {
    committed
        .metadata
        .strip_prefix(PREFIX)?
        .split(':')
        .nth(index)
        .filter(|text| !text.is_empty())
}

/// Returns whether the sink has written records to a target that stores no offset.
pub(in crate::runtime) fn lacks_stored_offset(committed: &OffsetToCommit) -> bool {
    let offset = SinkOffset::from_committed(committed);
    offset.written > 0 && !offset.is_stored
}

/// Returns the group that the sink had before the state moved to another application. The target knows it by that name.
pub(super) fn first_group(committed: &OffsetToCommit) -> Option<&str> {
    field(committed, 3)
}

/// Sets the [`first_group`], unless the offset has one.
pub(in crate::runtime) fn with_first_group(mut offset: OffsetToCommit, group: &str) -> OffsetToCommit {
    let known = [0, 1, 2]
        .map(|index| field(&offset, index).unwrap_or_default())
        .join(":");
    let stored = field(&offset, 4).map_or("", |_| ":stored");
    offset.metadata = format!("{PREFIX}{known}:{}{stored}", first_group(&offset).unwrap_or(group));
    offset
}

impl SinkOffset {
    pub(super) fn from_committed(committed: &OffsetToCommit) -> Self {
        Self {
            topic_id: field(committed, 0).unwrap_or_default().to_owned(),
            written: field(committed, 1).and_then(|text| text.parse().ok()).unwrap_or(0),
            next: committed.offset,
            is_stored: field(committed, 4).is_some(),
        }
    }

    pub(super) fn to_commit(&self, partition: &TopicPartition, description: &str) -> OffsetToCommit {
        let stored = if self.is_stored { "::stored" } else { "" };
        let metadata = format!(
            "{PREFIX}{}:{}:{}{stored}",
            self.topic_id,
            self.written,
            target_id(description)
        );
        OffsetToCommit::new(partition.clone(), self.next, metadata)
    }

    pub(super) fn belongs_to(&self, topic_id: &str) -> bool {
        self.topic_id.is_empty() || self.topic_id == topic_id
    }

    /// Chooses where a writer resumes. `known` is the sink's own offset, `stored` is the offset that the external
    /// system (the target) has stored, and `log` is the partition's start and end offset.
    pub(super) fn resume(known: Option<&Self>, stored: Option<i64>, topic_id: &str, log: (i64, i64)) -> Result<Self> {
        let (first, end) = log;
        let (written, next) = match (stored, known) {
            (Some(stored), Some(known)) if stored >= known.written => (stored, stored.max(known.next)),
            // The target's offset wins even if it is lower, because the target may have lost its last writes.
            (Some(stored), _) => (stored, stored),
            (None, Some(known)) => (known.written, known.next),
            (None, None) => (first, first),
        };
        if next < first {
            let message = format!("the records from offset {next} to {first} were deleted before they were published");
            return Err(Error::new(ErrorKind::OffsetsLost, message).advised(
                "raise the topic's retention; to accept the loss, reset the sink's group with kafka-consumer-groups \
                 --reset-offsets --to-earliest",
            ));
        }
        if next > end {
            let message = format!("it has published up to offset {next}, but the log ends at {end}");
            return Err(Error::new(ErrorKind::OffsetsLost, message)
                .advised("check whether the topic was truncated; another name for the sink publishes it again"));
        }
        Ok(Self {
            topic_id: topic_id.to_owned(),
            written,
            next,
            is_stored: stored.is_some() || known.is_some_and(|known| known.is_stored),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_without_a_target_is_read_whole_and_matches_any() {
        let partition = TopicPartition::new("out", 0);
        let old = OffsetToCommit::new(partition.clone(), 9, "millstream-sink:1:ab:7".to_owned());
        let offset = SinkOffset::from_committed(&old);
        assert_eq!((&*offset.topic_id, offset.written, offset.next), ("ab", 7, 9));
        assert!(!is_of_another_target(&old, "a table"));
        assert_eq!(
            SinkOffset::from_committed(&offset.to_commit(&partition, "a table")),
            offset
        );
    }
}
