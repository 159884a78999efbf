//! The LZ4 codec. Kafka uses the frame format, and allows only independent blocks.
use lz4_flex::block::{CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size};

use super::DecompressError;

const MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
/// The frame descriptor: version 1, independent blocks of at most 64 KiB, and no checksums, because the batch has its
/// own. The last byte is the header checksum.
const HEADER: [u8; 3] = [0x60, 0x40, 0x82];
/// The largest input for the small `CompressTable`, slightly below the block size of the frame.
const BLOCK_BYTES: usize = (64 << 10) - 2;
/// The bit in a block's length that marks it as uncompressed.
const UNCOMPRESSED: u32 = 1 << 31;
/// The maximum compression ratio: each length byte extends a match by 255 bytes.
const MAX_RATIO: usize = 255;

#[derive(Default)]
pub(crate) struct Encoder(CompressTable);

impl Encoder {
    pub(super) fn compress(&mut self, input: &[u8], out: &mut Vec<u8>) -> bool {
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&HEADER);
        for block in input.chunks(BLOCK_BYTES) {
            let length_at = out.len();
            let begin = length_at + 4;
            out.resize(begin + get_maximum_output_size(block.len()), 0);
            let Ok(mut length) = compress_into_with_table(block, &mut out[begin..], &mut self.0) else {
                return false;
            };
            let mut length_field = length as u32;
            if length >= block.len() {
                length = block.len();
                length_field = length as u32 | UNCOMPRESSED;
                out[begin..begin + length].copy_from_slice(block);
            }
            out[length_at..begin].copy_from_slice(&length_field.to_le_bytes());
            out.truncate(begin + length);
        }
        out.extend_from_slice(&[0; 4]);
        true
    }
}

/// The block settings from a frame header.
struct Frame {
    block_bytes: usize,
    block_checksums: bool,
}

/// Has a buffer for one block. A frame declares only the largest size of its blocks, and reserving that for each small
/// batch would cost more than the copy.
#[derive(Default)]
pub(crate) struct Decoder(Vec<u8>);

impl Decoder {
    pub(super) fn decompress(&mut self, input: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), DecompressError> {
        let (frame, mut rest) = header(input).ok_or(DecompressError::Corrupt)?;
        loop {
            let (length_field, tail) = rest.split_first_chunk().ok_or(DecompressError::Corrupt)?;
            let length_field = u32::from_le_bytes(*length_field);
            if length_field == 0 {
                return Ok(());
            }
            let length = (length_field & !UNCOMPRESSED) as usize;
            let (block, tail) = tail.split_at_checked(length).ok_or(DecompressError::Corrupt)?;
            rest = tail;
            if frame.block_checksums {
                rest = rest.get(4..).ok_or(DecompressError::Corrupt)?;
            }
            let block = if length_field & UNCOMPRESSED == 0 {
                let largest = frame.block_bytes.min(length.saturating_mul(MAX_RATIO));
                self.0.resize(self.0.len().max(largest), 0);
                let written = decompress_into(block, &mut self.0[..largest]).map_err(|_| DecompressError::Corrupt)?;
                &self.0[..written]
            } else {
                block
            };
            if block.len() > limit - out.len() {
                return Err(DecompressError::TooLarge);
            }
            out.extend_from_slice(block);
        }
    }
}

fn header(input: &[u8]) -> Option<(Frame, &[u8])> {
    let rest = input.strip_prefix(&MAGIC)?;
    let (&[flags, sizes], rest) = rest.split_first_chunk()?;
    let has = |bit: u8| flags & bit != 0;
    // Require version 1 and independent blocks.
    if flags >> 6 != 1 || !has(0x20) {
        return None;
    }
    let block_bytes = match sizes >> 4 & 7 {
        4 => 64 << 10,
        5 => 256 << 10,
        6 => 1 << 20,
        7 => 4 << 20,
        _ => return None,
    };
    // Skip the optional content size and dictionary ID, and the header checksum.
    let skipped = if has(0x08) { 8 } else { 0 } + if has(0x01) { 4 } else { 0 } + 1;
    let frame = Frame {
        block_bytes,
        block_checksums: has(0x10),
    };
    Some((frame, rest.get(skipped..)?))
}
