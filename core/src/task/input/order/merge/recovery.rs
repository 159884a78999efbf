//! Recovers the checkpoint of a merge after a tool has replaced the committed offset.
//!
//! A *merge* processes the records of a repartition topic in time order. Its *checkpoint*, in the offset metadata, says
//! which records after the committed offset were processed. `kafka-consumer-groups --reset-offsets` discards that
//! metadata. A task that has processed such records therefore also writes the checkpoint to its input partition, in a
//! header of a *marker* (a record without data). The marker has a reserved writer ID, so no merge waits for its sender.
//!
//! A mirrored cluster keeps the metadata but has different offsets. There, the checkpoint's offsets are translated.

use std::rc::Rc;

use super::{Checkpoint, ChunkStore, Content, Merge, Stamp, Stamped, WriterId};
use crate::{
    cluster::internal::RecordBatch,
    dsl::internal::repeats,
    error::Result,
    state::Headers,
    task::{
        format::metadata::{OffsetMetadata, take},
        input::{TaskLogs, buffer::Buffer},
        output::TaskCollector,
    },
};

/// The header that carries a checkpoint. Its value is `cluster(4) read(8)`, followed by the other fields.
const HEADER: &str = "millstream-checkpoint";
/// The writer ID of the markers in which a reader stores its checkpoint.
const READER_WRITER_ID: WriterId = WriterId {
    number: u16::MAX,
    partition: u16::MAX,
};

/// A scan of a partition for its last checkpoint.
#[derive(Clone, Copy)]
pub(super) struct CheckpointSearch {
    cluster: u32,
    read_offset: i64,
    /// The high watermark when the task was opened.
    end: i64,
    found: Option<Checkpoint>,
}

impl CheckpointSearch {
    pub(super) fn scan(&mut self, records: &dyn RecordBatch) {
        let headers = Headers::new();
        for record in (0..records.len()).map(|n| records.get(n)) {
            self.read_offset = record.offset + 1;
            let stamped = record.value.and_then(Stamped::read);
            if stamped.is_some_and(|stamped| stamped.writer == READER_WRITER_ID) {
                record.headers.read_into(&headers);
                headers.for_each(|name, value| {
                    let value = value.filter(|_| name == HEADER);
                    self.found = value.and_then(|value| self.parse(value)).or(self.found);
                });
            }
        }
    }

    fn parse(&self, mut bytes: &[u8]) -> Option<Checkpoint> {
        let cluster = u32::from_be_bytes(take(&mut bytes)?);
        let read_offset = i64::from_be_bytes(take(&mut bytes)?);
        Checkpoint::from_bytes(bytes, read_offset)
            .filter(|_| cluster == self.cluster && read_offset <= self.read_offset)
    }

    pub(super) fn reached(&mut self, position: i64) {
        self.read_offset = self.read_offset.max(position);
    }

    pub(super) fn truncate(&mut self, end: i64) {
        self.end = self.end.min(end);
    }
}

impl Merge {
    /// Returns the merge of an input of a task that was just opened.
    pub(crate) fn open(buffer: &Buffer, metadata: &OffsetMetadata, logs: &TaskLogs, store: Rc<dyn ChunkStore>) -> Self {
        let Some((&end, offset)) = logs.ordered_ends.get(&buffer.partition).zip(buffer.position) else {
            return Self::new(store, buffer.position, metadata.checkpoint.unwrap_or_default());
        };
        if let Some((checkpoint, (_, own))) = metadata.checkpoint.zip(metadata.lineages().next()) {
            repeats::warn(
                "the offset of an ordered topic was copied from another cluster; unless it was translated exactly, some records are \
                 processed again",
                format!("{}-{}", buffer.partition.topic, buffer.partition.partition),
            );
            return Self::new(store, Some(offset), checkpoint.translated((own.offset, offset), end));
        }
        let mut merge = Self::new(store, Some(offset), Checkpoint::default());
        merge.search = (offset < end).then_some(CheckpointSearch {
            cluster: logs.opened.cluster,
            read_offset: offset,
            end,
            found: None,
        });
        merge
    }

    /// Ends a search that has reached its end. If it returns true, the partition must be read again from its position.
    pub(crate) fn end_search(&mut self, buffer: &mut Buffer) -> bool {
        let Some(search) = self.search.take_if(|search| search.read_offset >= search.end) else {
            return false;
        };
        self.restart(buffer.position, search.found.unwrap_or_default());
        (buffer.end, buffer.recommit) = (None, true);
        true
    }

    /// Writes the checkpoint if records beyond the offset may have been processed. Returns whether it did.
    pub(crate) fn log_checkpoint(
        &mut self,
        buffer: &Buffer,
        collector: &TaskCollector,
        cluster: u32,
        has_worked: bool,
    ) -> Result<bool> {
        if has_worked {
            self.save_promises();
        }
        if std::mem::replace(&mut self.logged_record_count, buffer.fetched_count) == buffer.fetched_count {
            return Ok(false);
        }
        let (checkpoint, headers) = (self.checkpoint(), Headers::new());
        if buffer.position >= Some(checkpoint.skip_below) {
            return Ok(false);
        }
        let bytes = [
            &cluster.to_be_bytes()[..],
            &checkpoint.read_offset.to_be_bytes(),
            &checkpoint.to_bytes(),
        ];
        headers.add(HEADER, Some(&bytes.concat()));
        let marker = (collector.stamper()).encode(READER_WRITER_ID, Stamp::default(), Content::Marker(-1));
        collector.send_to_input(&buffer.partition, &marker, &headers)?;
        Ok(true)
    }
}
