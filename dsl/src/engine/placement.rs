//! Rejects *misplaced* source records, which are not in the partition that murmur2 gives their key.
use std::{rc::Rc, sync::Arc};

use millstream_state::Headers;

use super::{
    ProcessError, ProcessErrorKind, ProcessResult, RawRecord, SourcePort, SourceWrapper, TaskContext, murmur2,
    partition_of_hash,
};
use crate::serde::KeyBytes;

pub(crate) struct PlacedSource {
    pub(crate) name: Arc<str>,
    pub(crate) inner: Rc<dyn SourcePort>,
    pub(crate) keys: Arc<dyn KeyBytes>,
    /// The partition count by which the state is divided. It stays the same if the topic grows.
    pub(crate) partitions: i32,
    /// The cut-over of a warm start, or zero.
    pub(crate) cut_over: i64,
}

impl PlacedSource {
    /// Returns the partition of the record's key, if that is not the task's.
    #[inline]
    fn other_partition(&self, cx: &TaskContext, raw: &RawRecord<'_>) -> Option<i32> {
        let partition = partition_of_hash(murmur2(self.keys.hashed(raw.key?)), self.partitions);
        (partition != cx.task_partition()).then_some(partition)
    }
}

impl SourceWrapper for PlacedSource {
    fn inner(&self) -> &dyn SourcePort {
        &*self.inner
    }

    /// A misplaced record gets -1, so that it advances no clock. It keeps a time before the cut-over, because the task
    /// skips the records that the history covers by their time.
    fn timestamp(&self, cx: &TaskContext, raw: &RawRecord<'_>, partition_time: i64) -> Result<i64, Box<ProcessError>> {
        let time = self.inner.extract_timestamp(cx, raw, partition_time);
        match self.other_partition(cx, raw) {
            None => time,
            Some(_) => Ok(time.ok().filter(|time| (0..self.cut_over).contains(time)).unwrap_or(-1)),
        }
    }

    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        if timestamp < self.cut_over
            && let Some(expected) = self.other_partition(cx, raw)
        {
            let message = format!(
                "the record is in partition {} of {}, but its key belongs in partition {expected}; call \
                 .repartition() on the Consumed of the topic, or let the producer use murmur2 (librdkafka: \
                 partitioner=murmur2_random)",
                cx.task_partition(),
                raw.topic.unwrap_or_default(),
            );
            let error = ProcessError::new(ProcessErrorKind::Deserialization, &self.name, message);
            // The live version has counted the record, so a follower that skipped it would have wrong state.
            if cx.following.is_admitted.get() {
                return Err(error);
            }
            return self.inner.refuse(cx, raw, error, headers);
        }
        self.inner.process(cx, raw, timestamp, headers)
    }
}
