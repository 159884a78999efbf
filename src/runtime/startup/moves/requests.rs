//! Sends the requests that wait in their old partitions to their new ones.
//!
//! A copy has the ID of its request, so it is a retry for every reader, and repeating this step does no harm. All
//! unprocessed requests of the topic are copied, which keeps their order. The new tasks start after the originals.

use super::{StateMove, plan::Inventory, rejection};
use crate::{
    cluster::Isolation,
    dsl::internal::request_headers::{CORRELATION_ID, REQUEST_ID},
    runtime::{
        io::{retry::AttemptResult, writer::SourceRecord},
        startup::session::partitions_of,
    },
    task::partition_of,
};

/// The requests are sorted in memory.
const MAX_BYTES: usize = 256 << 20;
const REPARTITION_ADVICE: &str = "start the old application with Consumed::repartition() on that topic";

impl StateMove<'_> {
    /// Returns the unprocessed requests of a topic, each for the new partition of its key.
    pub(super) async fn waiting_requests(&self, old: &Inventory, topic: &str) -> AttemptResult<Vec<SourceRecord>> {
        let ranges = Vec::from_iter(old.bounds.range(partitions_of(topic)).map(|(partition, all)| {
            let next = old.committed.get(partition).map_or(0, |next| next.offset);
            (partition.clone(), all.start.max(next)..all.end)
        }));
        let (mut requests, mut times, mut bytes) = (Vec::new(), vec![-1; ranges.len()], 0);
        let read = self.session.read(&ranges, Isolation::ReadCommitted, |index, record| {
            let from = ranges[index].0.partition;
            let copy = SourceRecord::copy_of(
                record.key.map_or(from, |key| partition_of(key, old.new_count(topic))),
                record,
            );
            let headers = || {
                copy.headers
                    .iter()
                    .filter_map(|(name, value)| Some((&**name, value.as_ref()?)))
            };
            bytes += copy.payload_bytes() + headers().map(|(name, value)| name.len() + value.len()).sum::<usize>();
            let obstacle = if !headers().any(|(name, _)| [REQUEST_ID, CORRELATION_ID].contains(&name)) {
                format!("offset {} of partition {from} has no request ID", record.offset)
            } else if bytes > MAX_BYTES {
                format!("more than {} MiB are waiting", MAX_BYTES >> 20)
            } else {
                times[index] = record.timestamp.max(times[index]);
                requests.push(((times[index], copy.partition == from), copy));
                return Ok(());
            };
            let cause = format!("{topic} has unprocessed records in their old partitions, and {obstacle}");
            Err(rejection(cause, REPARTITION_ADVICE).into())
        });
        read.await?;
        // At equal times, a key's requests in its old partition precede those in its new one.
        requests.sort_by_key(|(order, _)| *order);
        Ok(requests.into_iter().map(|(_, request)| request).collect())
    }
}
