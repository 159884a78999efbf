//! Record batches in format 2, as Kafka stores and transmits them.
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

/// Returns the header and the decompressed records of a batch that this client built, or `None` if it is malformed.
pub(crate) fn decompress_batch(batch: &[u8], limit: usize) -> Option<(Header, Vec<u8>)> {
    let header = Header::read(batch).ok()??;
    let mut records = Vec::new();
    Decompressor::default()
        .decompress(header.codec()?, batch.get(HEADER_BYTES..)?, limit, &mut records)
        .ok()?;
    Some((header, records))
}

/// A corrupt batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the batch at offset {offset} cannot be read: {reason}")]
pub(crate) struct Corruption {
    /// The base offset of the batch, which may itself be corrupt.
    pub(crate) offset: i64,
    pub(crate) reason: &'static str,
    /// Whether the batch was written this way, so that fetching it again cannot help.
    pub(crate) is_permanent: bool,
}
