//! The record batch header.
use super::{Corruption, compression::Codec};

pub(crate) const HEADER_BYTES: usize = 61;
/// The position of the first byte that the checksum covers.
pub(crate) const CHECKSUMMED_FROM: usize = 21;
/// The size of the first two fields, `baseOffset` and `batchLength`. The value of `batchLength` does not include them.
const LOG_OVERHEAD: usize = 12;

const APPEND_TIME: i16 = 8;
const TRANSACTIONAL: i16 = 16;
const CONTROL: i16 = 32;

/// The header of one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) base_offset: i64,
    /// The size of the whole batch, including the header.
    pub(crate) bytes: usize,
    pub(crate) leader_epoch: i32,
    pub(crate) checksum: u32,
    attributes: i16,
    last_offset_delta: i32,
    pub(crate) base_timestamp: i64,
    pub(crate) max_timestamp: i64,
    pub(crate) producer_id: i64,
    pub(crate) records: i32,
}

fn read_field<const N: usize>(from: &[u8], at: usize) -> Option<[u8; N]> {
    from.get(at..)?.first_chunk().copied()
}

impl Header {
    /// Parses the header at the start of `bytes`. Returns `None` for an incomplete batch: brokers truncate the last one
    /// at the fetch size limit.
    pub(crate) fn read(bytes: &[u8]) -> Result<Option<Self>, Corruption> {
        let (Some(offset), Some(length)) = (read_field(bytes, 0), read_field(bytes, 8)) else {
            return Ok(None);
        };
        let base_offset = i64::from_be_bytes(offset);
        let corruption = |reason, is_permanent| Corruption {
            offset: base_offset,
            reason,
            is_permanent,
        };
        // The magic byte is at the same position in formats 0 and 1.
        match bytes.get(16) {
            Some(2) => {}
            Some(0 | 1) => {
                let reason = "it is in a format from before Kafka 0.11, which only Client::Rdkafka reads";
                return Err(corruption(reason, true));
            }
            Some(_) => return Err(corruption("its format is unknown", false)),
            None => return Ok(None),
        }
        let length =
            usize::try_from(i32::from_be_bytes(length)).map_err(|_| corruption("its length is negative", false))?;
        let batch_bytes = length + LOG_OVERHEAD;
        if batch_bytes < HEADER_BYTES {
            return Err(corruption("it is shorter than its header", false));
        }
        if bytes.len() < batch_bytes {
            return Ok(None);
        }
        let header = Self::read_fields(bytes, base_offset, batch_bytes)
            .ok_or_else(|| corruption("its header is truncated", false))?;
        if header.last_offset_delta < 0 || header.records < 0 || base_offset < 0 || header.next_offset() < 0 {
            return Err(corruption("its header is inconsistent", false));
        }
        Ok(Some(header))
    }

    fn read_fields(bytes: &[u8], base_offset: i64, batch_bytes: usize) -> Option<Self> {
        Some(Self {
            base_offset,
            bytes: batch_bytes,
            leader_epoch: i32::from_be_bytes(read_field(bytes, 12)?),
            checksum: u32::from_be_bytes(read_field(bytes, 17)?),
            attributes: i16::from_be_bytes(read_field(bytes, 21)?),
            last_offset_delta: i32::from_be_bytes(read_field(bytes, 23)?),
            base_timestamp: i64::from_be_bytes(read_field(bytes, 27)?),
            max_timestamp: i64::from_be_bytes(read_field(bytes, 35)?),
            producer_id: i64::from_be_bytes(read_field(bytes, 43)?),
            records: i32::from_be_bytes(read_field(bytes, 57)?),
        })
    }

    /// Returns the offset after the batch. It is unaffected if compaction has removed the last records.
    pub(crate) fn next_offset(&self) -> i64 {
        self.base_offset
            .wrapping_add(i64::from(self.last_offset_delta))
            .wrapping_add(1)
    }

    /// Returns the highest offset delta that a record of this batch may have.
    pub(crate) fn last_offset_delta(&self) -> i64 {
        i64::from(self.last_offset_delta)
    }

    /// Returns `None` if the codec is unknown.
    pub(crate) fn codec(&self) -> Option<Codec> {
        Codec::from_attributes(self.attributes)
    }

    /// Returns the timestamp of all records, if the broker set it (`LogAppendTime`).
    pub(crate) fn append_time(&self) -> Option<i64> {
        (self.attributes & APPEND_TIME != 0).then_some(self.max_timestamp)
    }

    pub(crate) fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Returns whether this is a control batch, such as a transaction marker, which applications never see.
    pub(crate) fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }
}
