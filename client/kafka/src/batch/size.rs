//! Computes the size of a record as a broker measures it.
use millstream_cluster::{
    ClusterError, Result,
    internal::{ProducerRecord, RecordSize},
};

use super::{
    compression::{Codec, Compressor},
    encode::{Builder, max_record_bytes},
    header::HEADER_BYTES,
};

/// Implements [`Producer::measure`](millstream_cluster::internal::Producer::measure) for the clients of real brokers.
pub(crate) struct RecordSizer {
    request_bytes: usize,
    codec: Codec,
    level: Option<i32>,
    is_exact: bool,
}

impl RecordSizer {
    pub(crate) fn native(request_bytes: usize, codec: Codec, level: Option<i32>) -> Self {
        Self {
            request_bytes,
            codec,
            level,
            is_exact: true,
        }
    }

    /// librdkafka's compressors differ from those of the native client, so compressed sizes are estimates.
    #[cfg(feature = "rdkafka")]
    pub(crate) fn librdkafka(settings: &[(String, String)]) -> Self {
        let last = |names: &[&str]| {
            let found = settings.iter().rfind(|(name, _)| names.contains(&name.as_str()));
            found.map(|(_, value)| value.trim())
        };
        let codec = last(&["compression.type", "compression.codec"]).unwrap_or("none");
        Self {
            request_bytes: last(&["message.max.bytes"])
                .and_then(|bytes| bytes.parse().ok())
                .unwrap_or(usize::MAX),
            codec: Codec::from_name(codec).unwrap_or_default(),
            level: None,
            is_exact: codec == "none",
        }
    }

    #[cfg(feature = "rdkafka")]
    pub(crate) fn compresses(&self) -> bool {
        self.codec != Codec::None
    }

    /// Returns the sizer for librdkafka's topics of copies, which are always compressed.
    #[cfg(feature = "rdkafka")]
    pub(crate) fn for_copies(&self, max_bytes: usize) -> Self {
        Self {
            request_bytes: max_bytes,
            codec: if self.compresses() { self.codec } else { Codec::Lz4 },
            level: None,
            is_exact: false,
        }
    }

    /// Fails if a record exceeds `max.request.size`.
    pub(crate) fn check(&self, record: &ProducerRecord<'_>) -> Result<()> {
        match max_record_bytes(record) {
            bytes if bytes > self.request_bytes => {
                let limit = format!("max.request.size, {} bytes", self.request_bytes);
                Err(ClusterError::too_large(bytes, &limit))
            }
            _ => Ok(()),
        }
    }

    /// For a topic of copies, `copy_limit` is the size above which a record is compressed on its own.
    pub(crate) fn measure(
        &self,
        record: &ProducerRecord<'_>,
        above: usize,
        copy_limit: Option<usize>,
    ) -> Result<Option<RecordSize>> {
        if copy_limit.is_none() {
            self.check(record)?;
        }
        if max_record_bytes(record) + HEADER_BYTES <= above {
            return Ok(None);
        }
        let mut batch = Builder::new(Vec::new());
        batch.push(0, record.key, record.value, record.headers);
        let sealed = match copy_limit.filter(|limit| batch.len() > *limit) {
            Some(limit) => batch.seal_within(limit),
            None => batch.seal(&mut Compressor::new(self.codec, self.level), &mut Vec::new()),
        };
        let size = if self.is_exact {
            RecordSize::Exact
        } else {
            RecordSize::Estimated
        };
        Ok(Some(size(sealed.bytes.len())))
    }
}
