//! lz4 in its frame format, of which Kafka allows independent blocks only.
use lz4_flex::block::{CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size};

use super::Unreadable;

const MAGIC: [u8; 4] = 0x184D_2204_u32.to_le_bytes();
/// Version 1, independent blocks of at most 64 KiB, no checksums (the batch has one); the last byte is the header's own checksum.
const HEADER: [u8; 3] = [0x60, 0x40, 0x82];
/// What the small table takes at most is one byte less than the frame allows.
const BLOCK_BYTES: usize = (64 << 10) - 2;
/// In the length of a block: it is not compressed.
const PLAIN: u32 = 1 << 31;
/// A match grows by 255 bytes for each byte of its length.
const MOST_FOR_A_BYTE: usize = 255;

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
            let mut coded = length as u32;
            if length >= block.len() {
                length = block.len();
                coded = length as u32 | PLAIN;
                out[begin..begin + length].copy_from_slice(block);
            }
            out[length_at..begin].copy_from_slice(&coded.to_le_bytes());
            out.truncate(begin + length);
        }
        out.extend_from_slice(&[0; 4]);
        true
    }
}

/// What the header of a frame says about its blocks.
struct Frame {
    block_bytes: usize,
    block_checksums: bool,
}

pub(super) fn decompress(input: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), Unreadable> {
    let (frame, mut rest) = header(input).ok_or(Unreadable::Damaged)?;
    loop {
        let (coded, behind) = rest.split_first_chunk().ok_or(Unreadable::Damaged)?;
        let coded = u32::from_le_bytes(*coded);
        if coded == 0 {
            return Ok(());
        }
        let length = (coded & !PLAIN) as usize;
        let (block, behind) = behind.split_at_checked(length).ok_or(Unreadable::Damaged)?;
        rest = behind;
        if frame.block_checksums {
            rest = rest.get(4..).ok_or(Unreadable::Damaged)?;
        }
        let begin = out.len();
        let room = limit - begin;
        if coded & PLAIN != 0 {
            if length > room {
                return Err(Unreadable::TooLarge);
            }
            out.extend_from_slice(block);
            continue;
        }
        let largest = frame.block_bytes.min(length.saturating_mul(MOST_FOR_A_BYTE));
        out.resize(begin + largest.min(room), 0);
        // What does not fit is damaged if there was room for the largest block.
        let too_small = if largest > room {
            Unreadable::TooLarge
        } else {
            Unreadable::Damaged
        };
        let written = decompress_into(block, &mut out[begin..]).map_err(|_| too_small)?;
        out.truncate(begin + written);
    }
}

fn header(input: &[u8]) -> Option<(Frame, &[u8])> {
    let rest = input.strip_prefix(&MAGIC)?;
    let (&[flags, sizes], rest) = rest.split_first_chunk()?;
    let has = |bit: u8| flags & bit != 0;
    // Version 1, and blocks that do not need each other.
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
    // The size of the content and the number of a dictionary may follow, then the checksum of the header.
    let skipped = if has(0x08) { 8 } else { 0 } + if has(0x01) { 4 } else { 0 } + 1;
    let frame = Frame {
        block_bytes,
        block_checksums: has(0x10),
    };
    Some((frame, rest.get(skipped..)?))
}
