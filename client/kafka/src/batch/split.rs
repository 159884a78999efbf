//! Splits a batch that exceeds the size limit of its topic.
use super::{
    compression::Compressor,
    decode::varint,
    decompress_batch,
    encode::{Builder, SealedBatch},
    header::HEADER_BYTES,
};

/// Splits a batch into batches that each hold at most half of its record bytes, or a single record. Returns `None` if
/// it has only one record or is malformed.
pub(crate) fn split(batch: &[u8], limit: usize, compressor: &mut Compressor) -> Option<Vec<SealedBatch>> {
    let (header, records) = decompress_batch(batch, limit)?;
    let half = HEADER_BYTES + records.len() / 2;

    let (mut parts, mut spare) = (Vec::new(), Vec::new());
    let mut part = Builder::new(Vec::new());
    let mut rest = records.as_slice();
    while !rest.is_empty() {
        let length = usize::try_from(varint(&mut rest)?).ok()?;
        let (mut record, tail) = rest.split_at_checked(length)?;
        rest = tail;
        record = record.get(1..)?;
        let timestamp = header.base_timestamp.wrapping_add(varint(&mut record)?);
        varint(&mut record)?;
        if part.count() > 0 && part.len() + length > half {
            let full = std::mem::replace(&mut part, Builder::new(Vec::new()));
            parts.push(full.seal(compressor, &mut spare));
        }
        part.push_encoded(timestamp, record);
    }
    parts.push(part.seal(compressor, &mut spare));
    (parts.len() > 1).then_some(parts)
}
