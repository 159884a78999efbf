//! Keeps fetches small while a quota throttles them, or if only a few offsets are needed.
use super::fetch_response::Response;

const MIN_BYTES: usize = 16 << 10;
/// A guess. A range of larger records takes more requests.
const BYTES_PER_OFFSET: usize = 256;

pub(super) struct FetchSizes {
    /// `fetch.max.bytes`.
    max_response_bytes: usize,
    response_bytes: usize,
    /// The most bytes that a response has had for one partition. Only the first batch of a response may exceed the fetch
    /// size, so with a size below that of the batches, each partition would need requests of its own.
    largest_bytes: usize,
}

impl FetchSizes {
    pub(super) fn new(max_response_bytes: usize) -> Self {
        Self {
            max_response_bytes,
            response_bytes: max_response_bytes,
            largest_bytes: 0,
        }
    }

    pub(super) fn response_bytes(&self) -> i32 {
        i32::try_from(self.response_bytes).unwrap_or(i32::MAX)
    }

    /// Returns the fetch size for a partition of which this many offsets are needed.
    pub(super) fn for_offsets(&self, count: i64) -> usize {
        let guess = usize::try_from(count).map_or(usize::MAX, |count| count.saturating_mul(BYTES_PER_OFFSET));
        guess.max(self.largest_bytes).max(MIN_BYTES)
    }

    /// A broker withholds a whole response that would exceed the quota. One that needs all of the quota's window is thus
    /// never sent while other consumers of the same user take a part of it.
    pub(super) fn observe(&mut self, response: &Response) {
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let largest = partitions.map(|partition| partition.records.len()).max().unwrap_or(0);
        self.largest_bytes = self.largest_bytes.max(largest);
        let bytes = match (largest, response.throttle_ms) {
            (0, 1..) => (self.response_bytes / 2).max(MIN_BYTES),
            (0, _) => self.response_bytes,
            _ => self.response_bytes.saturating_add(self.response_bytes / 4),
        };
        self.response_bytes = bytes.min(self.max_response_bytes);
    }
}
