//! The size of a record as producers and brokers count it.
use crate::{
    ClusterError, ErrorClass,
    internal::{ProducerRecord, codes::MESSAGE_TOO_LARGE},
};

/// The compressed size of a batch that contains only this record. A broker compares that size with `max.message.bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordSize {
    /// The number of bytes.
    Exact(usize),
    /// An estimate, which is not compared with the limit of the topic.
    Estimated(usize),
}

impl ProducerRecord<'_> {
    /// Returns the total size of the key, value and headers in bytes.
    #[inline]
    pub fn payload_bytes(&self) -> usize {
        let mut bytes = self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len);
        if let Some(headers) = self.headers {
            headers.for_each(|name, value| bytes += name.len() + value.map_or(0, <[u8]>::len));
        }
        bytes
    }
}

impl ClusterError {
    /// Creates the error for a record that exceeds a size limit. The producer remains usable.
    pub fn too_large(bytes: usize, limit: &str) -> Self {
        let message = format!("a record of {bytes} bytes exceeds {limit} (MESSAGE_TOO_LARGE)");
        Self::new(ErrorClass::Refused, MESSAGE_TOO_LARGE, message)
    }
}
