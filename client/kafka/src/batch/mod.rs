//! Record batches in format 2, as Kafka keeps them and sends them.
pub(crate) mod compression;
pub(crate) mod decode;
pub(crate) mod encode;
#[cfg(test)]
mod encode_tests;
pub(crate) mod fetched;
pub(crate) mod header;
pub(crate) mod size;
pub(crate) mod split;
#[cfg(test)]
pub(crate) mod tests;

use self::{
    compression::Decompressor,
    header::{HEADER_BYTES, Header},
};

/// The header of a batch of our own, and its records as they were before they were compressed. None: these bytes are not one.
pub(crate) fn opened(batch: &[u8], limit: usize) -> Option<(Header, Vec<u8>)> {
    let header = Header::read(batch).ok()??;
    let mut records = Vec::new();
    Decompressor::default()
        .decompress(header.codec()?, batch.get(HEADER_BYTES..)?, limit, &mut records)
        .ok()?;
    Some((header, records))
}

/// A batch that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the batch at offset {offset} cannot be read: {reason}")]
pub(crate) struct Corruption {
    /// Its first offset, as far as that can be told.
    pub(crate) offset: i64,
    pub(crate) reason: &'static str,
    /// Asking for it again cannot help: the bytes are what was written.
    pub(crate) is_final: bool,
}
